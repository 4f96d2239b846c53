"""The table of the messages that wait for their time. It may have millions of rows, so each use goes by an index."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from math import inf
from typing import Final

import msgspec

from majula.sqlite_file import placed_crc
from majula.store.file import checked_row
from majula.store.progress import Lease

DELAYED: Final = ""
"""The consumer name under which messages with a delay wait until their first delivery."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Lease).decode


def lease_of(consumer: object, sequence: object, due_at: object, data: object, crc: object) -> Lease:
    """The lease in a row. Raises ValueError if the row is damaged."""
    return _decode(checked_row(f"{consumer} {sequence}", due_at, data, crc))


class Waiting:
    """The table of the messages that wait for a retry, by consumer. The caller counts the rows."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._run = connection.execute

    def add(self, consumer: str, leases: Iterable[tuple[int, Lease]]) -> None:
        rows = []
        for sequence, lease in leases:
            data = _encode(lease)
            rows.append((consumer, sequence, lease.due_at, data, placed_crc(f"{consumer} {sequence}", int(lease.due_at), data)))
        self._connection.executemany("INSERT INTO waiting VALUES (?, ?, ?, ?, ?)", rows)

    def find(self, consumer: str, sequence: int) -> Lease | None:
        row = self._run("SELECT * FROM waiting WHERE consumer = ? AND sequence = ?", (consumer, sequence)).fetchone()
        return None if row is None else lease_of(*row)

    def remove(self, consumer: str, first: int, last: int) -> int:
        """Returns how many rows had a sequence from `first` to `last`."""
        return self._run("DELETE FROM waiting WHERE consumer = ? AND sequence BETWEEN ? AND ?", (consumer, first, last)).rowcount

    def sequences(self, consumer: str, last: int, limit: int = -1) -> list[int]:
        """The lowest waiting sequences of a consumer, up to `last`."""
        query = "SELECT sequence FROM waiting WHERE consumer = ? AND sequence <= ? ORDER BY sequence LIMIT ?"
        return [sequence for (sequence,) in self._run(query, (consumer, last, limit))]

    def onwards(self, consumer: str, start: int, limit: int) -> list[tuple[int, Lease]]:
        """The sequences and leases of a consumer, from this sequence on."""
        query = "SELECT * FROM waiting WHERE consumer = ? AND sequence >= ? ORDER BY sequence LIMIT ?"
        return [(row[1], lease_of(*row)) for row in self._run(query, (consumer, start, limit))]

    def due(self, consumer: str, now: float, limit: int) -> list[tuple[int, Lease]]:
        """The sequences and leases that have been due for the longest time."""
        query = "SELECT * FROM waiting INDEXED BY due WHERE consumer = ? AND due_at <= ? ORDER BY due_at, sequence LIMIT ?"
        return [(row[1], lease_of(*row)) for row in self._run(query, (consumer, now, limit))]

    def count_due(self, consumer: str, now: float, limit: int) -> int:
        query = "SELECT count(*) FROM (SELECT 1 FROM waiting INDEXED BY due WHERE consumer = ? AND due_at <= ? LIMIT ?)"
        return int(self._run(query, (consumer, now, limit)).fetchone()[0])

    def next_due_at(self, consumer: str) -> float:
        """When the first row of a consumer is due; inf: there is no row."""
        return next((lease.due_at for _, lease in self.due(consumer, inf, 1)), inf)
