"""The calls of the Windows kernel that take a name relative to an open folder, as `openat` does.

The usual calls of Windows take whole paths. They reinterpret names, stop at 260 characters, and follow each junction on the way.
All functions here take and return descriptors of the C library, and raise OSError.
"""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import ctypes
import errno
import msvcrt
import os
import stat
import struct
from collections.abc import Iterator
from ctypes import byref, c_void_p
from ctypes.wintypes import BOOLEAN, HANDLE, LONG, ULONG, USHORT
from typing import Final

from majula.system.files.windows import descriptor_of
from majula.system.files.windows_acl import declared, last_error, private_attributes

# Rights.
READ = 0x120089
WRITE = 0x120116
DELETE = 0x10000
READ_ACL = 0x20000
LIST = 0x1
ADD_FILE = 0x2
TRAVERSE = 0x20
WRITE_ATTRIBUTES = 0x100
_READ_ATTRIBUTES = 0x80
_WAIT = 0x100000
ALWAYS: Final = _READ_ATTRIBUTES | _WAIT
# Options.
FOLDER = 0x1
NO_FOLDER = 0x40
NO_FOLLOW = 0x200000
_BLOCKING: Final = 0x20

_OPEN = 1
_CREATE = 2
_SHARE_ALL: Final = 0x7
_IGNORE_CASE: Final = 0x40  # as all programs do; a folder that is marked as case-sensitive stays so
_DACL: Final = 0x4
_SET_SPARSE: Final = 0x900C4
# Classes of information.
_BASIC = 4
_RENAME = 10
_NAMES = 12
_DISPOSITION = 13
_END_OF_FILE = 20
_ATTRIBUTE_TAG = 35
_VOLUME_SIZE: Final = 3
_NO_MORE_FILES = 0x80000006
_NO_SUCH_FILE = 0xC000000F
_DELETE_PENDING = 0xC0000056
_NOT_OFFERED: Final = (
    0xC0000002,
    0xC000000D,
    0xC0000010,
    0xC00000BB,
)  # not implemented, invalid parameter or request, not supported
_FILE_NOT_FOUND: Final = 2
_SECONDS_1601_TO_1970: Final = 11_644_473_600
_BUFFER_BYTES: Final = 1 << 16
_NAME_CHARACTERS: Final = 255
_NAME_ENTRY: Final = struct.Struct("III")  # the step to the next entry, an index, the size of the name that follows

_ntdll: Final = ctypes.WinDLL("ntdll")
_create = declared(
    _ntdll.NtCreateFile, ULONG, c_void_p, ULONG, c_void_p, c_void_p, c_void_p, ULONG, ULONG, ULONG, ULONG, c_void_p, ULONG
)
_query = declared(_ntdll.NtQueryInformationFile, ULONG, HANDLE, c_void_p, c_void_p, ULONG, ULONG)
_set = declared(_ntdll.NtSetInformationFile, ULONG, HANDLE, c_void_p, c_void_p, ULONG, ULONG)
_query_volume = declared(_ntdll.NtQueryVolumeInformationFile, ULONG, HANDLE, c_void_p, c_void_p, ULONG, ULONG)
_query_security = declared(_ntdll.NtQuerySecurityObject, ULONG, HANDLE, ULONG, c_void_p, ULONG, c_void_p)
_query_folder = declared(_ntdll.NtQueryDirectoryFile, ULONG, HANDLE, *[c_void_p] * 5, ULONG, ULONG, BOOLEAN, c_void_p, BOOLEAN)
_flush = declared(_ntdll.NtFlushBuffersFile, ULONG, HANDLE, c_void_p)
_control = declared(_ntdll.NtFsControlFile, ULONG, HANDLE, *[c_void_p] * 4, ULONG, c_void_p, ULONG, c_void_p, ULONG)
_security_bytes = declared(_ntdll.RtlLengthSecurityDescriptor, ULONG, c_void_p)
_error_of_status = declared(_ntdll.RtlNtStatusToDosError, LONG, ULONG)


