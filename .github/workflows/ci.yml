# This workflow passes actionlint, but has never run on GitHub.
name: CI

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
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: golang:1.27-bookworm
      options: --init
    outputs:
      stages: ${{ steps.stages.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run
      - name: List the stages of .ci/full as JSON
        id: stages
        run: |
          stages=$(.ci/full --list)
          echo "names=[$(echo "$stages" | sed 's/.*/"&"/' | paste -s -d , -)]" >>"$GITHUB_OUTPUT"

  full:
    needs: gate
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.gate.outputs.stages) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    # The job runs as root in Debian, because some tests need namespaces and mounts, and Ubuntu's Chromium is a snap.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --shm-size 1g --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/full "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}
