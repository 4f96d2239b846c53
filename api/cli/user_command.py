"""What `reply` and `store consume` share to run a command: how it is found, how it is ended, and why it has failed."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import signal
from collections.abc import Collection
from contextlib import suppress
from typing import Protocol

import click

from majula.errors import InvalidRequest
from majula.system.programs import HAS_SIGNALS, KILL, signal_group

MAX_ERROR_BYTES = 4_096
GRACE_S = 1.0

CLIENT_ID = click.option("--client-id", default="", metavar="ID", help="Client id to connect with. Default: made by the gateway.")


class CommandFailed(Exception):
    """The command has not ended with exit code 0. A caller, or the reader of a dead letter, sees this name and the text."""


class Started(Protocol):
    """The part of `asyncio.subprocess.Process` that `end_command` uses."""

    @property
    def pid(self) -> int: ...

    @property
    def returncode(self) -> int | None: ...

    async def wait(self) -> object: ...


def find_command(name: str) -> str:
    """The path of a command.

    Raises:
        InvalidRequest: it does not exist, or is not executable.
    """
    if path := shutil.which(name):
        return path
    if os.path.dirname(name) and os.path.isfile(name):
        raise InvalidRequest(f"the file {name!r} is not executable")
    if os.path.isfile(name):
        raise InvalidRequest(f"there is no command {name!r}; for the file in this directory, write ./{name}")
    raise InvalidRequest(f"there is no command {name!r}")


def script_hint(number: int | None) -> str:
    """What to add to the error of this number if a command that exists cannot be started."""
    is_bad_script = number in (errno.ENOENT, errno.ENOEXEC)
    return "; a script needs a valid first line `#!`, without a byte order mark or a CR LF" if is_bad_script else ""


def why_failed(code: int, errors: bytes) -> str:
    """The last line of standard error that is not blank, else the exit code. A signal is always named."""
    if code > 0:
        return _last_line(errors) or f"exit code {code}"
    try:
        name = signal.Signals(-code).name
    except ValueError:  # Most real-time signals have no name.
        name = f"signal {-code}"
    return with_last_line(f"killed by {name}", errors)


def with_last_line(cause: str, errors: bytes) -> str:
    """The cause of an end that the command could not explain, and what it had last written to standard error."""
    line = _last_line(errors)
    return f"{cause}; its last line was: {line}" if line else cause


def _last_line(errors: bytes) -> str:
    text = errors.decode(errors="replace").replace("\r", "\n")  # A progress meter ends its lines with CR alone.
    return text.strip().rpartition("\n")[2].strip()


async def end_command(process: Started, other_groups: Collection[int] = ()) -> None:
    """End the command and the processes that it has started: SIGTERM, after a second SIGKILL."""
    if not HAS_SIGNALS:
        if process.returncode is None:  # else its pid may be another process's by now
            await asyncio.to_thread(signal_group, process.pid, KILL)
        with suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), GRACE_S)
        return
    for number in (signal.SIGTERM, KILL):
        for group in other_groups:
            with suppress(OSError):
                signal_group(group, number)
        try:
            signal_group(process.pid, number)
        except OSError:  # all have ended, or they run as another user
            return
        with suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), GRACE_S)
