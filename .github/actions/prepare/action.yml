name: Prepare
description: Installs the tools that .ci/run expects, and restores the downloaded servers.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        rustup component add clippy rustfmt
    - uses: actions/cache@v4
      with:
        path: /var/tmp/aftercommit-programs-0
        key: servers-${{ env.AFTERCOMMIT_ROCKETMQ_VERSION }}-${{ hashFiles('xtask/src/**', 'integration-tests/servers/src/**') }}
