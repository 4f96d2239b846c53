"""Files on macOS."""

from __future__ import annotations

import sys

assert sys.platform != "win32"

import errno
import fcntl
import os
import pwd
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal

from majula.system.files import macos_acl
from majula.system.files.posix import exposure_by_mode, quoted
from majula.system.files.results import Exposure

PRIVATE_DISK_ADVICE: Final = "use a disk with APFS that does not ignore ownership"

# The Python of python.org has no authorities until its user installs some.
SPARE_AUTHORITIES: Final[str] = "/etc/ssl/cert.pem"

_F_FULLFSYNC: Final = 51  # sys/fcntl.h
_NOT_OFFERED: Final = (errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL)
_FOLDERS: Final = {"config": "Application Support/majula/config", "data": "Application Support/majula/data", "log": "Logs/majula"}
_MAX_ROOT_BYTES: Final = 60  # leaves room for the name of a run directory, and for those of its sockets


def exposure(path: Path | str, descriptor: int | None = None, *, allows_group: bool = False) -> Exposure | None:
    """How other users have access, by the mode, the ACL and the disk."""
    by_mode = exposure_by_mode(path, descriptor, allows_group=allows_group)
    return by_mode or _exposure_by_acl(path, descriptor) or _exposure_by_disk(Path(path))


def _exposure_by_acl(path: Path | str, descriptor: int | None) -> Exposure | None:
    others = macos_acl.others_in(macos_acl.text_of(path, descriptor), os.geteuid())
    return Exposure(f"its ACL allows {', '.join(others)}", f"chmod -N {quoted(path)}") if others else None


def exposure_by_folder(folder: Path, *, allows_reading: bool = False) -> Exposure | None:
    """How a folder exposes new files: they inherit from its ACL, whatever their modes."""
    return _exposure_by_acl(folder, None) or _exposure_by_disk(folder)


def _exposure_by_disk(path: Path) -> Exposure | None:
    """The exposure by a disk that ignores owners. By default an external disk shows each user as the owner of all its files."""
    import psutil  # noqa: PLC0415 - slow to import

    real = path.resolve()
    mounts = [mount for mount in psutil.disk_partitions(all=True) if real.is_relative_to(mount.mountpoint)]
    mount = max(mounts, key=lambda mount: len(mount.mountpoint), default=None)
    if mount is not None and "ignore-ownership" in mount.opts.split(","):
        return Exposure("its disk ignores owners", f"sudo diskutil enableOwnership {quoted(mount.mountpoint)}")
    return None


def comparable(name: str) -> str:
    # APFS ignores case unless it was formatted otherwise.
    return name.casefold()


def sync(descriptor: int) -> None:
    """Sync a file. `fsync` alone leaves the data in the cache of the drive."""
    try:
        fcntl.fcntl(descriptor, _F_FULLFSYNC)
    except OSError as error:
        if error.errno not in _NOT_OFFERED:
            raise
        os.fsync(descriptor)  # all that network disks offer


def sync_folder(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        sync(descriptor)
    finally:
        os.close(descriptor)


def allocate(descriptor: int, size_bytes: int) -> None:
    """Take the room by writing: a file that is merely extended takes no room."""
    view = memoryview(bytes(size_bytes))
    while view:
        view = view[os.write(descriptor, view) :]


def usual_folder(kind: Literal["config", "data", "log"]) -> Path:
    """Majula's folder for such files, below `~/Library`."""
    home = os.path.expanduser("~")
    with suppress(OSError, KeyError):
        if os.geteuid() == 0 and os.stat(home).st_uid != 0:  # `sudo` keeps HOME, and root's files there would lock that user out
            home = pwd.getpwuid(0).pw_dir
    return Path(home, "Library", _FOLDERS[kind]).absolute()


def run_roots(uid: int) -> list[Path]:
    """The places for run directories: in the home directory, if its path is short enough for sockets: macOS deletes old files
    in all temporary folders."""
    temporary = Path(f"/tmp/majula-{uid}")  # noqa: S108  # its users check owner and mode
    try:
        root = Path(pwd.getpwuid(uid).pw_dir, ".majula", "run")
    except KeyError:
        return [temporary]
    return [root, temporary] if len(os.fsencode(root)) <= _MAX_ROOT_BYTES else [temporary]
