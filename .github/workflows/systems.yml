# The tests of other systems on real Windows and macOS machines. This workflow has never run.
# `.ci/run` runs the same tests on Linux: under Wine, and with the modules for macOS. Here both nodes are of the tested system.
name: Windows and macOS

on: [push, pull_request, workflow_dispatch]

permissions:
  contents: read

jobs:
  main-path:
    strategy:
      fail-fast: false
      matrix:
        os: [windows-latest, macos-latest]
        python: ["3.11", "3.14"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
      - name: Install the wheel
        run: |
          python -m pip wheel --no-deps --wheel-dir dist .
          python -m pip install dist/*.whl pytest pytest-asyncio pytest-timeout pytest-xdist hypothesis trustme
      - name: Run the main path and tests/unit/system
        # With -P and without pythonpath, the tests import the installed package and not the checkout.
        run: python -P -m pytest -o pythonpath= -rs tests/systems/test_main_path.py
