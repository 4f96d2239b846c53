"""What a job starts, what all jobs have in common, and how their managers are called."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from majula.system import files
from majula.system.terminal import command_line

_TIMEOUT_S: Final = 120.0
_ENCODING: Final = "oem" if sys.platform == "win32" else None  # `schtasks` writes in the code page of consoles

NO_DESKTOP: Final = "a {} needs a login at the screen: run this command there"


class Launch(NamedTuple):
    """`python -m MODULE FILE` in the folder of the file, with standard error appended to the log. All paths are absolute."""

    python: Path
    module: str
    file: Path
    log: Path
    variables: Mapping[str, str]


class Refused(Exception):
    """The manager has refused, or the job cannot be written for it. The text says why."""


class Unanswered(Refused):
    """A command of the manager has not ended in time."""


class Job:
    """A job that runs a launch. The defaults suit one that starts at login. Its methods raise Refused."""

    KIND: str
    OCCASION = "login"
    FILE_MODE = 0o600

    path: Path
    """The file that describes the job."""

    @property
    def is_name_taken(self) -> bool:
        """Whether a job of this name is installed, perhaps that of another node."""
        return os.path.lexists(self.path)

    @property
    def logout_advice(self) -> str:
        """What the user must do so that the job outlasts a terminal or a login by SSH; empty: nothing."""
        return ""

    def make_folder(self) -> None:
        files.make_private_folder(self.path.parent)

    def register(self) -> None:
        """Hand the changed file to a manager that keeps its own copy."""

    def reload(self) -> None:
        """Let a manager that caches the file read it again."""

    def enable(self) -> str:
        """Let the written job start at each OCCASION. Returns a line for the user if it does not run from the boot on."""
        return f"the {self.KIND} runs the node while you are logged in at the screen, not from the boot on"

    def leave_login(self) -> None:
        """Let this detached process outlast the login that has started it."""


def output_of(*command: str, environment: Mapping[str, str] | None = None) -> str:
    """What a command of the manager prints. Raises Refused."""
    try:
        done = subprocess.run(  # noqa: S603 - the system's own program, without a shell
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding=_ENCODING,
            errors="replace",
            check=False,
            timeout=_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        raise Unanswered(f"{command[0]} has not answered within {_TIMEOUT_S:g} s") from None
    except OSError as error:
        raise Refused(f"{command[0]}: {error.strerror}") from error
    if done.returncode:
        reason = done.stderr.strip().partition("\n")[0] or f"exit code {done.returncode}"
        raise Refused(f"`{command_line([Path(command[0]).stem, *command[1:]])}` has failed ({reason})")
    return done.stdout.strip()


def succeeds(*command: str) -> bool:
    try:
        output_of(*command)
    except Refused:
        return False
    return True
