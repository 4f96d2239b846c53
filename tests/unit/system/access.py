"""Open a file to other users, on every system."""

import ctypes
import sys
from pathlib import Path


def open_to_all(path: Path, *, to_write: bool = False) -> Path:
    if sys.platform != "win32":
        path.chmod(path.stat().st_mode | (0o666 if to_write else 0o044))
        return path
    from majula.system.files.windows_acl import own_sid  # noqa: PLC0415

    advapi32, descriptor = ctypes.WinDLL("advapi32"), ctypes.c_void_p()
    text = f"D:P(A;OICI;FA;;;{own_sid()})(A;OICI;{'FA' if to_write else 'FR'};;;WD)"
    assert advapi32.ConvertStringSecurityDescriptorToSecurityDescriptorW(text, 1, ctypes.byref(descriptor), None)
    assert advapi32.SetFileSecurityW(str(path), 0x4, descriptor)
    return path
