"""Find and delete the messages of an SQLite store by their sequences. All functions block.

A row has the columns of `MESSAGES`. Its reader checks it by `checked_row`.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from majula.store.engine import Delivery, Record, spans
from majula.store.erasure import IS_ERASED, Erasure
from majula.store.file import MESSAGES, UNDELAYED_INDEX, StoreFile, Totals, checked_row

# What one message takes in `UNDELAYED_INDEX`.
_INDEX_BYTES: Final = 16

_ONWARDS: Final = f"{MESSAGES} WHERE sequence >= ? AND NOT {IS_ERASED} ORDER BY sequence LIMIT ?"
_UNDELAYED_ONWARDS: Final = (
    f"{MESSAGES} INDEXED BY undelayed WHERE is_delayed IS NULL AND sequence >= ? ORDER BY sequence LIMIT ?"
)

_decode_record = msgspec.msgpack.Decoder(Record).decode


def as_shown(row: Any, offset_s: float) -> Delivery:
    """Return the message of a row without attempt and receipt. `offset_s` is that of the `StoreClock`."""
    sequence, stored_at, _, _ = row
    record = _decode_record(checked_row(*row))
    return Delivery(sequence, 0, "", record, stored_at + offset_s)


class MessageRows:
    """The table `messages`, as far as `Tables` and `Consumers` both need it."""

    def __init__(self, file: StoreFile, connection: sqlite3.Connection, totals: Totals) -> None:
        self._file = file
        self._run = connection.execute
        self._totals = totals
        self.erasure = Erasure(file, connection, totals, self.first())
        index = self._run("SELECT 1 FROM sqlite_master WHERE name = 'undelayed'").fetchone()
        self._has_undelayed_index = index is not None

    def first(self) -> int:
        """Return the oldest sequence that is kept, or else the next one."""
        return int(self._run("SELECT min(sequence) FROM messages").fetchone()[0] or self._totals.last + 1)

    def newest(self) -> int:
        """Return the newest sequence that is kept, or 0 if there is none. Later ones may have been lost to damage."""
        return int(self._run("SELECT max(sequence) FROM messages").fetchone()[0] or 0)

    def row(self, sequence: int) -> Any:
        """Return the row of a message that must exist. Raise ValueError if it does not."""
        row = self._run(f"{MESSAGES} WHERE sequence = ?", (sequence,)).fetchone()
        if row is None:
            raise ValueError(f"message {sequence} is missing")
        return row

    def delayed_record(self, sequence: int) -> Record | None:
        """Return the record of a message, or None if the message is gone or was appended without a delay."""
        row = self._run(f"{MESSAGES} WHERE sequence = ? AND is_delayed", (sequence,)).fetchone()
        if row is None:
            return None
        return _decode_record(checked_row(*row))

    def onwards(self, start: int, limit: int, *, skips_delayed: bool = False) -> sqlite3.Cursor:
        """Return up to `limit` rows from the sequence `start` on, without tombstones. The caller closes the cursor."""
        query = _ONWARDS
        # A file without the index has no message with a delay.
        if skips_delayed and self._has_undelayed_index:
            query = _UNDELAYED_ONWARDS
        return self._run(query, (self.erasure.skip(start), limit))

    def age_s(self, start: int, now: float, *, skips_delayed: bool = False) -> float:
        """Return the age of the first message of `onwards`, counted from the end of its delay, or 0 if there is none."""
        row = self.onwards(start, 1, skips_delayed=skips_delayed).fetchone()
        if row is None:
            return 0.0
        _, stored_at, _, _ = row
        record = _decode_record(checked_row(*row))
        return round(float(now - record.delay_s - stored_at), 3)

    def allow_delays(self) -> None:
        """Make `UNDELAYED_INDEX`, unless the file has it. Raise DiskFull if the disk has no space for it."""
        if not self._has_undelayed_index:
            self._file.claim(self._totals.messages * _INDEX_BYTES)
            self._run(UNDELAYED_INDEX)
            self._has_undelayed_index = True

    def delete(self, sequences: Sequence[int]) -> bool:
        """Delete those of these messages that exist, and return whether any did. The caller saves the totals."""
        has_deleted = False
        for span in spans(sequences):
            (size,) = self._run("SELECT sum(length(data)) FROM messages WHERE sequence BETWEEN ? AND ?", span).fetchone()
            # The sum is NULL if all of them have expired.
            if size is not None:
                self._totals.messages -= self._run("DELETE FROM messages WHERE sequence BETWEEN ? AND ?", span).rowcount
                self._totals.bytes -= size
                has_deleted = True
        return has_deleted
