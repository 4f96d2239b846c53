#!/usr/bin/env bash
# The demo, the unit tests, the main path, and installations from a wheel and a git URL, in an environment of its own.
# It has the lowest versions that pyproject.toml allows.
set -euo pipefail
cd "$(dirname "$0")/.."
uv=$(PATH="$PATH:.venv/bin" command -v uv) || { echo "needs uv: make setup" >&2; exit 1; }
environment=$(mktemp -d)
trap 'rm -rf "$environment"' EXIT
"$uv" venv --quiet --python python3 "$environment"
"$uv" pip install --quiet --python "$environment/bin/python" --resolution lowest-direct -e '.[test]'
# An extra that needs a newer version would leave the lowest one untested, without a word.
"$environment/bin/python" - <<'PYTHON'
from importlib.metadata import requires, version
from packaging.requirements import Requirement
from packaging.version import Version

for required in map(Requirement, requires("majula")):
    if not required.marker or required.marker.evaluate({"extra": ""}):
        (lowest,) = (bound.version for bound in required.specifier if bound.operator == ">=")
        if Version(version(required.name)) != Version(lowest):
            raise SystemExit(f"{required.name} {version(required.name)} is installed, but pyproject.toml allows {lowest}")
PYTHON
"$environment/bin/majula" demo
"$environment/bin/python" -m pytest tests/unit benchmarks/tests/unit tests/cluster/test_main_path.py
"$environment/bin/python" -m pytest -n0 -m long tests/installed/test_packages.py -k fresh_environment
