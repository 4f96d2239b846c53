"""The finding that the next start will fail: when it is looked for, and what a new Python says."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from majula.runner.next_start import StartCheck, installed_paths, try_imports


class Installation:
    """One file, a clock, and what an attempt to start would say."""

    def __init__(self, folder: Path) -> None:
        self._file, self._now = folder / "python", 0.0
        self.problem: str | None = ""
        self.attempts = 0
        self._check = StartCheck(self.attempt, [self._file], lambda: self._now)

    def attempt(self) -> str | None:
        self.attempts += 1
        return self.problem

    def change(self, problem: str | None) -> None:
        self.problem = problem
        with self._file.open("a") as file:
            file.write("x")

    def codes_within(self, seconds: int) -> list[str]:
        """Of a look every 5 s."""
        codes = []
        for _ in range(seconds // 5):
            self._now += 5
            codes += [one.code for one in self._check.findings()]
        return codes


@pytest.fixture
def installation(tmp_path: Path) -> Installation:
    return Installation(tmp_path)


def test_unchanged_installation_is_tried_once_a_day(installation: Installation) -> None:
    assert not installation.codes_within(86_395) and installation.attempts == 0
    installation.problem = "a library of the system is gone"
    assert installation.codes_within(5) == ["next_start_fails"]


def test_broken_installation_is_named_until_it_is_repaired(installation: Installation) -> None:
    installation.change("no module")
    assert installation.codes_within(20) == ["next_start_fails"]
    installation.change("")
    installation.codes_within(5)
    assert not installation.codes_within(600)


def test_repair_that_changes_no_watched_file_ends_the_finding_too(installation: Installation) -> None:
    installation.change("no module")
    assert installation.codes_within(20)
    installation.problem = ""
    installation.codes_within(60)
    assert not installation.codes_within(5)


def test_upgrade_is_tried_once_after_its_end(installation: Installation) -> None:
    for step in ("half removed", "removed", "half installed", ""):
        installation.change(step)
        assert not installation.codes_within(15)
    assert not installation.codes_within(600) and installation.attempts == 1


def test_attempt_during_which_an_upgrade_begins_does_not_count(tmp_path: Path) -> None:
    class Upgraded(Installation):
        def attempt(self) -> str | None:
            self.change("half removed")
            return super().attempt()

    installation = Upgraded(tmp_path)
    installation.change("")
    assert not installation.codes_within(20) and installation.attempts


def test_busy_machine_is_no_finding_and_is_tried_again(installation: Installation) -> None:
    installation.change(None)
    assert not installation.codes_within(20)
    installation.problem = "no module"
    assert installation.codes_within(60)


def test_busy_machine_does_not_end_the_finding(installation: Installation) -> None:
    installation.change("no module")
    assert installation.codes_within(20)
    installation.problem = None
    assert len(installation.codes_within(120)) == 24


def test_interpreter_and_the_folder_of_its_packages_are_watched() -> None:
    assert {Path(sys.executable), Path(pytest.__file__).parents[1]} <= set(installed_paths())


def test_python_that_is_gone_is_named(tmp_path: Path) -> None:
    assert f"{tmp_path / 'python'} cannot be run" in str(try_imports(str(tmp_path / "python"), ()))


@pytest.mark.slow
def test_missing_package_is_named_but_not_a_module_that_another_version_lacks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "a_role.py").write_text("import a_removed_package\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    assert try_imports(sys.executable, ["majula.actors.former.actor"]) == ""
    assert "No module named 'a_removed_package'" in str(try_imports(sys.executable, ["a_role"]))
