"""Figures and memory of a process on macOS and Windows. See `linux` for what each function is for."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Collection, Sequence


class LogDescriptor:
    """Writes lines to the pipe of the watchdog, which always reads them."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def write(self, line: bytes) -> bool:
        try:
            return os.write(self._descriptor, line) > 0
        except OSError:
            return False

    def close(self) -> None:
        """It has opened nothing."""


def trim_memory() -> None:
    """These systems do it by themselves."""


def keep_freed_memory() -> bool:
    """False: only glibc needs it."""
    return False


def share_heap() -> None:
    """Only glibc needs it."""


def container_bytes() -> int:
    """0: there are no control groups."""
    return 0


def resident_bytes(pid: int = 0) -> int:
    import psutil  # noqa: PLC0415 - clients do not need it

    try:
        return int(psutil.Process(pid or None).memory_info().rss)
    except psutil.Error:
        return 0


def cpu_seconds(pid: int) -> float | None:
    import psutil  # noqa: PLC0415

    try:
        times = psutil.Process(pid).cpu_times()
    except psutil.Error:
        return None
    return float(times.user + times.system)


def age_s() -> float:
    import psutil  # noqa: PLC0415

    return max(0.0, time.time() - float(psutil.Process().create_time()))


def wipe_variables(names: Collection[str]) -> None:
    """Nothing: Windows keeps no copy. On macOS the user's own `ps -E` shows them."""


def end_with_parent(parent: int) -> None:
    """The caller also watches a pipe of its parent, which does not help while it is stopped.

    On macOS the kernel continues a stopped group of processes when its parent ends. Windows needs a job object.
    """
    if sys.platform == "win32":
        from majula.system.process.windows import join_job_of_parent  # noqa: PLC0415

        join_job_of_parent(parent)
    else:
        os.setpgid(0, 0)


def reap_others(kept: int) -> None:
    """Nothing: only Linux makes a node the first process."""


def become(command: Sequence[str], given: bytes, kept: Collection[int]) -> None:
    """Returns, and the caller does the work itself: Windows has no exec, and macOS no file in memory."""
