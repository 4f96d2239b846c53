"""Read the file of a running store as it was at one moment, and verify such a copy. All functions block.

SQLite writes commits to its log, and only a checkpoint changes the file itself. So a copy pauses the checkpoints and reads the
file. It needs no second copy on the node's disk, and no request waits for it.
"""

from __future__ import annotations

import secrets
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec

from majula.errors import Unavailable
from majula.sqlite_file import FAILURES, check_structure, is_damage, open_read_only
from majula.store.file import FORMAT, MESSAGES, TOTALS, Corrupt, StoreFile, Totals, checked_row
from majula.store.lineage import as_backup
from majula.store.operations import BackupAnswer
from majula.store.progress import Progress
from majula.store.waiting import lease_of

_PART_BYTES: Final = 256 << 10
_IDLE_S: Final = 60.0


class Copy:
    """A running backup of an open file. Begin it outside a transaction. messages: how many the file has now."""

    def __init__(self, file: StoreFile, messages: int, now: float) -> None:
        self.number = 1 + secrets.randbits(52)
        self._file = file
        self._messages = messages
        self._read_at = now
        self.size = file.freeze()

    def read(self, position: int, now: float) -> BackupAnswer:
        self._read_at = now
        part = self._file.read(position, _PART_BYTES)
        return BackupAnswer(self.number, part if position else as_backup(part), self.size, self._messages)

    def must_end(self, now: float) -> bool:
        """Whether the reader is gone, or the log has grown so much that the disk could soon not hold the checkpoint."""
        return now > self._read_at + _IDLE_S or not self._file.has_space_for_its_log()


def verify_store(path: Path) -> int:
    """Read the whole copy of a store, and return the number of its messages. It writes nothing, and ignores a write-ahead log.

    Raises:
        Corrupt: the structure is broken, a row has another checksum, or rows are missing.
        Unavailable: the file cannot be read, or has a newer format.
    """
    try:
        with closing(open_read_only(path)) as connection:
            version = connection.execute("PRAGMA user_version").fetchone()[0]
            if version > FORMAT:
                raise Unavailable(f"{path} has format {version}, and this version of Majula reads {FORMAT}: update Majula")
            if version < 1:
                raise ValueError("the last writes are lost" if version else "it is not the file of a store")
            return verify_tables(connection, version)
    except FAILURES as error:
        if is_damage(error):
            raise Corrupt(f"{path} is damaged ({error})", damage=str(error)) from error
        raise Unavailable(f"{path} cannot be read: {error.strerror if isinstance(error, OSError) else error}") from error


def find_damage(path: Path, *, messages: int | None = None) -> str:
    """What `verify_store` finds wrong with a copy; empty: nothing. It raises the other errors of that function.

    Args:
        messages: how many the running store had when the copy began.
    """
    try:
        found = verify_store(path)
    except Corrupt as error:
        return str(error.detail["damage"])
    return "" if messages in (None, found) else f"it has {found:,} of {messages:,} messages"


def verify_tables(connection: sqlite3.Connection, version: int = FORMAT) -> int:
    """Read all pages and rows of an open file, and return the number of its messages. Raises one of `FAILURES`."""
    check_structure(connection)
    run = connection.execute
    about = {name: checked_row(name, 0, data, crc) for name, data, crc in run("SELECT name, data, crc FROM about")}
    totals = msgspec.msgpack.decode(about.pop(TOTALS, b""), type=Totals)
    retries = sum(msgspec.msgpack.decode(data, type=Progress).retries for data in about.values())
    messages = waiting = 0
    for row in run(MESSAGES):
        checked_row(*row)
        messages += 1
    # No checksum covers the names of the columns, so each is named once.
    run("SELECT sequence, stored_at, id FROM ids LIMIT 0")
    if version > 1:
        run("SELECT is_delayed FROM messages LIMIT 0")
        for row in run("SELECT consumer, sequence, due_at, data, crc FROM waiting"):
            lease_of(*row)
            waiting += 1
    if (messages, waiting, len(about)) != (totals.messages, totals.delayed + retries, totals.consumers):
        raise ValueError("rows are missing")
    return messages
