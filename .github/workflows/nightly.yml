name: nightly
on:
  schedule:
    - cron: '17 1 * * *'
  workflow_dispatch:
permissions:
  contents: read
env:
  CARGO_INCREMENTAL: 0
jobs:
  seeds:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { world: events, seeds: 10000 }
          - { world: madsim, seeds: 2000 }
    runs-on: ubuntu-latest
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      # Each run of the workflow has its own seeds, above those that people try by hand.
      - run: |
          first=$((1000000000 + GITHUB_RUN_NUMBER * 100000))
          cargo sim --world ${{ matrix.world }} run --threads "$(nproc)" \
            --seeds "$first..$((first + ${{ matrix.seeds }}))"
      - if: failure()
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: seeds-${{ matrix.world }}
          path: target/sim

  jepsen:
    runs-on: ubuntu-latest
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
        with:
          fetch-depth: 0
      - run: cargo run -p holdfast-jepsen -- faults --minutes 120 --earlier-commit 89d39a9b
      - run: cargo run -p holdfast-planted -- faults
      - if: failure()
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: jepsen
          path: target/faults

  fuzz:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      # The fuzzers continue from the inputs that earlier nights have found.
      - uses: actions/cache@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
        with:
          path: fuzz/corpus/*/????????????????????????????????????????
          key: fuzz-inputs-${{ github.run_id }}
          restore-keys: fuzz-inputs-
      - run: rustup toolchain install nightly --profile minimal && cargo install cargo-fuzz --locked
      - run: cargo run -p holdfast-fuzzer -- --seconds 600 --jobs "$(nproc)"
      - if: failure()
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: fuzz
          path: |
            fuzz/artifacts
            target/fuzz/logs

  # `.ci/run` runs only the long form of the tests.
  short-tests:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      - run: cargo test --workspace

  outside:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      - uses: ./.github/actions/micromamba
      - run: sudo apt-get update && sudo apt-get install --yes musl-tools
      # The kubelet of the part `chart` needs control groups of version 1, which these machines lack.
      - run: .ci/outside twin imports logs guests files clients tutorial faults bugs kubernetes archive damage models takeovers controls
      - if: failure()
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: outside
          path: |
            target/outside
            target/twin
            target/takeover/**/*.log
            target/takeover/**/*.txt

  dependencies-and-documentation:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      - uses: ./.github/actions/micromamba
      - run: .ci/outside dependencies documentation

  advisories:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      - uses: ./.github/actions/micromamba
      - run: micromamba create --yes --quiet --prefix target/deny --channel conda-forge cargo-deny=0.19
      - run: target/deny/bin/cargo-deny --locked check advisories

  power:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      - run: sudo apt-get update && sudo apt-get install --yes xfsprogs btrfs-progs
      - run: cargo build --release --bin holdfast && cargo build --profile test --package holdfast-jepsen
      - run: |
          etcd=$(.ci/etcds 3.7)/etcd
          sudo target/debug/holdfast-jepsen power --etcd "$etcd" --seed "$((GITHUB_RUN_NUMBER * 100))" >power.log || failed=yes
          cat power.log
          [ -z "${failed:-}" ] && ! grep -q '^skipped' power.log

  dependent-projects:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      - run: sudo apt-get update && sudo apt-get install --yes protobuf-compiler
      - run: server/tests/outside/check

  chart:
    strategy:
      fail-fast: false
      matrix:
        helm: [3, 4]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      - uses: ./.github/actions/micromamba
      - run: |
          micromamba create --yes --quiet --prefix "$RUNNER_TEMP/chart" --channel conda-forge \
            kubernetes-helm=${{ matrix.helm }} kubernetes-server=1.34 kubernetes-client=1.34 python=3.11 pip
          echo "$RUNNER_TEMP/chart/bin" >>"$GITHUB_PATH"
      - run: cargo build --release --locked
      - run: |
          for part in quick api; do
            sudo env "PATH=$PATH" HOLDFAST_SKIPPED=target/skipped server/packaging/helm/tests/run.py "$part" --binary target/release/holdfast
          done
          test ! -e target/skipped
      - if: failure()
        run: sudo sh -c 'tar -czf target/chart-logs.tgz /var/tmp/holdfast-chart.*/logs'
      - if: failure()
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: chart-helm-${{ matrix.helm }}
          path: target/chart-logs.tgz
