name: Full run

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  # Both tiers run on Node.js 24 here, which covers the part node24.
  tests:
    strategy:
      fail-fast: false
      matrix:
        node: ['20.19', '22', '24']
        part: [fast, sim, slow --shard 1/4, slow --shard 2/4, slow --shard 3/4, slow --shard 4/4]
    uses: ./.github/workflows/checks.yml
    with:
      node: ${{ matrix.node }}
      arguments: --full --parts ${{ matrix.part }}

  # These do not depend on the version of Node.js.
  analysis:
    strategy:
      fail-fast: false
      matrix:
        part: [static, model, mutants --shard 1/3, mutants --shard 2/3, mutants --shard 3/3]
    uses: ./.github/workflows/checks.yml
    with:
      arguments: --full --parts ${{ matrix.part }}
