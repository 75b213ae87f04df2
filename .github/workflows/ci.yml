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
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 165
    container:
      image: rust:1.95-bookworm
      # --init reaps the servers that tests kill, the disk tests need --privileged to mount a file system, and .ci/run
      # keeps server data in /dev/shm when 8 GiB are free.
      options: --init --privileged --shm-size=9g
    env:
      FULL_TIER: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The full tier compares the public API with the commit of the last release.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - name: Quick tier
        if: env.FULL_TIER == 'false'
        run: .ci/run
      - name: Full tier
        if: env.FULL_TIER == 'true'
        run: .ci/run --full
      - name: RocketMQ 5.5
        if: env.FULL_TIER == 'true'
        run: cargo xtask test --full rocketmq/
        env:
          AFTERCOMMIT_ROCKETMQ_VERSION: 5.5.1
      - uses: actions/upload-artifact@v5
        if: failure()
        with:
          name: test-output
          path: target/test-output
