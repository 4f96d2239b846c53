"""Work that must be finished whatever happens to the command that has asked for it."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from majula.actorsystem.process import describe
from majula.operations import rfc3339
from majula.runner.exits import CRASHED, OK, NodeExit


def run_detached(work: Callable[[], None], log: Path) -> None:
    """Do the work in a process without terminal, parent or output, and wait for it. It inherits the command's locks.

    Args:
        log: gets the reason of a failure too, since the command may be gone by then.
    Raises:
        NodeExit: as the work has.
    """
    reading, writing = os.pipe()
    if (child := os.fork()) == 0:
        try:
            os.close(reading)
            os.setsid()
            if os.fork() == 0:
                _work(work, writing, log)
        finally:
            os._exit(0)  # never into the caller's stack
    os.close(writing)
    with open(reading, "rb") as result:
        os.waitpid(child, 0)
        said = result.read()
    code, reason = json.loads(said) if said else (CRASHED, "the process that restarts the node was killed: run `majula up`")
    if code != OK:
        raise NodeExit(code, reason)


def _work(work: Callable[[], None], result: int, log: Path) -> NoReturn:
    nowhere = os.open(os.devnull, os.O_RDWR)
    for stream in (0, 1, 2):
        os.dup2(nowhere, stream)
    code, reason = OK, ""
    try:
        work()
    except NodeExit as error:
        code, reason = error.code, error.reason
    except Exception as error:
        code, reason = CRASHED, describe(error)
    if reason:
        with suppress(OSError), open(os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), "ab") as file:
            file.write(f"majula: {rfc3339(time.time())}: {reason}\n".encode(errors="replace"))
    with suppress(BrokenPipeError):
        os.write(result, json.dumps([code, reason]).encode())
    os._exit(0)
