"""Files on Windows."""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import ctypes
import errno
import hashlib
import msvcrt
import os
import shutil
import stat
import tempfile
import time
from collections.abc import Callable, Mapping
from ctypes import byref, c_void_p
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR
from pathlib import Path
from typing import Final, Literal

from majula.system.files import windows_acl
from majula.system.files.results import Disk, Exposure
from majula.system.files.windows_acl import declared, kernel32, last_error, own_sid, private_attributes

# A local socket is a plain file here. Paths have at most 259 characters, unless the administrator allows more.
MAX_SOCKET_PATH_BYTES: Final = 240

AND_THEN: Final = "\n  "  # the PowerShell that Windows comes with has no &&
PRIVATE_DISK_ADVICE: Final = "use a disk with NTFS"
SPARE_AUTHORITIES: Final[str] = ""

_READ = 0x80000000
_WRITE = 0x40000000
_READ_ATTRIBUTES = 0x80
_READ_CONTROL = 0x20000
_SHARE_ALL: Final = 0x7
_CREATE_NEW = 1
_OPEN_EXISTING = 3
_OPEN_ALWAYS = 4
_NO_FOLLOW = 0x00200000
_ALSO_FOLDERS = 0x02000000
_NAME_SURROGATE: Final = 0x20000000  # in the tag of a reparse point: it is a link or a junction
LOCK_AT_ONCE = 0x1
LOCK_EXCLUSIVE = 0x2
_MOVE_REPLACING = 0x1
_MOVE_SYNCED = 0x8
_ACCESS_DENIED = 5
_SHARING_VIOLATION = 32
LOCK_VIOLATION = 33
_END_OF_FILE = 38

# A lock keeps others from reading its bytes, so it is on one that no file has.
_LOCKED_BYTE: Final = 1 << 62
# Virus scanners and indexers open each new file for a moment. These pauses add up to 2 s.
_PAUSES_S: Final = (0.001, 0.004, 0.015, 0.03, 0.05, 0.1, 0.1, 0.2, 0.25, 0.25, 0.5, 0.5)
# Groups that nobody has chosen: all users of the machine or of the network are in one of them.
_WIDE_GROUPS: Final = {
    windows_acl.EVERYONE: "Everyone",
    "S-1-2-0": "LOCAL",
    "S-1-5-2": "NETWORK",
    "S-1-5-4": "INTERACTIVE",
    "S-1-5-11": "Authenticated Users",
    "S-1-5-32-545": "Users",
    "S-1-5-32-546": "Guests",
}
_DOMAIN_USERS: Final = "-513"

_create_file = declared(kernel32.CreateFileW, HANDLE, LPCWSTR, DWORD, DWORD, c_void_p, DWORD, DWORD, HANDLE)
_create_folder = declared(kernel32.CreateDirectoryW, BOOL, LPCWSTR, c_void_p)
_move_file = declared(kernel32.MoveFileExW, BOOL, LPCWSTR, LPCWSTR, DWORD)
lock_file = declared(kernel32.LockFileEx, BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, c_void_p)
_read_file = declared(kernel32.ReadFile, BOOL, HANDLE, c_void_p, DWORD, c_void_p, c_void_p)
_write_file = declared(kernel32.WriteFile, BOOL, HANDLE, c_void_p, DWORD, c_void_p, c_void_p)


class Overlapped(ctypes.Structure):
    _fields_ = (("status", c_void_p), ("count", c_void_p), ("position", ctypes.c_uint64), ("event", HANDLE))


def user_id() -> int:
    """A hash of the user's SID. 0 is SYSTEM."""
    return _number(own_sid())


def owner_of(file: Path | str | int) -> int:
    """The `user_id` of the owner. 0 is SYSTEM or the Administrators, who own what elevated programs make."""
    return _number(_access(file).owner)


def _number(sid: str) -> int:
    return 0 if sid in windows_acl.ROOTS else int.from_bytes(hashlib.sha256(sid.encode()).digest()[:6])


def home_of(name: str, environment: Mapping[str, str], uid: int) -> str:
    """The user's profile. Those of other users are unknown."""
    if name:
        raise KeyError(name)
    return environment.get("USERPROFILE") or os.environ["USERPROFILE"]


def open_private(path: Path | str, flags: int) -> int:
    """Open a file; a new one is private. The file can be renamed or deleted while it is open, but not replaced."""
    access = _READ | _WRITE if flags & os.O_RDWR else _WRITE | _READ_ATTRIBUTES if flags & os.O_WRONLY else _READ
    creation = _OPEN_EXISTING if not flags & os.O_CREAT else _CREATE_NEW if flags & os.O_EXCL else _OPEN_ALWAYS
    descriptor = descriptor_of(
        retry_while(lambda: open_handle(path, access, creation=creation, flags=_NO_FOLLOW), _SHARING_VIOLATION), flags
    )
    try:
        if os.fstat(descriptor).st_file_attributes & stat.FILE_ATTRIBUTE_REPARSE_POINT and _is_link(path):
            raise OSError(errno.ELOOP, "It is a link", str(path))
        if flags & os.O_TRUNC:
            os.ftruncate(descriptor, 0)
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


