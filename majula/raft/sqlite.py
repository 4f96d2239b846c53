"""How `store` uses SQLite: tables as logs, and a file that shrinks. All functions block."""

# ruff: noqa: S608 - the names of tables are constants of `store`

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from typing import Any, Final
from zlib import crc32

import msgspec

from majula.raft.pieces import PIECE_BYTES, split_encoded
from majula.sqlite_file import PAGE_BYTES, placed_crc

SPARE_BYTES: Final = 2 << 20
"""The unused space in a file that is not worth reclaiming."""

# A file shrinks by so much at once, as writes wait meanwhile.
_STEP_BYTES: Final = 32 << 20
# No row of SQLite is larger.
_MAX_ROW_BYTES: Final = 1 << 31


_encode = msgspec.msgpack.Encoder().encode


class LogTable[T]:
    """A table that grows at its end and shrinks at its start.

    Its columns: number, without gaps; last: the number of the last thing in `data`, which the table's user counts; data; crc.
    """

    def __init__(self, run: Callable[..., sqlite3.Cursor], table: str, kind: Any) -> None:
        self._run = run
        self._table = table
        self._decode: Callable[[bytes], T] = msgspec.msgpack.Decoder(kind).decode
        self.next = 0
        """Number of the next row."""
        self.size_bytes = 0

    def create(self) -> None:
        self._run(f"DROP TABLE IF EXISTS {self._table}")
        self._run(f"CREATE TABLE {self._table} (number INTEGER PRIMARY KEY, last INTEGER, data BLOB, crc INTEGER)")

    def open(self) -> None:
        """Find the end."""
        self.next = self._run(f"SELECT coalesce(max(number), 0) + 1 FROM {self._table}").fetchone()[0]

    def measure(self) -> None:
        self.size_bytes = self._bytes_before(self.next)

    def _bytes_before(self, number: int) -> int:
        return int(self._run(f"SELECT total(length(data)) FROM {self._table} WHERE number < ?", (number,)).fetchone()[0])

    def first_within(self, limit_bytes: int) -> int:
        """The `last` of the oldest row that has a part of the newest `limit_bytes`."""
        size = self.size_bytes
        for last, length in self._run(f"SELECT last, length(data) FROM {self._table} ORDER BY number"):
            size -= length
            if size < limit_bytes:
                return int(last)
        return 0

    def replace(self, table: str) -> None:
        """Take the place of another table."""
        self._run(f"DROP TABLE {table}")
        self._run(f"ALTER TABLE {self._table} RENAME TO {table}")

    def append(self, last: int, value: T) -> int:
        """Add a row. Returns how many pages are written, roughly."""
        data = _encode(value)
        self._run(f"INSERT INTO {self._table} VALUES (?, ?, ?, ?)", (self.next, last, data, placed_crc(self.next, last, data)))
        self.next += 1
        self.size_bytes += len(data)
        return 1 + len(data) // PAGE_BYTES

    def drop(self, before: int) -> None:
        """Delete the rows before the first one whose `last` is not below `before`. Without such a one, delete nothing."""
        first_kept = self._run(f"SELECT number FROM {self._table} WHERE last >= ? ORDER BY number LIMIT 1", (before,)).fetchone()
        if first_kept:
            self.size_bytes -= self._bytes_before(first_kept[0])
            self._run(f"DELETE FROM {self._table} WHERE number < ?", first_kept)

    def read(self, order: str = "ASC", *, whole_bytes: int = _MAX_ROW_BYTES) -> Iterator[tuple[int, T]]:
        """`last` and value of each row.

        Args:
            whole_bytes: a larger row is returned as several values. It must have the shape that `split_encoded` reads.
        Raises:
            ValueError: one is missing or damaged.
        """
        former = None
        # SQLite finds the type and the length of a blob without loading it.
        is_large = f"typeof(data) = 'blob' AND length(data) > {whole_bytes}"
        columns = f"number, last, crc, {is_large}, CASE WHEN {is_large} THEN NULL ELSE data END"
        cursor = self._run(f"SELECT {columns} FROM {self._table} ORDER BY number {order}")
        for number, last, crc, is_left_out, data in cursor:
            if former is not None and abs(number - former) != 1:
                raise ValueError(f"rows between {former} and {number} of `{self._table}` are missing")
            former = number
            if is_left_out:
                yield from self._read_pieces(cursor.connection, number, last, crc)
            elif isinstance(data, bytes) and crc == placed_crc(number, last, data):
                yield last, self._decode(data)
            else:
                raise self._wrong_checksum(number)

    def _read_pieces(self, connection: sqlite3.Connection, number: int, last: int, crc: int) -> Iterator[tuple[int, T]]:
        with connection.blobopen(self._table, "data", number, readonly=True) as blob:
            found_crc = placed_crc(number, last, b"")
            while data := blob.read(PIECE_BYTES):
                found_crc = crc32(data, found_crc)
            if found_crc != crc:
                raise self._wrong_checksum(number)

            blob.seek(0)
            for piece in split_encoded(blob.read):
                yield last, self._decode(piece)

    def _wrong_checksum(self, number: int) -> ValueError:
        return ValueError(f"row {number} of `{self._table}` has another checksum")


def free_bytes(connection: sqlite3.Connection, *, live_bytes: int) -> int:
    """The free room in a file, if that is worth giving back; else 0. live_bytes: the size of its data."""
    free = _pragma(connection, "freelist_count") * PAGE_BYTES
    # A file without `auto_vacuum` has to be copied as a whole.
    least = min(live_bytes // 2, _STEP_BYTES // 2) if _pragma(connection, "auto_vacuum") else live_bytes
    return free if free > least + SPARE_BYTES else 0


def shrink(connection: sqlite3.Connection, *, needed_bytes: int, live_bytes: int) -> None:
    """Give free room back to the file system, except what the next writes will need."""
    surplus = free_bytes(connection, live_bytes=live_bytes) - needed_bytes
    if surplus < SPARE_BYTES:
        return
    if _pragma(connection, "auto_vacuum"):
        # `execute` would stop after the first page.
        connection.executescript(f"PRAGMA incremental_vacuum({min(surplus, _STEP_BYTES) // PAGE_BYTES})")
    else:
        # The copy is made in memory, as the node may have no directory for temporary files.
        connection.executescript("PRAGMA temp_store=MEMORY; PRAGMA auto_vacuum=INCREMENTAL; VACUUM")
    connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()


def _pragma(connection: sqlite3.Connection, name: str) -> int:
    return int(connection.execute(f"PRAGMA {name}").fetchone()[0])
