"""The topic manager's order of retained values, which is the same on all nodes.

Each topic has one *record*: its value, or its removal. Every node has all records, and makes the table `retained` for its
gateways from them. Three rules make all nodes agree, whatever is cut off, crashes or comes back:

*The last writer wins.* The place of a record is (sequence, node). `node` is where it was published. `sequence` is the time
in microseconds, or one more than the highest sequence that this node has seen, if that is higher. So if one message is
published after another was seen, it wins, however wrong the clocks are. If neither publisher could know of the other
message, the clocks decide, and for equal clocks the greater node id. The publisher's gateway chooses the sequence, so that the
live message has it too (`versions`). It is raised here only above a record that this gateway had no means to see.

*One node announces a record for all.* The node where it was published announces it in its table `node.retained`. The others
store it without announcing it, so a record crosses each link once. If two nodes announce the same record, its publisher goes on,
else the smaller id. If the announcing node leaves, the reachable node with the smallest id adopts its records after 1 s, the
next one after 2 s if they are still not announced, and so on. The first one may lack a record, because it has just joined
or has no room. In the meantime every node still has the record; only nodes that join then miss it for a moment. A node that
restarts has the records of its file (`restore`), and gets later ones from the nodes that have adopted them. It then announces its
own records again, so that its rules decide who reads them, and not those of the adopter. For the same reason it adopts a record
of its file only when it has been linked for a while, and has not heard the record from its publisher.

*A removal is a record, too.* Its key is the topic behind a line feed, and it is kept for 90 days. A node that comes back
within that time with an older value drops it. A node that was cut off for longer brings its old value back. A removal is also
recorded if the topic has no value here, because a node that has just started or is cut off may not know the value.
Any wall clock may be wrong. So a node keeps a removal until it is 90 days old by its sequence and has been here for
90 days, by a clock that may stand still while the machine sleeps. It takes one that looks older only if that removes something,
so that forgotten ones do not return.

All values together have a limit of 64 MiB. A publisher beyond it is refused. Values of other nodes beyond it are not stored
here (`retained_without_room` counts them). An older value of the same topic is dropped then, because it is no longer the
last one. When there is room again, they are stored.

All removals together have the same limit, but at least 64 MiB, which is enough for 200,000. They take no room from values here.
But one node may have to announce all records, and other nodes refuse the rest of a log that is too long. So removals also give
way while all records together take more than 28 MiB of a log, until 4 MiB of them are left. Beyond either limit the oldest are
forgotten (`retained_removals_forgotten` counts them), and a node that comes back may bring these values back.

A record counts only if both the node where it was published and the one that announces it may publish to its topic here. A value
that this node may not read comes `Unopened`: like one beyond the limit, it only removes the older value.

Other nodes may send anything. Records that are malformed, have the frame of another topic, or an impossible place are
counted (`retained_unreadable`) and ignored.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from heapq import heapify, heappop, heappush
from itertools import islice
from math import inf

import msgspec

from majula import findings
from majula.errors import MajulaError
from majula.findings import Finding
from majula.messages.base import DECODE_ERRORS
from majula.tables.gathering import Changes
from majula.tables.mesh import split_mesh_key
from majula.topics.names import check_publish
from majula.topics.retained import ENTRY_BYTES, REMOVAL, RETAINED_BYTES, RetainedValue, place_of
from majula.topics.versions import sequence_limit
from majula.wire.frames import MESSAGE_PREFIX_BYTES, PREFIX_BYTES, decode_header, frame_span, pack_message
from majula.wire.headers import RETAINED as RETAINED_FLAG
from majula.wire.headers import Publish
from majula.wire.sizes import SHARED_BYTES

NODE_RETAINED = "node.retained"
MESH_RETAINED = "mesh.retained"

HERE = "\n"
"""Key in every node's `node.retained`. It shows the others that the node is reachable."""

REMOVAL_S = 90 * 86_400.0
# A node with a lower limit for values still remembers what the others have removed.
REMOVAL_BYTES = RETAINED_BYTES
# Shares of that limit, as bytes in a log. Other nodes hold 64 MiB of a log, which grows to twice its entries and has other tables
# too. Removals keep the second share however many values there are.
_LOG_SHARE = 7 / 16
_LEAST_LOG_SHARE = 1 / 16
# What an entry takes in a log, in addition to its value and topic.
_LOG_ENTRY_BYTES = 16
ADOPT_S = 1.0