def _is_link(path: Path | str) -> bool:
    """Whether the path stands for another name. Other reparse points are plain files, as in OneDrive."""
    return bool(os.lstat(path).st_reparse_tag & _NAME_SURROGATE)


def open_to_read(path: Path | str) -> int:
    """Open a file for reading. Unlike `open`, it does not fail while another process renames the file."""
    return descriptor_of(retry_while(lambda: open_handle(path, _READ), _SHARING_VIOLATION))


def read_bytes(path: Path) -> bytes:
    with open(open_to_read(path), "rb") as file:
        return file.read()


def open_handle(
    path: Path | str, access: int, *, shared: int = _SHARE_ALL, creation: int = _OPEN_EXISTING, flags: int = 0
) -> int:
    """Open a file by `CreateFileW`; a new file is private."""
    handle: int = _create_file(_name(path), access, shared, byref(private_attributes(is_folder=False)), creation, flags, None)
    if handle == HANDLE(-1).value:
        raise last_error(path)
    return handle


def descriptor_of(handle: int, flags: int = 0) -> int:
    """A descriptor in binary mode that owns the handle. flags: may have `O_APPEND`."""
    try:
        return msvcrt.open_osfhandle(handle, os.O_NOINHERIT | flags & os.O_APPEND)
    except OSError:
        windows_acl.close_handle(handle)
        raise


def _name(path: Path | str) -> str:
    if "\0" in (name := str(path)):  # ctypes would end the name there
        raise ValueError("embedded null character")
    return name


def make_private_folder(path: Path) -> None:
    """Make a private folder.

    Missing parents are private too: below `C:\\` all users could rename them. New files in the folder inherit its ACL.
    """
    if path.is_dir():
        return
    if path.parent != path:
        make_private_folder(path.parent)
    if not _create_folder(_name(path), byref(private_attributes(is_folder=True))):
        error = last_error(path)
        if not path.is_dir():  # else another process was faster
            raise error


def exposure(path: Path | str, descriptor: int | None = None, *, allows_group: bool = False) -> Exposure | None:
    """How other users have access, by the ACL; of a folder, also by what new files in it inherit.

    Another user who owns it counts too: they set the ACL.
    """
    access = _access(path if descriptor is None else descriptor)
    if allows_group:
        access = access._replace(others=[sid for sid in access.others if sid in _WIDE_GROUPS or sid.endswith(_DOMAIN_USERS)])
    return _exposure(path, access)


def exposure_by_folder(folder: Path, *, allows_reading: bool = False) -> Exposure | None:
    """How a folder exposes new files.

    Files that SQLite makes inherit its ACL. And outside of profiles, all users can write to a new folder.
    """
    return _exposure(folder, _access(folder, allows_reading=allows_reading))


def _exposure(path: Path | str, access: windows_acl.Access) -> Exposure | None:
    if access.others:
        rights = "(OI)(CI)F" if os.path.isdir(path) else "F"
        removed = " ".join(f"*{sid}" for sid in access.others)
        command = f'icacls {quoted(path)} /inheritance:r /grant:r "*{own_sid()}:{rights}" /remove:g {removed}'
        return Exposure(f"its ACL allows {', '.join(_WIDE_GROUPS.get(sid, sid) for sid in access.others)}", command)
    if access.owner not in (own_sid(), *windows_acl.ROOTS):
        return Exposure(f"it belongs to {access.owner}", f"takeown /f {quoted(path)}")
    return None


def _access(file: Path | str | int, *, allows_reading: bool = False) -> windows_acl.Access:
    if isinstance(file, int):
        return windows_acl.access_of(msvcrt.get_osfhandle(file), allows_reading=allows_reading)
    handle = open_handle(file, _READ_CONTROL, flags=_ALSO_FOLDERS)
    try:
        return windows_acl.access_of(handle, allows_reading=allows_reading)
    finally:
        windows_acl.close_handle(handle)


def set_mode(descriptor: int, mode: int) -> None:
    """Fail if the mode is a private one, and the file is not private already. Windows has no modes."""
    if not mode & 0o077 and _access(descriptor).others:
        raise OSError(errno.EINVAL, "other users have access to the file")


def copy_access(source: Path, target: Path, descriptor: int) -> None:
    """Copy the ACL. The owner stays this user."""
    windows_acl.copy_acl(_name(source), _name(target))


