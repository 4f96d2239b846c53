"""Access to the files below a folder, which no name can leave.

A function takes the descriptor of an open folder and one name in it, and follows no link. So a link that is put in the way, at
whatever moment, leads nowhere. Names are bytes, on Windows in UTF-8. All functions block, and raise OSError as those of `os`.

`posix` and `linux` say what each function promises. The other modules say only what differs.

- `names`: which names a system allows, and which it takes for one.
- `posix`, `linux`, `macos`, `windows`: the functions. `portable`: those that macOS and Windows share.
- `windows_nt`: the calls of the Windows kernel.
"""

from __future__ import annotations

import os
import sys

from majula.system.folders.names import folded

if sys.platform == "win32":
    from majula.system.folders.names import problem_on_windows as name_problem
    from majula.system.folders.windows import (
        HAS_LINKS,
        HAS_SHARES,
        ROOT_ALIASES,
        can_read,
        create_file,
        free_bytes,
        has_drive,
        is_absolute,
        make_folder,
        make_link,
        matching_paths,
        names_in,
        open_file,
        open_folder,
        open_for_mode,
        open_root,
        read_link,
        read_umask,
        remove_file,
        rename,
        set_file_time,
        set_folder_time,
        set_link_time,
        set_mode,
        set_size,
        split_root,
        start_sync,
        status_at,
        status_of_open,
        stored_bytes,
        sync_data,
        sync_folder,
        take_owner,
        try_mode,
        with_home,
    )
else:
    from majula.system.folders.posix import (
        HAS_LINKS,
        HAS_SHARES,
        can_read,
        create_file,
        free_bytes,
        has_drive,
        is_absolute,
        make_folder,
        make_link,
        matching_paths,
        names_in,
        open_file,
        read_link,
        remove_file,
        rename,
        set_file_time,
        set_folder_time,
        set_link_time,
        set_size,
        split_root,
        status_at,
        status_of_open,
        stored_bytes,
        take_owner,
        try_mode,
        with_home,
    )

    if sys.platform == "linux":
        from majula.system.folders.linux import (
            ROOT_ALIASES,
            open_folder,
            open_for_mode,
            open_root,
            read_umask,
            set_mode,
            start_sync,
            sync_data,
            sync_folder,
        )
        from majula.system.folders.names import problem_on_linux as name_problem
    else:
        from majula.system.folders.macos import (
            ROOT_ALIASES,
            open_folder,
            open_for_mode,
            open_root,
            read_umask,
            set_mode,
            start_sync,
            sync_data,
            sync_folder,
        )
        from majula.system.folders.names import problem_on_macos as name_problem
if sys.platform == "linux":
    from majula.system.folders.linux import BulkSync, is_hole, release_cache, spelling
else:
    from majula.system.folders.portable import BulkSync, is_hole, release_cache, spelling

__all__ = [
    "HAS_LINKS",
    "HAS_SHARES",
    "ROOT_ALIASES",
    "BulkSync",
    "can_read",
    "create_file",
    "folded",
    "free_bytes",
    "has_drive",
    "is_absolute",
    "is_hole",
    "make_folder",
    "make_link",
    "matching_paths",
    "name_problem",
    "names_in",
    "open_file",
    "open_folder",
    "open_for_mode",
    "open_root",
    "read_link",
    "read_umask",
    "release_cache",
    "remove_file",
    "rename",
    "set_file_time",
    "set_folder_time",
    "set_link_time",
    "set_mode",
    "set_size",
    "spelling",
    "split_root",
    "start_sync",
    "status_at",
    "status_of_open",
    "stored_bytes",
    "sync_data",
    "sync_folder",
    "take_owner",
    "try_mode",
    "with_home",
    "with_slashes",
]


def with_slashes(path: str) -> str:
    """A local path or pattern with the separator that nodes use. On Linux and macOS a backslash is part of a name."""
    return path.replace(os.sep, "/")
