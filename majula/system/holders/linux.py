"""Holders of locks on Linux, from /proc."""

from __future__ import annotations

import sys

assert sys.platform == "linux"

import fcntl
import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

ASKS_KERNEL: Final = True
"""Whether the kernel names the holder of a lock. False: a holder that could not write its pid is not found."""


@contextmanager
def kept_from_cleaner(folder: Path) -> Iterator[tuple[int, ...]]:
    """Keep systemd's cleaner of temporary files out of a folder (tmpfiles.d(5), "Age"). Yields the descriptors that do so."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        with suppress(OSError):  # some network disks lock no directories
            fcntl.flock(descriptor, fcntl.LOCK_SH)  # waits for a cleaner that is in it now
        yield (descriptor,)
    finally:
        os.close(descriptor)


@contextmanager
def announced(lock: Path, descriptor: int) -> Iterator[None]:
    """Let others find this process, which has locked the file. The first line of the file gets its pid."""
    with suppress(OSError):  # `holder_of` asks the kernel then
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, b"%d\n" % os.getpid(), 0)
    yield


def holder_of(lock: Path) -> int | None:
    """The pid of the process that holds the lock, also if the file was deleted since."""
    real = lock.parent.resolve()
    with suppress(OSError, ValueError):
        pid = int(lock.read_bytes())
        if any(held.parent == real for held in locks_of(pid, lock)):
            return pid
    return next((pid for pid, locks in all_holders(lock.name, ()) if any(held.parent == real for held in locks)), None)


def all_holders(name: str, folders: Iterable[Path]) -> Iterator[tuple[int, list[Path]]]:
    """The processes that hold any lock, each with its lock files of this name. folders: where the other systems look."""
    try:
        listed = [line.split() for line in Path("/proc/locks").read_text().splitlines()]  # `1: FLOCK ADVISORY WRITE pid ...`
    except OSError:
        return
    for pid in sorted({int(words[4]) for words in listed if words[1] == "FLOCK" and words[3] == "WRITE"}):
        yield pid, locks_of(pid, Path(name))


def locks_of(pid: int, lock: Path) -> list[Path]:
    """All files with the name of `lock` that its holder has locked. The name of a deleted one ends with ` (deleted)`."""
    files = []
    with suppress(OSError):  # it has ended, or belongs to another user
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(FileNotFoundError):  # closed meanwhile
                files.append(descriptor.readlink())
    return [file for file in files if file.name in (lock.name, f"{lock.name} (deleted)")]
