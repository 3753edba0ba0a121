# One job that calls .ci/run. The other workflows start several in parallel.
name: Checks

on:
  workflow_call:
    inputs:
      arguments:
        description: Arguments of .ci/run
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    # Only ends a job that hangs: it is several times what the longest part takes on two slow cores.
    timeout-minutes: 90
    # As root on Debian, .ci/run installs the tools that tests need. Tests of full disks and network faults mount file
    # systems and create namespaces, which needs --privileged. --init reaps orphaned test processes.
    container:
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade test builds the previous release from its commit.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The checkout belongs to the runner's user, and Git refuses to read another user's repository.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run ${{ inputs.arguments }}
