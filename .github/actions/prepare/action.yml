name: Prepare
description: Installs the tools that .ci/run expects, and restores the downloaded servers.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        rustup component add clippy rustfmt
    - uses: actions/cache@v4
      with:
        path: /var/tmp/aftercommit-programs-0
        key: servers-${{ env.AFTERCOMMIT_ROCKETMQ_VERSION }}-${{ hashFiles('.python-version', 'xtask/src/**', 'integration-tests/servers/src/**') }}
