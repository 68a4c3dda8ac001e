name: checks
on:
  push:
    branches: ['**']
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        part: [lints, tests, planted, languages]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      # Each part builds the dependencies in its own way, so each has its own cache.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      - if: matrix.part == 'languages'
        uses: mamba-org/setup-micromamba@v2
      - if: matrix.part == 'languages'
        run: sudo apt-get update && sudo apt-get install --yes protobuf-compiler
      - run: .ci/run ${{ matrix.part }}
