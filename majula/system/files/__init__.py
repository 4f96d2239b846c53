"""Private files, atomic writes, locks, the user, and the usual folders. All functions block, and raise OSError as those of `os`.

`posix` and `linux` say what each function promises. The other modules say only what differs.

- `atomic`: `NewFile`, which replaces a file as a whole.
- `results`: what the functions return.
- `posix`, `linux`, `macos`, `windows`: the functions.
- `macos_acl`, `windows_acl`: access lists, and the users of Windows.
- `encrypted_key`: `load_key` for macOS and Windows.
"""

from __future__ import annotations

import errno
import os
import sys
import tempfile
from pathlib import Path
from typing import IO

from majula.system.files.results import Disk, Exposure

if sys.platform == "win32":
    from majula.system.files.encrypted_key import load_key
    from majula.system.files.windows import (
        AND_THEN,
        MAX_SOCKET_PATH_BYTES,
        PRIVATE_DISK_ADVICE,
        SPARE_AUTHORITIES,
        allocate,
        command_for,
        comparable,
        copy_access,
        disk_of,
        exposure,
        exposure_by_folder,
        home_of,
        large_temporary_folder,
        lock,
        make_private_folder,
        mark_of,
        open_private,
        open_to_read,
        owner_of,
        quoted,
        read_at,
        read_bytes,
        remove,
        rename_new,
        replace,
        run_roots,
        set_mode,
        sync,
        sync_folder,
        user_id,
        usual_folder,
        write_at,
    )
else:
    from majula.system.files.posix import (
        AND_THEN,
        MAX_SOCKET_PATH_BYTES,
        command_for,
        copy_access,
        disk_of,
        home_of,
        large_temporary_folder,
        lock,
        make_private_folder,
        mark_of,
        open_private,
        open_to_read,
        owner_of,
        quoted,
        read_at,
        read_bytes,
        remove,
        rename_new,
        replace,
        set_mode,
        user_id,
        write_at,
    )

    if sys.platform == "linux":
        from majula.system.files.linux import (
            PRIVATE_DISK_ADVICE,
            SPARE_AUTHORITIES,
            allocate,
            comparable,
            exposure,
            exposure_by_folder,
            is_opened_by_volume,
            load_key,
            run_roots,
            sync,
            sync_folder,
            usual_folder,
        )
        from majula.system.linux import memfd_create
    else:
        from majula.system.files.encrypted_key import load_key
        from majula.system.files.macos import (
            PRIVATE_DISK_ADVICE,
            SPARE_AUTHORITIES,
            allocate,
            comparable,
            exposure,
            exposure_by_folder,
            run_roots,
            sync,
            sync_folder,
            usual_folder,
        )

__all__ = [
    "AND_THEN",
    "MAX_SOCKET_PATH_BYTES",
    "PRIVATE_DISK_ADVICE",
    "SPARE_AUTHORITIES",
    "Disk",
    "Exposure",
    "allocate",
    "command_for",
    "comparable",
    "copy_access",
    "create_secret",
    "disk_of",
    "exposure",
    "exposure_by_folder",
    "exposure_of_secret",
    "home_of",
    "large_temporary_folder",
    "load_key",
    "lock",
    "make_private_again",
    "make_private_folder",
    "mark_of",
    "open_private",
    "open_to_read",
    "owner_of",
    "quoted",
    "read_at",
    "read_bytes",
    "remove",
    "rename_new",
    "replace",
    "run_roots",
    "set_mode",
    "sync",
    "sync_folder",
    "unnamed_file",
    "user_id",
    "usual_folder",
    "why_not_private",
    "write_at",
]


def create_secret(path: Path | str, flags: int) -> int:
    """`open_private` for a new file in a folder that the user has chosen.

    Raises:
        PermissionError: also if the file would not be private. On macOS it inherits the ACL of its folder, whatever its mode.
    """
    if sys.platform == "darwin" and (found := exposure_by_folder(Path(path).parent)):
        raise PermissionError(errno.EACCES, f"other users have access to new files in its folder {found}", str(path))
    return open_private(path, flags)


def unnamed_file() -> IO[bytes]:
    """A temporary file that ends with its last descriptor. On Linux it is in memory if no folder is writable."""
    try:
        return tempfile.TemporaryFile()
    except OSError:
        if sys.platform == "linux":
            return open(memfd_create("unnamed"), "r+b")
        raise


def exposure_of_secret(path: Path, descriptor: int | None = None, *, shown: str = "") -> Exposure | None:
    """The `exposure` for which a secret is refused. shown: the path as the advice names it.

    A file that `make_private_again` would repair is not refused: commands, and the start itself, read secrets before the repair.
    """
    return None if _is_repairable(path) else exposure(shown or path, descriptor)


def make_private_again(path: Path) -> bool:
    """Take back the access that the mount of a volume has given a group to a file or folder of this user. Returns whether it did.

    The marks of a file include those of its folder, so call it for the files first.
    """
    if not _is_repairable(path):
        return False
    descriptor = open_private(path, os.O_RDONLY)
    try:
        set_mode(descriptor, 0o700 if os.path.isdir(descriptor) else 0o600)
    finally:
        os.close(descriptor)
    return True


def _is_repairable(path: Path) -> bool:
    if sys.platform == "linux":
        return is_opened_by_volume(path)
    else:
        return False


def why_not_private(path: Path | str, descriptor: int | None = None) -> str:
    """Why another user than this one and root could read or change a file or folder, and what to do; empty: none can.

    Args:
        descriptor: the descriptor of `path`, if it is open. Then the open file is checked, which nobody can exchange.
    """
    if (owner := owner_of(path if descriptor is None else descriptor)) not in (user_id(), 0):
        return f"{path} belongs to another user (uid {owner})"
    if found := exposure(path, descriptor):
        return f"other users have access to {path} {found}"
    return ""
