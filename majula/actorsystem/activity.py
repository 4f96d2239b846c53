"""See what a process of the node does while it does not answer; `majula.hangs` judges that.

Roles import large libraries only when they need them. That blocks their event loop, on a small machine for many seconds. So each
process counts its modules in memory that it shares with its parent. That needs neither the loop nor a socket, and covers every
import in every thread, also those within libraries.
"""

from __future__ import annotations

import mmap
import os
import sys
from collections.abc import Callable
from functools import cache
from typing import Final

from majula.hangs import Activity
from majula.system.scheduler import scheduling_of

# The pid selects a counter. If two processes share one, the imports of either excuse both, which only delays a verdict.
_COUNTERS: Final = 16_384
_COUNTER_BYTES: Final = 4


class ImportCounter:
    """An entry of `sys.meta_path` that finds no module, but notes the progress of imports."""

    def __init__(self) -> None:
        self._counters = memoryview(mmap.mmap(-1, _COUNTERS * _COUNTER_BYTES)).cast("I")
        self._max_modules = 0
        self._listeners: dict[int, Callable[[], None]] = {}  # by pid, so that a fork does not call its parent's

    def listen(self, on_import: Callable[[], None]) -> None:
        """Have this called for each module of this process, in the thread that imports it."""
        self._listeners[os.getpid()] = on_import

    def count_of(self, pid: int) -> int:
        """The number of modules that a process had at its latest import."""
        return self._counters[pid % _COUNTERS]

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        modules = len(sys.modules)
        if modules <= self._max_modules:
            return  # A loop that repeats a failing import makes no progress.
        self._max_modules = modules
        pid = os.getpid()
        self._counters[pid % _COUNTERS] = modules
        if pid in self._listeners:
            self._listeners[pid]()


@cache
def count_imports() -> ImportCounter:
    """Count the imports of this process, and of all that it forks from now on. Each call returns the same counter."""
    counter = ImportCounter()
    sys.meta_path.insert(0, counter)
    return counter


def activity_of(pid: int) -> Activity:
    """Look at a process of the node. It waits for no disk, so an event loop may call it."""
    return Activity(scheduling_of(pid), count_imports().count_of(pid))
