# What a developer does on Windows and macOS. .ci/run needs Debian, so this calls npm directly.
name: Windows and macOS

on:
  workflow_call:

permissions:
  contents: read

jobs:
  develop:
    strategy:
      fail-fast: false
      matrix:
        os: [windows-2025, macos-15]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: npm install
      - run: npx vitest run test/e2e/platforms
      - run: npm test
      - if: runner.os == 'macOS'
        run: brew install redis && npx vitest run test/e2e/walks
