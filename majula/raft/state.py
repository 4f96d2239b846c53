"""The keys and values of a group, as the committed entries have made them. Pure.

Every member applies the same entries in the same order, so all states of one revision are equal: the rows, the outcomes of the
last writes, and the hash. Nothing here may depend on the member: no configuration, no time, no order of a set.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict, deque
from collections.abc import Iterable, Sequence
from heapq import merge
from itertools import groupby, islice
from operator import attrgetter
from typing import Final

import msgspec
from sortedcontainers import SortedList

from majula.errors import Compacted
from majula.messages.base import DECODE_ERRORS
from majula.raft.commands import Check, Command, Delete, DeletePrefix, Expire, Put, PutLeased, Renew, Step, decode_command
from majula.raft.forgotten import ForgottenChanges, KeyRevisions
from majula.raft.messages import COMMAND, MEMBERS, Count, Entry, Members, decode_members
from majula.raft.rows import ROW_BYTES, Leased, Removed, Row, fencing_counter, row_crc, size_of
from majula.raft.scans import OpenScans

IDS_KEPT: Final = 100_000
"""Writes whose outcome is remembered. All members of a group must forget the same ones, so this number cannot change."""

CHANGES_KEPT: Final = 10_000
CHANGES_BYTES: Final = 64 << 20
"""The values of the changes that are kept for `State.changes` take at most this: old values would else be without limit."""
# Before a search through more changes than this, an index tells whether the prefix has any.
_SEARCHED: Final = 1_000

PART_BYTES: Final = 256 << 10
"""About the size of one part of a snapshot."""
_PART_IDS: Final = 5_000

# One write deletes a prefix up to these limits: it takes one turn of the event loop, and watchers get it in one message.
# All members must delete the same keys, so these numbers cannot change.
PREFIX_KEYS: Final = 5_000
_PREFIX_KEY_BYTES: Final = 256 << 10
_PREFIX_VALUE_BYTES: Final = 32 << 20

# The sweep passes at least so many bytes at each save, and at most so many keys, which take a tenth of a second.
_SWEEP_BYTES: Final = 1_024
_SWEEP_KEYS: Final = 200_000

# The dict of the rows is made anew when it has had so many times as many.
_SHRINK_FACTOR: Final = 8

Change = Row | Removed

APPLIED: Final = 0
CONFLICT: Final = 1
FULL: Final = 2
NO_LEASE: Final = 3
OFF_DUTY: Final = 4
CLEARED: Final = 5


class Outcome(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What became of a write."""

    revision: int
    """The index of its entry."""
    result: int = APPLIED
    """APPLIED, or one of these:

    CONFLICT: `key` has the revision `present`, not the expected one.
    FULL: the group is at its limit.
    NO_LEASE: `key` has no lease to renew or end.
    OFF_DUTY: `key` does not record the duty.
    CLEARED: `present` keys of a prefix were deleted, and `key` is the first one that is left, if any.
    """
    key: str = ""
    present: int = 0


class Summary(msgspec.Struct, frozen=True, array_like=True):
    """All of a state but its rows and ids: stored with them, and sent before a snapshot."""

    revision: int = 0
    """The index of the last entry applied; `term` is its term."""
    term: int = 0
    members: Members = Members()
    """The content of the last entry of kind MEMBERS; without one the group is not founded."""
    hash: int = 0
    """The sum of the checksums of all rows: members with the same revision have the same hash."""
    rows: Count = 0
    ids: Count = 0

    @property
    def length(self) -> int:
        """The length of a snapshot: the position after its last part."""
        return self.rows + self.ids


Remembered = tuple[bytes, Outcome]


class Sweep(msgspec.Struct, frozen=True, array_like=True):
    """How far the rewriting of old rows has come.

    Each `StateWrite` also repeats some old rows. When all have been repeated, what was written before is not needed any more.
    So the disk only appends and deletes the oldest, which is several times faster than to replace each row where it lies.
    """

    after: str = ""
    """The rows up to this key have been repeated."""
    since: int = 0
    """Rows that changed after this revision need not be repeated."""
    obsolete: int = 0
    """Writes up to this revision are not needed any more."""


