name: Release

# A manual run builds and checks everything, but publishes nothing.
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
      - name: The tag is the crates' version, and the changelog has it
        if: github.event_name == 'push'
        run: |
          grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep --fixed-strings --line-regexp "## ${GITHUB_REF_NAME#v}" CHANGELOG.md

  tests:
    needs: version
    uses: ./.github/workflows/ci.yml

  # The container's C library is the oldest that the archive supports.
  linux:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update && apt-get install -y --no-install-recommends protobuf-compiler
      - run: xtask/release/build
      - uses: actions/upload-artifact@v5
        with:
          name: release-archive-${{ runner.arch }}
          path: target/distrib/*.tar.gz*
          if-no-files-found: error

  linux-without-rust:
    needs: linux
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 10
    container: debian:bookworm-slim
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates python3
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v6
        with:
          name: release-archive-${{ runner.arch }}
          path: archive
      - run: xtask/release/check archive/*.tar.gz

  macos:
    needs: version
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: brew install openssl@3 pkgconf protobuf && rustup default 1.100
      - run: xtask/release/build
      - run: xtask/release/check target/distrib/*.tar.gz
      - uses: actions/upload-artifact@v5
        with:
          name: release-archive-macos
          path: target/distrib/*.tar.gz*
          if-no-files-found: error

  # The container's C library is the oldest that the packages support.
  linux-packages:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: apt-get update && apt-get install -y --no-install-recommends protobuf-compiler python3-venv
      - run: xtask/release/packages linux-x64 linux-arm64 darwin-arm64
      - uses: actions/upload-artifact@v5
        with:
          name: release-packages-${{ runner.os }}-${{ runner.arch }}
          path: target/packages
          if-no-files-found: error

  macos-packages:
    needs: version
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: brew install openssl@3 pkgconf protobuf && rustup default 1.100
      - run: xtask/release/packages linux-x64 linux-arm64 darwin-arm64
      - uses: actions/upload-artifact@v5
        with:
          name: release-packages-${{ runner.os }}-${{ runner.arch }}
          path: target/packages
          if-no-files-found: error

  installed-packages:
    needs: [linux-packages, macos-packages]
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: packages
          create-args: python=3.15 postgresql=18
      - uses: actions/download-artifact@v6
        with:
          name: release-packages-${{ runner.os }}-${{ runner.arch }}
          path: packages
      - name: Run both examples from the built files
        shell: bash -el {0}
        run: |
          initdb --username postgres "$RUNNER_TEMP/database"
          pg_ctl --pgdata "$RUNNER_TEMP/database" --log "$RUNNER_TEMP/database.log" start
          DATABASE_URL=postgres://postgres@127.0.0.1/postgres xtask/release/check-packages packages

  image:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - name: Build the image, run the demo in it, and save it for `docker load`
        shell: bash
        run: |
          docker build --file docker/Dockerfile --tag aftercommit .
          docker run --rm aftercommit demo
          file="aftercommit-image-$(uname -m).tar.gz"
          docker save aftercommit | gzip > "$file"
          sha256sum "$file" > "$file.sha256"
      - uses: actions/upload-artifact@v5
        with:
          name: release-image-${{ runner.arch }}
          path: aftercommit-image-*
          if-no-files-found: error

  # After everything else, because a published version cannot be replaced.
  crates:
    needs: [tests, linux-without-rust, macos, installed-packages, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: apt-get update && apt-get install -y --no-install-recommends protobuf-compiler
      - name: Package and verify the crates
        run: cargo publish --workspace --locked --dry-run
      # Cargo orders the crates by their dependencies. Without verification, no build script can read the token.
      - name: Publish the crates
        if: github.event_name == 'push'
        run: cargo publish --workspace --locked --no-verify
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}

  # A draft, which does not wait for the crates, so that a registry's refusal leaves the archives available.
  draft:
    needs: [tests, linux-without-rust, macos, installed-packages, image]
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v6
        with:
          pattern: release-*
          merge-multiple: true
          path: files
      - name: Create the release with its section of the changelog
        run: |
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { is_own = ($2 == version); next } is_own' CHANGELOG.md > notes.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md files/*
        env:
          GH_TOKEN: ${{ github.token }}
