"""The agent of launchd (launchd.plist(5), launchctl(1))."""

from __future__ import annotations

import sys

assert sys.platform != "win32"

import os
import plistlib
import re
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from xml.parsers.expat import ExpatError

from majula.system.clock import lasts
from majula.system.services.shared import NO_DESKTOP, Job, Launch, Refused, output_of, succeeds

_LABEL: Final = "majula.node"
_EXIT_S: Final = 30  # as TimeoutStopSec of the unit


class Agent(Job):
    """The agent that runs a launch while its user is logged in at the screen."""

    KIND = "launchd agent"

    def __init__(self, launch: Launch) -> None:
        self._launch = launch
        self._domain = f"gui/{os.getuid()}"
        self._target = f"{self._domain}/{_LABEL}"
        self.path = Path.home() / "Library/LaunchAgents" / f"{_LABEL}.plist"

    @property
    def text(self) -> str:
        """The text of the installed job; empty: there is none for this file."""
        settings = self._settings()
        return plistlib.dumps(settings).decode() if settings else ""

    @property
    def python(self) -> Path | None:
        """The interpreter that the installed job starts; None: it is not known."""
        settings = self._settings()
        return Path(settings["ProgramArguments"][0]) if settings else None

    @property
    def is_running(self) -> bool:
        with suppress(Refused):  # it is not loaded
            return bool(re.search(r"^\s*pid = \d", output_of("launchctl", "print", self._target), re.MULTILINE))
        return False

    @property
    def obstacle(self) -> str:
        """Why the manager cannot start the job now, as over SSH after a boot, and what helps; empty: it can."""
        return "" if succeeds("launchctl", "print", self._domain) else NO_DESKTOP.format(self.KIND)

    def wanted_text(self) -> str:
        """The text of the job for this launch. What the user has changed in the installed job stays."""
        launch = self._launch
        settings = self._settings() or {
            "Label": _LABEL,
            "ProgramArguments": ["", "-P", "-m", launch.module, str(launch.file)],
            "WorkingDirectory": str(launch.file.parent),
            "EnvironmentVariables": dict(launch.variables),
            "StandardErrorPath": str(launch.log),
            "RunAtLoad": True,
            "KeepAlive": {"SuccessfulExit": False},
            "ExitTimeOut": _EXIT_S,
            "ProcessType": "Interactive",  # else launchd throttles its processor time and its disk
        }
        settings["ProgramArguments"][0] = str(launch.python)
        try:
            return plistlib.dumps(settings).decode()
        except ValueError:
            raise Refused("an agent cannot name a path with control characters") from None

    def remove(self) -> None:
        """Uninstall the job. One that runs may be stopped."""
        self.path.unlink()
        self.stop()

    def start(self) -> None:
        """Ask the manager to start the job."""
        self.stop()  # launchd reads the file only when it loads the job
        output_of("launchctl", "bootstrap", self._domain, str(self.path))
        output_of("launchctl", "kickstart", self._target)  # it may put off RunAtLoad

    def stop(self) -> None:
        """Stop the job until the next `start` or login."""
        if not self._is_loaded():
            return
        # `bootout` returns, or fails, before the job has ended. Until then `bootstrap` fails with "Input/output error".
        succeeds("launchctl", "bootout", self._target)
        if lasts(self._is_loaded, 2 * _EXIT_S):
            raise Refused(f"`launchctl bootout {self._target}` has not ended the agent")

    def _is_loaded(self) -> bool:
        return succeeds("launchctl", "print", self._target)

    def _settings(self) -> dict[str, Any]:
        with suppress(FileNotFoundError, ValueError, ExpatError, LookupError, TypeError):  # none, or none that launchd reads
            settings: dict[str, Any] = plistlib.loads(self.path.read_bytes())
            if settings["ProgramArguments"][-2:] == [self._launch.module, str(self._launch.file)]:
                return settings
        return {}
