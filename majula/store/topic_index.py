"""The index of a log's topics. All functions block.

It is a table of its own, which appends do not write. It has the messages up to `Totals.indexed`, and readers scan the later ones.
So it can be built in steps, can lag on a full disk, and stays right if an earlier version of Majula writes to the file.

Its rows are ordered by *blocks* of sequences first. A step then writes only the pages of one block, however many topics the log
has, and old rows are deleted together. They have hashes for topics, so a purge leaves no names behind.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import Any, Final
from zlib import crc32

BLOCK_MESSAGES: Final = 65_536
BLOCK_BYTES: Final = 32 * BLOCK_MESSAGES
"""The most that one block takes, with half-empty pages."""

_TABLE: Final = """
CREATE TABLE IF NOT EXISTS topics (
    block INTEGER, hash INTEGER, sequence INTEGER, PRIMARY KEY (block, hash, sequence)
) WITHOUT ROWID
"""
_NEXT_BLOCK: Final = "SELECT block FROM topics WHERE block BETWEEN ? AND ? ORDER BY block {} LIMIT 1"
# CROSS JOIN fixes the order of the tables.
_MESSAGES: Final = """
SELECT sequence, stored_at, data, crc FROM topics CROSS JOIN messages USING (sequence)
WHERE block = ? AND hash = ? AND topics.sequence BETWEEN ? AND ? ORDER BY topics.sequence {}
"""


def _hash(topic: str) -> int:
    return crc32(topic.encode()) >> 1  # SQLite stores 31 bits in four bytes


class TopicIndex:
    """The table `topics`. The first `add` creates it; the other methods need it."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._run = connection.execute

    def add(self, messages: Iterable[tuple[int, str]]) -> None:
        """Add sequences with their topics. Some may be there already, since earlier versions drop `Totals.indexed`."""
        rows = [(sequence // BLOCK_MESSAGES, _hash(topic), sequence) for sequence, topic in messages]
        self._run(_TABLE)
        self._connection.executemany("INSERT OR IGNORE INTO topics VALUES (?, ?, ?)", rows)

    def trim(self, first: int) -> None:
        """Delete the oldest block, if all of it lies before this sequence."""
        oldest = self._run(_NEXT_BLOCK.format("ASC"), (0, first // BLOCK_MESSAGES - 1)).fetchone()
        if oldest is not None:
            self._run("DELETE FROM topics WHERE block = ?", oldest)

    def rows(self, topic: str, low: int, high: int, *, is_backward: bool) -> Iterator[Any]:
        """The rows of `messages` from `low` to `high` that may have this topic."""
        order = "DESC" if is_backward else "ASC"
        low_block = low // BLOCK_MESSAGES
        high_block = high // BLOCK_MESSAGES
        while found := self._run(_NEXT_BLOCK.format(order), (low_block, high_block)).fetchone():
            (block,) = found
            with closing(self._run(_MESSAGES.format(order), (block, _hash(topic), low, high))) as rows:
                yield from rows
            if is_backward:
                high_block = block - 1
            else:
                low_block = block + 1
