"""The tables `node.X` of this node as a log that all other nodes replicate, and the replicas of their logs.

*The log.* Each change of a held table becomes an entry of the stream STATE: (table, key, value), where None is a removal. A
part of the log has at most 256 KiB. It is needed as long as it has the newest entry of some key. When the log is more than
twice as long as its live entries, those of the oldest part are repeated in the next part, and the floor rises. So the
length of the log is bounded by the tables, and a change causes no more than a few times its own bytes. A node without
neighbours makes no parts; a key that comes and goes between two parts leaves no trace.

*Replicas.* Entries are kept in the order of the log. The floor of a part says that everything older was repeated or is
obsolete. So a node that was away and continues at the floor learns of all removals without further messages. In the same
way, the entries of an earlier start of the router stay valid until the new one has announced everything (until then its
floor is 0).

*Long values* fit into no part. They are cut into pieces, which are entries of the table `pieces`; older nodes ignore it. Each
piece begins with the digest of the value and the number of pieces. A replica has the value when all its pieces agree.

*Acknowledgements.* A version of `node.X` is acknowledged when every reachable node has acknowledged the part of the log
that contains it. If somebody waits, the part asks for acknowledgements. Each table has one such request under way; versions
that come in the meantime share the next one.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from hashlib import blake2b
from math import inf
from typing import Final

import msgspec
from msgspec import Struct

from majula import roles
from majula.messages.base import DECODE_ERRORS
from majula.routing.announcements import NOWHERE, Position
from majula.tables.effects import CompleteVersion
from majula.wire.sizes import SHARED_BYTES

REPLICATED: Final[Mapping[str, str]] = {
    "interest": roles.TOPIC_MANAGER,
    "retained": roles.TOPIC_MANAGER,
    "services": roles.RPC_BROKER,
    "groups": roles.RPC_BROKER,
    "candidates": roles.ELECTION_GROUP,
    "removals": roles.IDENTITY,
}
"""Tables that nodes share, as `node.X` and `mesh.X` -> the role that publishes the one and holds the other."""

PART_BYTES: Final = 256 * 1024
ENTRY_BYTES: Final = 272 * 1024
"""The longest value of one entry.

Longer values are cut into pieces, up to `SHARED_BYTES` of them in all. Further ones are not replicated, but counted.
"""
_PIECES: Final = "pieces"
_KEY_CHARACTERS: Final = 1_024  # of a long value; each piece repeats it
_DIGEST_BYTES: Final = 15
_STAMP_BYTES: Final = _DIGEST_BYTES + 1  # the last byte is the number of pieces
SLACK_BYTES: Final = 64 * 1024
# Counted for each part in addition to its entries, so that empty ones, which only ask for acknowledgements, do not pile up.
PART_OVERHEAD: Final = 128
UNANNOUNCED: Final[Position] = (1 << 61, 0)
"""The position of a change that is not in the log yet."""
# Versions of one table that wait for acknowledgements. One more replaces the last.
WAITING: Final = 1_024
# If some nodes do not acknowledge, they are asked again after this time.
ASK_AGAIN_S: Final = 0.4

Entry = tuple[str, str, bytes | None]
"""An entry of the log: table, key, value."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[Entry]).decode


def decode_part(payload: bytes) -> list[Entry] | None:
    """The entries of a part of another node's log; None: it is malformed."""
    try:
        return _decode(payload)
    except DECODE_ERRORS:
        return None


def _size(key: str, value: bytes | None) -> int:
    return len(key) + (len(value) if value is not None else 0) + 16


def _piece_at(table: str, key: str, number: int) -> tuple[str, str]:
    return _PIECES, f"{number} {table} {key}"


class Part(Struct, frozen=True):
    """A part of this node's log, to be announced."""

    sequence: int
    floor: int
    payload: bytes


