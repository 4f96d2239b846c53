"""Users, owners and access lists (ACLs) of Windows. Users and groups are named by their SIDs, as text."""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import ctypes
from ctypes import POINTER, byref, c_void_p
from ctypes.wintypes import BOOL, BYTE, DWORD, HANDLE, LPCWSTR, LPWSTR, WORD
from functools import cache
from typing import Any, Final, NamedTuple

ROOTS: Final = ("S-1-5-18", "S-1-5-32-544")
"""The SIDs of SYSTEM and Administrators. Like root, they can take any file."""

EVERYONE: Final = "S-1-1-0"

# CREATOR OWNER and OWNER RIGHTS mean the owner. Packages of apps (S-1-15-...) get nothing that their user does not have.
_OWNER_ALIASES: Final = ("S-1-3-0", "S-1-3-4")
_APP_PREFIX: Final = "S-1-15-"
# All but these rights: read attributes, extended attributes and the ACL, pass through a folder, wait for the handle.
_ACCESS: Final = ~(0x80 | 0x8 | 0x20000 | 0x20 | 0x100000)
_READING: Final = 0x1 | 0x80000000 | 0x20000000  # FILE_READ_DATA, GENERIC_READ, GENERIC_EXECUTE
_ALLOWING: Final = (0, 9)  # ACCESS_ALLOWED_ACE_TYPE, and the same with a condition
_OWNER = 0x1
_DACL = 0x4
_SE_FILE_OBJECT: Final = 1
_TOKEN_QUERY: Final = 0x8
_TOKEN_USER: Final = 1
_DISK_FULL: Final = 112
_NO_ROOM: Final = (39, 1295, 1816)  # a full disk or quota, which Python takes for EINVAL

kernel32: Final = ctypes.WinDLL("kernel32", use_last_error=True)
_advapi32: Final = ctypes.WinDLL("advapi32", use_last_error=True)


def declared(function: Any, result: Any, *arguments: Any) -> Any:
    """A function of a DLL with its types. Without them ctypes cuts handles to 32 bits."""
    function.restype = result
    function.argtypes = arguments
    return function


def last_error(path: object = None, code: int | None = None) -> OSError:
    """The error of the call that has just failed, as `os` would raise it."""
    code = ctypes.get_last_error() if code is None else code
    code = _DISK_FULL if code in _NO_ROOM else code
    return OSError(0, ctypes.FormatError(code).rstrip(". "), None if path is None else str(path), code)


close_handle: Final = declared(kernel32.CloseHandle, BOOL, HANDLE)
_free = declared(kernel32.LocalFree, c_void_p, c_void_p)
_open_token = declared(_advapi32.OpenProcessToken, BOOL, HANDLE, DWORD, c_void_p)
_read_token = declared(_advapi32.GetTokenInformation, BOOL, HANDLE, DWORD, c_void_p, DWORD, c_void_p)
_sid_to_text = declared(_advapi32.ConvertSidToStringSidW, BOOL, c_void_p, c_void_p)
_from_sddl = declared(_advapi32.ConvertStringSecurityDescriptorToSecurityDescriptorW, BOOL, LPCWSTR, DWORD, c_void_p, c_void_p)
_get_security = declared(_advapi32.GetSecurityInfo, DWORD, HANDLE, DWORD, DWORD, *[c_void_p] * 5)
_read_security = declared(_advapi32.GetFileSecurityW, BOOL, LPCWSTR, DWORD, c_void_p, DWORD, c_void_p)
_write_security = declared(_advapi32.SetFileSecurityW, BOOL, LPCWSTR, DWORD, c_void_p)
_get_entry = declared(_advapi32.GetAce, BOOL, c_void_p, DWORD, c_void_p)


class _Attributes(ctypes.Structure):
    _fields_ = (("length", DWORD), ("descriptor", c_void_p), ("is_inherited", BOOL))


class _List(ctypes.Structure):
    _fields_ = (("revision", WORD), ("size", WORD), ("count", WORD))


class _Entry(ctypes.Structure):
    _fields_ = (("type", BYTE), ("flags", BYTE), ("size", WORD), ("rights", DWORD), ("sid", DWORD))


class Access(NamedTuple):
    """The access to a file or folder. others: who can read or change it, or new files in it, besides this user and `ROOTS`."""

    owner: str
    others: list[str]


@cache
def own_sid() -> str:
    """The user of this process. It is the same with and without elevation."""
    token = HANDLE()
    if not _open_token(HANDLE(-1), _TOKEN_QUERY, byref(token)):  # -1 is this process
        raise last_error()
    try:
        user = (c_void_p * 32)()  # TOKEN_USER begins with a pointer to the SID, which follows it
        if not _read_token(token, _TOKEN_USER, user, ctypes.sizeof(user), byref(DWORD())):
            raise last_error()
        return _text(user[0])
    finally:
        close_handle(token)


@cache
def private_attributes(*, is_folder: bool) -> ctypes.Structure:
    """SECURITY_ATTRIBUTES of a new file or folder: for this user and SYSTEM, whatever its parent allows.

    They name the user. Else what an elevated process makes would belong to the Administrators, and lock the user out later.
    """
    inherited = "OICI" if is_folder else ""
    descriptor = c_void_p()
    if not _from_sddl(f"O:{own_sid()}D:P(A;{inherited};FA;;;{own_sid()})(A;{inherited};FA;;;SY)", 1, byref(descriptor), None):
        raise last_error()
    return _Attributes(ctypes.sizeof(_Attributes), descriptor, 0)


def access_of(handle: int, *, allows_reading: bool = False) -> Access:
    """Who has access to an open file. Entries that deny are ignored, so this may name too many, but never too few."""
    owner = c_void_p()
    entries = POINTER(_List)()
    descriptor = c_void_p()
    if code := _get_security(
        handle, _SE_FILE_OBJECT, _OWNER | _DACL, byref(owner), None, byref(entries), None, byref(descriptor)
    ):
        raise last_error(code=code)
    try:
        rights = _ACCESS & ~_READING if allows_reading else _ACCESS
        allowed = _allowed(entries, rights) if entries else [EVERYONE]  # FAT and exFAT have no ACLs
        harmless = (own_sid(), *ROOTS, *_OWNER_ALIASES)
        others = [sid for sid in dict.fromkeys(allowed) if sid not in harmless and not sid.startswith(_APP_PREFIX)]
        return Access(_text(owner.value) if owner else EVERYONE, others)
    finally:
        _free(descriptor)


def _allowed(entries: ctypes._Pointer[_List], rights: int) -> list[str]:
    allowed = []
    for index in range(entries.contents.count):
        pointer = POINTER(_Entry)()
        if not _get_entry(entries, index, byref(pointer)):
            raise last_error()
        entry = pointer.contents
        if entry.type in _ALLOWING and entry.rights & rights:
            allowed.append(_text(ctypes.addressof(entry) + _Entry.sid.offset))
    return allowed


def copy_acl(source: str, target: str) -> None:
    """Give a file the ACL of another one."""
    descriptor = ctypes.create_string_buffer(1 << 17)  # an ACL has at most 64 KiB
    if not _read_security(source, _DACL, descriptor, len(descriptor), byref(DWORD())):
        raise last_error(source)
    if not _write_security(target, _DACL, descriptor):
        raise last_error(target)


def _text(sid: int | None) -> str:
    text = LPWSTR()
    if not _sid_to_text(sid, byref(text)):
        raise last_error()
    try:
        return text.value or ""
    finally:
        _free(text)
