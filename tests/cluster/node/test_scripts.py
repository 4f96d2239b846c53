"""`run_node.py` and `run_signaling.py` in a clone without an installation."""

import ast
import re
import runpy
import shlex
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from majula.runner.exits import WRONG_SYSTEM

REPOSITORY = Path(__file__).parents[3]
SCRIPTS = ("run_node.py", "run_signaling.py")


@pytest.fixture
def clone(tmp_path):
    folder = tmp_path / "my clone"
    folder.mkdir()
    for name in SCRIPTS:
        shutil.copy(REPOSITORY / name, folder)
    return folder


def refusal(*words, cwd=None):
    """The sentence and the commands that a Python without packages prints."""
    done = subprocess.run([sys.executable, "-S", "-E", *words], capture_output=True, text=True, cwd=cwd, check=False)
    assert done.returncode == WRONG_SYSTEM, done.stderr
    sentence, *commands = done.stderr.splitlines()
    return sentence, [shlex.split(command) for command in commands]


@pytest.mark.parametrize("script", SCRIPTS)
def test_script_prints_the_commands_that_install_and_start(clone, script):
    python = f"{clone}/.venv/bin/python"
    assert refusal(clone / script, "my file.yaml")[1] == [
        [sys.executable, "-m", "venv", f"{clone}/.venv"],
        [python, "-m", "pip", "install", "-e", str(clone)],
        [python, str(clone / script), "my file.yaml"],
    ]


def test_script_points_to_the_installation_that_exists(clone):
    (clone / ".venv/bin").mkdir(parents=True)
    for name in ("python", "majula"):
        (clone / ".venv/bin" / name).touch(0o700)
    assert refusal("run_node.py", "a.yaml", cwd=clone)[1] == [[".venv/bin/python", "run_node.py", "a.yaml"]]


def test_old_python_is_told_which_one_is_needed(clone):
    for name in SCRIPTS:
        ast.parse((clone / name).read_text(), feature_version=(3, 6))
    sentence, _ = refusal("-c", "import sys, run_node; sys.version_info = (3, 9, 2); run_node.main()", cwd=clone)
    assert "needs Python 3.15 or newer, and this is 3.9" in sentence


def test_script_asks_for_what_the_project_declares():
    script = runpy.run_path(str(REPOSITORY / "run_node.py"))
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    packages = {re.match(r"\w+", line)[0] for line in project["dependencies"] if "sys_platform" not in line} - {"tzdata"}
    assert set(script["MODULES"]) == {{"pyyaml": "yaml", "pyjwt": "jwt"}.get(name, name) for name in packages}
    assert project["requires-python"] == ">={}.{}".format(*script["OLDEST_PYTHON"])
