name: Full run

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  # These jobs cover the part processes.
  tests:
    strategy:
      fail-fast: false
      matrix:
        part: [fast, sim, slow --shard 1/4, slow --shard 2/4, slow --shard 3/4, slow --shard 4/4]
    uses: ./.github/workflows/checks.yml
    with:
      arguments: --full --parts ${{ matrix.part }}

  analysis:
    strategy:
      fail-fast: false
      matrix:
        part: [static, model, bench, broken-builds, mutants --shard 1/3, mutants --shard 2/3, mutants --shard 3/3]
    uses: ./.github/workflows/checks.yml
    with:
      arguments: --full --parts ${{ matrix.part }}

  platforms:
    uses: ./.github/workflows/platforms.yml

  kubernetes:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The test upgrades from the previous release, which is built from the history.
          fetch-depth: 0
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: azure/setup-helm@v4
      - uses: helm/kind-action@v1
        with:
          cluster_name: kind
      - run: npm ci
      - run: docker build -f deploy/Dockerfile -t quorate:test . && kind load docker-image quorate:test
      - name: Build the image of the previous release
        run: |
          commit=$(npm run -s test:kubernetes -- --print-previous-commit)
          git archive "$commit" | docker build -f deploy/Dockerfile -t quorate:previous -
          kind load docker-image quorate:previous
      - run: npm run test:kubernetes -- --image quorate:test --previous-image quorate:previous
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: kubernetes-logs
          path: .tmp/kubernetes-logs
          include-hidden-files: true
