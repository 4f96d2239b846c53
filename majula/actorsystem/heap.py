"""Gives the memory of a past peak back to the system. All actors of a process share one heap, and so one `HEAP`.

The C library keeps freed memory for later, as long as anything above it is in use. And objects in cycles are freed only by a full
collection, which Python begins when objects are made. After a peak, few are.
"""

from __future__ import annotations

import gc
import time
from math import inf
from typing import Final

from majula.system.process import anonymous_bytes, trim_memory

# A process that has grown by less keeps its memory. Busy ones need that much again at once.
_GROWTH_BYTES: Final = 24 << 20

# Both steps block the loop. So the pause after one is at least this long, and this many times as long as the step has taken.
_PAUSE_S: Final = 2.0
_PAUSE_FACTOR: Final = 50


class Heap:
    """The heap of this process."""

    def __init__(self) -> None:
        self._least_bytes = inf
        self._trim_at = -inf
        self._collect_at = -inf

    def tend(self, now: float) -> None:
        """Give freed memory back if that is due, and the process has grown."""
        if now < self._trim_at:
            return
        began_at = time.perf_counter()
        if self._has_grown():
            trim_memory()
        self._trim_at = now + _pause_s(began_at)

    def try_collect(self, now: float) -> bool:
        """Free the objects in cycles if the process has grown. Return False if it is too early for that."""
        if now < self._collect_at:
            return False
        if self._has_grown():
            began_at = time.perf_counter()
            gc.collect()
            self._collect_at = now + _pause_s(began_at)
        return True

    def _has_grown(self) -> bool:
        size = anonymous_bytes()
        self._least_bytes = min(self._least_bytes, size)
        return size > self._least_bytes + _GROWTH_BYTES


def _pause_s(began_at: float) -> float:
    return max(_PAUSE_S, _PAUSE_FACTOR * (time.perf_counter() - began_at))


HEAP: Final = Heap()
