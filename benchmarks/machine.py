"""CPU seconds and memory of processes, how busy the rest of the machine is.

Linux only, like the node's process tree itself. A process that is gone counts as zero: it may end at any time.
"""

from __future__ import annotations

import contextlib
import os
import platform
import time
from collections.abc import Iterable

import msgspec
import psutil


class Machine(msgspec.Struct, frozen=True):
    """Where a record was made; ratios travel between machines, absolute figures do not."""

    cpu: str
    cores: int
    memory_mb: int
    kernel: str
    python: str


def describe() -> Machine:
    with open("/proc/cpuinfo") as lines:  # psutil does not know the model
        cpu = next((line.split(":", 1)[1].strip() for line in lines if line.startswith("model name")), platform.machine())
    memory = psutil.virtual_memory().total // 2**20
    return Machine(
        cpu=cpu, cores=len(os.sched_getaffinity(0)), memory_mb=memory, kernel=platform.release(), python=platform.python_version()
    )


def cpu_s(pids: Iterable[int]) -> float:
    """CPU seconds, user and system, that these processes have used so far; their own threads included, their children not."""
    seconds = 0.0
    for pid in pids:
        with contextlib.suppress(OSError):
            seconds += time.clock_gettime(~pid << 3 | 2)  # the id of clock_getcpuclockid(3); /proc counts in steps of 10 ms
    return seconds


def pss_mb(pids: Iterable[int]) -> float:
    """Memory of these processes in MB, each shared page divided by the number of processes that share it."""
    size = 0
    for pid in pids:
        with contextlib.suppress(psutil.Error):
            size += psutil.Process(pid).memory_full_info().pss
    return size / 2**20


def faulted_bytes(pids: Iterable[int]) -> int:
    """Bytes of the new pages that these processes have touched so far."""
    pages = 0
    for pid in pids:
        with contextlib.suppress(OSError), open(f"/proc/{pid}/stat") as figures:
            pages += int(figures.read().rpartition(")")[2].split()[7])  # minflt of proc(5)
    return pages * os.sysconf("SC_PAGE_SIZE")


def descendants(pid: int) -> list[int]:
    """Children of `pid`, their children and so on; not `pid` itself."""
    try:
        return [child.pid for child in psutil.Process(pid).children(recursive=True)]
    except psutil.Error:
        return []


def busy_s() -> float:
    """CPU seconds, summed over all cores, in which this machine was not idle since it started."""
    times = psutil.cpu_times()
    return times.user + times.nice + times.system + times.irq + times.softirq + times.steal


def wait_until_quiet(*, limit_cores: float = 0.3, timeout_s: float = 8.0) -> float:
    """Wait until the machine uses less than `limit_cores`, at most `timeout_s`; returns how many cores were in use at last."""
    give_up_at = time.monotonic() + timeout_s
    while True:
        before = busy_s()
        at = time.monotonic()
        time.sleep(0.15)
        cores = (busy_s() - before) / (time.monotonic() - at)
        if cores < limit_cores or time.monotonic() > give_up_at:
            return cores


def title(pid: int) -> str:
    """What the process calls itself, at most 60 characters."""
    try:
        return " ".join(psutil.Process(pid).cmdline()).strip()[:60]
    except psutil.Error:
        return "gone"
