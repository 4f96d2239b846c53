"""The log of one member, as far as it is in memory."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from majula.raft.messages import MAX_ENTRIES, Entry
from majula.system.memory import budget

# What an entry takes beside its data, roughly.
ENTRY_BYTES = 64
# Entries that are kept for members that are behind. One that lacks earlier ones gets a snapshot.
KEEP_ENTRIES = 50_000
KEEP_BYTES = budget(32 << 20)
# While a member gets a snapshot, this much is kept for it.
HOLD_BYTES = budget(128 << 20)


class Log:
    """Entries in order, without gaps."""

    def __init__(self, before_index: int, before_term: int, entries: Sequence[Entry]) -> None:
        self.before_index = before_index
        """The index of the entry before the first one; `before_term` is its term."""
        self.before_term = before_term
        self._entries = list(entries)
        self.size_bytes = sum(len(entry.data) + ENTRY_BYTES for entry in entries)
        self.last_index = before_index + len(entries)
        self.written = self.last_index
        """Entries up to this one are on this member's disk."""
        self.handed = self.last_index
        """Entries up to this one are on the disk, or on their way to it."""

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.before_term

    def term_at(self, index: int) -> int | None:
        """The term of an entry. None: it is not in memory."""
        at = index - self.before_index
        if at <= 0:
            return self.before_term if at == 0 else None
        return self._entries[at - 1].term if at <= len(self._entries) else None

    def first_of_term_at(self, index: int) -> int:
        """The first entry with the same term as this one."""
        entries = self._entries
        return self.before_index + 1 + bisect_left(entries, self.term_at(index) or 0, key=lambda entry: entry.term)

    def append(self, entry: Entry) -> None:
        """Add the next entry."""
        self._entries.append(entry)
        self.last_index += 1
        self.size_bytes += len(entry.data) + ENTRY_BYTES

    def extend(self, entries: Sequence[Entry]) -> None:
        """Add the next entries."""
        self._entries.extend(entries)
        self.last_index += len(entries)
        self.size_bytes += sum([len(entry.data) for entry in entries]) + len(entries) * ENTRY_BYTES

    def between(self, after: int, to: int) -> tuple[Entry, ...]:
        """The entries after one index, up to another."""
        return tuple(self._entries[after - self.before_index : to - self.before_index])

    def between_within(self, after: int, to: int, limit_bytes: int) -> tuple[Entry, ...]:
        """The entries after one index, up to another, or up to the one with which their data reaches the limit."""
        entries = self.between(after, to)
        size = 0
        for count, entry in enumerate(entries, start=1):
            size += len(entry.data)
            if size >= limit_bytes:
                return entries[:count]
        return entries

    def data_bytes(self, after: int, to: int) -> int:
        """The size of the data in the entries after one index, up to another."""
        return sum([len(entry.data) for entry in self.between(after, to)])

    def batch(self, first: int, limit_bytes: int) -> tuple[tuple[Entry, ...], int]:
        """As many entries from `first` on as one message carries, at least one, and their size."""
        start = first - self.before_index - 1
        entries = self._entries[start : start + MAX_ENTRIES]
        size = 0
        for count, entry in enumerate(entries):
            entry_bytes = len(entry.data) + ENTRY_BYTES
            if size + entry_bytes > limit_bytes and count:
                return tuple(entries[:count]), size
            size += entry_bytes
        return tuple(entries), size

    def cut(self, first: int) -> None:
        """Remove the entries from `first` on."""
        at = first - self.before_index - 1
        self.size_bytes -= sum(len(entry.data) + ENTRY_BYTES for entry in self._entries[at:])
        del self._entries[at:]
        self.last_index = self.before_index + len(self._entries)
        self.handed = min(self.handed, first - 1)
        self.written = min(self.written, first - 1)

    def trim(self, to: int, held: float) -> None:
        """Forget old entries, up to `to` at most, when there are many. held: a member will need those after this one."""
        if self.size_bytes < HOLD_BYTES and held < to:
            to = int(held)
        count = len(self._entries)
        if count <= 2 * KEEP_ENTRIES and self.size_bytes <= 2 * KEEP_BYTES:
            return
        dropped = 0
        for entry in self._entries[: max(0, to - self.before_index)]:
            if count - dropped <= KEEP_ENTRIES and self.size_bytes <= KEEP_BYTES:
                break
            self.size_bytes -= len(entry.data) + ENTRY_BYTES
            self.before_term = entry.term
            dropped += 1
        del self._entries[:dropped]
        self.before_index += dropped
