"""Erased messages of a log. All functions block.

An erased message keeps its row, with a *tombstone* in place of its record. So its sequence and time still prove a cursor right,
and the counts that guard the file hold. A deleted row would also make SQLite move its neighbours, and leave copies of them.

A tombstone is a message for a consumer that cannot exist. Followers and consumers of earlier versions skip it for that reason.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from contextlib import closing
from typing import Any, Final

import msgspec

from majula.sqlite_file import PAGE_BYTES, placed_crc
from majula.store.engine import Record
from majula.store.file import CLEAR_WRITTEN_PAGES, StoreFile, Totals, checked_row
from majula.store.operations import EraseRequest
from majula.store.records import FOR, has_id
from majula.store.scans import MAX_SCAN_BYTES, MAX_SCAN_ROWS
from majula.store.topic_index import TopicIndex
from majula.topics.names import matches
from majula.wire.headers import RAW

TOMBSTONE: Final = msgspec.msgpack.encode(("", RAW, b"", {FOR: ""}))
IS_ERASED: Final = f"(length(data) IS {len(TOMBSTONE)} AND data IS x'{TOMBSTONE.hex()}')"
"""The condition in SQL. The length comes first, because SQLite knows it without reading a large message.

With `=` instead of `IS`, its negation would hide a damaged row whose data is NULL.
"""

_CLEAR_FREED_PAGES: Final = "PRAGMA secure_delete=ON"
# Clearing writes each deleted byte once more, so a large deletion does it only at its end.
_CLEARED_BYTES: Final = 128 << 10
# On a full disk, the pages of a step must fit into the reserve.
_FULL_DISK_STEP_BYTES: Final = 512 << 10
# Three pages have fewer rows. Only among so many of the oldest does SQLite move rows.
_MOVED_ROWS: Final = 512
_SMALL_LOG_BYTES: Final = 2 << 20

_decode_record = msgspec.msgpack.Decoder(Record).decode


class Erasure:
    """The tombstones of one file. It knows them by one bit for each sequence, so counting and skipping them reads no rows.

    The bits are not stored, because an earlier version would drop old rows without them.

    Args:
        first: the oldest sequence that is kept, or else the next one.
    """

    def __init__(self, file: StoreFile, connection: sqlite3.Connection, totals: Totals, first: int) -> None:
        self._file = file
        self._connection = connection
        self._run = connection.execute
        self._totals = totals
        self._first = first
        self._bits = 0  # The lowest one stands for `_first`.
        if totals.kind == "log":
            # A damaged sequence must not decide the number of bits.
            query = f"SELECT sequence FROM messages WHERE sequence <= ? AND {IS_ERASED}"  # noqa: S608 - a constant
            self._note(sequence for (sequence,) in self._run(query, (totals.last,)))

    def count(self, *, after: int = 0) -> int:
        """Return the number of tombstones after a sequence."""
        return self._bits_from(after + 1).bit_count()

    def skip(self, sequence: int) -> int:
        """Return the first sequence from this one on that has no tombstone."""
        sequence = max(sequence, self._first)
        bits = self._bits_from(sequence)
        lowest_zero = ~bits & (bits + 1)
        return sequence + lowest_zero.bit_length() - 1

    def drop_oldest(self, rows: list[tuple[int, int]]) -> None:
        """Delete the oldest rows, given by their sequences and sizes, and leave no copy of the others in a free page."""
        delete = "DELETE FROM messages WHERE sequence <= ?"
        last = rows[-1][0]
        if self._totals.kind == "log":
            # Near the end of a deletion, SQLite moves rows that stay, and frees the pages that they leave.
            cleared_bytes = 0
            for sequence, size_bytes in reversed(rows):
                cleared_bytes += size_bytes
                if cleared_bytes > _CLEARED_BYTES:
                    self._run(delete, (sequence,))
                    break
            self._run(_CLEAR_FREED_PAGES)
        self._run(delete, (last,))
        self._run(CLEAR_WRITTEN_PAGES)
        self._bits = self._bits_from(last + 1)
        self._first = last + 1

    def _bits_from(self, sequence: int) -> int:
        return self._bits >> max(sequence - self._first, 0)

    def _note(self, sequences: Iterable[int]) -> None:
        flags = bytearray()
        for sequence in sequences:
            byte, bit = divmod(sequence - self._first, 8)
            if byte >= len(flags):
                flags += bytes(byte + 1 - len(flags))
            flags[byte] |= 1 << bit
        self._bits |= int.from_bytes(flags, "little")

    def find(self, request: EraseRequest, start: int, last: int) -> tuple[list[Any], int]:
        """Return the rows for one step of an erasure, and the sequence at which the next begins. After the last, it is 0."""
        max_written_bytes = _FULL_DISK_STEP_BYTES if self._file.is_full else MAX_SCAN_BYTES
        found: list[Any] = []
        read_bytes = written_bytes = 0
        index = TopicIndex(self._connection, self._totals)
        with closing(index.rows(request.topic or "", self.skip(start), last, is_backward=False)) as rows:
            for count, row in enumerate(rows):
                if count >= MAX_SCAN_ROWS or read_bytes >= MAX_SCAN_BYTES or written_bytes >= max_written_bytes:
                    return found, row[0]
                data = checked_row(*row)
                record = _decode_record(data)
                read_bytes += len(data)
                has_topic = request.topic is None or matches(request.topic, record.topic)
                if data != TOMBSTONE and has_topic and has_id(record, request.id):
                    found.append(row)
                    written_bytes += len(data) + PAGE_BYTES
        return found, 0

    def overwrite(self, rows: list[Any]) -> None:
        """Put tombstones into rows of `find`, and zeros where their records were. The caller saves the totals."""
        updates = [(TOMBSTONE, placed_crc(sequence, int(stored_at), TOMBSTONE), sequence) for sequence, stored_at, _, _ in rows]
        sequences = [sequence for sequence, _, _, _ in rows]
        is_small = self._totals.bytes <= _SMALL_LOG_BYTES
        self._run(_CLEAR_FREED_PAGES)  # A large message leaves whole pages.
        self._connection.executemany("UPDATE messages SET data = ?, crc = ? WHERE sequence = ?", updates)
        if is_small and sequences[0] < self._first + _MOVED_ROWS and not self._file.is_full:
            self._rewrite_table()
        self._run(CLEAR_WRITTEN_PAGES)
        self._totals.bytes -= sum(len(data) - len(TOMBSTONE) for _, _, data, _ in rows)
        self._totals.erasures += 1
        self._note(sequences)

    def _rewrite_table(self) -> None:
        """Clear all pages of the table. Even with `secure_delete`, a row that has moved can leave a copy in its former page."""
        rows = self._run("SELECT * FROM messages").fetchall()
        self._run("DELETE FROM messages")
        self._connection.executemany("INSERT INTO messages VALUES (?, ?, ?, ?, ?)", rows)
