"""The index of a log's topics, and of their *prefixes*: `user.ann.inbox` is also found by `user.` and by `user.ann.`.

It is a table of its own, which appends do not write. It has the messages up to a sequence in `Totals`, and readers scan the later
ones. So it can be built in steps, can lag on a full disk, and stays right if an earlier version of Majula writes to the file.

Its rows are ordered by *blocks* of sequences first. A step then writes only the pages of one block, however many topics the log
has, and old rows are deleted together. They have hashes for topics, so a purge leaves no names behind. All functions block.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Generator, Iterator
from contextlib import closing
from itertools import takewhile
from typing import Any, Final
from zlib import crc32

import msgspec

from majula.store.file import MESSAGES, Totals, checked_row

MAX_PREFIX_LEVELS: Final = 4
"""Each level costs a row for each message. A pattern with more fixed levels is looked up by its first ones."""
BLOCK_MESSAGES: Final = 65_536
BLOCK_BYTES: Final = 32 * (1 + MAX_PREFIX_LEVELS) * BLOCK_MESSAGES
"""The most that one block takes, with half-empty pages."""
MAX_UNINDEXED: Final = 256
"""So many messages are cheaper to scan than to index, which takes a commit."""
MAX_UNINDEXED_UNUSED: Final = 1_536
"""The same while no read names a topic. A step writes most pages of its block, so large steps make appends cheaper."""
# What one step reads at most, as requests wait meanwhile.
STEP_MESSAGES: Final = 2_048
_STEP_BYTES: Final = 4 << 20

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


class _RecordTopic(msgspec.Struct, array_like=True, gc=False):
    """The first field of a `Record`. Decoding only that copies no payload."""

    topic: str


_decode_topic = msgspec.msgpack.Decoder(_RecordTopic).decode


def _hash(key: str) -> int:
    return crc32(key.encode()) >> 1  # SQLite stores 31 bits in four bytes


def _hashes_of(topic: str) -> list[int]:
    """Return the hashes of a topic and of its prefixes."""
    hashes = [_hash(topic)]
    prefix = ""
    for level in topic.split(".", MAX_PREFIX_LEVELS)[:-1]:
        prefix += level + "."
        hashes.append(_hash(prefix))
    return hashes


class TopicIndex:
    """The table `topics`, which the first `extend` creates. The caller saves the totals."""

    def __init__(self, connection: sqlite3.Connection, totals: Totals) -> None:
        self._connection = connection
        self._run = connection.execute
        self._totals = totals

    def extend(self) -> None:
        """Take one step. Some of its rows may be there already, since earlier versions drop what `Totals` says of the index."""
        totals = self._totals
        entries = []
        size_bytes = 0
        reached = totals.last
        query = f"{MESSAGES} WHERE sequence > ? ORDER BY sequence"
        with closing(self._run(query, (totals.prefixes_indexed,))) as rows:
            for count, row in enumerate(rows, 1):
                data = checked_row(*row)
                sequence = row[0]
                block = sequence // BLOCK_MESSAGES
                entries += [(block, key, sequence) for key in _hashes_of(_decode_topic(data).topic)]
                size_bytes += len(data)
                if count >= STEP_MESSAGES or size_bytes >= _STEP_BYTES:
                    reached = sequence
                    break
        self._run(_TABLE)
        self._connection.executemany("INSERT OR IGNORE INTO topics VALUES (?, ?, ?)", entries)
        totals.prefixes_indexed = reached
        totals.indexed = max(totals.indexed, reached)

    def trim(self, first: int) -> None:
        """Delete the oldest block, if all of it lies before this sequence."""
        oldest = self._run(_NEXT_BLOCK.format("ASC"), (0, first // BLOCK_MESSAGES - 1)).fetchone()
        if oldest is not None:
            self._run("DELETE FROM topics WHERE block = ?", oldest)

    def rows(self, pattern: str, low: int, high: int, *, is_backward: bool) -> Generator[Any]:
        """Yield the rows of `messages` from `low` to `high` that may match: by the index as far as it reaches, and all beyond it.

        An empty pattern stands for all topics.
        """
        key, indexed = self._key_of(pattern)
        indexed = min(indexed, high)
        if indexed >= low and not is_backward:
            yield from self._indexed_rows(key, low, indexed, is_backward=False)
        query = f"{MESSAGES} WHERE sequence BETWEEN ? AND ? ORDER BY sequence {'DESC' if is_backward else 'ASC'}"
        with closing(self._run(query, (max(low, indexed + 1), high))) as rows:
            yield from rows
        if indexed >= low and is_backward:
            yield from self._indexed_rows(key, low, indexed, is_backward=True)

    def _key_of(self, pattern: str) -> tuple[str, int]:
        """Return the topic or prefix of all messages that match, and the sequence up to which the index has it."""
        levels = pattern.split(".")
        fixed = list(takewhile(lambda level: level not in ("*", ">"), levels))
        if not pattern or not fixed:
            return "", 0
        if fixed == levels:
            return pattern, self._totals.indexed
        return ".".join(fixed[:MAX_PREFIX_LEVELS]) + ".", self._totals.prefixes_indexed

    def _indexed_rows(self, key: str, low: int, high: int, *, is_backward: bool) -> Iterator[Any]:
        order = "DESC" if is_backward else "ASC"
        low_block = low // BLOCK_MESSAGES
        high_block = high // BLOCK_MESSAGES
        while found := self._run(_NEXT_BLOCK.format(order), (low_block, high_block)).fetchone():
            (block,) = found
            with closing(self._run(_MESSAGES.format(order), (block, _hash(key), low, high))) as rows:
                yield from rows
            if is_backward:
                high_block = block - 1
            else:
                low_block = block + 1
