"""Whether the node's Python would start it again. A running node has all its code in memory, and notices no loss by itself.

Only a new process can tell, and that costs a second of processor time. So it is tried after the installation has changed, which a
few `stat` calls show, and otherwise once a day.
"""

from __future__ import annotations

import errno
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

import majula
from majula import findings
from majula.config.files import file_signature
from majula.findings import Finding
from majula.runner.process import environment_for_python

_SETTLED_S: Final = 15.0
"""An installation that has changed within this time may be in the middle of an upgrade."""
_AGAIN_S: Final = 86_400.0
_AGAIN_AFTER_FAILURE_S: Final = 60.0
_TIMEOUT_S: Final = 120.0
_BUSY: Final = (errno.EAGAIN, errno.ENOMEM, errno.EMFILE, errno.ENFILE)

# It prints its success: the runner reaps every child, so the exit code may be lost.
_IMPORTS: Final = """
import importlib, sys
import majula.runner.__main__
for name in sys.argv[1:]:
    try:
        importlib.import_module(name)
    except ModuleNotFoundError as error:
        if not f"{name}.".startswith(f"{error.name}."):  # another version may have other modules
            raise
print("imported")
"""


class StartCheck:
    """The finding `next_start_fails`.

    Args:
        attempt: tries the imports of a start, as `try_imports` does.
        paths: their signatures change with the installation.
        clock: monotonic seconds.
    """

    def __init__(
        self, attempt: Callable[[], str | None], paths: Sequence[Path], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._attempt = attempt
        self._paths = paths
        self._clock = clock
        self._signatures = self._read_signatures()
        self._due_at = clock() + _AGAIN_S
        self.problem = ""
        """Why a start would fail; empty: it would not."""

    def findings(self) -> Iterator[Finding]:
        """The finding, if the next start would fail. Call it every few seconds. It blocks."""
        if not self._has_changed() and self._clock() >= self._due_at:
            problem = self._attempt() and self._attempt()  # twice, as somebody may have killed the first process
            if not self._has_changed():
                self.problem = self.problem if problem is None else problem
                self._due_at = self._clock() + (_AGAIN_S if problem == "" else _AGAIN_AFTER_FAILURE_S)
        if self.problem:
            yield findings.NEXT_START_FAILS(
                f"the next start will fail, so install Majula again before a restart or reboot: {self.problem}"
            )

    def _has_changed(self) -> bool:
        """Whether the installation has changed since the last call. If so, the next attempt is scheduled."""
        before = self._signatures
        self._signatures = self._read_signatures()
        if self._signatures != before:
            self._due_at = self._clock() + (0.0 if self.problem else _SETTLED_S)
        return self._signatures != before

    def _read_signatures(self) -> list[object]:
        return [file_signature(path) for path in self._paths]


def installed_paths() -> list[Path]:
    """The interpreter, its environment and library, Majula, and the folders in which packages come and go."""
    packages = (Path(entry) for entry in sys.path if entry.endswith(("site-packages", "dist-packages")))
    return [Path(sys.executable), Path(sys.prefix, "pyvenv.cfg"), Path(os.__file__), Path(majula.__file__), *packages]


def try_imports(python: str, modules: Sequence[str]) -> str | None:
    """Why this Python cannot import the runner and these modules. Empty: it can. None: the machine is too busy to tell."""
    try:
        done = subprocess.run(  # noqa: S603 - our own interpreter
            [python, "-P", "-c", _IMPORTS, *modules],
            env=environment_for_python(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            check=False,
            timeout=_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        return None
    except OSError as error:
        return None if error.errno in _BUSY else f"{python} cannot be run: {error.strerror}"
    if "imported" in done.stdout.split():
        return ""
    reason = done.stderr.strip().rpartition("\n")[2] or "it ends without a message"
    return f"{python} cannot load Majula: {reason}"
