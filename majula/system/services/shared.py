"""What a job starts, and how its manager is called."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from majula.system.terminal import command_line

_PATIENCE_S: Final = 120.0
_ENCODING: Final = "oem" if sys.platform == "win32" else None  # `schtasks` writes in the code page of consoles


class Launch(NamedTuple):
    """`python -m MODULE FILE` in the folder of the file, with standard error appended to the log. All paths are absolute."""

    python: Path
    module: str
    file: Path
    log: Path
    variables: Mapping[str, str]


class Refused(Exception):
    """The manager has refused, or the job cannot be written for it. The text says why."""


def output_of(*command: str) -> str:
    """What a command of the manager prints. Raises Refused."""
    try:
        done = subprocess.run(  # noqa: S603 - the system's own program, without a shell
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding=_ENCODING,
            errors="replace",
            check=False,
            timeout=_PATIENCE_S,
        )
    except subprocess.TimeoutExpired:
        raise Refused(f"{command[0]} has not answered within {_PATIENCE_S:g} s") from None
    except OSError as error:
        raise Refused(f"{command[0]}: {error.strerror}") from error
    if done.returncode:
        reason = done.stderr.strip().partition("\n")[0] or f"exit code {done.returncode}"
        raise Refused(f"`{command_line([Path(command[0]).stem, *command[1:]])}` has failed ({reason})")
    return done.stdout


def succeeds(*command: str) -> bool:
    try:
        output_of(*command)
    except Refused:
        return False
    return True
