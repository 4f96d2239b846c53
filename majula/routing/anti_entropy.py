"""Anti-entropy: two neighbours synchronize their databases of announcements. OSPF calls this database exchange.

Each side keeps a *session* for the neighbour: the positions that the neighbour holds (`peer_has`), what is in flight, and what
is to be sent next. There is no queue of messages. The session holds a set of streams to send, and each is sent in its
newest version at that moment. So a slow neighbour costs one position for each stream, and fast changes cross a slow link
once.

A session begins with a `Greet` from both sides. Each side chooses a number, and batches with other numbers are dropped.
Then each side *offers* the positions of everything that it holds, and the other side *wants* what it lacks. Later changes
are pushed without an offer.

An update is acknowledged. If both sides send the same update at the same time, the two updates acknowledge each other. So a
change takes at most two messages on a link. Acknowledgements are delayed by up to 100 ms, so that one message carries several. An
update without an acknowledgement is sent again after a while, unless a newer one has replaced it.

A side that drops a node *retracts* its streams: it offers them at the position NOWHERE. The other side then forgets its
positions, so a session keeps nothing of nodes that have gone. A retraction is sent once. The other side answers with its own
position, so that the first one knows where to request the node if it returns.

Messages are msgpack structs. A malformed message, or one of another session, is dropped and counted.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator
from math import inf
from typing import Final

import msgspec
from msgspec import Struct

from majula.messages.base import DECODE_ERRORS
from majula.routing.announcements import LINKS, LOAD, NAME_CHARACTERS, NOWHERE, STATE, STREAMS, Key, Position
from majula.routing.origins import Origins

# Changes are collected for so long before they are passed on, so that several make one message. Ten hops then take 50 ms.
COALESCE_S: Final = 0.005
# Nobody waits for a load. It is sent with other changes, or five times a second.
COALESCE_LOAD_S: Final = 0.2
# A hub passes each change to all its neighbours. So for each one beyond ten, it leaves a longer gap between two messages to the
# same neighbour. A change after a calm time does not wait for that.
FEW_NEIGHBOURS: Final = 10
GAP_PER_NEIGHBOUR_S = 0.005
MAX_GAP_S = 1.0
LOAD_GAPS: Final = 10
# Longer than a round trip between neighbours, so that an update which crosses ours can replace the acknowledgement. Changes that
# follow each other are acknowledged together.
ACK_S: Final = 0.1
RESEND_S = 0.6
MAX_RESEND_S = 5.0
# A metered link counts as up through a minute of silence, and then delivers every copy.
METERED_RESEND_S: Final = 30.0
# Limits of one message. Checking 32 signatures of 130 us each keeps a router busy for 4 ms.
BATCH_BYTES: Final = 64 * 1024
BATCH_BLOBS: Final = 32
BATCH_ROWS: Final = 1_000
# In flight to one neighbour: enough for 100 Mbit/s at 40 ms, and little memory for a router with many neighbours.
WINDOW_BYTES: Final = 512 * 1024
WINDOW_BATCHES: Final = 64
# If the neighbour may be getting a log from elsewhere, more than this is offered instead of pushed.
PUSH_BYTES: Final = 16 * 1024
# Positions in one message, and streams that are remembered of one neighbour: far more than `max_nodes` nodes have.
MAX_ROWS: Final = 4_096
MAX_HAS: Final = 3 * 16_384

Row = tuple[str, int, int, int]
"""A stream and a position in it: origin, stream, epoch, sequence."""


class Greet(Struct, frozen=True, array_like=True, tag=1):
    """Begins a session."""

    of: int
    """The sender's number."""
    to: int
    """The receiver's number; 0: not known yet."""


class Batch(Struct, frozen=True, array_like=True, tag=2):
    """Any message of a session other than the one that begins it."""

    of: int
    """The sender's number of the session."""
    to: int
    """The receiver's number of the session."""
    number: int
    """The number of this batch, to be acknowledged; 0: no acknowledgement needed."""
    acks: tuple[int, ...] = ()
    """Numbers of received batches."""
    offers: tuple[Row, ...] = ()
    """Positions that the sender holds."""
    wants: tuple[Row, ...] = ()
    """Positions after which the receiver is to send the rest."""
    starts: dict[str, int] = {}
    """The first sequence of each node's STATE that the sender holds, if it lacks earlier ones."""
    blobs: tuple[bytes, ...] = ()
    """Encoded announcements."""


_encode = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[Greet | Batch] = msgspec.msgpack.Decoder(Greet | Batch)


