"""Reads of a log for its followers: from a cursor, by topic, in bounded pages. They change nothing. All functions block."""

from __future__ import annotations

import sqlite3
from bisect import bisect_right
from contextlib import closing
from typing import Final
from zlib import crc32

import msgspec

from majula.store.cursors import Cursor, is_place, read_cursor
from majula.store.engine import Record
from majula.store.file import Totals, checked_row
from majula.store.log_pages import LogEntry, ScanAnswer
from majula.store.operations import Scan
from majula.store.records import FOR, as_followed
from majula.store.topic_index import TopicIndex
from majula.topics.names import levels_match

MAX_SCAN_ROWS: Final = 2_048
MAX_SCAN_BYTES: Final = 4 << 20
"""What one request looks at, as appends wait meanwhile. That takes 10 to 30 ms."""

_PAGE_BYTES: Final = 256 << 10
_FRAMING_BYTES: Final = 128  # what a `LogEntry` adds to its record at most

_decode_record = msgspec.msgpack.Decoder(Record).decode


class LogScanner:
    """A log as it is during one request.

    Args:
        first: the oldest sequence that is kept, or else the next one.
        offset_s: what the wall clock is ahead of the store's.
        message_bytes: the limit of a payload, and so of an answer.
    """

    def __init__(
        self, connection: sqlite3.Connection, totals: Totals, *, first: int, offset_s: float, message_bytes: int
    ) -> None:
        self._run = connection.execute
        self._index = TopicIndex(connection, totals)
        self._totals = totals
        self._file = crc32(totals.file_id.encode())
        self._first = first
        self._offset_s = offset_s
        self._message_bytes = message_bytes

    def scan(self, scan: Scan) -> ScanAnswer:
        """Read one page. Raises InvalidRequest if the cursor is malformed."""
        answer = self._forward(scan) if scan.how == "forward" else self._backward(scan)
        return msgspec.structs.replace(answer, erasures=self._totals.erasures)

    def _forward(self, scan: Scan) -> ScanAnswer:
        after, has_gap = self._locate(read_cursor(scan.cursor))
        high = self._totals.last if scan.until is None else min(scan.until, self._totals.last)
        entries, stopped_at = self._collect(scan, after + 1, high)
        reached = stopped_at or max(after, high)
        return ScanAnswer(entries, self._cursor_at(reached).text(), reached < high, has_gap, self._first)

    def _backward(self, scan: Scan) -> ScanAnswer:
        high = self._totals.last
        has_gap = False
        if scan.cursor:
            cursor = read_cursor(scan.cursor)
            high, has_gap = self._locate(cursor)
            if self._has_message_of(cursor) and not is_place(scan.cursor):  # the reader has that one
                high -= 1
        entries, stopped_at = self._collect(scan, self._first, high)
        entries.reverse()
        reached = stopped_at or self._first - 1
        answer = ScanAnswer(entries, self._cursor_at(reached).text(), reached > self._first, has_gap, self._first)
        if scan.how == "backward":
            return answer
        start = entries[0].sequence - 1 if entries else self._totals.last
        return msgspec.structs.replace(answer, messages=[], count=len(entries), start=self._cursor_at(start).text())

    # --- places

    def _locate(self, cursor: Cursor) -> tuple[int, bool]:
        """The sequence after which the reader of a cursor goes on, and whether it may have missed messages."""
        is_within = self._first - 1 <= cursor.sequence <= self._totals.last
        if is_within and cursor == self._cursor_at(cursor.sequence):
            return cursor.sequence, False
        if self._has_message_of(cursor):  # the file was restored or salvaged, and has lost others
            return cursor.sequence, True
        if cursor.file != self._file:
            return self._first - 1, True
        # After a restore, the reader has had the messages that are older than its own, and none of the newer ones.
        sequences = range(self._first, min(cursor.sequence, self._totals.last) + 1)
        return self._first - 1 + bisect_right(sequences, cursor.stored_at, key=self._time_up_to), True

    def _has_message_of(self, cursor: Cursor) -> bool:
        query = "SELECT 1 FROM messages WHERE sequence = ? AND stored_at = ?"
        return self._run(query, (cursor.sequence, cursor.stored_at)).fetchone() is not None

    def _time_up_to(self, sequence: int) -> float:
        """The time of the newest message up to this sequence, which may be the one that was deleted last."""
        query = "SELECT stored_at FROM messages WHERE sequence <= ? ORDER BY sequence DESC LIMIT 1"
        row = self._run(query, (sequence,)).fetchone()
        if row is None:
            return self._totals.dropped_at
        if not isinstance(row[0], float):
            raise ValueError(f"message {sequence} is malformed")
        return row[0]

    def _cursor_at(self, sequence: int) -> Cursor:
        return Cursor(self._file, self._totals.epoch, self._time_up_to(sequence), sequence)

    # --- messages

    def _collect(self, scan: Scan, low: int, high: int) -> tuple[list[LogEntry], int]:
        """The matching messages from `low` to `high`, and the last sequence looked at if a bound has stopped that; else 0."""
        pattern = scan.topic.split(".")
        page_bytes = MAX_SCAN_BYTES if scan.how == "seek" else min(_PAGE_BYTES, self._message_bytes)
        entries: list[LogEntry] = []
        looked_at = scanned_bytes = 0
        with closing(self._index.rows(scan.topic, low, high, is_backward=scan.how != "forward")) as rows:
            for count, (sequence, stored_at, data, crc) in enumerate(rows):
                if len(entries) >= scan.limit or count >= MAX_SCAN_ROWS or scanned_bytes >= MAX_SCAN_BYTES:
                    return entries, looked_at
                record = _decode_record(checked_row(sequence, stored_at, data, crc))
                is_copy = record.headers is not None and FOR in record.headers
                if not is_copy and (not scan.topic or levels_match(pattern, record.topic.split("."))):
                    page_bytes -= len(data) + _FRAMING_BYTES
                    if page_bytes < 0 and entries:
                        return entries, looked_at
                    entries.append(self._entry(sequence, stored_at, record, is_large=page_bytes < 0))
                scanned_bytes += len(data)
                looked_at = sequence
        return entries, 0

    def _entry(self, sequence: int, stored_at: float, record: Record, *, is_large: bool) -> LogEntry:
        if is_large:
            record = as_followed(record, self._message_bytes)
        cursor = Cursor(self._file, self._totals.epoch, stored_at, sequence).text()
        shown_at = round(stored_at + self._offset_s, 3)
        return LogEntry(record.topic, sequence, cursor, shown_at, None, record.data, record.encoding, record.headers, record.id)
