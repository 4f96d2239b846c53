"""The table `retained` on disk: the values and removals that a node has. All methods block, and belong to one thread.

The file is an SQLite database with a write-ahead log. Format 1 has one table, `records`:

    key        the key in the table `retained`, in UTF-8
    value      its value there, an encoded `RetainedValue`
    written_s  when the row was written, by a clock that counts only while the node runs
    crc        the checksum of the three

That clock goes on from the newest row. So it tells how long a removal has been remembered at least, whatever the wall clock does.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from itertools import batched, chain
from pathlib import Path
from typing import Final

from majula.errors import Unavailable
from majula.sqlite_file import FAILURES, SqliteFile, is_damage, log_of, placed_crc
from majula.storage import write_file
from majula.system import files
from majula.topics.retained import REMOVAL

FILE: Final = "retained.sqlite3"
"""Its name in the data directory."""

DAMAGED: Final = f"{FILE}.damaged"
"""The name to which a damaged file is moved."""

FORMAT: Final = 1

_SCHEMA: Final = "CREATE TABLE records (key BLOB PRIMARY KEY, value BLOB, written_s INTEGER, crc INTEGER)"
# A damaged column may have any type.
_SELECT: Final = """
    SELECT CAST(ifnull(key, '') AS BLOB), CAST(ifnull(value, '') AS BLOB), CAST(written_s AS INTEGER), CAST(crc AS INTEGER)
    FROM records ORDER BY rowid
"""
# Unlike a REPLACE, this leaves the pages of the index as they are.
_UPDATE: Final = "ON CONFLICT DO UPDATE SET value = excluded.value, written_s = excluded.written_s, crc = excluded.crc"
# Rows of one statement. After each statement the thread waits for the interpreter's lock, which a busy loop keeps for 5 ms.
_STATEMENT_ROWS: Final = 200
_LOG_BYTES: Final = 4 << 20


@dataclass
class Saved:
    """What a file has."""

    records: dict[str, bytes] = field(default_factory=dict)
    ages_s: dict[str, int] = field(default_factory=dict)
    """For how long each removal has been remembered at least, by its key."""
    damage: str = ""
    """What is wrong with the file. The records are then those that could be read."""


class RetainedFile:
    """One file, which need not exist yet.

    The methods raise one of `FAILURES` if the disk fails, and Unavailable if a newer version has written the file.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file: SqliteFile | None = None
        self._earlier_s = 0  # what the clock of `written_s` showed when the file was read

    def read(self) -> Saved:
        """Return the records whose checksums are right."""
        saved = Saved()
        if not self.path.exists():
            return saved
        written: dict[str, int] = {}
        # A damaged page ends a pass. The second pass finds the rows behind it.
        for direction in ("ASC", "DESC"):
            try:
                self._read_rows(direction, saved, written)
                break
            except FAILURES as error:
                self.close()
                if not is_damage(error):
                    raise
                saved.damage = str(error)
        saved.damage = saved.damage or self._find_damage()

        self._earlier_s = max(written.values(), default=0)
        saved.ages_s = {key: self._earlier_s - written_s for key, written_s in written.items() if key.startswith(REMOVAL)}
        return saved

    def write(self, changes: Mapping[str, bytes | None], *, is_whole: bool = False, running_s: float = 0.0) -> None:
        """Set these keys, and remove those whose value is None, all or nothing. They are on disk when this returns.

        Args:
            is_whole: the changes replace all records. Without this, a missing file raises FileNotFoundError.
            running_s: the seconds since `read`.
        """
        try:
            if not self.path.exists():
                self.close()
                if is_whole:
                    self._create()
            connection = self._open().connection
            connection.execute("BEGIN")
            if is_whole:
                connection.execute("DELETE FROM records")
            _delete(connection, (key for key, value in changes.items() if value is None))
            _put(connection, changes, self._earlier_s + int(running_s))
            connection.execute("COMMIT")
        except FAILURES:
            self.close()
            raise

    def set_aside(self) -> None:
        """Move a damaged file to `DAMAGED`."""
        self.close()
        files.replace(self.path, self.path.with_name(DAMAGED))

    def remove(self) -> None:
        """Delete the file, if there is one."""
        self.close()
        files.remove(self.path)
        files.remove(log_of(self.path))

    def close(self) -> None:
        """Close the file. The next use opens it again."""
        if self._file is not None:
            self._file.close()
            self._file = None

    def _create(self) -> None:
        """Make an empty file in one step, so that one without its table is known to be damaged."""
        with closing(sqlite3.connect(":memory:")) as empty:
            empty.execute(_SCHEMA)
            empty.execute(f"PRAGMA user_version={FORMAT}")
            image = empty.serialize()
        files.remove(log_of(self.path))  # SQLite would apply the log of a former file.
        write_file(self.path, image)

    def _open(self) -> SqliteFile:
        if self._file is not None:
            return self._file
        file = SqliteFile(self.path)
        try:
            # Without this, SQLite reads no page of a file that is shorter than its header says.
            file.connection.execute("PRAGMA writable_schema=ON")
            file.read_format(newest=FORMAT, refusal=Unavailable)
            file.use_log(limit_bytes=_LOG_BYTES)
            file.record_log()
        except BaseException:
            file.close()
            raise
        self._file = file
        return file

    def _read_rows(self, direction: str, saved: Saved, written: dict[str, int]) -> None:
        for key, value, written_s, crc in self._open().connection.execute(f"{_SELECT} {direction}"):
            text = key.decode(errors="replace")
            if crc == placed_crc(text, written_s, value):
                saved.records[text] = value
                written[text] = written_s
            else:
                saved.damage = "the checksum of a value is wrong"

    def _find_damage(self) -> str:
        """Look for the damage that reading the rows does not show, such as lost commits."""
        try:
            file = self._open()
            file.check(file.read_format(newest=FORMAT, refusal=Unavailable))
        except FAILURES as error:
            # The check writes, so it fails on a full disk. The next write reports that.
            if is_damage(error):
                return str(error)
        return ""


def _delete(connection: sqlite3.Connection, keys: Iterable[str]) -> None:
    for batch in batched(map(str.encode, keys), _STATEMENT_ROWS, strict=False):
        marks = ", ".join("?" * len(batch))
        connection.execute(f"DELETE FROM records WHERE key IN ({marks})", batch)  # noqa: S608  # only placeholders


def _put(connection: sqlite3.Connection, changes: Mapping[str, bytes | None], written_s: int) -> None:
    rows = ((key.encode(), value, written_s, placed_crc(key, written_s, value)) for key, value in changes.items() if value)
    for batch in batched(rows, _STATEMENT_ROWS, strict=False):
        marks = ", ".join(["(?, ?, ?, ?)"] * len(batch))
        connection.execute(f"INSERT INTO records VALUES {marks} {_UPDATE}", [*chain.from_iterable(batch)])  # noqa: S608  # as above
