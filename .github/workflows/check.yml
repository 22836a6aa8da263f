name: check

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      # Debian 12 has PostgreSQL 15. The second suite mounts small disks and makes network namespaces.
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev
    env:
      CARGO_TARGET_DIR: /var/cache/meridian/target
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/bin/cargo-nextest
            /usr/local/cargo/registry
            /var/cache/meridian/target
          key: check-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE/.git"
      - run: .ci/run
