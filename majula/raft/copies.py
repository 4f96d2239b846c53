"""The files of a Raft group that no member has open: what they hold, and how they are put aside. All functions block.

They move into a folder inside their directory. The directory itself may be a mount point, or hold other files of the operator.
"""

from __future__ import annotations

from contextlib import closing
from itertools import count
from pathlib import Path
from typing import Final

import msgspec

from majula.errors import ConfigError, DiskFull
from majula.raft.messages import MEMBERS, decode_members
from majula.raft.splits import SPLIT
from majula.raft.store import FILE, RETURNING, Damaged, Store
from majula.storage import sync_directory
from majula.system import files

_ASIDE: Final = "destroyed-"


class Copy(msgspec.Struct, frozen=True):
    """The files in one directory."""

    directory: Path
    identity: int = 0
    """The group's identity according to the log; 0: the group was never founded, or the log cannot be read."""
    voters: tuple[str, ...] = ()
    """The voters according to the log; empty: the group was never founded, or the log cannot be read."""
    obstacle: str = ""
    """Why the files must not be moved now, such as a process that has them open; empty: they may."""


def find_copy(directory: Path, group: str) -> Copy | None:
    """The copy of a group in a directory; None: the directory has no files of this group.

    Raises:
        OSError: the directory cannot be read.
    """
    if not (directory / FILE).exists():
        return None
    try:
        with closing(Store(directory)) as store:
            owner = store.file.group
            stored = store.stored
    except Damaged, DiskFull:
        return Copy(directory)
    except ConfigError as error:
        return Copy(directory, obstacle=error.message)
    if owner not in (group, ""):
        return None
    members = stored.members
    for entry in stored.entries:
        if entry.kind == MEMBERS and entry.index > stored.applied:
            members = decode_members(entry.data) or members
    return Copy(directory, members.group, tuple(sorted(members.ids)))


def put_aside(directory: Path, stamp: str) -> Path:
    """Move the files into a new folder, which `majula raft restore` can read. Returns it.

    Args:
        stamp: the time, for its name.
    Raises:
        OSError
    """
    names = (directory / f"{_ASIDE}{stamp}-{number}" for number in count(1))
    aside = next(path for path in names if not path.exists())
    files.make_private_folder(aside)
    # The database is the last: as long as it is here, a repeated command finds the directory.
    for path in (directory / RETURNING, directory / SPLIT, *directory.glob(f"{FILE}-*"), directory / FILE):
        if path.exists():
            files.replace(path, aside / path.name)
    sync_directory(aside)
    sync_directory(directory)
    return aside


def folders_aside(directory: Path) -> list[Path]:
    """The folders that `put_aside` has made, the oldest first."""
    return sorted(path.parent for path in directory.glob(f"{_ASIDE}*/{FILE}"))
