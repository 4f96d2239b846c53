"""The keys and values of a group, as the committed entries have made them. Pure.

Every member applies the same entries in the same order, so all states of one revision are equal: the rows, the outcomes of the
last writes, and the hash. Nothing here may depend on the member: no configuration, no time, no order of a set.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict, deque
from collections.abc import Iterable, Sequence
from itertools import islice
from operator import attrgetter
from typing import Final
from zlib import crc32

import msgspec
from sortedcontainers import SortedList

from majula.errors import Compacted
from majula.messages.base import DECODE_ERRORS
from majula.raft.commands import Command, Delete, Put, decode_command
from majula.raft.messages import COMMAND, MEMBERS, Count, Entry, Members, decode_members
from majula.wire.headers import Encoding

IDS_KEPT: Final = 100_000
"""Writes whose outcome is remembered. All members of a group must forget the same ones, so this number cannot change."""

CHANGES_KEPT: Final = 10_000
CHANGES_BYTES: Final = 64 << 20
"""The values of the changes that are kept for `State.changes` take at most this: old values would else be without limit."""

PART_BYTES: Final = 256 << 10
"""About the size of one part of a snapshot."""
_ROW_BYTES: Final = 16
_PART_IDS: Final = 5_000


class Row(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One key of the state. `revision` is the index of the entry that wrote it."""

    key: str
    value: bytes
    encoding: Encoding
    revision: int


