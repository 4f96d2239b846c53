"""Files on Linux and macOS."""

from __future__ import annotations

import sys

assert sys.platform != "win32"

import fcntl
import os
import pwd
import stat
from collections.abc import Mapping
from pathlib import Path
from shlex import quote
from typing import Final, Literal

from majula.system.files.results import Disk, Exposure

# Linux allows 107 bytes (sun_path, unix(7)), BSD and macOS 103. The rest is for a temporary name.
MAX_SOCKET_PATH_BYTES: Final = 100

AND_THEN: Final = " && "
"""The text that joins commands that the user is told to run."""


def user_id() -> int:
    """The number of the user whose rights this process has. 0 is root."""
    return os.geteuid()


def owner_of(file: Path | str | int) -> int:
    """The `user_id` of the owner of a path or descriptor."""
    return os.stat(file).st_uid


def home_of(name: str, environment: Mapping[str, str], uid: int) -> str:
    """What `~name` means; without a name, the home directory of the user `uid`. Raises KeyError if there is no such user."""
    return pwd.getpwnam(name).pw_dir if name else environment.get("HOME") or pwd.getpwuid(uid).pw_dir


def open_private(path: Path | str, flags: int) -> int:
    """Open a file as `os.open` does, but always binary and never through a symbolic link.

    A file that it makes is private to this user.

    Also an `opener` for `open`.
    """
    return os.open(path, flags | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)


def open_to_read(path: Path | str) -> int:
    """A binary descriptor. A link is followed, and a pipe without a writer does not block."""
    return os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)


def read_bytes(path: Path) -> bytes:
    """The content of a file that somebody may `replace` at this moment."""
    return path.read_bytes()


def make_private_folder(path: Path) -> None:
    """Make a folder that is private to this user, and its missing parents. One that exists stays as it is."""
    path.mkdir(mode=0o700, parents=True, exist_ok=True)


def exposure_by_mode(path: Path | str, descriptor: int | None, *, allows_group: bool) -> Exposure | None:
    """How the mode of a file or folder gives other users access; None: it does not."""
    mode = os.stat(path if descriptor is None else descriptor).st_mode
    if not mode & (0o007 if allows_group else 0o077):
        return None
    return Exposure(f"mode {stat.S_IMODE(mode):04o}", f"chmod {700 if stat.S_ISDIR(mode) else 600} {quoted(path)}")


def set_mode(descriptor: int, mode: int) -> None:
    os.fchmod(descriptor, mode)


def copy_access(source: Path, target: Path, descriptor: int) -> None:
    """Let the same users use `target`, which is open as `descriptor`, as `source`."""
    # On macOS a new file has the group of its folder, not that of the user.
    old = source.stat()
    new = os.fstat(descriptor)
    os.fchmod(descriptor, stat.S_IMODE(old.st_mode))
    if (old.st_uid, old.st_gid) != (new.st_uid, new.st_gid):
        os.fchown(descriptor, old.st_uid, old.st_gid)


def mark_of(path: Path) -> int:
    """A number that a file keeps while nobody touches it, and that no copy of it has."""
    return path.stat().st_ctime_ns


def lock(descriptor: int, *, waits: bool = False) -> None:
    """Lock a file against all other openings of it, until it is closed or the process ends. Others can still read and write it.

    Raises:
        BlockingIOError: it is locked, and `waits` is false.
    """
    fcntl.flock(descriptor, fcntl.LOCK_EX if waits else fcntl.LOCK_EX | fcntl.LOCK_NB)


def read_at(descriptor: int, size: int, position: int) -> bytes:
    """Read at a position, as `os.pread` does. Afterwards the descriptor's own position is undefined."""
    return os.pread(descriptor, size, position)


def write_at(descriptor: int, data: bytes, position: int) -> int:
    """Write at a position, as `os.pwrite` does. Afterwards the descriptor's own position is undefined."""
    return os.pwrite(descriptor, data, position)


def replace(source: Path, target: Path) -> None:
    """Rename atomically, also over another file. Close both first: Windows waits only briefly for those who have them open."""
    source.replace(target)


def rename_new(source: Path, target: Path) -> None:
    """Give a file the name `target`; it may keep its old one too. Raises FileExistsError where `replace` would replace a file."""
    try:
        os.link(source, target)
    except FileExistsError:
        raise
    except OSError:  # FAT, exFAT and many shared folders have no hard links, and each says so by another code
        _rename_locked(source, target)


def _rename_locked(source: Path, target: Path) -> None:
    guard = target.with_name(f".{target.name}.lock")  # not the folder: a running node has a shared lock on that
    descriptor = open_private(guard, os.O_RDWR | os.O_CREAT)
    try:
        lock(descriptor, waits=True)
        is_taken = os.path.lexists(target)
        if not is_taken:
            source.rename(target)
        guard.unlink(missing_ok=True)  # now everybody finds the file, whichever guard they lock
    finally:
        os.close(descriptor)
    if is_taken:
        raise FileExistsError(target)


def remove(path: Path) -> None:
    """Delete a file, if there is one. Close it first, as for `replace`."""
    path.unlink(missing_ok=True)


def disk_of(folder: Path | str) -> Disk:
    """The room on the disk of a folder."""
    disk = os.statvfs(folder)
    is_read_only = bool(disk.f_flag & os.ST_RDONLY)
    return Disk(disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize, disk.f_files, disk.f_favail, is_read_only)


def large_temporary_folder() -> Path:
    """The folder for temporary files of any size. /tmp is often memory, but a read-only container may have no other."""
    usual = "/var/tmp" if os.access("/var/tmp", os.W_OK) else "/tmp"  # noqa: S108 - its users make a private folder in it
    return Path(os.environ.get("TMPDIR") or usual)


def quoted(path: Path | str) -> str:
    """A path as one word of a command that the user is told to run."""
    return quote(str(path))


def command_for(action: Literal["copy", "move"], source: Path | str, target: Path | str) -> str:
    """The command that the user is told to run."""
    return f"{'cp -p' if action == 'copy' else 'mv'} {quoted(source)} {quoted(target)}"
