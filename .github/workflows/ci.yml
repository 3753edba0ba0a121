name: Gate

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
  gate:
    strategy:
      fail-fast: false
      matrix:
        part: [static, fast, sim, processes, node20]
    uses: ./.github/workflows/checks.yml
    with:
      arguments: --parts ${{ matrix.part }}

  platforms:
    uses: ./.github/workflows/platforms.yml
