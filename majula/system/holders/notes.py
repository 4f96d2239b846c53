"""Holders of locks on macOS and Windows. A lock file has the pid of its holder, and then a line with all its locked folders."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Final

from majula.system import files

if sys.platform == "win32":
    from majula.system.holders.windows import is_vouched_for, vouching
else:
    from majula.system.holders.macos import is_vouched_for, vouching

ASKS_KERNEL: Final = False

_NOTE_BYTES: Final = 64 << 10

_held: dict[int, str] = {}
"""The folders of the locks of this process, by descriptor."""


def kept_from_cleaner(folder: Path) -> AbstractContextManager[tuple[int, ...]]:
    """Do nothing: no cleaner of these systems heeds a lock."""
    return nullcontext(())


@contextmanager
def announced(lock: Path, descriptor: int) -> Iterator[None]:
    with ExitStack() as stack:
        _held[descriptor] = str(lock.parent.resolve())
        stack.callback(_held.pop, descriptor)
        note = f"{os.getpid()}\n{json.dumps(list(_held.values()))}\n".encode()
        for held in list(_held):
            with suppress(OSError):  # a full or read-only disk; nothing vouches for the former pid then
                # Over the former note, whose rest is not read: a truncation would need new room, and hide the holder meanwhile.
                if files.write_at(held, note, 0) == len(note) and held == descriptor:
                    stack.enter_context(vouching(lock, descriptor))
        yield


def holder_of(lock: Path) -> int | None:
    try:
        descriptor = files.open_to_read(lock)
    except OSError:
        return None
    try:
        pid = _note_of(descriptor)[0]
        # Read again: a new holder may have written its note and vouched for it in between.
        return _note_of(descriptor)[0] if is_vouched_for(lock, descriptor, pid) else None
    except OSError, ValueError:
        return None
    finally:
        os.close(descriptor)


def all_holders(name: str, folders: Iterable[Path]) -> Iterator[tuple[int, list[Path]]]:
    held = {pid: folder / name for folder in folders if (pid := holder_of(folder / name)) is not None}
    return ((pid, locks_of(pid, lock)) for pid, lock in sorted(held.items()))


def locks_of(pid: int, lock: Path) -> list[Path]:
    try:
        with open(files.open_to_read(lock), "rb") as file:
            noted, folders = _note_of(file.fileno())
    except OSError, ValueError:
        return []
    locks = [folder / lock.name for folder in folders] if noted == pid else []
    deleted = [one.with_name(f"{one.name} (deleted)") for one in locks if not os.path.exists(one)]
    return [one for one in locks if holder_of(one) == pid] + deleted


def _note_of(descriptor: int) -> tuple[int, list[Path]]:
    """The pid and the folders that a lock file names. Raises ValueError if there is no pid."""
    first, _, rest = files.read_at(descriptor, _NOTE_BYTES, 0).partition(b"\n")
    if not 0 < (pid := int(first)) < 1 << 32:
        raise ValueError(f"invalid pid {pid}")
    with suppress(ValueError, TypeError):  # it is being written
        return pid, list(map(Path, json.loads(rest.partition(b"\n")[0])))
    return pid, []
