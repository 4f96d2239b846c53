"""Count and delete the SQLite file of a store that does not run. All functions block."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import get_args

from majula.sqlite_file import log_of
from majula.storage import sync_directory
from majula.store.database import Database
from majula.store.engine import Contents, waiting_in
from majula.store.file import foreign_log_of
from majula.store.operations import Kind
from majula.store.settings import StoreSettings
from majula.store.tables import Tables
from majula.system import files


def count_waiting(path: Path, now: float, wall: float) -> int | None:
    """The waiting messages in an existing file of either kind; None: it cannot be read. The times are as for `Database`."""
    for kind in get_args(Kind):
        with closing(Database(path, StoreSettings(name=path.stem, kind=kind))) as database:
            (contents,) = database.commit([Tables.contents], now, wall)
        if isinstance(contents, Contents):
            return waiting_in(contents, kind)
    return None


def delete(path: Path) -> None:
    """Delete the file, its logs, reserve and marker. The damaged files that a repair has kept stay. Raises OSError."""
    for part in (path.with_suffix(".reserve"), path.with_suffix(".capturing"), foreign_log_of(path), log_of(path), path):
        files.remove(part)
    sync_directory(path.parent)
