"""In CI, a test of real processes blocks a change only if its file also fails alone.

`.ci/run` names a folder in `FAILED_TESTS`. A run of pytest in which only such tests fail notes them there, and exits with 0. At
the end, `python -m tests.repeats FOLDER` runs their files again, and gives the verdict.
"""

import json
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

import pytest

NEVER_REPEATED = (
    "tests/unit/",
    "benchmarks/tests/unit/",
    "tests/simulation/",
    "tests/fuzz/",
    "tests/linearizability/",
    "tests/systems/test_main_path.py::test_bare_pytest",  # These run unit tests on another system.
)
"""How the ids of tests begin that do not depend on the load of the machine."""

MAX_FILES = 3
REPEATS = 2


class Failure(NamedTuple):
    """The first failure of a test."""

    test: str
    error: str
    selection: list[str]
    """The options by which the run chose its tests. The steps for Wine and macOS share a file, and differ only in these."""

    @property
    def file(self) -> str:
        return self.test.partition("::")[0]


class FailureNotes:
    """A pytest plugin for the main process, which also gets the reports of xdist's workers."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._errors: dict[str, str] = {}
        self._is_final = False

    def pytest_runtest_logreport(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if not report.failed:
            return
        # Errors of the collection and crashes of a worker have other phases. They leave tests out, which no repeat makes up for.
        is_of_test = report.when in ("setup", "call", "teardown")
        if is_of_test and not report.nodeid.startswith(NEVER_REPEATED):
            self._errors.setdefault(report.nodeid, _describe(report))
        else:
            self._is_final = True

    pytest_collectreport = pytest_runtest_logreport

    @pytest.hookimpl(tryfirst=True)  # `SkipCheck` must see the new status, so that it can still fail the run.
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        is_complete = session.exitstatus == pytest.ExitCode.TESTS_FAILED and not session.shouldfail
        if self._is_final or not self._errors or not is_complete:
            return
        options = session.config.option
        selection = ["-m", options.markexpr, "-k", options.keyword]
        failures = [Failure(test, error, selection) for test, error in self._errors.items()]
        (self._folder / f"{time.time_ns()}.json").write_text(json.dumps(failures))
        session.exitstatus = pytest.ExitCode.OK


def _describe(report: pytest.TestReport | pytest.CollectReport) -> str:
    """Return the place and the text of a failure, on one line."""
    text = report.longreprtext
    if crash := getattr(report.longrepr, "reprcrash", None):
        text = f"{Path(crash.path).name}:{crash.lineno}: {crash.message}"
    return " ".join(text.split())[:300]


def passes_alone(failures: list[Failure]) -> bool:
    """Run the file of each failure again, and return whether all runs have passed."""
    files = {failure.file for failure in failures}
    if len(files) > MAX_FILES:
        print(f"Tests of {len(files)} files have failed. At most {MAX_FILES} files are run again.")
        return False
    for arguments in dict.fromkeys((*failure.selection, failure.file) for failure in failures):
        for _ in range(REPEATS):
            done = subprocess.run([sys.executable, "-m", "pytest", "-n0", *arguments], check=False)
            if done.returncode != 0:
                return False
    return True


def main(folder: Path) -> int:
    """Judge the failures that are noted in the folder, name each, and return the exit code."""
    failures = [Failure(*fields) for path in sorted(folder.glob("*.json")) for fields in json.loads(path.read_text())]
    has_passed = passes_alone(failures)
    label = "FLAKY" if has_passed else "FIRST FAILURE"
    for failure in failures:
        print(f"{label}: {failure.test}: {failure.error}")
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
