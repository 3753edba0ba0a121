# Separate from CI, because a new advisory should not fail a change that has nothing to do with it.
name: Audit

on:
  schedule:
    - cron: '17 5 * * *'
  pull_request:
    paths: [package.json, package-lock.json]
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          package-manager-cache: false
      - name: Audit the libraries that users install
        run: npm audit --omit=dev
      - name: Audit development tools and bundled libraries too
        run: npm audit --audit-level=high
