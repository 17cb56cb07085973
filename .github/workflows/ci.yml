# Runs .ci/run, which has all that CI checks. This file only provides a machine for it.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    # A run on two cores takes about an hour, and the tools that it installs take some more.
    timeout-minutes: 120
    container:
      # scripts/setup installs Debian's packages, and needs root for that.
      image: debian:12
      # --privileged: as root, tests mount file systems and make network namespaces, and Docker's
      #   seccomp profile forbids io_uring.
      # --init: the scripts wait until a process group is gone, so orphans have to be reaped.
      options: --privileged --init --shm-size 1g --sysctl net.ipv6.conf.all.disable_ipv6=0
    env:
      CARGO_HOME: /opt/cargo
      RUSTUP_HOME: /opt/rustup
    defaults:
      run:
        shell: bash
    steps:
      - name: Install git and curl
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends ca-certificates curl git procps
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install Rust
        run: |
          curl --proto '=https' --tlsv1.2 --silent --show-error --fail https://sh.rustup.rs |
            sh -s -- -y --no-modify-path --profile minimal --component clippy,rustfmt
          echo "$CARGO_HOME/bin" >>"$GITHUB_PATH"
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      # Before .ci/run, which needs a C compiler to build cargo-deny.
      - run: scripts/setup
      - run: .ci/run
      - name: Keep the logs of a failed run
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs
          path: target/test-logs
          if-no-files-found: ignore
