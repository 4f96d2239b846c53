"""Files on Linux."""

from __future__ import annotations

import sys

assert sys.platform == "linux"

import os
import stat
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from majula.system.files.posix import exposure_by_mode, quoted, user_id
from majula.system.files.results import Exposure

if TYPE_CHECKING:
    import ssl

PRIVATE_DISK_ADVICE: Final = "mount it with umask=077"
"""The next step for a disk on which no file is private."""

SPARE_AUTHORITIES: Final[str] = ""
"""A file with the system's certificate authorities, for a Python that finds none; empty: there is no such file."""

_XDG_DEFAULTS: Final = {"config": ".config", "data": ".local/share", "log": ".local/state"}

_OPENED_FOLDER: Final = stat.S_ISGID | 0o770
_WHERE_WRITABLE: Final = " where the file is not read-only; in Kubernetes, set `defaultMode: 0440` and `fsGroup`"


def exposure(path: Path | str, descriptor: int | None = None, *, allows_group: bool = False) -> Exposure | None:
    """How others than its owner and root have access to a file or folder; None: they have none.

    Root may let a group of this process read a file of root. That is the only way to give a secret to another user without
    letting that user change it, and Kubernetes mounts a Secret so. PostgreSQL has this rule for its key.

    Args:
        descriptor: the descriptor of `path`, if it is open.
        allows_group: access for a chosen group is no exposure.
    """
    by_mode = exposure_by_mode(path, descriptor, allows_group=allows_group)  # the mode covers the entries of an ACL too
    if by_mode is None:
        return None
    file = path if descriptor is None else descriptor
    found = os.stat(file)
    if not stat.S_ISREG(found.st_mode):
        return by_mode
    # For root itself, 0640 is a file of its own that it has left open, as for any other user.
    widest = 0o440 if user_id() == 0 else 0o640
    if found.st_uid == 0 and not stat.S_IMODE(found.st_mode) & ~widest and _is_for_own_group(file, found):
        return None
    if user_id() not in (0, found.st_uid):  # after `chmod 600`, this process could not read it
        name = quoted(path)
        owner, mode = (f"0:{os.getegid()}", 640) if found.st_uid == 0 else (str(user_id()), 600)
        by_mode = Exposure(by_mode.detail, f"chown {owner} {name} && chmod {mode} {name}", " as root")
    if os.statvfs(file).f_flag & os.ST_RDONLY:
        return by_mode._replace(condition=by_mode.condition + _WHERE_WRITABLE)
    return by_mode


def _is_for_own_group(file: Path | str | int, found: os.stat_result) -> bool:
    """Whether the group's bits of a file apply only to a group of this process. With an ACL they apply to all whom that names."""
    if found.st_gid not in (os.getegid(), *os.getgroups()):
        return False
    try:
        os.getxattr(file, "system.posix_acl_access")
    except OSError:  # it has none, or its disk has no ACLs
        return True
    return False


def is_opened_by_volume(path: Path) -> bool:
    """Whether a private file or folder has the marks that `fsGroup` of Kubernetes leaves on all of a volume at each mount.

    It has the user and a group of this process. A file has mode 0660, and its folder has the same group and the setgid bit. A
    folder has mode 2770. A symbolic link never counts.
    """
    try:
        found = os.lstat(path)
        folder = os.stat(path.parent)
    except OSError:
        return False
    if found.st_mode == stat.S_IFREG | 0o660:
        has_marks = folder.st_mode & _OPENED_FOLDER == _OPENED_FOLDER and folder.st_gid == found.st_gid
    else:
        has_marks = found.st_mode == stat.S_IFDIR | _OPENED_FOLDER
    return has_marks and found.st_uid == user_id() and _is_for_own_group(path, found)


def exposure_by_folder(folder: Path, *, allows_reading: bool = False) -> Exposure | None:
    """How a folder gives other users access to new files in it, which on Linux only their own modes do; None: it does not.

    Args:
        allows_reading: only the right to add or change files counts.
    """
    return None


def comparable(name: str) -> str:
    """A text that is equal for all names or paths that the system's usual disks take for the same."""
    return name


def load_key(context: ssl.SSLContext, certificate: bytes, key: bytes) -> None:
    """Load certificate and key as `load_cert_chain` does, but from PEM in memory. No disk gets the key in plain text."""
    from majula.system import linux  # noqa: PLC0415 - it loads ctypes

    descriptor = linux.memfd_create("link")  # OpenSSL reads keys only from files
    try:
        os.write(descriptor, certificate + key)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def sync(descriptor: int) -> None:
    """Return when a file that is open for writing would survive a power cut."""
    os.fsync(descriptor)


def sync_folder(path: Path) -> None:
    """Sync a folder, so that a new or renamed file is still in it after a power cut."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def allocate(descriptor: int, size_bytes: int) -> None:
    """Let an empty file take so much room on its disk."""
    os.posix_fallocate(descriptor, 0, size_bytes)


def usual_folder(kind: Literal["config", "data", "log"]) -> Path:
    """Majula's folder for such files of this user, unless a variable of XDG names another."""
    return Path(os.path.expanduser("~"), _XDG_DEFAULTS[kind], "majula").absolute()


def run_roots(uid: int) -> list[Path]:
    """Where the run directories of a user's nodes lie unless a variable names a place. New ones go into the first."""
    return [Path(f"/tmp/majula-{uid}")]  # noqa: S108  # its users check owner and mode