def mark_of(path: Path) -> int:
    """A mark that includes the id of the file: tools copy all its times, and a new file gets the time of creation of one just
    deleted."""
    found = path.stat()
    return found.st_mtime_ns << 64 | found.st_ino % (1 << 64)


def lock(descriptor: int, *, waits: bool = False) -> None:
    """Lock a file. The lock belongs to this process: a child that inherits the descriptor does not keep it."""
    flags = LOCK_EXCLUSIVE if waits else LOCK_EXCLUSIVE | LOCK_AT_ONCE
    if not lock_file(msvcrt.get_osfhandle(descriptor), flags, 0, 1, 0, byref(Overlapped(position=_LOCKED_BYTE))):
        error = last_error()
        raise BlockingIOError(errno.EAGAIN, "The file is locked") if error.winerror == LOCK_VIOLATION else error


def read_at(descriptor: int, size: int, position: int) -> bytes:
    """Read at a position in one call, so that threads may share the descriptor."""
    buffer = ctypes.create_string_buffer(size)
    count = DWORD()
    is_read = _read_file(msvcrt.get_osfhandle(descriptor), buffer, size, byref(count), byref(Overlapped(position=position)))
    if not is_read and ctypes.get_last_error() != _END_OF_FILE:
        raise last_error()
    return ctypes.string_at(buffer, count.value)


def write_at(descriptor: int, data: bytes, position: int) -> int:
    """Write at a position in one call, so that threads may share the descriptor."""
    count = DWORD()
    if not _write_file(msvcrt.get_osfhandle(descriptor), data, len(data), byref(count), byref(Overlapped(position=position))):
        raise last_error()
    return count.value


def replace(source: Path, target: Path) -> None:
    """Rename a file, also over another. The new name is on the disk when this returns."""
    retry_while(lambda: _move(source, target, _MOVE_REPLACING), _ACCESS_DENIED, _SHARING_VIOLATION)


def rename_new(source: Path, target: Path) -> None:
    """Rename a file unless the target exists. The new name is on the disk when this returns."""
    retry_while(lambda: _move(source, target, 0), _ACCESS_DENIED, _SHARING_VIOLATION)


def _move(source: Path, target: Path, flags: int) -> None:
    if not _move_file(_name(source), _name(target), flags | _MOVE_SYNCED):
        raise last_error(target)


def remove(path: Path) -> None:
    """Delete a file, if there is one. It waits briefly for others who have the file open."""
    retry_while(lambda: path.unlink(missing_ok=True), _SHARING_VIOLATION)


def retry_while[T](call: Callable[[], T], *passing: int) -> T:
    """Repeat a call while it fails with one of the codes that mean: another process has the file open."""
    for pause_s in _PAUSES_S:
        try:
            return call()
        except OSError as error:
            if error.winerror not in passing:
                raise
        time.sleep(pause_s)
    return call()


def sync(descriptor: int) -> None:
    """Sync a file. FlushFileBuffers also empties the cache of the drive."""
    os.fsync(descriptor)


def sync_folder(path: Path) -> None:
    """Do nothing: Windows documents no sync of a folder. `replace` syncs the name that it gives."""


def allocate(descriptor: int, size_bytes: int) -> None:
    # A file has no holes unless it asks for them.
    os.ftruncate(descriptor, size_bytes)


def disk_of(folder: Path | str) -> Disk:
    """The room on a disk, without inodes. A read-only disk shows only when a write fails."""
    disk = shutil.disk_usage(folder)
    return Disk(disk.total, disk.free)


def usual_folder(kind: Literal["config", "data", "log"]) -> Path:
    """Majula's folder below %LOCALAPPDATA%. %APPDATA% roams, and the key of a node must not get to another machine."""
    local = os.environ.get("LOCALAPPDATA", "")
    return (Path(local) if os.path.isabs(local) else Path.home() / "AppData" / "Local") / "majula" / kind


def run_roots(uid: int) -> list[Path]:
    """The place for run directories, in the user's profile."""
    return [usual_folder("config").with_name("run")]


def large_temporary_folder() -> Path:
    """The usual temporary folder, which is on a disk."""
    return Path(tempfile.gettempdir())


def comparable(name: str) -> str:
    # NTFS ignores case, and `/` means `\`.
    return os.path.normcase(name)


def quoted(path: Path | str) -> str:
    """A path as one word for cmd and PowerShell. No path contains a double quote."""
    return f'"{path}"'


def command_for(action: Literal["copy", "move"], source: Path | str, target: Path | str) -> str:
    """The command that the user is told to run, by names that both cmd and PowerShell know."""
    return f"{action} {quoted(source)} {quoted(target)}"
