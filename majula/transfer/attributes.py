"""Rules for what a copy has besides its bytes: mode, time, and where a link may point."""

from __future__ import annotations

import errno
import os
import stat
from typing import Final

from majula.system import REFUSED_ATTRIBUTE_ERRORS
from majula.transfer.protocol import Entry

_SECOND_NS: Final = 10**9
_TICKS_NS: Final = (1, 100, 10**3, 10**6, 10**7, _SECOND_NS)  # of ext4, NTFS, UDF, some FUSE drivers, exFAT, ext3
_FAT_TICK_NS: Final = 2 * _SECOND_NS


def has_time(found: os.stat_result, entry: Entry) -> bool:
    """Whether it has the entry's time, as exactly as some file system keeps it."""
    wanted = entry.modified_ns
    if any(found.st_mtime_ns == wanted - wanted % tick for tick in _TICKS_NS):
        return True
    # Two whole seconds in a row are different times, unless the time of the last change shows a coarse clock too.
    may_be_fat = bool(wanted % _SECOND_NS) or not found.st_ctime_ns % 10**7
    return may_be_fat and found.st_mtime_ns == wanted - wanted % _FAT_TICK_NS


def is_copy(found: os.stat_result, entry: Entry) -> bool:
    """Whether it is a file with the entry's size and time."""
    return stat.S_ISREG(found.st_mode) and found.st_size == entry.size and has_time(found, entry)


def may_be_time_of_arrival(found: os.stat_result) -> bool:
    """Whether a coarse clock shows the time at which the file was written. The source may have changed within that tick."""
    return not found.st_mtime_ns % 10**7 and abs(found.st_ctime_ns - found.st_mtime_ns) <= _FAT_TICK_NS


def refusal_of_time(error: OSError | OverflowError) -> str:
    """Why a time was not set, if the copy is good without it. Empty: the error has another cause."""
    if isinstance(error, OverflowError) or error.errno in (errno.EOVERFLOW, errno.ERANGE):
        return "a time is out of its range, which ends in 2038 on a 32-bit system"
    return str(error.strerror) if error.errno in REFUSED_ATTRIBUTE_ERRORS else ""


def exact_mode(entry: Entry) -> int:
    """The mode with `perms`. A file is never setuid or setgid: it would run with the rights of the node's user."""
    return entry.usual_mode & (0o3777 if entry.kind == "folder" else 0o1777)


def replacing_mode(replaced: os.stat_result, entry: Entry) -> int:
    """The mode without `perms`: that of the replaced file, but executable only if the source is."""
    mode = replaced.st_mode & 0o777
    if not entry.is_executable:
        return mode & 0o666
    return mode if mode & stat.S_IXUSR else mode | (mode & 0o444) >> 2


def points_outward(entry: Entry) -> bool:
    """Whether a link may lead out of the copy. `..` after a name may, as that name can be a link."""
    steps = [step for step in entry.link.split(b"/") if step not in (b"", b".")]
    climbs = steps.count(b"..")
    return entry.link.startswith(b"/") or climbs >= len(entry.names) or b".." in steps[climbs:]