class _Text(ctypes.Structure):
    _fields_ = (("size", USHORT), ("room", USHORT), ("utf16", ctypes.c_char_p))


class _Object(ctypes.Structure):
    _fields_ = (
        ("size", ULONG),
        ("folder", HANDLE),
        ("name", ctypes.POINTER(_Text)),
        ("flags", ULONG),
        ("security", ctypes.c_char_p),
        ("quality", c_void_p),
    )


def open_at(folder: int, name: bytes, rights: int, options: int, flags: int = 0) -> int:
    """Open what exists. name: empty: the folder itself, with other rights. flags: may have `O_APPEND`."""
    return _open(folder, name, rights | ALWAYS, options | _BLOCKING, flags=flags, action=_OPEN, security=None)


def open_for_status(folder: int, name: bytes) -> int:
    """Open a file or a link itself, also one whose ACL allows nothing: the right to list its folder is enough.

    So it does not ask for the right to wait for the handle. Queries block without it, but reads and writes would not.
    """
    return _open(folder, name, _READ_ATTRIBUTES, NO_FOLLOW, flags=0, action=_OPEN, security=None)


def create_at(folder: int, name: bytes, rights: int, options: int, *, security: bytes | None) -> int:
    """Make a file to append to, or a folder. security: None: it inherits the ACL of the folder."""
    return _open(
        folder, name, rights | ALWAYS, options | NO_FOLLOW | _BLOCKING, flags=os.O_APPEND, action=_CREATE, security=security
    )


def _open(folder: int, name: bytes, rights: int, options: int, *, flags: int, action: int, security: bytes | None) -> int:
    utf16 = _utf16(name)
    handle = HANDLE()
    text = ctypes.pointer(_Text(len(utf16), len(utf16), utf16))
    target = _Object(ctypes.sizeof(_Object), msvcrt.get_osfhandle(folder), text, _IGNORE_CASE, security, None)
    _check(_create(byref(handle), rights, byref(target), _result(), None, 0, _SHARE_ALL, action, options, None, 0), name)
    return descriptor_of(handle.value or 0, flags)


def _utf16(name: bytes) -> bytes:
    """Encode a name for the kernel. Raises for all that the kernel would take for a path or a stream."""
    try:
        text = name.decode(errors="surrogatepass")
    except UnicodeDecodeError:
        raise OSError(errno.EINVAL, "Windows allows only names in UTF-8") from None
    if text in (".", "..") or len(text) > _NAME_CHARACTERS or any(character in text for character in "\\/:\0"):
        raise OSError(errno.EINVAL, "Windows does not allow this name", text)
    return text.encode("utf-16-le", "surrogatepass")


def names_in(folder: int) -> Iterator[bytes]:
    """The names in a folder. folder: opened with `LIST`, and not listed before."""
    buffer = ctypes.create_string_buffer(_BUFFER_BYTES)
    handle = msvcrt.get_osfhandle(folder)
    while True:
        status = _query_folder(handle, None, None, None, _result(), buffer, len(buffer), _NAMES, False, None, False)
        if status in (_NO_MORE_FILES, _NO_SUCH_FILE):  # the latter: an empty drive, which has no `.` either
            return
        _check(status)
        entries = buffer.raw
        at = 0
        step = 1
        while step:
            step, _, size = _NAME_ENTRY.unpack_from(entries, at)
            start = at + _NAME_ENTRY.size
            name = entries[start : start + size].decode("utf-16-le", "surrogatepass")
            if name not in (".", ".."):
                yield name.encode(errors="surrogatepass")
            at += step


def rename(file: int, folder: int, name: bytes) -> None:
    """Replace what has this name. file: opened with `DELETE`."""
    utf16 = _utf16(name)
    request = struct.pack("?PI", True, msvcrt.get_osfhandle(folder), len(utf16)) + utf16 + bytes(4)
    _change(file, _RENAME, request, name)