# Restored records of other nodes are adopted when the linked nodes have announced none of them for this long.
RESTORED_S = 5.0

_SWEEP_S = 600.0
# Records that the timer adopts or forgets at a time, and when it goes on. 100,000 at once would block the actor for a second.
_PORTION = 1_000
_NEXT_PORTION_S = 0.01
# Values without room that are tried again after each change. If there is more room than before, the timer tries the others.
_RETRIES = 64
_FULL_SHARE = 0.9

# These stand for the value of an `Unopened` record, and sort before any real one.
_AWAITED = b""
_REFUSED = b"\0"

_encode = msgspec.msgpack.Encoder().encode


_value = msgspec.msgpack.Decoder(RetainedValue).decode

_Order = tuple[int, str, bool, bytes]
"""Sequence, node, is removal, value. The last two only make all nodes agree if two records have the same place."""


class Unopened(msgspec.Struct, frozen=True):
    """The place of a value that another node has sealed."""

    sequence: int
    node: str
    is_refused: bool
    """Whether this node is not allowed to read the value; else its key is under way."""


class Proposal(msgspec.Struct, frozen=True):
    """The sequence that a gateway has chosen for a value or removal; see `NewValue`, which has the same fields."""

    sequence: int = 0
    is_informed: bool = False


_NO_PROPOSAL = Proposal()


class RetainedChanges(msgspec.Struct, frozen=True):
    """Changes of two tables."""

    here: Changes
    """The changes of the table `retained`."""
    node: Changes
    """The changes of the table `node.retained`."""


class _Record:
    __slots__ = ("is_kept", "order", "proposed", "stored_at")

    def __init__(self, order: _Order, stored_at: float, *, is_kept: bool) -> None:
        self.order = order
        self.proposed = order[0]  # lower than its sequence if that was raised
        self.stored_at = stored_at
        self.is_kept = is_kept