def decode(body: bytes) -> Greet | Batch | None:
    """Decode a neighbour's message; None: it is malformed."""
    try:
        found = _decoder.decode(body)
    except DECODE_ERRORS:
        return None
    if isinstance(found, Batch):
        rows = len(found.offers) + len(found.wants)
        if rows > MAX_ROWS or len(found.blobs) > BATCH_BLOBS or len(found.acks) > MAX_ROWS:
            return None
        if any(
            not 0 <= stream < STREAMS or epoch < 0 or at < 0 or len(origin) > NAME_CHARACTERS
            for origin, stream, epoch, at in (*found.offers, *found.wants)
        ):
            return None
    return found


class _Flight(Struct):
    """A batch that was sent and is not acknowledged yet."""

    resend_at: float
    size: int
    offers: tuple[Key, ...]
    wants: tuple[Key, ...]
    items: dict[Key, Position]


class Session:
    """The session with one neighbour. It lives as long as the connection."""

    __slots__ = (
        "_ack_at",
        "_acks",
        "_flights",
        "_greet_at",
        "_in_flight_bytes",
        "_in_flight_positions",
        "_number",
        "_origins",
        "_push_at",
        "_pushed_at",
        "_recent_numbers",
        "_resend_s",
        "_unacknowledged_bytes",
        "_wants",
        "has_offered",
        "is_begun",
        "is_metered",
        "is_urgent",
        "lacks_costs",
        "offering",
        "own_number",
        "peer_has",
        "peer_number",
        "pushing",
        "received",
        "resent",
        "sent",
        "wanting",
    )

    def __init__(self, origins: Origins, *, number: int, now: float) -> None:
        self._origins = origins
        self.own_number = number
        self.peer_number = 0
        self.is_begun = False
        self.has_offered = False
        self.is_metered = False
        """One end of the connection pays for each byte."""
        self.lacks_costs = False
        """The neighbour was spared some LINKS."""
        self.is_urgent = True
        """Somebody waits for the next message. The sender resets it."""
        self.sent = self.received = self.resent = 0
        self._greet_at = now
        self._resend_s = RESEND_S
        self._reset()

    def _reset(self) -> None:
        self.peer_has: dict[Key, Position] = {}
        self.offering: OrderedDict[Key, None] = OrderedDict()
        self.wanting: OrderedDict[Key, None] = OrderedDict()
        self.pushing: OrderedDict[Key, None] = OrderedDict()
        self._flights: OrderedDict[int, _Flight] = OrderedDict()
        self._in_flight_bytes = 0
        self._in_flight_positions: dict[Key, Position] = {}
        self._number = 0
        self._acks: list[int] = []
        self._ack_at = self._push_at = inf
        self._pushed_at = -inf
        self._unacknowledged_bytes = 0
        self._recent_numbers: deque[int] = deque(maxlen=4 * WINDOW_BATCHES)
        self._wants: set[Key] = set()

    # --- what is to go

    def push(self, key: Key, now: float, *, is_urgent: bool, neighbours: int) -> None:
        """There is a new announcement in this stream. Send it if the neighbour lacks it. neighbours: how many this node has."""
        if not self.is_begun:
            return
        if self.peer_has.get(key, NOWHERE) < self._origins.position(key):
            self._push(key)
        else:
            self.offering[key] = None  # the neighbour may have dropped it, and its retraction may be late or lost
        self.is_urgent |= is_urgent
        gap_s = min((neighbours - FEW_NEIGHBOURS) * GAP_PER_NEIGHBOUR_S, MAX_GAP_S)
        if is_urgent:
            due_at = now
        elif key[1] == LOAD:
            due_at = max(now + COALESCE_LOAD_S, self._pushed_at + LOAD_GAPS * gap_s)
        else:
            due_at = max(now + COALESCE_S, self._pushed_at + gap_s)
        self._push_at = min(self._push_at, due_at)

    def offer(self, key: Key, now: float) -> None:
        """Tell the neighbour this node's position. If this node does not hold the stream, that is a retraction."""
        if self.is_begun:
            self.offering[key] = None
            self._push_at = min(self._push_at, now + COALESCE_LOAD_S)

    def want(self, key: Key, now: float) -> None:
        """Request what the neighbour holds of a stream."""
        self.wanting[key] = None
        self._push_at = min(self._push_at, now)

    def may_have(self, key: Key, position: Position) -> bool:
        """Whether the neighbour is known to hold more than `position`."""
        return self.peer_has.get(key, NOWHERE) > position

    @property
    def in_flight(self) -> int:
        """Batches that are not acknowledged yet."""
        return len(self._flights)

    def next_deadline(self) -> float:
        deadline = min(self._ack_at, self._greet_at)
        if self._has_room():
            deadline = min(deadline, self._push_at)
        for flight in self._flights.values():
            return min(deadline, flight.resend_at)  # the oldest is due first
        return deadline

    def take_messages(self, now: float) -> Iterator[bytes]:
        """The messages that are due."""
        if now >= self._greet_at:
            self._greet_at = inf if self.is_begun else now + self._resend_s
            self._resend_s = min(2 * self._resend_s, MAX_RESEND_S)
            self.sent += 1
            yield _encode(Greet(self.own_number, self.peer_number))
        if not self.is_begun:
            return
        while self._flights and now >= next(iter(self._flights.values())).resend_at:
            self._send_again(now)
        while now >= self._push_at and self._has_room():
            batch = self._batch(now)
            if batch is None:
                self._push_at = inf
                break
            yield batch
        if now >= self._ack_at:
            self.sent += 1
            yield _encode(Batch(self.own_number, self.peer_number, 0, self._take_acks()))

    # --- what comes

    def greeted(self, greet: Greet, now: float) -> None:
        """The neighbour has begun a session, or answers our Greet."""
        if greet.of != self.peer_number:
            self._reset()
            self.peer_number = greet.of
            self.is_begun = self.has_offered = False
            self._greet_at = now
            self._resend_s = RESEND_S
        if greet.to != self.own_number:
            self._greet_at = min(self._greet_at, now)
        elif not self.is_begun:
            self._begin(now)
        else:
            self._ack_at = now  # it does not know yet that we have begun; any batch of this session tells it

    def is_of(self, batch: Batch, now: float) -> bool:
        """Whether a batch belongs to this session. If so, the neighbour knows our number, and the session has begun."""
        if batch.to != self.own_number or batch.of != self.peer_number:
            if not self.is_begun or batch.of != self.peer_number:
                self._greet_at = min(self._greet_at, now + RESEND_S)
            return False
        if not self.is_begun:
            self._begin(now)
        return True

    def acknowledged(self, numbers: Iterable[int]) -> None:
        """The neighbour has received these batches."""
        for number in numbers:
            flight = self._drop_flight(number)
            if flight is None:
                continue
            self._resend_s = RESEND_S
            for key, position in flight.items.items():
                self.knows(key, position)

    def knows(self, key: Key, position: Position) -> None:
        """The neighbour holds the stream up to this position."""
        if position > self.peer_has.get(key, NOWHERE) and (key in self.peer_has or len(self.peer_has) < MAX_HAS):
            self.peer_has[key] = position

    def retracted(self, key: Key, now: float) -> None:
        """The neighbour does not hold the stream any more."""
        if self.peer_has.pop(key, None) is not None:
            self.offer(key, now)  # if this node has refused the stream, the neighbour still counts it as delivered

    def lacks(self, key: Key, position: Position, now: float) -> None:
        """The neighbour holds the stream only up to this position, and wants the rest."""
        if key not in self.peer_has and len(self.peer_has) >= MAX_HAS:
            return
        if position == NOWHERE:
            self.peer_has.pop(key, None)
        else:
            self.peer_has[key] = position
        self._in_flight_positions.pop(key, None)
        if position < self._origins.position(key):
            self._push(key)
            self._wants.add(key)
            self._push_at = min(self._push_at, now)

    def is_in_flight(self, key: Key, position: Position) -> bool:
        """Whether the same announcement, or a newer one, is on its way to the neighbour. It then replaces the acknowledgement."""
        return self._in_flight_positions.get(key, NOWHERE) >= position

    def processed(self, batch: Batch, *, is_owed: bool, now: float) -> None:
        """A numbered batch was processed. is_owed: it is to be acknowledged."""
        if batch.number in self._recent_numbers:
            is_owed = True  # the first acknowledgement was lost, or there was none
        self._recent_numbers.append(batch.number)
        if not is_owed:
            return
        self._acks.append(batch.number)
        self._unacknowledged_bytes += sum(map(len, batch.blobs))
        is_much = self._unacknowledged_bytes > WINDOW_BYTES // 4 or len(self._acks) > WINDOW_BATCHES // 4
        self._ack_at = now if is_much else min(self._ack_at, now + ACK_S)

    def update_received(self, key: Key, position: Position) -> None:
        """The neighbour has sent this announcement, so it need not acknowledge ours."""
        self.knows(key, position)
        if self._in_flight_positions.get(key, NOWHERE) > position:
            return
        if self._in_flight_positions.pop(key, None) is not None:
            for number, flight in list(self._flights.items()):
                if key in flight.items and flight.items[key] <= position:
                    del flight.items[key]
                    if not (flight.items or flight.offers or flight.wants):
                        self._drop_flight(number)

    # --- inside

    def _push(self, key: Key) -> None:
        self.pushing[key] = None
        if key[1] == LINKS:
            # LINKS goes before the STATE of the same node, which may name a gateway that only this LINKS announces.
            self.pushing.move_to_end(key, last=False)

    def _begin(self, now: float) -> None:
        self.is_begun = True
        self._greet_at = inf if self._greet_at > now else now
        for key, _ in self._origins.positions():
            self.offering[key] = None
        self._push_at = now

    def _has_room(self) -> bool:
        return self.is_begun and self._in_flight_bytes < WINDOW_BYTES and len(self._flights) < WINDOW_BATCHES

    def _drop_flight(self, number: int) -> _Flight | None:
        flight = self._flights.pop(number, None)
        if flight is not None:
            self._in_flight_bytes -= flight.size
            for key, position in flight.items.items():
                if self._in_flight_positions.get(key) == position:
                    del self._in_flight_positions[key]
        return flight

    def _send_again(self, now: float) -> None:
        """The oldest batch was not acknowledged in time. Send its content again, as far as it is still current."""
        flight = self._drop_flight(next(iter(self._flights)))
        assert flight is not None
        self.resent += 1
        self._resend_s = min(2 * self._resend_s, MAX_RESEND_S)
        for key in flight.offers:
            if self._origins.position(key) != NOWHERE:  # or retractions would pile up for a neighbour that never acknowledges
                self.offering[key] = None
        for key in flight.wants:
            self.wanting[key] = None
        for key in flight.items:
            self._push(key)
        self._push_at = min(self._push_at, now)

    def _take_acks(self) -> tuple[int, ...]:
        acks = tuple(self._acks)
        self._acks = []
        self._ack_at = inf
        self._unacknowledged_bytes = 0
        return acks

    def _batch(self, now: float) -> bytes | None:
        """The next batch; None: there is nothing to send."""
        offers = self._rows(self.offering)
        wants = self._rows(self.wanting)
        blobs, starts, items = self._take_announcements()
        if not (offers or wants or blobs):
            offers = self._rows(self.offering)  # announcements that were offered instead of pushed
            if not offers:
                return None
        self._number += 1
        self.sent += 1
        self._pushed_at = now
        acks = self._take_acks()
        batch = Batch(self.own_number, self.peer_number, self._number, acks, tuple(offers), tuple(wants), starts, tuple(blobs))
        message = _encode(batch)
        self._flights[self._number] = _Flight(
            now + (METERED_RESEND_S if self.is_metered else self._resend_s),
            len(message),
            tuple((row[0], row[1]) for row in offers),
            tuple((row[0], row[1]) for row in wants),
            items,
        )
        self._in_flight_bytes += len(message)
        return message

    def _take_announcements(self) -> tuple[list[bytes], dict[str, int], dict[Key, Position]]:
        """The announcements for the next batch, its `starts`, and the positions that the neighbour will have."""
        blobs: list[bytes] = []
        starts: dict[str, int] = {}
        items: dict[Key, Position] = {}
        size = 0
        while self.pushing and size < BATCH_BYTES and len(blobs) < BATCH_BLOBS:
            key, _ = self.pushing.popitem(last=False)
            at = max(self.peer_has.get(key, NOWHERE), self._in_flight_positions.get(key, NOWHERE))
            found, first = self._origins.after(key, at)
            if not found:
                self._wants.discard(key)
                continue
            is_complete = key[1] != STATE or (at[0] == found[0][0][0] and at[1] + 1 == found[0][0][1])
            if not is_complete and key not in self._wants and sum(len(blob) for _, blob in found) > PUSH_BYTES:
                # The neighbour may have requested it from another node.
                self.offering[key] = None
                continue
            if not is_complete:
                starts[key[0]] = first
            position = at
            for sent, blob in found:
                position = sent
                blobs.append(blob)
                size += len(blob)
                if size >= BATCH_BYTES or len(blobs) >= BATCH_BLOBS:
                    break
            items[key] = position
            self._in_flight_positions[key] = position
            if position < found[-1][0]:
                self.pushing[key] = None
                self.pushing.move_to_end(key, last=False)
            else:
                self._wants.discard(key)
        return blobs, starts, items

    def _rows(self, keys: OrderedDict[Key, None]) -> list[Row]:
        rows: list[Row] = []
        while keys and len(rows) < BATCH_ROWS:
            key, _ = keys.popitem(last=False)
            rows.append((*key, *self._origins.position(key)))
        return rows
