"""CI notices tests that do not run."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

MODULES = {
    "listed": "def test(): pytest.skip('root may write everywhere')",
    "marked": "@pytest.mark.skip(reason='later')\ndef test(): pass",
    "module": "pytest.skip('kcp belongs to the extra `dev`', allow_module_level=True)",
}


@pytest.mark.parametrize(
    ("is_checked", "workers", "unlisted"), [("", 0, []), ("1", 0, ["marked", "module"]), ("1", 1, ["marked", "module"])]
)
def test_unlisted_skip_fails_the_run_only_in_ci(tmp_path, is_checked, workers, unlisted):
    for name, text in MODULES.items():
        (tmp_path / f"test_{name}.py").write_text(f"import pytest\n{text}\n")
    variables = {"CHECK_SKIPS": is_checked, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(Path(__file__).parents[2])}
    command = [sys.executable, "-m", "pytest", "-p", "xdist.plugin", "-p", "tests.conftest", f"-n{workers}"]
    done = subprocess.run(command, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True, check=False)
    assert sorted(re.findall(r"UNLISTED SKIP test_(\w+)", done.stdout)) == unlisted
    assert done.returncode == (1 if unlisted else 0), done.stdout + done.stderr