class RetainedOrder:
    """All records of one node.

    Args:
        node: its id.
        limit_bytes: the size limit of all values together. Removals have as much apart from it, but at least `REMOVAL_BYTES`.
    """

    def __init__(self, node: str, *, limit_bytes: int = RETAINED_BYTES) -> None:
        self.limit_bytes = limit_bytes
        """The size limit of all values together. After a change, call `timer`; existing values stay."""
        self.may_publish: Callable[[str, str], bool] = lambda node, topic: True
        """Whether another node may publish to a topic here. After a change, `review` all topics."""
        self.unreadable = 0
        self._node = node
        self._sequence = 0
        self._records: dict[str, _Record] = {}
        self._oldest: list[tuple[_Order, str]] = []  # heap of removals and their topics; replaced ones stay until they are first
        self._removals = self._removal_bytes = self._forgotten = 0
        self._kept = 0
        self._bytes = 0
        self._others: dict[str, dict[str, tuple[_Order, str]]] = {}  # topic -> key in `mesh.retained` -> record, announcing node
        self._nodes: set[str] = set()
        self._waiting: dict[str, None] = {}  # topics whose newest value has no room here
        self._untried = 0  # how many of them were not tried since the room has grown
        self._retry_at = inf
        self._free_bytes = limit_bytes  # after the last change
        self._refused: tuple[str, int] | None = None  # topic and size of the last refused value, until it would fit
        self._orphans: dict[str, float] = {}  # topics whose record no node announces -> since when, oldest first
        self._restored: dict[str, None] = {}  # topics whose record is another node's, and is known only from the file
        self._restored_until = inf  # when they become orphans
        self._is_begun = False
        self._begun_at = -inf
        self._is_announcing = False
        self._sweep_at = inf
        self._here: Changes = {}
        self._told: Changes = {}

    # --- events

    def load(self, entries: Mapping[str, bytes]) -> RetainedChanges:
        """A part of the recovered table `retained`. Call it for all parts before anything else."""
        for key, value in entries.items():
            sequence, node = place_of(value)
            is_removal = key.startswith(REMOVAL)
            is_kept = node == self._node
            order = (sequence, node, is_removal, value)
            topic = key.removeprefix(REMOVAL)
            # Not by `_store`, which takes three times as long: there may be 400,000 records, and publishers wait for them.
            self._records[topic] = _Record(order, -inf, is_kept=is_kept)
            self._count(topic, order, 1)
            if is_kept:
                self._kept += 1
            if is_removal:
                heappush(self._oldest, (order, topic))
            self._sequence = max(self._sequence, sequence)
        self._forget_oldest()
        return self._take()

    def restore(self, entries: Mapping[str, bytes], ages_s: Mapping[str, float], now: float) -> RetainedChanges:
        """A part of the table as it was on disk. Call it after `load`, and before anything else.

        The limit does not apply, because a lower limit is only for later values.

        Args:
            ages_s: for how long the removals were remembered before, by their keys.
        """
        for key, value in entries.items():
            sequence, node = place_of(value)
            order = (sequence, node, key.startswith(REMOVAL), value)
            topic = key.removeprefix(REMOVAL)
            record = self._records.get(topic)
            if (record is not None and record.order >= order) or not self._is_allowed(node, topic):
                continue
            self._store(topic, order, now - ages_s.get(key, 0.0), is_kept=node == self._node)
            self._sequence = max(self._sequence, sequence)
            if node != self._node:
                self._restored[topic] = None
        if self._removals:
            self._sweep_at = now + _SWEEP_S
        return self._take()

    def begin(self, now: float) -> RetainedChanges:
        """The records of all reachable nodes are known. From now on, adopt records that no node announces."""
        self._is_begun = True
        self._begun_at = now
        self._told[HERE] = b""
        self._orphans.clear()
        for topic in [topic for topic, record in self._records.items() if not record.is_kept or topic in self._others]:
            self._judge(topic, now, 0)
        return self._take()

    def put(
        self, topic: str, frame: bytes, now: float, wall_us: int, proposal: Proposal = _NO_PROPOSAL
    ) -> RetainedChanges | None:
        """A client retains a value. None: there is no room, and the publisher gets `limit_reached`.

        Args:
            frame: the whole PUBLISH frame with one message, as subscribers get it.
            now: monotonic second. wall_us: microseconds since 1970.
        """
        if self._is_superseded(topic, frame, proposal):
            return self._take()
        sequence = self._choose_sequence(topic, proposal, wall_us)
        value = _encode(RetainedValue(sequence, self._node, frame))
        if not self._has_room(topic, len(value)):
            if ENTRY_BYTES + len(topic) + len(value) <= self.limit_bytes:  # a larger one says nothing about the table
                self._refused = (topic, len(value))
            return None
        if self._refused is not None and self._refused[0] == topic:
            self._refused = None
        self._store(topic, (sequence, self._node, False, value), now, is_kept=True)
        self._note_proposal(topic, proposal)
        self._waiting.pop(topic, None)
        return self._done(now, wall_us)

    def remove(self, topic: str, now: float, wall_us: int, proposal: Proposal = _NO_PROPOSAL) -> RetainedChanges:
        """A client removes the value, which may so far be only at nodes that cannot be reached."""
        if self._is_superseded(topic, b"", proposal):
            return self._take()
        sequence = self._choose_sequence(topic, proposal, wall_us)
        value = _encode(RetainedValue(sequence, self._node, b""))
        self._store(topic, (sequence, self._node, True, value), now, is_kept=True)
        self._note_proposal(topic, proposal)
        self._waiting.pop(topic, None)
        if self._sweep_at == inf:
            self._sweep_at = now + _SWEEP_S
        return self._done(now, wall_us)

    def mesh_changed(
        self, entries: Mapping[str, bytes | Unopened], removed: Iterable[str], now: float, wall_us: int
    ) -> RetainedChanges:
        """The table `mesh.retained` has changed."""
        touched: dict[str, None] = {}
        limit = sequence_limit(wall_us)
        for mesh_key, value in entries.items():
            node, key = split_mesh_key(mesh_key)
            if key == HERE:
                self._nodes.add(node)
                continue
            topic = key.removeprefix(REMOVAL)
            touched[topic] = None
            order = _checked(topic, value, is_removal=key.startswith(REMOVAL), limit=limit)
            if order is None:
                self.unreadable += 1
                self._unsay(topic, mesh_key)
                continue
            self._sequence = max(self._sequence, order[0])
            self._others.setdefault(topic, {})[mesh_key] = (order, node)
        for mesh_key in removed:
            node, key = split_mesh_key(mesh_key)
            if key == HERE:
                self._nodes.discard(node)
                continue
            topic = key.removeprefix(REMOVAL)
            self._unsay(topic, mesh_key)
            touched[topic] = None
        if self._nodes and not self._is_announcing:
            # A node without others announces nothing, which would only store its values twice.
            self._is_announcing = True
            self._told |= {_key(t, r.order[2]): r.order[3] for t, r in self._records.items() if r.is_kept}
        unheard = len(self._restored)
        for topic in touched:
            self._judge(topic, now, wall_us)
        # A long log takes its time on a slow line, so the wait begins anew while restored records arrive.
        if self._restored and self._nodes and (self._restored_until == inf or len(self._restored) < unheard):
            self._restored_until = now + RESTORED_S
        if self._removals and self._sweep_at == inf:
            self._sweep_at = now + _SWEEP_S
        return self._done(now, wall_us)

    def review(self, topics: Iterable[str], now: float, wall_us: int) -> RetainedChanges:
        """The rights of other nodes have changed. Drop and take their records accordingly, and announce the own ones again."""
        for topic in topics:
            record = self._records.get(topic)
            if record is not None and not self._is_allowed(record.order[1], topic):
                self._drop(topic)
            elif record is not None:
                self._announce(_key(topic, record.order[2]), record.order[3], is_due=record.is_kept)
            self._judge(topic, now, wall_us)
        return self._take()

    def timer(self, now: float, wall_us: int) -> RetainedChanges:
        """The deadline has come. Calls that are early or repeated do no harm."""
        if now >= self._restored_until:
            self._release_restored(now, wall_us)
        since = self._adopt_since(now)
        for topic in [topic for topic, at in islice(self._orphans.items(), _PORTION) if at <= since]:
            del self._orphans[topic]
            order = self._records[topic].order
            if not self._has_expired(topic, order, now, wall_us):
                self._store(topic, order, now, is_kept=True)
        if now >= self._sweep_at:
            for _ in range(_PORTION):
                if not self._oldest or not self._has_expired(self._oldest[0][1], self._oldest[0][0], now, wall_us):
                    self._sweep_at = now + _SWEEP_S if self._removals else inf
                    break
                expired = self._pop_oldest()
                if expired is not None:
                    self._drop(expired)
                    self._judge(expired, now, wall_us)
            else:
                self._sweep_at = now + _NEXT_PORTION_S
        return self._done(now, wall_us)

    def next_deadline(self) -> float:
        """When to call `timer`; inf: not needed."""
        return min(self._sweep_at, self._retry_at, self._restored_until, self._adopt_at())

    # --- what there is

    def topics(self) -> Iterator[str]:
        """All topics that have a value."""
        return (topic for topic, record in self._records.items() if not record.order[2])

    def known_topics(self) -> list[str]:
        """All topics with a record, here or at another node."""
        return [*self._records.keys() | self._others.keys()]

    def size_of(self, topic: str) -> int:
        """Size of a topic's stored value in bytes; 0: it has none."""
        record = self._records.get(topic)
        return 0 if record is None or record.order[2] else len(record.order[3])

    def stays_here(self, topic: str) -> bool:
        """Whether other nodes are reachable, and the topic's value is too large to be sent to them."""
        return bool(self._nodes) and self.size_of(topic) > SHARED_BYTES

    @property
    def size_bytes(self) -> int:
        return self._bytes

    def findings(self) -> Iterator[Finding]:
        """A limit of 0 turns retained values off, and is no finding."""
        # Also without a refusal, which a restart forgets.
        is_nearly_full = self._bytes >= _FULL_SHARE * self.limit_bytes
        fits_no_usual_value = is_nearly_full and (self.limit_bytes - self._bytes) * len(self) < self._bytes
        effects = []
        if self._refused is not None or fits_no_usual_value:
            effects.append("new ones are refused")
        if self._waiting:
            effects.append(f"{len(self._waiting):,} of other nodes {'is' if len(self._waiting) == 1 else 'are'} missing here")
        if effects and self.limit_bytes:
            yield findings.RETAINED_FULL(
                f"retained values take {self._bytes:,} of {self.limit_bytes:,} bytes, so {' and '.join(effects)}: "
                "remove some, or raise `limits.retained_bytes`"
            )

    def statistics(self) -> dict[str, int]:
        return {
            "retained_bytes": self._bytes,
            "retained_removals": self._removals,
            "retained_removals_forgotten": self._forgotten,
            "retained_kept": self._kept,
            "retained_without_room": len(self._waiting),
            "retained_unreadable": self.unreadable,
            "retained_nodes": len(self._nodes),
        }

    def __len__(self) -> int:
        return len(self._records) - self._removals

    # --- inside

    def _is_superseded(self, topic: str, frame: bytes, proposal: Proposal) -> bool:
        """Whether the topic has a later record, or this very one, which its gateway has sent again."""
        record = self._records.get(topic)
        if record is None or not proposal.is_informed:
            return False
        place = (proposal.sequence, self._node)
        present = (record.proposed, record.order[1])
        return place < present or (place == present and _value(record.order[3]).frame == frame)

    def _choose_sequence(self, topic: str, proposal: Proposal, wall_us: int) -> int:
        """The proposed sequence if it wins over all records of the topic, else one that does."""
        places = [order[:2] for order, _ in self._others.get(topic, _NOTHING).values()]
        if topic in self._records:
            places.append(self._records[topic].order[:2])
        sequence = proposal.sequence
        if not sequence or any(place >= (sequence, self._node) for place in places):
            sequence = max(self._sequence + 1, wall_us)
        self._sequence = max(self._sequence, sequence)
        return sequence

    def _note_proposal(self, topic: str, proposal: Proposal) -> None:
        if topic in self._records:  # a removal beyond the limit may be forgotten at once
            self._records[topic].proposed = proposal.sequence

    def _take(self) -> RetainedChanges:
        changes = RetainedChanges(self._here, self._told)
        self._here = {}
        self._told = {}
        return changes

    def _done(self, now: float, wall_us: int) -> RetainedChanges:
        if self._waiting:
            self._retry_waiting(now, wall_us)
        self._retry_at = now + _NEXT_PORTION_S if self._waiting and self._untried else inf
        self._free_bytes = self.limit_bytes - self._bytes
        if self._refused is not None and self._has_room(*self._refused):
            self._refused = None
        return self._take()

    def _retry_waiting(self, now: float, wall_us: int) -> None:
        if self.limit_bytes - self._bytes > self._free_bytes:
            self._untried = len(self._waiting)
        for topic in [*islice(self._waiting, _RETRIES)]:
            self._judge(topic, now, wall_us)  # one that still has no room goes to the end
        self._untried = max(self._untried - _RETRIES, 0)

    def _judge(self, topic: str, now: float, wall_us: int) -> None:
        """The record of a topic has changed here or on another node. Decide which one wins, and who announces it."""
        self._waiting.pop(topic, None)
        announced = [
            (order, node)
            for order, node in self._others.get(topic, _NOTHING).values()
            if self._is_allowed(node, topic) and self._is_allowed(order[1], topic)
        ]
        record = self._records.get(topic)
        if record is None and all(_is_old(order, wall_us) for order, _ in announced):
            return
        best = max(announced)[0] if announced else None
        if best is not None and (record is None or best > record.order):
            self._orphans.pop(topic, None)
            self._restored.pop(topic, None)
            _, publisher, is_removal, value = best
            is_open = value not in (_AWAITED, _REFUSED)
            if is_open and (is_removal or self._has_room(topic, len(value))):
                self._store(topic, best, now, is_kept=publisher == self._node)
                return
            if record is not None:
                self._drop(topic)
            if is_open:
                self._waiting[topic] = None
        elif record is not None:
            self._choose_keeper(topic, record, announced, now)

    def _choose_keeper(self, topic: str, record: _Record, announced: list[tuple[_Order, str]], now: float) -> None:
        """No other node has a newer record. announced: theirs, each with the node that announces it."""
        place = record.order[:3]
        publisher = record.order[1]
        keepers = [node for order, node in announced if order in (record.order, (*place, _AWAITED))]
        if keepers:
            self._orphans.pop(topic, None)
            self._restored.pop(topic, None)
            if record.is_kept and publisher != self._node and (publisher in keepers or min(keepers) < self._node):
                self._store(topic, record.order, now, is_kept=False)
        elif ((*place, _REFUSED), publisher) in announced:
            self._drop(topic)  # its publisher has withdrawn the right to read it; an adopter cannot
        elif self._is_begun and not record.is_kept and topic not in self._restored:
            self._orphans.setdefault(topic, now)

    def _release_restored(self, now: float, wall_us: int) -> None:
        """Make orphans of some restored records."""
        for topic in [*islice(self._restored, _PORTION)]:
            del self._restored[topic]
            self._judge(topic, now, wall_us)
        self._restored_until = inf
        if self._restored:
            self._restored_until = now + _NEXT_PORTION_S

    def _is_allowed(self, node: str, topic: str) -> bool:
        return node == self._node or self.may_publish(node, topic)

    def _has_expired(self, topic: str, order: _Order, now: float, wall_us: int) -> bool:
        """Whether this is a removal that may be forgotten, or a record that was replaced."""
        if not self._is_current(topic, order):
            return True
        stored_at = self._records[topic].stored_at
        if stored_at == -inf:  # It has come from the gateways, which do not know its age.
            stored_at = self._begun_at
        return _is_old(order, wall_us) and now >= stored_at + REMOVAL_S

    def _timeout_s(self) -> float:
        return ADOPT_S * (1 + sum(1 for node in self._nodes if node < self._node))

    def _adopt_at(self) -> float:
        return next(iter(self._orphans.values())) + self._timeout_s() if self._orphans else inf

    def _adopt_since(self, now: float) -> float:
        """Adopt records that no node has announced since this time. It is computed from the deadline itself: `now - timeout`
        may round to just below what `next_deadline` returned, and the timer would spin."""
        if not self._orphans or now < self._adopt_at():
            return -inf
        return max(now - self._timeout_s(), next(iter(self._orphans.values())))

    def _has_room(self, topic: str, value_bytes: int) -> bool:
        record = self._records.get(topic)
        replaced = 0 if record is None or record.order[2] else _cost(topic, record.order)
        return self._bytes - replaced + ENTRY_BYTES + len(topic) + value_bytes <= self.limit_bytes

    def _count(self, topic: str, order: _Order, sign: int) -> None:
        if order[2]:
            self._removals += sign
            self._removal_bytes += sign * _cost(topic, order)
        else:
            self._bytes += sign * _cost(topic, order)

    def _store(self, topic: str, order: _Order, now: float, *, is_kept: bool) -> None:
        old = self._records.get(topic)
        _, _, is_removal, value = order
        key = _key(topic, is_removal)
        if old is not None:
            self._count(topic, old.order, -1)
            if old.order[2] != is_removal:
                self._here[_key(topic, old.order[2])] = None
                self._announce(_key(topic, old.order[2]), None, is_due=old.is_kept)
        self._count(topic, order, 1)
        if old is not None and old.is_kept:
            self._kept -= 1
        if is_kept:
            self._kept += 1
        if is_kept or (old is not None and old.is_kept and old.order[2] == is_removal):
            self._announce(key, value if is_kept else None, is_due=True)
        self._records[topic] = _Record(order, old.stored_at if old is not None and old.order == order else now, is_kept=is_kept)
        if is_kept:
            self._orphans.pop(topic, None)
        if old is None or old.order != order:
            self._here[key] = value
            if is_removal:
                heappush(self._oldest, (order, topic))
            self._forget_oldest()

    def _has_too_many_removals(self) -> bool:
        limit_bytes = max(self.limit_bytes, REMOVAL_BYTES)
        if self._removal_bytes > limit_bytes:
            return True
        removal_bytes = _log_bytes(self._removal_bytes, self._removals)
        if removal_bytes <= _LEAST_LOG_SHARE * limit_bytes:
            return False
        return removal_bytes + _log_bytes(self._bytes, len(self)) > _LOG_SHARE * limit_bytes

    def _forget_oldest(self) -> None:
        """Drop the oldest removals by their place, so that all nodes drop the same ones."""
        while self._has_too_many_removals():
            topic = self._pop_oldest()
            if topic is not None:
                self._drop(topic)
                self._forgotten += 1
        if len(self._oldest) > 2 * self._removals + 64:
            self._oldest = [*{topic: (order, topic) for order, topic in self._oldest if self._is_current(topic, order)}.values()]
            heapify(self._oldest)

    def _pop_oldest(self) -> str | None:
        """Take the first topic from the heap of removals. None: its removal was replaced."""
        order, topic = heappop(self._oldest)
        return topic if self._is_current(topic, order) else None

    def _is_current(self, topic: str, order: _Order) -> bool:
        record = self._records.get(topic)
        return record is not None and record.order == order

    def _drop(self, topic: str) -> None:
        """Drop the record of this topic."""
        record = self._records.pop(topic)
        self._count(topic, record.order, -1)
        if record.is_kept:
            self._kept -= 1
        self._orphans.pop(topic, None)
        self._here[_key(topic, record.order[2])] = None
        self._announce(_key(topic, record.order[2]), None, is_due=record.is_kept)

    def _announce(self, key: str, value: bytes | None, *, is_due: bool) -> None:
        if is_due and self._is_announcing:
            self._told[key] = value

    def _unsay(self, topic: str, mesh_key: str) -> None:
        announced = self._others.get(topic)
        if announced is not None and announced.pop(mesh_key, None) is not None and not announced:
            del self._others[topic]


