"""Whether a write-ahead log continues the SQLite file beside it. All functions block.

A backup that is put in place after a crash finds the log of a later time there. SQLite would apply that log, and so break the
file. Therefore each commit raises a counter in the file's header, `application_id`, and each opening sets it to a random number.
A log is the file's own if it has the file's number, or the next one. The bit above the counter marks a backup.
"""

from __future__ import annotations

import secrets
import sqlite3
from pathlib import Path
from typing import Final

from majula.sqlite_file import committed_headers

_FORMAT = slice(60, 64)
_COUNTER = slice(68, 72)
_NUMBERS: Final = 1 << 31


def is_foreign(log: Path, header: bytes) -> bool:
    """Whether a log does not continue the file beside it. header: the first 100 bytes of the file, which is not open."""
    headers = committed_headers(log)
    if headers is None or not header.startswith(b"SQLite format 3\0"):  # the log mends a torn header
        return False
    own = _counter_in(header)
    if not headers:
        return int.from_bytes(header[_FORMAT]) != 1  # format 1 has no counter, and so few of its commits write the header
    # Up to the second next, so that a damaged first commit is found as damage.
    return not any((_counter_in(logged) - own) % _NUMBERS <= 2 for logged in headers)


def as_backup(start: bytes) -> bytes:
    """The first bytes of a file, marked as those of a backup, and changed so that no log continues it."""
    return start[: _COUNTER.start] + (_NUMBERS + _random()).to_bytes(4) + start[_COUNTER.stop :]


def is_backup(header: bytes) -> bool:
    """Whether a file is a backup that no store has opened."""
    return _counter_in(header) >= _NUMBERS


def _counter_in(header: bytes) -> int:
    return int.from_bytes(header[_COUNTER])


def _random() -> int:
    return 3 + secrets.randbelow(_NUMBERS - 3)


class Counter:
    """The commit counter of a file that was just opened, and whose log is checkpointed."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._number = _random()
        # Until the checkpoint, the log looks foreign. It has this commit alone, so a crash now loses nothing.
        self.step()
        self._first = self._committed = self._number
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()

    def step(self) -> None:
        """Raise the counter. Call it within each transaction that writes."""
        self._number = (self._number + 1) % _NUMBERS
        self._connection.execute(f"PRAGMA application_id={self._number}")

    def note_commit(self) -> None:
        """The last step is on the disk."""
        self._committed = self._number

    def has_gone_back(self, reopened: sqlite3.Connection) -> bool:
        """Whether the file, opened anew, has a number that a later commit has replaced. A backup has a random one."""
        number: int = reopened.execute("PRAGMA application_id").fetchone()[0]
        return (number - self._first) % _NUMBERS < (self._committed - self._first) % _NUMBERS