class StateLog:
    """The log of this node."""

    def __init__(self) -> None:
        self.sequence = 0
        self.is_complete = False
        """The log has all tables. Before that, the parts of earlier starts of the router are valid too."""
        self.too_large = 0
        self._is_anew = False
        self._has_announced_all = False  # in this epoch
        self._pending: OrderedDict[tuple[str, str], bytes | None] = OrderedDict()
        self._where: dict[tuple[str, str], tuple[int, bytes]] = {}
        # The size of each part, and the keys of its live entries.
        self._parts: OrderedDict[int, tuple[int, dict[tuple[str, str], None]]] = OrderedDict()
        self._log_bytes = self._live_bytes = 0
        self._long: dict[tuple[str, str], int] = {}  # sizes of the values in pieces

    def put(self, table: str, key: str, value: bytes | None) -> None:
        """Set a key, or remove it (None). The change goes into the next part."""
        at = (table, key)
        if value is None or len(key) + len(value) <= ENTRY_BYTES:
            self._set(at, value)
            if at in self._long:
                self._cut(at, b"")
            return
        fits = sum(self._long.values()) - self._long.get(at, 0) + len(value) <= SHARED_BYTES and len(key) <= _KEY_CHARACTERS
        if not fits:
            self.too_large += 1
        self._cut(at, value if fits else b"")
        self._set(at, None)

    def _cut(self, at: tuple[str, str], value: bytes) -> None:
        """Replace the pieces of a key by those of this value; empty: remove them."""
        before = self._long.pop(at, 0)
        starts = range(0, len(value), PART_BYTES)
        stamp = blake2b(value, digest_size=_DIGEST_BYTES).digest() + bytes((len(starts),))
        for number, start in enumerate(starts):
            self._set(_piece_at(*at, number), stamp + value[start : start + PART_BYTES])
        for number in range(len(starts), -(-before // PART_BYTES)):
            self._set(_piece_at(*at, number), None)
        if value:
            self._long[at] = len(value)

    def _set(self, at: tuple[str, str], value: bytes | None) -> None:
        if value is None and at not in self._where:
            self._pending.pop(at, None)  # it is in no part, so no other node has to learn of its removal
        else:
            self._pending[at] = value

    def begin_anew(self) -> None:
        """Announce everything again, from sequence 1 of another epoch. Its floor removes all other entries from the replicas."""
        self._is_anew = True
        self._has_announced_all = False
        for at, (_, value) in self._where.items():
            self._pending.setdefault(at, value)
        self._where.clear()
        self._parts.clear()
        self.sequence = self._log_bytes = self._live_bytes = 0

    @property
    def is_pending(self) -> bool:
        """Whether a part is due."""
        return bool(self._pending) or self._is_anew

    def take_parts(self, *, is_forced: bool) -> list[Part]:
        """The parts to announce now. is_forced: at least one, even without changes."""
        parts: list[Part] = []
        while self.is_pending or (is_forced and not parts):
            self._is_anew = False
            entries = self._fill_part()
            self._forget_obsolete_parts(keep=1)
            # The first floor voids the entries of earlier epochs, so it must wait for the last part that repeats them.
            if self.is_complete and not self._pending:
                self._has_announced_all = True
            parts.append(Part(self.sequence, self.floor if self._has_announced_all else 0, _encode(entries)))
        return parts

    @property
    def floor(self) -> int:
        """The first part that is still needed."""
        return next(iter(self._parts), 1)

    def statistics(self) -> dict[str, int]:
        return {"state_entries": len(self._where), "state_parts": len(self._parts), "state_too_large": self.too_large}

    # --- inside

    def _fill_part(self) -> list[Entry]:
        """Append a part with as many pending entries as fit, and return them."""
        self.sequence += 1
        entries: list[Entry] = []
        live_keys: dict[tuple[str, str], None] = {}
        size = PART_OVERHEAD
        while size < PART_BYTES and (self._pending or self._try_repeat_oldest()):
            at, value = next(iter(self._pending.items()))
            entry_bytes = _size(at[1], value)
            if entries and size + entry_bytes > PART_BYTES:
                break
            del self._pending[at]
            self._drop(at)
            entries.append((*at, value))
            size += entry_bytes
            if value is not None:
                live_keys[at] = None
                self._where[at] = (self.sequence, value)
                self._live_bytes += entry_bytes
        self._parts[self.sequence] = (size, live_keys)
        self._log_bytes += size
        return entries

    def _drop(self, at: tuple[str, str]) -> None:
        found = self._where.pop(at, None)
        if found is not None:
            number, value = found
            self._live_bytes -= _size(at[1], value)
            _, live_keys = self._parts[number]
            del live_keys[at]

    def _forget_obsolete_parts(self, *, keep: int) -> None:
        """Forget the oldest parts that have no live entries, but keep at least so many parts."""
        while len(self._parts) > keep:
            size, live_keys = next(iter(self._parts.values()))
            if live_keys:
                return
            self._parts.popitem(last=False)
            self._log_bytes -= size

    def _try_repeat_oldest(self) -> bool:
        """If the log is too long, make the live entries of its oldest part pending. Return whether it is too long."""
        self._forget_obsolete_parts(keep=0)
        if self._log_bytes <= 2 * self._live_bytes + SLACK_BYTES:
            return False
        # The part stays until all these entries are in newer ones. A floor above it would remove the rest from the replicas.
        _, live_keys = next(iter(self._parts.values()))
        for at in live_keys:
            _, value = self._where[at]
            self._pending[at] = value
        return True


class Replica:
    """The replicated log of another node, since one start of that node."""

    __slots__ = ("_entries", "_joined", "boot_epoch")

    def __init__(self, boot_epoch: int) -> None:
        self.boot_epoch = boot_epoch
        self._entries: OrderedDict[tuple[str, str], tuple[Position, bytes]] = OrderedDict()
        self._joined: dict[tuple[str, str], bytes] = {}  # long values; each hides a short one of its key

    def apply(self, position: Position, floor: int, entries: Iterable[Entry]) -> Iterator[Entry]:
        """Apply the next part. Yields what it changes. Entries of tables that this version does not know are ignored."""
        for table, key, value in entries:
            at = (table, key)
            if table not in REPLICATED and table != _PIECES:
                continue
            old = self._entries.pop(at, None)
            if value is not None:
                self._entries[at] = (position, value)
            if value != (old[1] if old else None):
                yield from self._changed(at, value)
        if floor:
            least = (position[0], floor)
            while self._entries:
                at = next(iter(self._entries))
                if self._entries[at][0] >= least:
                    break
                del self._entries[at]
                yield from self._changed(at, None)

    def items(self) -> Iterator[tuple[str, str, bytes]]:
        for (table, key), (_, value) in self._entries.items():
            if table != _PIECES and (table, key) not in self._joined:
                yield table, key, value
        for (table, key), value in self._joined.items():
            yield table, key, value

    def __len__(self) -> int:
        return len(self._entries)

    def _changed(self, at: tuple[str, str], value: bytes | None) -> Iterator[Entry]:
        """What a changed entry or piece changes in the tables."""
        if at[0] != _PIECES:
            if value is not None:
                self._joined.pop(at, None)
            if at not in self._joined:
                yield *at, value
            return
        number, _, name = at[1].partition(" ")
        table, _, key = name.partition(" ")
        if value is None:
            if number == "0" and self._joined.pop((table, key), None) is not None:
                short = self._entries.get((table, key))
                yield table, key, short[1] if short else None
        elif table in REPLICATED and (joined := self._join(table, key, value[:_STAMP_BYTES])):
            self._joined[table, key] = joined
            yield table, key, joined

    def _join(self, table: str, key: str, stamp: bytes) -> bytes:
        """The value whose pieces begin with this stamp; empty: some are missing."""
        pieces: list[memoryview] = []
        for number in range(stamp[-1] if stamp else 0):
            found = self._entries.get(_piece_at(table, key, number))
            if found is None or not found[1].startswith(stamp):
                return b""
            pieces.append(memoryview(found[1])[_STAMP_BYTES:])
        return b"".join(pieces)


class Acknowledgements:
    """Which versions of the tables `node.X` all reachable nodes have acknowledged."""

    def __init__(self) -> None:
        # The versions of each table, with their positions and urgency. All but the last are urgent.
        self._waiting: dict[str, deque[tuple[CompleteVersion, Position, bool]]] = {}
        self._confirmed: dict[tuple[str, str], Position] = {}
        self._asked_at: dict[str, float] = {}

    def add(self, complete: CompleteVersion, position: Position) -> None:
        """The log contains this version of a table at `position`; UNANNOUNCED: it will with the next part."""
        waiting = self._waiting.setdefault(complete.table.removeprefix("node."), deque())
        is_urgent = complete.is_urgent
        if waiting:
            last, _, was_urgent = waiting[-1]
            # Nobody waits for a version that is not urgent, so the next one replaces it.
            if not was_urgent or last.epoch != complete.epoch or len(waiting) >= WAITING:
                waiting.pop()
                is_urgent |= was_urgent
        waiting.append((complete, position, is_urgent))

    def received(self, node: str, table: str, position: Position) -> None:
        """A node has acknowledged a table up to this position."""
        if position > self._confirmed.get((node, table), NOWHERE):
            self._confirmed[node, table] = position

    def gone(self, node: str) -> None:
        """The node is unreachable. When it is back, it has to acknowledge again."""
        for table in REPLICATED:
            self._confirmed.pop((node, table), None)

    def clear(self) -> None:
        """A new epoch has begun. Earlier acknowledgements are void, and versions that wait have to be announced again."""
        self._confirmed.clear()
        self._asked_at.clear()
        for waiting in self._waiting.values():
            for n, (complete, _, is_urgent) in enumerate(waiting):
                waiting[n] = (complete, UNANNOUNCED, is_urgent)

    def announced(self, position: Position) -> None:
        """The whole log was announced, up to `position`."""
        for waiting in self._waiting.values():
            # Versions that were not announced yet are at the end.
            at = len(waiting)
            while at and waiting[at - 1][1] == UNANNOUNCED:
                at -= 1
            for n in range(at, len(waiting)):
                waiting[n] = (waiting[n][0], position, waiting[n][2])

    def take_acknowledged(self, nodes: Collection[str]) -> list[CompleteVersion]:
        """The newest version of each table that all these nodes have acknowledged now."""
        found: list[CompleteVersion] = []
        for table, waiting in self._waiting.items():
            if not waiting:
                continue
            least = min((self._confirmed.get((node, table), NOWHERE) for node in nodes), default=(1 << 62, 0))
            complete: CompleteVersion | None = None
            while waiting and waiting[0][1] <= least:
                complete = waiting.popleft()[0]
            if complete is not None:
                found.append(complete)
                self._asked_at.pop(table, None)
        return found

    def take_asks(self, now: float) -> list[str]:
        """The tables for which to request acknowledgements now."""
        due = [table for table, at in self._due() if now >= at]
        for table in due:
            self._asked_at[table] = now
        return due

    def next_deadline(self) -> float:
        return min((at for _, at in self._due()), default=inf)

    def _due(self) -> Iterator[tuple[str, float]]:
        for table, waiting in self._waiting.items():
            if any(is_urgent for _, _, is_urgent in waiting):
                asked = self._asked_at.get(table)
                yield table, -inf if asked is None else asked + ASK_AGAIN_S
