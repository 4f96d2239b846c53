"""Files below a folder on Linux and macOS."""

from __future__ import annotations

import sys

assert sys.platform != "win32"

import os
import time
from collections.abc import Iterator
from typing import Final

from majula.system import REFUSED_ATTRIBUTE_ERRORS

HAS_SHARES: Final = True
"""Whether other nodes may name paths here."""

HAS_LINKS: Final = True
"""Whether symbolic links are copied."""

_NEW: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND
_SECTOR_BYTES: Final = 512  # the unit of `st_blocks`


# --- paths that the user has typed


def is_absolute(path: str) -> bool:
    return path.startswith("/")


def has_drive(word: str) -> bool:
    """Whether a word with a colon is a local path."""
    return False


def with_home(word: str) -> str:
    """A word of the command line with `~` expanded. The shell has done that."""
    return word


def matching_paths(word: str) -> list[str]:
    """The paths that the wildcards of such a word match, or else the word. The shell has done that too."""
    return [word]


def split_root(path: str) -> tuple[str, str]:
    """Follow the links of an absolute path. Returns a root for `open_root`, and the path from there with slashes."""
    return "/", os.path.realpath(path)


# --- names in a folder


def make_folder(parent: int, name: bytes, mode: int = 0o777) -> None:
    os.mkdir(name, mode, dir_fd=parent)


def probe_umask() -> int:
    """The umask, from the mode of a new folder."""
    import tempfile  # noqa: PLC0415 - clients do not need it

    with tempfile.TemporaryDirectory(prefix="majula-") as private:
        os.mkdir(probe := os.path.join(private, "probe"), 0o777)
        return ~os.stat(probe).st_mode & 0o777


def names_in(folder: int) -> Iterator[bytes]:
    readable = os.open(".", os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=folder)
    try:
        with os.scandir(readable) as entries:
            yield from (os.fsencode(entry.name) for entry in entries)
    finally:
        os.close(readable)


def can_read(folder: int) -> bool:
    return os.access(".", os.R_OK, dir_fd=folder)


def status_at(folder: int, name: bytes) -> os.stat_result:
    """The status of a name in a folder. A link is not followed."""
    return os.stat(name, dir_fd=folder, follow_symlinks=False)


def open_file(folder: int, name: bytes, flags: int) -> int:
    """Open what exists, but no link. A pipe does not block. flags: `O_RDONLY`, `O_WRONLY` or `O_RDWR`, and `O_APPEND`."""
    return os.open(name, flags | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY, dir_fd=folder)


def create_file(folder: int, name: bytes, *, final_name: bytes = b"", final_mode: int = 0o600) -> int:
    """A new file to append to. No more users can read it than when it has got its final name and mode; here it is private."""
    return os.open(name, _NEW, 0o600, dir_fd=folder)


def remove_file(folder: int, name: bytes) -> None:
    os.unlink(name, dir_fd=folder)


def rename(folder: int, name: bytes, new_name: bytes) -> None:
    """Replace a file of the new name at once, also a read-only one."""
    os.rename(name, new_name, src_dir_fd=folder, dst_dir_fd=folder)


def read_link(folder: int, name: bytes) -> bytes:
    return os.readlink(name, dir_fd=folder)


def make_link(folder: int, name: bytes, target: bytes) -> None:
    os.symlink(target, name, dir_fd=folder)


def set_link_time(folder: int, name: bytes, modified_ns: int) -> None:
    os.utime(name, ns=(time.time_ns(), modified_ns), dir_fd=folder, follow_symlinks=False)


# --- what is open


def status_of_open(descriptor: int) -> os.stat_result:
    """The status of an open file, with the mode that `status_at` gives."""
    return os.fstat(descriptor)


def stored_bytes(found: os.stat_result) -> int:
    """What a file takes on its disk, where holes take nothing."""
    return found.st_blocks * _SECTOR_BYTES


def free_bytes(folder: int) -> int | None:
    """The room on the disk of a folder. None: the file system does not tell."""
    found = os.statvfs(folder)
    return found.f_bavail * found.f_frsize if found.f_blocks else None


def set_size(file: int, size: int) -> None:
    """Cut a file, or extend it by a hole."""
    os.ftruncate(file, size)


def set_file_time(file: int, modified_ns: int) -> None:
    """Like the other functions that set a time, it raises OverflowError on a 32-bit Python for one after 2038."""
    os.utime(file, ns=(time.time_ns(), modified_ns))


def set_folder_time(folder: int, modified_ns: int) -> None:
    os.utime(".", ns=(time.time_ns(), modified_ns), dir_fd=folder)


def try_mode(file: int, mode: int) -> None:
    """Set the mode of a file that is open for writing, as far as its disk has modes."""
    try:
        os.fchmod(file, mode)
    except OSError as error:
        if error.errno not in REFUSED_ATTRIBUTE_ERRORS:
            raise


def take_owner(file: int, replaced: os.stat_result) -> bool:
    """Give a file owner and group of another file, as far as this process may. False: the group is another one."""
    own = os.fstat(file)
    if (own.st_uid, own.st_gid) == (replaced.st_uid, replaced.st_gid):
        return True
    for user in (replaced.st_uid, -1):
        try:
            os.fchown(file, user, replaced.st_gid)
        except OSError as error:
            if error.errno not in REFUSED_ATTRIBUTE_ERRORS:
                raise
        else:
            return True
    return own.st_gid == replaced.st_gid