class Removed(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key was deleted by the entry with this index."""

    key: str
    revision: int


Change = Row | Removed

APPLIED: Final = 0
CONFLICT: Final = 1
FULL: Final = 2


class Outcome(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What became of a write.

    revision: the index of its entry.
    result: APPLIED; CONFLICT: `key` has the revision `present`, not the expected one; FULL: the group is at its limit.
    """

    revision: int
    result: int = APPLIED
    key: str = ""
    present: int = 0


class Summary(msgspec.Struct, frozen=True, array_like=True):
    """All of a state but its rows and ids: stored with them, and sent before a snapshot.

    revision, term: of the last entry applied.
    members: of the last entry of kind MEMBERS; without one the group is not founded.
    hash: see `State`.
    """

    revision: int = 0
    term: int = 0
    members: Members = Members()
    hash: int = 0
    rows: Count = 0
    ids: Count = 0

    @property
    def length(self) -> int:
        """Of a snapshot: the position after its last part."""
        return self.rows + self.ids


Remembered = tuple[bytes, Outcome]


class Sweep(msgspec.Struct, frozen=True, array_like=True):
    """Each `StateWrite` also repeats some old rows. When all have been repeated, what was written before is not needed any more.

    So the disk only appends and deletes the oldest, which is several times faster than to replace each row where it lies.

    after: the rows up to this key have been repeated.
    since: rows that changed after this revision need not be repeated.
    obsolete: writes up to this revision are not needed any more.
    """

    after: str = ""
    since: int = 0
    obsolete: int = 0


class StateWrite(msgspec.Struct, frozen=True):
    """What changed in a state since the last one: for the disk."""

    summary: Summary
    rows: tuple[Row, ...]
    removed: tuple[str, ...]
    ids: tuple[Remembered, ...]
    sweep: Sweep = Sweep()


_encode = msgspec.msgpack.Encoder().encode


def row_crc(row: Row) -> int:
    """Checksum of a row: on disk, and its part of the state's hash."""
    return crc32(_encode(row))


class State:
    """Keys, values and the outcomes of the last writes.

    To open a stored one, hand its summary, ids and sweep to the constructor, the rows in slices to `load`, then the log's entries
    to `load_changes`.

    `summary.hash` is the sum of the checksums of all rows: members with the same revision have the same hash.
    """

    def __init__(self, summary: Summary | None = None, ids: Iterable[Remembered] = (), sweep: Sweep | None = None) -> None:
        summary = summary or Summary()
        self.revision = summary.revision
        self.term = summary.term
        self.members = summary.members
        self.hash = summary.hash
        self.size_bytes = 0
        self._rows: dict[str, Row] = {}
        self._keys: SortedList[str] = SortedList()
        self._ids: OrderedDict[bytes, Outcome] = OrderedDict(ids)
        self._changes: deque[Change] = deque()
        self._changes_bytes = 0
        self._compacted = summary.revision  # the last change that is not in `_changes`
        self._unsaved_keys: set[str] = set()
        self._unsaved_ids = 0
        self._sweep = sweep or Sweep(since=summary.revision)

    def __len__(self) -> int:
        return len(self._rows)

    @property
    def summary(self) -> Summary:
        return Summary(self.revision, self.term, self.members, self.hash, len(self._rows), len(self._ids))

    # --- writes

    def apply(self, entry: Entry) -> Outcome:
        """Apply the next committed entry. A write whose id is known has no effect, and gets the outcome of the first.

        Raises:
            ValueError: it is not the next one, or a newer version of Majula has written it. The member must stop.
        """
        if entry.index != self.revision + 1:
            raise ValueError(f"entry {entry.index} was to be applied after {self.revision}")
        if entry.kind == COMMAND:
            try:
                command = decode_command(entry.data)
            except DECODE_ERRORS as error:
                raise ValueError(f"entry {entry.index} is malformed: {error}") from None
            outcome = self._ids.get(command.id)
            if outcome is None:
                outcome = self._write(command, entry.index)
                self._remember(command.id, outcome)
        else:
            outcome = Outcome(entry.index)
            if entry.kind == MEMBERS:
                members = decode_members(entry.data)
                if members is None:
                    raise ValueError(f"entry {entry.index} has a malformed list of members")
                self.members = members
        self.revision, self.term = entry.index, entry.term
        return outcome

    def _write(self, command: Command, revision: int) -> Outcome:
        rows = self._rows
        growth = 0
        for change in command.changes:
            row = rows.get(change.key)
            if change.expected is not None and change.expected != (row.revision if row else 0):
                return Outcome(revision, CONFLICT, change.key, row.revision if row else 0)
            if row is not None:
                growth -= _size(row)
            if type(change) is Put:
                growth += _size(change)
        if growth > 0 and self.size_bytes + growth > command.limit_bytes:
            return Outcome(revision, FULL)
        self.size_bytes += growth
        for change in command.changes:
            old = rows.get(change.key)
            if old is not None:
                self.hash -= row_crc(old)
            new = _made_by(change, revision)
            if type(new) is Row:
                rows[change.key] = new
                self.hash += row_crc(new)
                if old is None:
                    self._keys.add(change.key)
            elif old is not None:
                del rows[change.key]
                self._keys.remove(change.key)
            self._keep(new)
            self._unsaved_keys.add(change.key)
        return Outcome(revision)

    def _remember(self, id: bytes, outcome: Outcome) -> None:
        self._ids[id] = outcome
        self._unsaved_ids += 1
        if len(self._ids) > IDS_KEPT:
            self._ids.popitem(last=False)

    def _keep(self, change: Change) -> None:
        changes = self._changes
        changes.append(change)
        if type(change) is Row:
            self._changes_bytes += len(change.value)
        while len(changes) > CHANGES_KEPT or self._changes_bytes > CHANGES_BYTES:
            oldest = changes.popleft()
            self._compacted = oldest.revision
            if type(oldest) is Row:
                self._changes_bytes -= len(oldest.value)

    # --- reads

    def get(self, key: str) -> Row | None:
        return self._rows.get(key)

    def scan(self, prefix: str = "", after: str = "", limit: int = 1_000) -> list[Row]:
        """Rows whose keys begin with `prefix` and come after the key `after`, in the order of their UTF-8 bytes."""
        found: list[Row] = []
        keys = self._keys.irange(max(prefix, after), inclusive=(not after or prefix > after, True))
        for key in islice(keys, limit):
            if not key.startswith(prefix):
                break
            found.append(self._rows[key])
        return found

    def changes(self, after: int, prefix: str = "", limit: int = 1_000) -> list[Change]:
        """Changes of keys with that prefix after a revision, the oldest first. All changes of one revision come together, so
        there may be more than `limit`.

        Raises:
            Compacted: they are not all kept.
        """
        if after < self._compacted:
            raise Compacted(f"the changes after revision {after} are not kept any more, only those after {self._compacted}")
        found: list[Change] = []
        start = bisect_right(self._changes, after, key=attrgetter("revision"))
        for change in islice(self._changes, start, None):
            if len(found) >= limit and change.revision != found[-1].revision:
                break
            if change.key.startswith(prefix):
                found.append(change)
        return found

    # --- disk

    def take_changed(self) -> StateWrite:
        """What changed since the last call, for `Store.commit`."""
        rows: list[Row] = []
        removed: list[str] = []
        size = PART_BYTES
        for key in self._unsaved_keys:
            row = self._rows.get(key)
            if row is None:
                removed.append(key)
            else:
                rows.append(row)
                size += len(row.value)
        rows += self._repeated(len(self._unsaved_keys) + 16, size)
        ids = list(islice(reversed(self._ids.items()), self._unsaved_ids))
        self._unsaved_keys, self._unsaved_ids = set(), 0
        return StateWrite(self.summary, tuple(rows), tuple(removed), tuple(reversed(ids)), self._sweep)

    def _repeated(self, keys: int, size: int) -> list[Row]:
        """Rows for the sweep: it looks at so many keys at most, and repeats about so many bytes. That is as much as has changed:
        the disk has four times the size of the state at most, roughly."""
        sweep = self._sweep
        found: list[Row] = []
        after = sweep.after
        for key in islice(self._keys.irange(after, inclusive=(False, True)), keys):
            after, row = key, self._rows[key]
            if row.revision <= sweep.since and key not in self._unsaved_keys:
                found.append(row)
                size -= len(row.value)
                if size < 0:
                    break
        if after == sweep.after or after == self._keys[-1]:  # the last key may have been deleted
            self._sweep = Sweep("", self.revision, sweep.since)
        else:
            self._sweep = Sweep(after, sweep.since, sweep.obsolete)
        return found

    def load(self, rows: Sequence[Row]) -> None:
        """Take over stored rows."""
        for row in rows:
            self._rows[row.key] = row
            self._keys.add(row.key)
            self.size_bytes += _size(row)

    def load_changes(self, entries: Iterable[Entry]) -> None:
        """Take over the changes of stored entries that this state contains already, so that `changes` reaches back to them."""
        for entry in entries:
            if entry.index > self.revision:
                break
            self._compacted = min(self._compacted, entry.index - 1)
            if entry.kind == COMMAND:
                command = decode_command(entry.data)
                if self._ids.get(command.id) == Outcome(entry.index):  # else it had no effect
                    for change in command.changes:
                        self._keep(_made_by(change, entry.index))

    def copy(self) -> Snapshot:
        """The state as it is now. Takes tens of milliseconds for a million keys."""
        return Snapshot(self.summary, list(self._keys), self._rows.copy(), list(self._ids), list(self._ids.values()))


class Snapshot:
    """A state that does not change any more, to be read in parts by members that are behind, and for backups.

    A part is named by its position: how many rows and ids come before it. Snapshots of one revision have the same content in the
    same order at all members, so a transfer can continue with the snapshot of another one.
    """

    def __init__(
        self, summary: Summary, keys: list[str], rows: dict[str, Row], ids: list[bytes], outcomes: list[Outcome]
    ) -> None:
        self.summary = summary
        self._keys, self._rows = keys, rows
        self._ids, self._outcomes = ids, outcomes  # pairs of them would set off the garbage collector, which takes longer

    def rows(self, position: int, *, limit_bytes: int = PART_BYTES) -> list[Row]:
        """Rows from a position on; at least one, if there is one."""
        found: list[Row] = []
        size = 0
        for at in range(position, len(self._keys)):
            row = self._rows[self._keys[at]]
            size += len(row.value) + len(row.key) + _ROW_BYTES
            if found and size > limit_bytes:
                break
            found.append(row)
        return found

    def part_at(self, position: int) -> Part:
        """The part at a position."""
        rows = self.rows(position)
        first = position - len(self._keys)
        ids = () if rows else zip(self._ids[first : first + _PART_IDS], self._outcomes[first : first + _PART_IDS], strict=True)
        return Part(self.summary, position, tuple(rows), tuple(ids))


class Part(msgspec.Struct, frozen=True, array_like=True):
    """Rows or ids of a snapshot from a position on."""

    summary: Summary
    position: int
    rows: tuple[Row, ...]
    ids: tuple[Remembered, ...]

    @property
    def end(self) -> int:
        """The position of the next part."""
        return self.position + len(self.rows) + len(self.ids)

    @property
    def is_last(self) -> bool:
        return self.end == self.summary.length


encode_part = _encode
decode_part = msgspec.msgpack.Decoder(Part).decode


def _made_by(change: Put | Delete, revision: int) -> Change:
    if type(change) is Put:
        return Row(change.key, change.value, change.encoding, revision)
    return Removed(change.key, revision)


def _size(row: Row | Put) -> int:
    key = row.key
    return (len(key) if key.isascii() else len(key.encode())) + len(row.value)
