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
      - uses: actions/checkout@08eba0b27e820071cde6df949e0beb9ba4906955 # v4.3.0
      # Each part builds the dependencies in its own way, so each has its own cache.
      - uses: Swatinem/rust-cache@98c8021b550208e191a6a3145459bfc9fb29c4c0 # v2.8.0
        with:
          key: ${{ matrix.part }}
      - if: matrix.part == 'languages'
        uses: ./.github/actions/micromamba
      - if: matrix.part == 'languages'
        run: sudo apt-get update && sudo apt-get install --yes protobuf-compiler
      - run: .ci/run ${{ matrix.part }}
