"""Work that must be finished whatever happens to the command that has asked for it."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from majula.actorsystem.process import describe
from majula.operations import rfc3339
from majula.runner.exits import CRASHED, OK, NodeExit
from majula.system import programs


def run_detached(work: Callable[[], None], log: Path) -> None:
    """Do the work in a process without terminal, parent or output, and wait for it. It inherits the command's lock.

    Args:
        work: it must be fit for pickle.
        log: gets the reason of a failure too, since the command may be gone by then.
    Raises:
        NodeExit: the work has raised it.
    """
    said = programs.run_detached(partial(_outcome, work, log))
    code, reason = json.loads(said) if said else (CRASHED, "the process that restarts the node was killed: run `majula up`")
    if code != OK:
        raise NodeExit(code, reason)


def _outcome(work: Callable[[], None], log: Path) -> bytes:
    code = OK
    reason = ""
    try:
        work()
    except NodeExit as error:
        code = error.code
        reason = error.reason
    except Exception as error:
        code = CRASHED
        reason = describe(error)
    if reason:
        with suppress(OSError), open(programs.open_log(log), "ab") as file:
            file.write(f"majula: {rfc3339(time.time())}: {reason}\n".encode(errors="replace"))
    return json.dumps([code, reason]).encode()
