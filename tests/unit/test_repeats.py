"""CI runs a failed file of real processes again, and nothing else."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

_HEAD = """
import os, pathlib, pytest
def count_run():
    with open(__file__ + ".runs", "a") as runs:
        runs.write("x")
        return runs.tell()
"""
FLAKY = "def test_race(): assert count_run() > 1, 'too early'\n"


class Project:
    """A folder of tiny tests, which are run as `.ci/run` does it."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._notes = root / "notes"
        self._notes.mkdir()
        (root / "pytest.ini").touch()

    def add(self, file: str, text: str) -> None:
        path = self._root / file
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(_HEAD + text)

    def runs(self, file: str) -> int:
        return len((self._root / f"{file}.runs").read_text())

    def step(self, *options: str) -> int:
        return self._run("pytest", *options, FAILED_TESTS=str(self._notes)).returncode

    def verdict(self) -> tuple[int, str]:
        """Return the exit code and the last line."""
        done = self._run("tests.repeats", str(self._notes))
        return done.returncode, done.stdout.rstrip().rpartition("\n")[2]

    def _run(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        variables |= {
            "CHECK_SKIPS": "1",
            "PYTEST_ADDOPTS": "-p xdist.plugin -p tests.conftest",
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTHONPATH": str(Path(__file__).parents[2]),
        }
        command = [sys.executable, "-m", *arguments]
        return subprocess.run(command, cwd=self._root, env=os.environ | variables, capture_output=True, text=True, check=False)


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


def test_file_that_passes_twice_with_the_same_selection_is_named_with_its_first_failure(project):
    project.add("test_a.py", FLAKY + "def test_windows(): assert False\n@pytest.mark.long\ndef test_race_long(): assert False")
    assert project.step("-n1", "-k", "race", "-m", "not long") == 0
    code, line = project.verdict()
    assert (code, project.runs("test_a.py")) == (0, 3)
    assert line.startswith("FLAKY: test_a.py::test_race: test_a.py:7: AssertionError: too early")


def test_file_that_fails_in_its_second_repeat_fails_the_run(project):
    project.add("test_a.py", "def test_race(): assert count_run() == 2")
    assert project.step("-n0") == 0
    assert project.verdict() == (1, "FIRST FAILURE: test_a.py::test_race: test_a.py:7: assert 1 == 2 + where 1 = count_run()")


def test_four_files_fail_the_run_without_a_repeat(project):
    for name in "abcd":
        project.add(f"test_{name}.py", FLAKY)
    assert project.step("-n0") == 0
    assert (project.verdict()[0], project.runs("test_a.py")) == (1, 1)


@pytest.mark.parametrize(
    ("file", "text", "option"),
    [
        pytest.param("tests/unit/test_b.py", FLAKY, "-n0", id="unit test"),
        pytest.param("tests/simulation/test_b.py", FLAKY, "-n0", id="simulation"),
        pytest.param("test_b.py", "import missing", "-n1", id="collection"),
        pytest.param("test_b.py", "def test(): pytest.skip('later')", "-n0", id="unlisted skip"),
        pytest.param("test_b.py", "def test(): os._exit(1)", "-n1", id="crash of a worker"),
        pytest.param("test_b.py", "def test(): pass", "-x", id="tests left out"),
    ],
)
def test_step_with_any_other_fault_fails_at_once(project, file, text, option):
    project.add("test_a.py", FLAKY)
    project.add(file, text)
    assert project.step(option) == 1