class StateWrite(msgspec.Struct, frozen=True):
    """What changed in a state since the last one: for the disk."""

    summary: Summary
    rows: tuple[Row, ...]
    removed: tuple[str, ...]
    ids: tuple[Remembered, ...]
    sweep: Sweep = Sweep()
    live_bytes: int = 0
    """What all rows of the state take on disk."""


_encode = msgspec.msgpack.Encoder().encode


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
        self.refused_bytes = 0
        """What the last write over the limit would have added; 0: the keys have grown since. It is not stored."""
        self.untimed: dict[str, Leased | None] = {}
        """The keys whose lease has begun or ended, until `Expiry` takes them."""
        self.scans = OpenScans()
        self._rows: dict[str, Row] = {}
        self._max_rows = 0  # in this dict, before any removal
        self._keys: SortedList[str] = SortedList()
        self._ids: OrderedDict[bytes, Outcome] = OrderedDict(ids)
        self._changes: deque[Change] = deque()
        self._changes_bytes = 0
        self._compacted = summary.revision  # the last change that is not in `_changes`
        self._forgotten = ForgottenChanges(summary.revision)
        self._index: KeyRevisions | None = None  # of `_changes`, made when needed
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
                self._time_again(command, outcome)
        else:
            outcome = Outcome(entry.index)
            if entry.kind == MEMBERS:
                members = decode_members(entry.data)
                if members is None:
                    raise ValueError(f"entry {entry.index} has a malformed list of members")
                self.members = members
        self.revision = entry.index
        self.term = entry.term
        return outcome

    def _write(self, command: Command, revision: int) -> Outcome:
        growth = 0
        for change in command.changes:
            row = self._rows.get(change.key)
            if change.expected is not None and change.expected != (row.revision if row else 0):
                return Outcome(revision, CONFLICT, change.key, row.revision if row else 0)
            if type(change) is not Put and (result := _unmet(change, row)):
                return Outcome(revision, result, change.key, row.revision if row else 0)
            if isinstance(change, Put):
                growth += size_of(change) - (size_of(row) if row else 0)
            elif row is not None and isinstance(change, Delete | Expire):
                growth -= size_of(row)
        if growth > 0 and self.size_bytes + growth > command.limit_bytes:
            self.refused_bytes = growth
            return Outcome(revision, FULL)
        if growth > 0:
            self.refused_bytes = 0
        self.size_bytes += growth
        for change in command.changes:
            if (new := _made_by(change, revision)) is not None:
                self._change(new)
            elif type(change) is Renew:
                self._renew(self._rows[change.key], revision)
            elif type(change) is DeletePrefix:
                return self._delete_prefix(change.key, revision)
        return Outcome(revision)

    def _change(self, new: Change) -> None:
        key = new.key
        old = self._rows.get(key)
        if old is not None:
            self.hash -= row_crc(old)
            if old.revision <= self.scans.newest:
                self.scans.keep(old, new.revision)
            if type(old.form) is Leased:
                self.untimed[key] = None
        if type(new) is Row:
            self._rows[key] = new
            self.hash += row_crc(new)
            if old is None:
                self._keys.add(key)
            if type(new.form) is Leased:
                self.untimed[key] = new.form
        elif old is not None:
            self._remove(key)
        self._keep(new)
        self._unsaved_keys.add(key)

    def _remove(self, key: str) -> None:
        self._max_rows = max(self._max_rows, len(self._rows))
        del self._rows[key]
        self._keys.remove(key)
        # A dict keeps its size when keys are removed: 30 MiB after a million.
        if len(self._rows) < self._max_rows // _SHRINK_FACTOR:
            self._rows = dict(self._rows)
            self._max_rows = 0

    def _renew(self, old: Row, revision: int) -> None:
        assert old.lease is not None
        lease = self.untimed[old.key] = Leased(old.encoding, old.lease.ttl_ms, revision)
        new = self._rows[old.key] = Row(old.key, old.value, lease, old.revision)
        self.hash += row_crc(new) - row_crc(old)
        self._unsaved_keys.add(old.key)

    def _time_again(self, command: Command, first: Outcome) -> None:
        """A repeated write is acknowledged now, so its TTLs count from now."""
        for change in command.changes:
            row = self._rows.get(change.key)
            if row is not None and row.lease is not None and row.lease.renewed == first.revision:
                self.untimed[row.key] = row.lease

    def _delete_prefix(self, prefix: str, revision: int) -> Outcome:
        rows = self.scan(prefix, limit=PREFIX_KEYS + 1)
        key_bytes = value_bytes = 0
        for count, row in enumerate(rows):
            if count == PREFIX_KEYS or key_bytes >= _PREFIX_KEY_BYTES or value_bytes >= _PREFIX_VALUE_BYTES:
                return Outcome(revision, CLEARED, row.key, count)
            key_bytes += len(row.key.encode())
            value_bytes += len(row.value)
            self.size_bytes -= size_of(row)
            self._change(Removed(row.key, revision))
        return Outcome(revision, CLEARED, "", len(rows))

    def _remember(self, id: bytes, outcome: Outcome) -> None:
        self._ids[id] = outcome
        self._unsaved_ids += 1
        if len(self._ids) > IDS_KEPT:
            self._ids.popitem(last=False)

    def _keep(self, change: Change) -> None:
        changes = self._changes
        changes.append(change)
        self._index = None
        if type(change) is Row:
            self._changes_bytes += len(change.value)
        while len(changes) > CHANGES_KEPT or self._changes_bytes > CHANGES_BYTES:
            oldest = changes.popleft()
            self._compacted = max(self._compacted, oldest.revision)
            self._forgotten.add(oldest.key, oldest.revision)
            if type(oldest) is Row:
                self._changes_bytes -= len(oldest.value)

    # --- reads

    def get(self, key: str) -> Row | None:
        return self._rows.get(key)

    def scan(self, prefix: str = "", after: str = "", limit: int = 1_000) -> list[Row]:
        """Rows whose keys begin with `prefix` and come after the key `after`, in the order of their UTF-8 bytes."""
        rows: list[Row] = []
        for key in islice(_keys_from(self._keys, prefix, after), limit):
            if not key.startswith(prefix):
                break
            rows.append(self._rows[key])
        return rows

    def scan_at(self, at: int, prefix: str, after: str, limit: int) -> list[Row]:
        """Scan the rows of a revision: one that `scans` holds, or since which no key of the prefix has changed.

        Raises:
            Compacted: it is another one.
        """
        if at == self.revision:
            return self.scan(prefix, after, limit)
        if at not in self.scans and (not self._compacted <= at < self.revision or self.changes(at, prefix, 1)):
            raise Compacted(f"the answering member does not keep the keys of revision {at}: begin the scan again")
        rows: list[Row] = []
        for key, _ in groupby(merge(_keys_from(self._keys, prefix, after), _keys_from(self.scans.keys, prefix, after))):
            if len(rows) == limit or not key.startswith(prefix):
                break
            row = self._rows.get(key)
            if row is None or row.revision > at:
                row = self.scans.get(key, at)
            if row is not None:
                rows.append(row)
        return rows

    def changes(self, after: int, prefix: str = "", limit: int = 1_000) -> list[Change]:
        """Changes of keys with that prefix after a revision, the oldest first. All changes of one revision come together, so
        there may be more than `limit`.

        Raises:
            Compacted: they are not all kept.
        """
        if after < self._compacted and self._forgotten.may_have_change(prefix, after):
            raise Compacted(f"the changes after revision {after} are not kept any more, only those after {self._compacted}")
        changes: list[Change] = []
        start = bisect_right(self._changes, after, key=attrgetter("revision"))
        if prefix and len(self._changes) - start > _SEARCHED:  # after an election, all quiet watches ask at once
            if self._index is None:
                self._index = KeyRevisions({change.key: change.revision for change in self._changes})
            if not self._index.has_change(prefix, after):
                return changes
        for change in islice(self._changes, start, None):
            if len(changes) >= limit and change.revision != changes[-1].revision:
                break
            if change.key.startswith(prefix):
                changes.append(change)
        return changes

    # --- disk

    def take_changed(self, sweep_bytes: int = 0) -> StateWrite:
        """What changed since the last call, for `Store.commit`. sweep_bytes: let the sweep go so much further."""
        rows: list[Row] = []
        removed: list[str] = []
        size = _SWEEP_BYTES + sweep_bytes
        for key in self._unsaved_keys:
            row = self._rows.get(key)
            size += len(key) + ROW_BYTES
            if row is None:
                removed.append(key)
            else:
                rows.append(row)
                size += len(row.value)
        rows += self._repeated(size)
        ids = list(islice(reversed(self._ids.items()), self._unsaved_ids))
        self._unsaved_keys = set()
        self._unsaved_ids = 0
        live_bytes = self.size_bytes + ROW_BYTES * len(self._rows)
        return StateWrite(self.summary, tuple(rows), tuple(removed), tuple(reversed(ids)), self._sweep, live_bytes)

    def _repeated(self, left_bytes: int) -> list[Row]:
        """Rows for the sweep, which passes so many bytes of the state. That is as much as has changed, so one round writes twice
        the size of the state at most. The disk has two rounds."""
        sweep = self._sweep
        rows: list[Row] = []
        after = sweep.after
        for key in islice(self._keys.irange(after, inclusive=(False, True)), _SWEEP_KEYS):
            after = key
            row = self._rows[key]
            if row.revision <= sweep.since and key not in self._unsaved_keys:
                rows.append(row)
            left_bytes -= len(key) + len(row.value) + ROW_BYTES
            if left_bytes < 0:
                break
        if after == sweep.after or after == self._keys[-1]:  # the last key may have been deleted
            self._sweep = Sweep("", self.revision, sweep.since)
        else:
            self._sweep = Sweep(after, sweep.since, sweep.obsolete)
        return rows

    def load(self, rows: Sequence[Row]) -> None:
        """Take over stored rows."""
        for row in rows:
            self._rows[row.key] = row
            self._keys.add(row.key)
            self.size_bytes += size_of(row)
            if type(row.form) is Leased:
                self.untimed[row.key] = row.form

    def load_changes(self, entries: Iterable[Entry]) -> None:
        """Take over the changes of stored entries that this state contains already, so that `changes` reaches back to them."""
        for entry in entries:
            if entry.index > self.revision:
                break
            self._compacted = min(self._compacted, entry.index - 1)
            self._forgotten.unknown_until = min(self._forgotten.unknown_until, entry.index - 1)
            if entry.kind == COMMAND:
                command = decode_command(entry.data)
                outcome = self._ids.get(command.id)
                if outcome is None or outcome.revision > entry.index:  # its outcome is not remembered any more
                    self._compacted = self._forgotten.unknown_until = entry.index
                elif outcome.revision < entry.index:
                    continue  # it was repeated
                elif outcome.result == CLEARED and outcome.present:
                    self._compacted = entry.index  # the entry does not say which keys it has deleted
                    prefix = next(change.key for change in command.changes if type(change) is DeletePrefix)
                    self._forgotten.add_prefix(prefix, entry.index)
                elif outcome.result == APPLIED:
                    for change in command.changes:
                        if (applied := _made_by(change, entry.index)) is not None:
                            self._keep(applied)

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
        self._keys = keys
        self._rows = rows
        # Pairs of them would set off the garbage collector, which takes longer.
        self._ids = ids
        self._outcomes = outcomes

    def rows(self, position: int, *, limit_bytes: int = PART_BYTES) -> list[Row]:
        """Rows from a position on; at least one, if there is one."""
        rows: list[Row] = []
        size = 0
        for at in range(position, len(self._keys)):
            row = self._rows[self._keys[at]]
            size += len(row.value) + len(row.key) + ROW_BYTES
            if rows and size > limit_bytes:
                break
            rows.append(row)
        return rows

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


def _unmet(change: Step, row: Row | None) -> int:
    """The result of a write whose change does not find the lease or duty that it needs; else APPLIED."""
    lease = row.lease if row else None
    if type(change) is Renew and lease is None:
        return NO_LEASE
    if type(change) is Expire and (lease is None or lease.renewed != change.renewed):
        return NO_LEASE
    if type(change) is Check and change.counter is not None and (row is None or fencing_counter(row) != change.counter):
        return OFF_DUTY
    return APPLIED


def _made_by(change: Step, revision: int) -> Change | None:
    if type(change) is Put:
        return Row(change.key, change.value, change.encoding, revision)
    if type(change) is PutLeased:
        return Row(change.key, change.value, Leased(change.encoding, change.ttl_ms, revision), revision)
    return Removed(change.key, revision) if isinstance(change, Delete | Expire) else None


def _keys_from(keys: SortedList[str], prefix: str, after: str) -> Iterable[str]:
    return keys.irange(max(prefix, after), inclusive=(not after or prefix > after, True))
