name: CI

on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Every run has the quick tier. A nightly or manual run adds the shards of the full tier.
  plan:
    runs-on: ubuntu-24.04
    outputs:
      jobs: ${{ steps.jobs.outputs.jobs }}
    steps:
      - uses: actions/checkout@v5
      - id: jobs
        env:
          FULL_TIER: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
        # RocketMQ's own tests run once more on its latest release.
        run: |
          jobs="$(jq -Rnc --argjson full "$FULL_TIER" '[{}] + if $full then
            [inputs | capture("^\\[(?<shard>[^]]+)\\]")]
            + [{shard: ("rocketmq-contract", "rocketmq-broker"), rocketmq: "5.5.1"}] else [] end
            | map({shard: "", rocketmq: ""} + .)' xtask/shards.txt)"
          echo "jobs=$jobs" >> "$GITHUB_OUTPUT"

  test:
    needs: plan
    name: ${{ matrix.shard || 'quick tier' }} ${{ matrix.rocketmq }}
    runs-on: ubuntu-24.04
    # Setup and the build, then at most 30 minutes of tests.
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.plan.outputs.jobs) }}
    container:
      image: rust:1.95-bookworm
      # --init reaps the servers that tests kill, the disk tests need --privileged to mount a file system, and .ci/run
      # keeps server data in /dev/shm when 8 GiB are free.
      options: --init --privileged --shm-size=9g
    steps:
      - uses: actions/checkout@v5
        with:
          # The full tier builds the commits of earlier releases.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: .ci/run ${SHARD:+--shard "$SHARD"}
        env:
          SHARD: ${{ matrix.shard }}
          AFTERCOMMIT_ROCKETMQ_VERSION: ${{ matrix.rocketmq }}
      - uses: actions/upload-artifact@v5
        if: failure()
        with:
          name: test-output-${{ strategy.job-index }}
          path: target/test-output
