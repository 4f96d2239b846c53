#!/usr/bin/env bash
# The demo, the quick tests, and installations from a wheel and a git URL, in an environment of its own.
# PYTHON: its version. RESOLUTION: see `uv pip install --help`.
set -euo pipefail
cd "$(dirname "$0")/.."
command -v uv >/dev/null || { echo "needs uv: pip install uv" >&2; exit 1; }
environment=$(mktemp -d)
trap 'rm -rf "$environment"' EXIT
uv venv --quiet --python "$PYTHON" "$environment"
uv pip install --quiet --python "$environment/bin/python" --resolution "$RESOLUTION" -e '.[test]'
"$environment/bin/majula" demo
"$environment/bin/python" -m pytest
"$environment/bin/python" -m pytest -n0 -m long tests/installed/test_packages.py -k fresh_environment