def delete(file: int) -> None:
    """Delete a file. Its name goes when all have closed it. file: opened with `DELETE`."""
    _change(file, _DISPOSITION, b"\1")


def set_basics(descriptor: int, *, modified_ns: int | None = None, attributes: int = 0) -> None:
    """Set the time or the attributes of a file. What is not given stays. descriptor: opened with `WRITE_ATTRIBUTES`."""
    ticks = 0 if modified_ns is None else modified_ns // 100 + _SECONDS_1601_TO_1970 * 10**7
    _change(descriptor, _BASIC, struct.pack("4qI4x", 0, 0, ticks, 0, attributes))


def set_size(file: int, size: int) -> None:
    """Cut or extend a file. Unlike `os.ftruncate`, it writes no zeros."""
    _change(file, _END_OF_FILE, struct.pack("q", size))


def allow_holes(file: int) -> None:
    """Make a file sparse. A disk without holes, such as FAT, refuses. The file then takes its whole size."""
    _control(msvcrt.get_osfhandle(file), None, None, None, _result(), _SET_SPARSE, None, 0, None, 0)


def flush(folder: int) -> None:
    """Put a folder on the disk, if its file system can do that."""
    if (status := _flush(msvcrt.get_osfhandle(folder), _result())) not in _NOT_OFFERED:
        _check(status)


def reparse_tag(descriptor: int) -> int:
    """The kind of a reparse point that was opened with `NO_FOLLOW`; 0: it is none."""
    (attributes,) = _read(descriptor, _BASIC, "32xI4x")
    # Some file systems that have no reparse points refuse the second question.
    return _read(descriptor, _ATTRIBUTE_TAG, "II")[1] if attributes & stat.FILE_ATTRIBUTE_REPARSE_POINT else 0


def free_bytes(descriptor: int) -> int | None:
    """The room on the disk for this user. None: the file system does not tell."""
    answer = ctypes.create_string_buffer(24)
    _check(_query_volume(msvcrt.get_osfhandle(descriptor), _result(), answer, len(answer), _VOLUME_SIZE))
    units, free_units, sectors, sector_bytes = struct.unpack("qqII", answer.raw)
    return int(free_units * sectors * sector_bytes) if units else None


def security_of(descriptor: int) -> bytes | None:
    """The ACL of a file, for `create_at`. None: its disk has no ACLs. descriptor: opened with `READ_ACL`."""
    # An ACL has at most 64 KiB.
    answer = ctypes.create_string_buffer(2 * _BUFFER_BYTES)
    size = ULONG()
    status = _query_security(msvcrt.get_osfhandle(descriptor), _DACL, answer, len(answer), byref(size))
    if status in _NOT_OFFERED:
        return None
    _check(status)
    return ctypes.string_at(answer, size.value)


def private_security(*, is_folder: bool) -> bytes:
    """An ACL for `create_at` by which only this user and SYSTEM have access."""
    address = private_attributes(is_folder=is_folder).descriptor
    return ctypes.string_at(address, _security_bytes(address))


def _read(descriptor: int, kind: int, layout: str) -> tuple[int, ...]:
    answer = ctypes.create_string_buffer(struct.calcsize(layout))
    _check(_query(msvcrt.get_osfhandle(descriptor), _result(), answer, len(answer), kind))
    return struct.unpack(layout, answer.raw)


def _change(descriptor: int, kind: int, request: bytes, name: bytes = b"") -> None:
    _check(_set(msvcrt.get_osfhandle(descriptor), _result(), request, len(request), kind), name)


def _result() -> ctypes.Array[c_void_p]:
    """An IO_STATUS_BLOCK. Each call here blocks, and returns its status as well."""
    return (c_void_p * 2)()


def _check(status: int, name: bytes = b"") -> None:
    if status >> 31:
        code = _FILE_NOT_FOUND if status == _DELETE_PENDING else _error_of_status(status)
        raise last_error(name.decode(errors="replace") or None, code)
