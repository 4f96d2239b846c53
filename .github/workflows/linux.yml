# The README's demo and `make check`, as an ordinary user. Tests that need root or a missing program are skipped here.
# `.ci/run` runs everything, and needs root on Debian.
name: Linux

on: [push, pull_request, workflow_dispatch]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # some tests run earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
          cache: pip
      - run: make setup
      - run: make demo
      - run: make check
      - name: Compare the public names with those of each release
        run: .venv/bin/python -m tests.surface
