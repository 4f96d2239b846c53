"""Figures and memory of a process on Linux. Without psutil: every node needs them, and its import takes 0.9 MB and 20 ms."""

from __future__ import annotations

import ctypes
import mmap
import os
import sys
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from majula.system import linux

assert sys.platform == "linux"

_NO_LIMIT_BYTES: Final = 1 << 62  # version 1 of the control groups writes 2^63 less a page

_M_ARENA_MAX: Final = -8  # malloc.h
_M_TRIM_THRESHOLD: Final = -1  # malloc.h
_M_MMAP_THRESHOLD: Final = -3
# A gateway reads chunks of up to 256 KB and messages of up to 1 MiB; below this size both come from the heap, which is reused.
_MMAP_BYTES: Final = 4 << 20
# Free memory at the end of the heap that the process keeps.
_KEPT_BYTES: Final = 16 << 20

# Fields 22, 50 and 51 of /proc/PID/stat (proc(5)), as indexes of `_stat`. psutil does not offer the last two.
_START_TIME: Final = 19
_ENVIRONMENT_START: Final = 47
_ENVIRONMENT_END: Final = 48

_libc = ctypes.CDLL(None)


def trim_memory() -> None:
    """Give freed memory back to the system."""
    if trim := getattr(_libc, "malloc_trim", None):  # glibc
        trim(0)


def keep_freed_memory() -> bool:
    """Keep up to 16 MiB of freed memory for the next allocations of this process. False: the C library is not glibc.

    By default glibc gives a freed chunk of 256 KB back to the kernel at once, and the next one costs a page fault for each 4 KiB
    of it: 14 faults for each message of 64 KiB that a gateway moves, 40 us of system time instead of 12.
    """
    mallopt = getattr(_libc, "mallopt", None)
    if mallopt is None:
        return False
    return bool(mallopt(_M_MMAP_THRESHOLD, _MMAP_BYTES)) and bool(mallopt(_M_TRIM_THRESHOLD, _KEPT_BYTES))


def share_heap() -> None:
    """Let all threads allocate from one heap. By default glibc gives each its own, which stays as large as it once was."""
    if mallopt := getattr(_libc, "mallopt", None):
        mallopt(_M_ARENA_MAX, 1)


def container_bytes(root: Path = Path("/")) -> int:
    """The smallest memory limit of this process's control group (version 1 or 2) and of those around it; 0: there is none.

    Args:
        root: for tests.
    """
    try:
        groups = (root / "proc/self/cgroup").read_text().splitlines()
        mounts = (root / "proc/self/mountinfo").read_text().splitlines()
    except OSError:
        return 0
    limits: list[int] = []
    for mount in mounts:
        # "36 25 0:31 /part /sys/fs/cgroup rw - cgroup2 cgroup rw": `part` of the tree of groups is mounted there (proc(5)).
        place, _, kind = mount.partition(" - ")
        _, _, _, part, point, *_ = place.split(" ")
        file = {"cgroup2": "memory.max", "cgroup": "memory.limit_in_bytes"}.get(kind.split(" ")[0])
        for group in groups if file is not None else ():
            _, controllers, path = group.split(":", 2)
            if controllers != ("" if file == "memory.max" else "memory"):
                continue
            top = root / point.lstrip("/")
            # Within a container, the path may begin above what is mounted: then the mount itself is the process's group.
            inner = os.path.relpath(path, part)
            levels = [top] if inner.startswith("..") else [top / inner, *(top / inner).parents]
            for level in levels:
                with suppress(OSError, ValueError):  # not there, or "max"
                    limits.append(int((level / str(file)).read_text()))
    return min((limit for limit in limits if limit < _NO_LIMIT_BYTES), default=0)


def resident_bytes(pid: int = 0) -> int:
    """Resident memory (RSS) of a process, or of this one; 0: it has ended. It takes 10 us, so an event loop may call it."""
    try:
        with open(f"/proc/{pid or 'self'}/statm", "rb") as file:
            return int(file.read().split()[1]) * mmap.PAGESIZE
    except (OSError, IndexError):
        return 0


def cpu_seconds(pid: int) -> float | None:
    """Processor time of all threads of a process; None: it has ended. It takes a tenth of the time of reading /proc."""
    clock = ctypes.c_int()
    if _libc.clock_getcpuclockid(pid, ctypes.byref(clock)):
        return None
    try:
        return time.clock_gettime(clock.value)
    except OSError:
        return None


def age_s() -> float:
    """Seconds since this process began, including the start of the interpreter. Accurate to one clock tick (10 ms)."""
    began_at = int(_stat()[_START_TIME]) / os.sysconf("SC_CLK_TCK")
    return max(0.0, time.clock_gettime(time.CLOCK_BOOTTIME) - began_at)


def wipe_variables(names: Collection[str]) -> None:
    """Overwrite these variables in the environment that the process began with.

    Unsetting a variable leaves its text there. /proc/PID/environ shows it, and forked children copy it.
    """
    wanted = set(map(os.fsencode, names))
    fields = _stat()
    start, end = int(fields[_ENVIRONMENT_START]), int(fields[_ENVIRONMENT_END])
    at = start
    for entry in ctypes.string_at(start, end - start).split(b"\0") if start else ():
        if entry.partition(b"=")[0] in wanted:
            ctypes.memset(at, 0, len(entry))
        at += len(entry) + 1


def become(command: Sequence[str], given: bytes, kept: Collection[int]) -> None:
    """Replace this process by a smaller program. It keeps the pid and the descriptors `kept`, and reads `given` as its input."""
    with open(linux.memfd_create("input"), "wb") as file:
        file.write(given)
        file.seek(0)
        os.dup2(file.fileno(), 0)
    for descriptor in kept:
        os.set_inheritable(descriptor, True)
    os.execv(command[0], list(command))  # noqa: S606 - no shell


def _stat() -> list[str]:
    """The fields of /proc/self/stat from the third one on; the second, the name, may contain spaces."""
    return Path("/proc/self/stat").read_text().rpartition(") ")[2].split()
