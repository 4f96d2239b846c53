"""The run directory of a node, with the sockets of its actors.

Access to this directory is access to every actor of the node. So it must belong to the node's user and have mode 0700. Any other
existing directory is refused, not repaired.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

from majula.config.rundir import MAX_RUN_DIR_BYTES, MAX_SOCKET_PATH_BYTES, run_root
from majula.system import HAS_SYSTEMD, files
from majula.system.run_dirs import why_replaceable, why_unsafe

_ROOM_BYTES = 1 << 20
_ROOM_FILES = 128


class RunDirError(Exception):
    """The run directory cannot be used. The text has the cause and the next step."""


def prepare(path: Path) -> Path:
    """Create the directory, or check that only this user has access. Missing parents are created with the same mode.

    Raises:
        RunDirError: it belongs to another user, others have access, another user could replace it, it is not a directory, or its
            path is too long.
    """
    path = Path(os.path.abspath(path))
    length = len(os.fsencode(path))
    if length > MAX_RUN_DIR_BYTES:
        raise RunDirError(f"{path} has {length} bytes; its sockets leave room for {MAX_RUN_DIR_BYTES}: set a shorter one")
    for folder in (*reversed(path.parents), path):
        try:
            files.make_private_folder(folder)
        except FileExistsError:
            continue
        except OSError as error:
            raise RunDirError(f"{folder}: {error.strerror}") from error
    if reason := why_unsafe(path):
        raise RunDirError(reason)
    return path


def needs_spare_root() -> bool:
    """Whether the default root of run directories belongs to another user, another could replace it, or its disk is full.

    That disk often has /tmp too, which a boot empties. An `emptyDir` of Kubernetes lacks the sticky bit of /tmp.
    """
    if "MAJULA_RUN_ROOT" in os.environ or not HAS_SYSTEMD:  # only Linux has a spare one
        return False
    root = Path(run_root(os.environ, files.user_id()))
    with suppress(OSError):  # it is made at the start
        if any(map(why_replaceable, root.parents)) or os.lstat(root).st_uid != files.user_id():
            return True
    return not _has_room(root)


def _has_room(path: Path) -> bool:
    """Whether there is room on the disk on which this directory is, or would be made. Some disks report no size."""
    for folder in (path, *path.parents):
        with suppress(OSError):
            disk = files.disk_of(folder)
            lacks_bytes = disk.size_bytes and disk.free_bytes < _ROOM_BYTES
            return not (lacks_bytes or (disk.inodes and disk.free_inodes < _ROOM_FILES) or disk.is_read_only)
    return False


def socket_path(run_dir: str, name: str) -> str:
    """The path of an actor's socket.

    Raises:
        RunDirError: it is too long for a socket.
    """
    path = f"{run_dir}/{name}"
    if len(os.fsencode(path)) > MAX_SOCKET_PATH_BYTES:
        raise RunDirError(f"{path}: longer than {MAX_SOCKET_PATH_BYTES} bytes; set a shorter run_dir")
    return path


def remove_sockets_of(run_dir: str, name: str) -> None:
    """Remove the socket files of an ended actor and its descendants. Killed processes do not remove their own."""
    with suppress(FileNotFoundError), os.scandir(run_dir) as entries:
        for entry in entries:
            if entry.name == name or entry.name.startswith(f"{name}."):
                with suppress(FileNotFoundError):  # a descendant has removed its own file
                    os.unlink(entry.path)


def remove_actor_sockets(run_dir: Path) -> int:
    """Remove the socket files of actors from earlier starts (`admin*`, `a*`, `e*`, `x*`). Returns their number.

    Call it only with the lock of the node, because it removes sockets of running actors too. Other files stay.
    """
    removed = 0
    with suppress(FileNotFoundError), os.scandir(run_dir) as entries:
        for entry in entries:
            if entry.name[0] in "aex" and stat.S_ISSOCK(entry.stat(follow_symlinks=False).st_mode):
                os.unlink(entry.path)
                removed += 1
    return removed
