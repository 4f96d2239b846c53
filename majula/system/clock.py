"""A clock that goes on while the machine sleeps.

The other clocks differ by system. On Linux, `time.monotonic` and the event loop's clock stand still during a suspend. On Windows
both jump. On macOS the first stands still and the second jumps. They also have different origins outside Linux, so never compare
a time of one clock with a time of another.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from math import inf
from typing import Final

_EARLY_S: Final = 0.002  # the loop counts whole milliseconds, and a timer may fire one early
_APART_S: Final = 0.02


def now() -> float:
    """Seconds that never go back, and that include the time in suspend. Leases and other rights that end are counted in them."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "win32":
        return time.perf_counter()  # QueryPerformanceCounter includes standby and hibernation
    else:
        return time.clock_gettime(time.CLOCK_MONOTONIC)  # on macOS not that of `time.monotonic`


def to_loop_time(deadline: float, loop_time: Callable[[], float]) -> float:
    """For a timer: the loop's time at which `now` will have reached a deadline. Set the timer again after a sleep."""
    return deadline if deadline == inf else loop_time() + (deadline - now()) + _EARLY_S


def lasts(condition: Callable[[], bool], seconds: float, *, pause_s: float = 0.1) -> bool:
    """Block while the condition holds. Returns whether it has for all that time."""
    deadline = time.monotonic() + seconds
    while condition():
        if time.monotonic() > deadline:
            return True
        time.sleep(pause_s)
    return False


class PreciseLoopClock:
    """The time of an event loop, with the fractions of a millisecond that the loop leaves out."""

    def __init__(self, loop_time: Callable[[], float]) -> None:
        self._loop_time = loop_time
        self._offset_s = 0.0

    def __call__(self) -> float:
        precise = time.perf_counter() + self._offset_s
        coarse = self._loop_time()
        if abs(coarse - precise) < _APART_S:
            return precise
        self._offset_s += coarse - precise  # they have other origins, or only one has counted a sleep
        return coarse
