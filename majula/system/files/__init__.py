"""Private files, atomic writes, locks, the user, and the usual folders. All functions block, and raise OSError as those of `os`.

`posix` and `linux` say what each function promises. The other modules say only what differs.

- `results`: what the functions return.
- `posix`, `linux`, `macos`, `windows`: the functions.
- `windows_acl`: users, owners and access lists of Windows.
"""

from __future__ import annotations

import sys
from pathlib import Path

from majula.system.files.results import Disk, Exposure

if sys.platform == "win32":
    from majula.system.files.windows import (
        MAX_SOCKET_PATH_BYTES,
        allocate,
        disk_of,
        exposure,
        home_of,
        lock,
        make_private_folder,
        open_private,
        open_to_read,
        owner_of,
        read_at,
        remove,
        replace,
        run_roots,
        sync,
        sync_folder,
        user_id,
        usual_folder,
        write_at,
    )
else:
    from majula.system.files.posix import (
        MAX_SOCKET_PATH_BYTES,
        disk_of,
        home_of,
        lock,
        make_private_folder,
        open_private,
        open_to_read,
        owner_of,
        read_at,
        remove,
        replace,
        user_id,
        write_at,
    )

    if sys.platform == "linux":
        from majula.system.files.linux import allocate, exposure, run_roots, sync, sync_folder, usual_folder
    else:
        from majula.system.files.macos import allocate, exposure, run_roots, sync, sync_folder, usual_folder

__all__ = [
    "MAX_SOCKET_PATH_BYTES",
    "Disk",
    "Exposure",
    "allocate",
    "disk_of",
    "exposure",
    "home_of",
    "lock",
    "make_private_folder",
    "open_private",
    "open_to_read",
    "owner_of",
    "read_at",
    "remove",
    "replace",
    "run_roots",
    "sync",
    "sync_folder",
    "user_id",
    "usual_folder",
    "why_not_private",
    "write_at",
]


def why_not_private(path: Path | str, descriptor: int | None = None) -> str:
    """Why another user than this one and root could read or change a file or folder, and what to do; empty: none can.

    Args:
        descriptor: of `path`, if it is open. Then the open file is checked, which nobody can exchange.
    """
    if (owner := owner_of(path if descriptor is None else descriptor)) not in (user_id(), 0):
        return f"{path} belongs to another user (uid {owner})"
    if found := exposure(path, descriptor):
        return f"other users have access to {path} ({found.detail}): run `{found.command}`"
    return ""
