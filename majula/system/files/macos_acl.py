"""Access lists (ACLs) of macOS. Unlike those of Linux, they do not show in the mode of a file."""

from __future__ import annotations

import os
from functools import cache
from pathlib import Path
from typing import Any, Final

_ACL_TYPE_EXTENDED: Final = 0x100  # sys/acl.h
_HARMLESS: Final = {"readattr", "readextattr", "readsecurity", "execute", "search", "synchronize"}


@cache
def _libc() -> Any:
    """The C library with its calls for ACLs; None: this Unix has no such calls."""
    import ctypes  # noqa: PLC0415 - slow to import

    libc = ctypes.CDLL(None)
    if not hasattr(libc, "acl_get_fd_np"):
        return None
    libc.acl_get_file.restype = libc.acl_get_fd_np.restype = libc.acl_to_text.restype = ctypes.c_void_p
    libc.acl_to_text.argtypes = (ctypes.c_void_p, ctypes.c_void_p)
    libc.acl_free.argtypes = (ctypes.c_void_p,)
    return libc


def text_of(path: Path | str, descriptor: int | None) -> str:
    """The ACL of a file as acl_to_text(3) gives it; empty: the file has no ACL."""
    import ctypes  # noqa: PLC0415 - slow to import

    if (libc := _libc()) is None:
        return ""
    if descriptor is None:
        acl = libc.acl_get_file(os.fsencode(path), _ACL_TYPE_EXTENDED)
    else:
        acl = libc.acl_get_fd_np(descriptor, _ACL_TYPE_EXTENDED)
    if not acl:
        return ""
    text = libc.acl_to_text(acl, None)
    libc.acl_free(acl)
    if not text:
        raise OSError(0, "its ACL cannot be read", str(path))
    try:
        return ctypes.string_at(text).decode(errors="replace")
    finally:
        libc.acl_free(text)


def others_in(text: str, uid: int) -> list[str]:
    """The users besides `uid` and root, and the groups, that an ACL allows to read or change a file."""
    others = []
    for line in text.splitlines():
        fields = line.split(":")  # user:UUID:name:501:allow,inherited:read,write
        if len(fields) != 6:
            continue
        kind, uuid, name, number, flags, rights = fields
        is_trusted = kind == "user" and number in (str(uid), "0")
        if "allow" in flags.split(",") and not is_trusted and not _HARMLESS.issuperset(rights.split(",")):
            others.append(name or uuid)
    return others
