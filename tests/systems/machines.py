"""A user's machine of some system: its folders, its Python and its command `majula`."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from majula.testing import free_ports
from tests.waiting import TIMEOUT_S

HERE = Path(__file__).parent
REPOSITORY = HERE.parents[1]
WINE_FOLDER = Path(os.environ.get("WINE_FOLDER", REPOSITORY / "build/wine")).absolute()
_WITHOUT = "mscoree,mshtml,winedbg.exe,winemenubuilder.exe,mountmgr.sys="  # as in the script `windows`
MAJULA = "from majula.api.cli.start import main; main()"

SYSTEMS = ("macos", "windows") if sys.platform == "linux" else ("native",)
"""On a real Mac or Windows machine, both ends of a test are of that system."""


class Machine:
    """All its files lie in `folder`, where its commands run too. Unless it is native, Majula is in the `.venv` of `clone`."""

    def __init__(self, system: str, folder: Path, clone: Path = REPOSITORY) -> None:
        self.system, self.folder, self.clone = system, folder, clone
        self._python = {"native": "python", "macos": ".venv/bin/python", "windows": ".venv/Scripts/python"}[system]
        self._errors = folder / "errors.txt"
        self.last_line = ""
        (self.port,) = free_ports(1)
        (folder / "t").mkdir(parents=True)
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("XDG_", "MAJULA_", "PYTEST_"))}
        self._environment = inherited | {"PYTHON": sys.executable, "WINE_FOLDER": str(WINE_FOLDER)}
        drive = "Z:" if system == "windows" else ""
        folders = {"HOME": "", "LOCALAPPDATA": "local", "MAJULA_RUN_ROOT": "r", "TMPDIR": "t"}
        variables = {name: f"{drive}{folder / below}" for name, below in folders.items()}
        # Wine uses or replaces some of them, so there Python sets them when it starts (`clones.ORDINARY_USER`).
        self._environment |= {f"MACHINE_{name}" if drive else name: value for name, value in variables.items()}

    def _start(self, program: str, *arguments: str, **options: Any) -> subprocess.Popen:
        """program: a path below the clone, or a plain name for the system's Python. options: arguments of `Popen`."""
        environment = dict(self._environment)
        command = [self.clone / program if "/" in program else sys.executable]
        if self.system == "windows":
            environment["WINDOWS_PROGRAM"] = f"{command[0]}.exe" if "/" in program else ""
            command = [HERE / "windows"]
        elif self.system == "macos":
            command = [HERE / "macos", *command]
        with self._errors.open("ab") as errors:  # no pipe: under Wine, a node in the background would keep it open
            usual = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": errors, "errors": "replace"}
            return subprocess.Popen([*command, *arguments], env=environment, **usual | options)

    def start(self, code: str, *arguments: str, **streams: Any) -> subprocess.Popen:
        """Run Python code. streams: arguments of `Popen`."""
        return self._start(self._python, "-P", "-c", code, *arguments, cwd=self.folder, **streams)

    def start_script(self, name: str, *arguments: str) -> subprocess.Popen:
        """Run a script of the clone."""
        return self._start(self._python, str(self.clone / name), *arguments, cwd=self.folder)

    def python(self, code: str, *arguments: str, given: str = "") -> str:
        """What the code prints. It must succeed."""
        return self._output(self.start(code, *arguments), given, 2 * TIMEOUT_S)  # longer than commands wait themselves

    def run(self, *words: str, timeout_s: int = 5 * TIMEOUT_S) -> str:
        """What a command prints that is typed in the clone. It must succeed."""
        return self._output(self._start(*words, cwd=self.clone), "", timeout_s)

    def _output(self, process: subprocess.Popen, given: str, timeout_s: int) -> str:
        try:
            output, _ = process.communicate(given, timeout=timeout_s)
        finally:
            process.kill()
        assert process.returncode == 0, f"{process.args}\n{output}{self.last_words()}"
        return output

    def majula(self, line: str, given: str = "") -> str:
        self.last_line = line
        return self.python(MAJULA, *line.split(), given=given)

    def status(self) -> dict:
        return json.loads(self.majula("status --json"))

    def address(self) -> str:
        return next(line["address"] for line in self.status()["addresses"] if line["address"].startswith("unix:"))

    def logs(self) -> list[Path]:
        return list(self.folder.rglob("node.log"))

    def last_words(self) -> str:
        """The ends of standard error and of the node's log."""
        return "".join(file.read_text(errors="replace")[-4_000:] for file in (self._errors, *self.logs()))


@contextmanager
def running(system: str) -> Iterator[None]:
    """Wine runs meanwhile, so that no command waits for its start. Its end is that of all its processes."""
    if system == "macos" and subprocess.run([HERE / "macos", "true"], env=os.environ | {"PYTHON": sys.executable}).returncode:
        pytest.skip("needs a mount namespace")
    if system != "windows":
        yield
        return
    if not (WINE_FOLDER / "complete").exists():
        pytest.skip("needs the Windows Python of .ci/wine")
    environment = os.environ | {"WINEPREFIX": str(WINE_FOLDER / "prefix"), "WINEDLLOVERRIDES": _WITHOUT}
    environment["LC_ALL"] = "C.UTF-8"
    quiet = {"env": environment, "stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    subprocess.run(["wineserver", "--wait"], timeout=TIMEOUT_S, **quiet)
    try:
        on_one_core = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0)))]  # as in the script `windows`
        subprocess.run([*on_one_core, "wineserver", "--persistent"], check=True, **quiet)
        subprocess.run([*on_one_core, "wine", "cmd", "/c", "exit"], check=True, **quiet)
        yield
    finally:
        subprocess.run(["wineserver", "--kill"], **quiet)
