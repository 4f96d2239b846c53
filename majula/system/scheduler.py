"""What the kernel's scheduler knows about a process. Only Linux tells it. It imports next to nothing, for the watchdog."""

import os
import sys
import time
from typing import NamedTuple

# Fields 3, 14 and 15 of /proc/PID/stat (proc(5)), counted from the first one after the name.
_STATE = 0
_USER_TICKS = 11
_SYSTEM_TICKS = 12


class Scheduling(NamedTuple):
    """The counters of one thread at one moment."""

    at: float
    """That moment, by `time.monotonic`."""
    is_runnable: bool
    """It runs or waits for a processor, and is neither asleep nor stopped."""
    sleeps: int
    """How often it has given up the processor by itself."""
    ran_s: float
    waited_s: float
    """Its time in a run queue. The kernel adds a wait only when that has ended."""

    def waiting_share(self, earlier: Scheduling) -> float:
        """The part of the time since `earlier` in which the thread has waited for a processor, from 0 to 1."""
        elapsed_s = self.at - earlier.at
        if elapsed_s <= 0:
            return 0.0
        if earlier.is_runnable and self.sleeps == earlier.sleeps:
            # It has wanted a processor all the time. This covers a wait that still goes on, whatever its cause.
            waited_s = elapsed_s - (self.ran_s - earlier.ran_s)
        else:
            waited_s = self.waited_s - earlier.waited_s
        # A wait may have begun before `earlier`, and `ran_s` has steps of 10 ms.
        return min(1.0, max(0.0, waited_s / elapsed_s))


def scheduling_of(pid: int) -> Scheduling | None:
    """The counters of one thread. None: it has ended, or the system has none.

    Args:
        pid: the id of the thread. That of a process stands for its main thread, which runs the event loop.
    """
    if sys.platform == "linux":
        try:
            stat = _read(pid, "stat").rpartition(b") ")[2].split()  # the name may contain spaces
            sleeps = _read(pid, "status").partition(b"\nvoluntary_ctxt_switches:")[2].split()[0]
            ran_s = (int(stat[_USER_TICKS]) + int(stat[_SYSTEM_TICKS])) / os.sysconf("SC_CLK_TCK")
        except OSError, IndexError:
            return None
        return Scheduling(time.monotonic(), stat[_STATE] == b"R", int(sleeps), ran_s, _waited_s(pid))
    else:
        return None


def _waited_s(pid: int) -> float:
    try:
        return int(_read(pid, "schedstat").split()[1]) / 1e9
    except OSError, IndexError:
        return 0.0  # a kernel without CONFIG_SCHED_INFO


def _read(pid: int, name: str) -> bytes:
    with open(f"/proc/{pid}/task/{pid}/{name}", "rb") as file:
        return file.read()
