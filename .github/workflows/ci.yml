# The checks are in the scripts of .ci/, so that each of them also runs on a developer's machine.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # A fixed version, because each new one brings new lints.
  RUST_VERSION: 1.95.0

jobs:
  linux:
    name: All checks on Linux
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # As root on Debian, .ci/run installs the programs that the tests need. One test mounts a small disk, which needs
    # the privileges.
    container:
      image: rust:bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Trust the checkout, which belongs to another user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install Rust
        run: |
          rustup toolchain install "$RUST_VERSION" --profile minimal --component clippy,rustfmt --no-self-update
          rustup default "$RUST_VERSION"
      - uses: Swatinem/rust-cache@v2
      # Debian's Go is too old to build a current etcd.
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - uses: actions/cache@v4
        with:
          path: target/etcd
          key: etcd-${{ runner.arch }}-${{ hashFiles('.ci/build-etcd') }}
      - run: .ci/run

  macos:
    name: Tests on macOS
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup default "$RUST_VERSION"
      - uses: Swatinem/rust-cache@v2
      # Most tests of the whole program start a driver and nodes without tokens, which works only on Linux.
      - run: cargo test --locked --no-fail-fast --workspace --exclude leasehold

  targets:
    name: Check ${{ matrix.checks }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        checks: [oldest formats, windows]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install protoc
        run: sudo apt-get update && sudo apt-get install -y protobuf-compiler libprotobuf-dev
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}
          workspaces: . -> target/check-targets
      - run: .ci/check-targets ${{ matrix.checks }}

  packages:
    name: Packages
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup default "$RUST_VERSION"
      - uses: Swatinem/rust-cache@v2
      - run: .ci/check-packages

  dependencies:
    name: Licences, bans, sources and advisories
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          rust-version: ${{ env.RUST_VERSION }}

  binaries:
    name: Binary on ${{ matrix.system }}
    if: github.ref_type == 'tag'
    needs: [linux, macos, targets, packages, dependencies]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 30
    strategy:
      matrix:
        include:
          - system: ubuntu-24.04
            install-protoc: sudo apt-get update && sudo apt-get install -y protobuf-compiler libprotobuf-dev
          - system: macos-15
            install-protoc: brew install protobuf
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup default "$RUST_VERSION"
      - name: Install protoc
        run: ${{ matrix.install-protoc }}
      - run: .ci/build-binary
      - uses: actions/upload-artifact@v4
        with:
          name: leasehold-${{ runner.os }}-${{ runner.arch }}
          path: target/dist/*.tar.gz
          if-no-files-found: error
