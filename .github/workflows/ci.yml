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
        part: [static, fast, sim, processes]
    uses: ./.github/workflows/checks.yml
    with:
      arguments: --parts ${{ matrix.part }} --since ${{ github.event.pull_request.base.sha || github.event.before }}

  platforms:
    uses: ./.github/workflows/platforms.yml
