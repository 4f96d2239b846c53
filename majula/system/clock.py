"""A clock that goes on while the machine sleeps.

The other clocks differ by system. On Linux, `time.monotonic` and the event loop's clock stand still during a suspend. On Windows
both jump. On macOS the first stands still and the second jumps. They also have different origins outside Linux, so never compare
a time of one clock with a time of another. `time.monotonic` has steps of 15.6 ms on Windows before Python 3.13: measure round
trips with `time.perf_counter`.
"""

from __future__ import annotations

import sys
import time


def now() -> float:
    """Seconds that never go back, and that include the time in suspend. Leases and other rights that end are counted in them."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "win32":
        return time.perf_counter()  # QueryPerformanceCounter includes standby and hibernation
    else:
        return time.clock_gettime(time.CLOCK_MONOTONIC)  # on macOS not that of `time.monotonic`
