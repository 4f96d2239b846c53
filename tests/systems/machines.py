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

HERE = Path(__file__).parent
REPOSITORY = HERE.parents[1]
WINE_FOLDER = Path(os.environ.get("WINE_FOLDER", REPOSITORY / "build/wine")).absolute()
PATIENCE_S = 300
MAJULA = "from majula.api.cli.start import main; main()"

SYSTEMS = ("macos", "windows") if sys.platform == "linux" else ("native",)
"""On a real Mac or Windows machine, both ends of a test are of that system."""

_PYTHONS = {"native": [sys.executable], "macos": [HERE / "macos", sys.executable], "windows": [HERE / "windows"]}


class Machine:
    """All its files lie in `folder`, where its commands run too."""

    def __init__(self, system: str, folder: Path) -> None:
        self.system, self.folder = system, folder
        self._errors = folder / "errors.txt"
        self.last_line = ""
        (self.port,) = free_ports(1)
        (folder / "t").mkdir(parents=True)
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("XDG_", "MAJULA_", "PYTEST_"))}
        self._environment = inherited | {"PYTHON": sys.executable, "WINE_FOLDER": str(WINE_FOLDER)}
        drive = "Z:" if system == "windows" else ""
        folders = {"HOME": "", "LOCALAPPDATA": "local", "MAJULA_RUN_ROOT": "r", "TMPDIR": "t"}
        self._variables = {name: f"{drive}{folder / below}" for name, below in folders.items()}

    def start(self, code: str, *arguments: str, folder: Path | None = None, **streams: Any) -> subprocess.Popen:
        """Run Python code. It sets the variables itself, because Wine would replace some. streams: arguments of `Popen`."""
        program = f"import os; os.environ.update({self._variables!r}); {code}"
        command = [*_PYTHONS[self.system], "-P", "-c", program, *arguments]
        with self._errors.open("ab") as errors:  # no pipe: under Wine, a node in the background would keep it open
            streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": errors, "errors": "replace"} | streams
            return subprocess.Popen(command, cwd=folder or self.folder, env=self._environment, **streams)

    def python(self, code: str, *arguments: str, given: str = "", folder: Path | None = None, timeout_s: int = PATIENCE_S) -> str:
        """What the code prints. It must succeed."""
        process = self.start(code, *arguments, folder=folder)
        try:
            output, _ = process.communicate(given, timeout=timeout_s)
        finally:
            process.kill()
        assert process.returncode == 0, f"{arguments}\n{output}{self.last_words()}"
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
    environment = os.environ | {"WINEPREFIX": str(WINE_FOLDER / "prefix"), "WINEDLLOVERRIDES": "mscoree,mshtml="}
    quiet = {"env": environment, "stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    subprocess.run(["wineserver", "--wait"], timeout=PATIENCE_S, **quiet)
    try:
        on_one_core = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0)))]  # as in the script `windows`
        subprocess.run([*on_one_core, "wineserver", "--persistent"], check=True, **quiet)
        subprocess.run([*on_one_core, "wine", "cmd", "/c", "exit"], check=True, **quiet)
        yield
    finally:
        subprocess.run(["wineserver", "--kill"], **quiet)
