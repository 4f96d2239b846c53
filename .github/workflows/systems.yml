# The README's two commands on real Windows and macOS machines. This workflow has never run.
# `.ci/run` runs them on Linux: under Wine, and with the modules for macOS. Here both nodes are of the tested system.
name: Windows and macOS

on: [push, pull_request, workflow_dispatch]

permissions:
  contents: read

jobs:
  readme:
    strategy:
      fail-fast: false
      matrix:
        os: [windows-latest, macos-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - name: Clone without links, as an ordinary user of Windows does
        run: git config --global core.symlinks false
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - name: The demo on macOS
        if: runner.os == 'macOS'
        run: python3 -m venv .venv && .venv/bin/pip install -q -e . && .venv/bin/majula demo
      - name: The tests on macOS
        if: runner.os == 'macOS'
        run: python3 -m venv .venv && .venv/bin/pip install -q -e '.[test]' && .venv/bin/python -m pytest
      - name: The demo on Windows
        if: runner.os == 'Windows'
        shell: powershell
        run: python -m venv .venv; .venv\Scripts\pip install -q -e .; .venv\Scripts\majula demo
      - name: The tests on Windows
        if: runner.os == 'Windows'
        shell: powershell
        run: python -m venv .venv; .venv\Scripts\pip install -q -e '.[test]'; .venv\Scripts\python -m pytest
