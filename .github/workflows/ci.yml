name: CI

on:
  push:
    branches: ["**"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  # From the release workflow, for a version tag.
  workflow_call:

permissions:
  contents: read

env:
  # A nightly or manual run adds the shards of the full tier.
  FULL_TIER: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}

jobs:
  # The only job that builds the test binaries.
  quick:
    name: quick tier
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      # --init reaps the servers that tests kill, the disk tests need --privileged to mount a file system, and tests
      # keep their data and some programs in /dev/shm when 8 GiB are free.
      options: --init --privileged --tmpfs /dev/shm:exec,size=9g
    outputs:
      shards: ${{ steps.share.outputs.shards }}
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/prepare
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
          key: ${{ hashFiles('xtask/src/commands/environment.rs') }}
      - run: .ci/run
      - uses: actions/upload-artifact@v5
        if: failure()
        with:
          name: test-output-quick
          path: target/test-output
      - id: share
        if: ${{ !cancelled() && env.FULL_TIER == 'true' }}
        shell: bash
        # Cargo compares modification times, so the archive has the sources too, in a format with exact times.
        run: |
          tar --create --format=posix --file /tmp/build.tar --exclude=./.git --exclude=./target/{test-output,tmp/*} .
          shards="$(cargo xtask shards | sed 's/.*/"&"/' | paste -sd,)"
          echo "shards=[$shards]" >> "$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@v5
        if: ${{ !cancelled() && steps.share.outcome == 'success' }}
        with:
          name: build
          path: /tmp/build.tar
          compression-level: 1
          retention-days: 1

  shard:
    needs: quick
    if: ${{ !cancelled() && needs.quick.outputs.shards != '' }}
    name: ${{ matrix.shard }} ${{ matrix.rocketmq }}
    runs-on: ubuntu-24.04
    # Setup, then at most 30 minutes of tests.
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.quick.outputs.shards) }}
        rocketmq: [""]
        # RocketMQ's own tests run once more on its latest release.
        include:
          - { shard: rocketmq, rocketmq: 5.5.1, filters: rocketmq/ }
          - { shard: scenarios, rocketmq: 5.5.1, filters: rocketmq/ rocketmq_cases }
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --tmpfs /dev/shm:exec,size=9g
    env:
      AFTERCOMMIT_ROCKETMQ_VERSION: ${{ matrix.rocketmq }}
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/prepare
      - uses: actions/download-artifact@v6
        with:
          name: build
          path: /tmp
      - run: tar --extract --file /tmp/build.tar && rm /tmp/build.tar
      - run: echo "$FILTERS" | xargs .ci/run --shard "$SHARD"
        env:
          SHARD: ${{ matrix.shard }}
          FILTERS: ${{ matrix.filters }}
      - uses: actions/upload-artifact@v5
        if: failure()
        with:
          name: test-output-${{ strategy.job-index }}
          path: target/test-output
