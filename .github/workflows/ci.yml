# The job `ci` runs the same scripts as a developer's machine. The others need tools that the scripts do not.
name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the last release is in the history
      - uses: ./.github/actions/pinned-rust
      - run: bash .ci/run
      - run: bash .ci/full
  readme:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-latest, windows-latest, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v7
      - run: rustup update --no-self-update stable
      - run: cargo run -p devts-failover -- --once
      - run: cargo test-quick
  book:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: cargo install --locked mdbook --version '^0.5'
      - run: mdbook build
