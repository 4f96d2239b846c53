"""Open a file to other users or close it, on every system."""

import ctypes
import sys
from pathlib import Path


def open_to_all(path: Path, *, to_write: bool = False) -> Path:
    if sys.platform != "win32":
        path.chmod(path.stat().st_mode | (0o666 if to_write else 0o044))
        return path
    return _set_acl(path, f"(A;OICI;{'FA' if to_write else 'FR'};;;WD)")


def set_mode(path: Path, mode: int) -> None:
    """On Windows, any right of the group or of others lets everyone read."""
    if sys.platform != "win32":
        path.chmod(mode)
    elif mode & 0o077:
        open_to_all(path)
    else:
        _set_acl(path, "")


def _set_acl(path: Path, entries_of_others: str) -> Path:
    from majula.system.files.windows_acl import own_sid  # noqa: PLC0415

    advapi32, descriptor = ctypes.WinDLL("advapi32"), ctypes.c_void_p()
    text = f"D:P(A;OICI;FA;;;{own_sid()}){entries_of_others}"
    assert advapi32.ConvertStringSecurityDescriptorToSecurityDescriptorW(text, 1, ctypes.byref(descriptor), None)
    assert advapi32.SetFileSecurityW(str(path), 0x4, descriptor)
    return path
