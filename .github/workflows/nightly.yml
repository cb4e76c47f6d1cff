# What takes longer than a change may wait: many seeds, large clusters, and the mistakes that tests must find.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  release:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part: [raft, store, bystanders, nodes, soak, services, deployments, leadership, shards, etcd, zookeeper, packages]
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/pinned-rust
      - uses: mamba-org/setup-micromamba@v3
        if: matrix.part == 'etcd'
      - run: .ci/release --times 10 ${{ matrix.part }}
  platforms:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/pinned-rust
      - uses: mamba-org/setup-micromamba@v3
      - run: .ci/platforms
  soak:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        arguments: ["10000", "20 large"]
    steps:
      - uses: actions/checkout@v7
      - run: rustup update --no-self-update stable
      - name: ten thousand seeds of 5 to 20 nodes, and twenty of 64 nodes
        run: cargo run --release -p devts-rigs -- soak ${{ matrix.arguments }}
  busy:
    runs-on: ubuntu-latest
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        tests:
          - --package devts
          - --package devts-nodes
          - --package devts-proto
          - --package devts-store
          - --exclude=devts{,-nodes,-proto,-store}
    steps:
      - uses: actions/checkout@v7
      - run: rustup update --no-self-update stable
      - name: the tests on a busy machine, and on one core
        run: .ci/busy 5 ${{ matrix.tests }}
  killed:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup update --no-self-update stable
      - name: nine processes, killed at random moments for five minutes
        run: cargo run --release -p devts-rigs -- killed 5m
  upgrade:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - run: rustup update --no-self-update stable
      - name: processes of the last release and of this version in one cluster
        run: .ci/upgrade 5m
  model:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - run: rustup update --no-self-update stable
      - name: the rules of membership in every order, three and four nodes
        run: cargo test --release -p devts-proto --test model -- --ignored --nocapture
  fuzz:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install nightly --profile minimal
      - run: cargo install --locked cargo-fuzz
      - name: each target for two minutes
        run: |
          for target in $(cargo +nightly fuzz list --fuzz-dir crates/dev/fuzz); do
            cargo +nightly fuzz run --fuzz-dir crates/dev/fuzz -s none "$target" -- -max_total_time=120 -timeout=25
          done
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: inputs
          path: crates/dev/fuzz/artifacts
  dependencies:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup update --no-self-update stable
      - run: cargo install --locked cargo-deny
      - name: licences and sources
        run: cargo deny check licenses bans sources
      - name: known vulnerabilities
        run: |
          if cargo deny fetch db; then cargo deny check advisories
          else echo "::warning::SKIPPED: the database of vulnerabilities cannot be fetched"; fi
  deploy:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup update --no-self-update stable
      - name: the manifests against the schema of Kubernetes
        run: pipx run kubernetes-validate --strict examples/deploy/kubernetes.yaml
      - name: three containers become ready
        run: |
          cargo run -p devts-cli -- keygen examples/deploy/cluster.keys
          export STORE_USER=$(id -u) COMPOSE_FILE=examples/deploy/compose.yaml
          docker compose up --build --detach
          docker compose exec -T store-0 devts init store-0:2233
          for port in 8080 8081 8082; do curl -fsS --retry 60 --retry-delay 1 --retry-all-errors localhost:$port/ready; done
  mistakes:
    runs-on: ubuntu-latest
    timeout-minutes: 360 # each mistake needs a build
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]
    steps:
      - uses: actions/checkout@v7
      - run: rustup update --no-self-update stable
      - run: python3 .ci/mutations/mutate.py --shard ${{ matrix.shard }} ${{ strategy.job-total }}
