"""Work in a new Python. It comes pickled through a pipe, since it may contain secrets."""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Protocol


class _Start(Protocol):
    def __call__(self, command: Sequence[str], *, stdin: int, stdout: int, stderr: int) -> subprocess.Popen[bytes]: ...


def delegate(work: Callable[[], bytes], start: _Start) -> bytes:
    """The result of the work; empty: its process has ended without one."""
    given = pickle.dumps(work)
    process = start(
        [sys.executable, "-P", "-m", __name__], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    )
    assert process.stdin is not None
    assert process.stdout is not None
    result = b""
    with process.stdout, suppress(OSError, EOFError, pickle.UnpicklingError):  # it has died
        with process.stdin:
            process.stdin.write(given)
        # Not until the end of the pipe: a process that outlives the work may have inherited it.
        result = pickle.load(process.stdout)  # noqa: S301 - only the worker writes to it
    process.wait()
    return result


def _serve() -> None:
    work = pickle.loads(sys.stdin.buffer.read())  # noqa: S301 - only the parent has this pipe
    with open(os.dup(1), "wb", buffering=0) as result:
        os.dup2(2, 1)  # what the work prints is no part of its result
        outcome = work()
        with suppress(OSError):  # the parent has gone
            result.write(pickle.dumps(outcome))


if __name__ == "__main__":
    _serve()
