"""The table of the ids that count as duplicates. They outlast their messages. All functions block."""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping

from majula.store.operations import DUPLICATES_S


class RecentIds:
    """The table `ids`. Times are by the store's clock."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._run = connection.execute
        self._added = 0  # since the last `expire`

    def add(self, sequences: Mapping[str, int], now: float) -> None:
        """Note the sequences of new messages, by their ids."""
        rows = [(sequence, now, id) for id, sequence in sequences.items()]
        self._connection.executemany("REPLACE INTO ids VALUES (?, ?, ?)", rows)
        self._added += len(rows)

    def sequence_of(self, id: str, now: float) -> int:
        """Return the sequence of the message that this id repeats, or 0 if the id is new."""
        row = self._run("SELECT sequence FROM ids WHERE id = ? AND stored_at > ?", (id, now - DUPLICATES_S)).fetchone()
        return int(row[0]) if row else 0

    def free(self, id: str) -> None:
        """Forget an id whose message is gone. It may have an earlier sequence, if its job has come back from the dead letters."""
        self._run("DELETE FROM ids WHERE id = ? AND NOT EXISTS (SELECT 1 FROM messages WHERE sequence = ids.sequence)", (id,))

    def expire(self, count: int, now: float) -> None:
        """Delete ids that no longer count: up to `count` more than have come meanwhile, so that the table stays bounded."""
        oldest = self._run("SELECT sequence, stored_at < ? FROM ids ORDER BY sequence LIMIT 1", (now - DUPLICATES_S,))
        for sequence, is_expired in oldest.fetchall():
            if is_expired:
                before = sequence + count + self._added
                self._run("DELETE FROM ids WHERE sequence < ? AND stored_at < ?", (before, now - DUPLICATES_S))
        self._added = 0