def _key(topic: str, is_removal: bool) -> str:
    return REMOVAL + topic if is_removal else topic


def _cost(topic: str, order: _Order) -> int:
    return ENTRY_BYTES + len(topic) + len(order[3])


def _log_bytes(cost: int, records: int) -> int:
    """What so many records of this total cost take in a log."""
    return cost - records * (ENTRY_BYTES - _LOG_ENTRY_BYTES)


def _is_old(order: _Order, wall_us: int) -> bool:
    """Whether this is a removal that is older than `REMOVAL_S` by the wall clocks."""
    return order[2] and order[0] + REMOVAL_S * 1e6 < wall_us


def _checked(topic: str, value: bytes | Unopened, *, is_removal: bool, limit: int) -> _Order | None:
    """Check a record from another node; None: it is malformed or impossible. limit: the upper bound of its sequence."""
    try:
        check_publish(topic)
        if isinstance(value, Unopened):
            if is_removal or not _has_place(value, limit):
                return None
            return (value.sequence, value.node, False, _REFUSED if value.is_refused else _AWAITED)
        retained = _value(value)
        if not _has_place(retained, limit):
            return None
        is_sound = not retained.frame if is_removal else _is_retained_frame(retained.frame, topic)
    except (MajulaError, *DECODE_ERRORS):
        return None
    return (retained.sequence, retained.node, is_removal, value) if is_sound else None


def _has_place(record: RetainedValue | Unopened, limit: int) -> bool:
    return 0 < record.sequence <= limit and bool(record.node)


def _is_retained_frame(frame: bytes, topic: str) -> bool:
    """Whether this is exactly one retained message of the topic. Subscribers get these bytes as they are."""
    if len(frame) < PREFIX_BYTES:
        return False
    _, body, _ = frame_span(frame)
    head = frame[PREFIX_BYTES:body]
    if frame != pack_message(head, frame[body + MESSAGE_PREFIX_BYTES :]):
        return False
    header = decode_header(head)
    if not isinstance(header, Publish):
        return False
    return (header.topic, header.flags, header.request, header.queue) == (topic, RETAINED_FLAG, 0, "")


_NOTHING: Mapping[str, tuple[_Order, str]] = {}
