"""Streams of an actor to the same role on other nodes, carried by the links of this node.

The actor passes on what it gets from other actors, and calls `wake` after each use of a stream. At the end of that turn of the
loop the events of all streams are handled, and their frames are sent.

A stalled node counts as one without a path: streams repeat their frames anyway, and Raft and visitors must go on without it.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Callable, Iterable
from itertools import count
from math import inf

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.auth.withdrawal import Withdrawals
from majula.errors import MajulaError
from majula.messages import link
from majula.messages.base import Address, Message, Role
from majula.routing.forwarding import FORWARDING_LINKS, Hop, decode_hop
from majula.stream import Event, Outgoing, StreamLimits, Streams
from majula.stream.packing import Packing
from majula.tables import Changed, Effect, TableExchange
from majula.wire.frames import find_frames
from majula.wire.mesh import BULK, ForwardHeader, decode_forward_header, encode_forward_header, forward_start, life, read_forward
from majula.wire.streams import begins_with_epochs

_log = logging.getLogger(__name__)

# What follows from a shorter batch is done at once. After a longer one others come, which then share ACKs.
_SHORT_BYTES = 4_096
# Headers of other nodes that are remembered.
_ORIGINS = 4_096


class LinkedStreams:
    """The streams of one actor.

    Args:
        boot_epoch: which start of the node.
        on_event: handles the event of a stream.
        on_other_frames: handles frames from this role on another node that are part of no stream: `chunk[at:end]`.
        on_path: a path may have changed: the node, which start of this role is there (0: none), and a count of losses.
        on_turn: called at the end of each turn, before frames are sent.
        deadline: when the actor needs a turn of its own.
    """

    unrepeated_bytes = 2 << 20
    """The size beyond which the outbox to a link is left to streams, which would have to repeat what finds no room."""

    def __init__(
        self,
        actor: MajulaActor,
        *,
        boot_epoch: int,
        limits: StreamLimits,
        on_event: Callable[[Event], None],
        on_other_frames: Callable[[str, bytes, int, int], None] = lambda node, chunk, at, end: None,
        on_path: Callable[[str, int, int], None] = lambda node, there, losses: None,
        on_turn: Callable[[], None] = lambda: None,
        deadline: Callable[[], float] = lambda: inf,
    ) -> None:
        self._actor = actor
        self._on_event = on_event
        self._on_other_frames = on_other_frames
        self._on_path = on_path
        self._on_turn = on_turn
        self._deadline = deadline
        self._time = actor.loop.time
        self._life = life(boot_epoch, actor.incarnation)
        self.core = Streams(epoch=self._life, limits=limits)
        now = actor.loop.time()
        self.tables = TableExchange(role=actor.role, incarnation=actor.incarnation, random32=secrets.randbits(32), now=now)
        self.tables.hold(FORWARDING_LINKS, of=roles.ROUTER)
        self.tables.role_changed(actor.role, actor.myAddress.actorAddressString, actor.incarnation, now)
        self._hops: dict[str, Hop] = {}
        self.stalled: set[str] = set()
        """The nodes that have no path only because of a stall."""
        self._links: dict[Address, Role] = {}
        self._congested: dict[Role, set[str]] = {}
        self._heads: dict[str, bytes] = {}
        self._origins: dict[bytes, str] = {}
        self._numbers = count(1)
        self._unrepeated = Packing()
        self._is_awake = False
        self._tables_due = self.tables.next_deadline()
        self._armed_at = inf
        self._counts = {"bad_batches_total": 0, "foreign_frames_total": 0, "refused_batches_total": 0}
        self._arm()

    @property
    def now(self) -> float:
        """The time for the methods of a stream."""
        return self._time()

    def wake(self) -> float:
        """Handle events and send frames at the end of this turn of the loop. Returns the time, for the use of a stream."""
        if not self._is_awake:
            self._is_awake = True
            self._actor.loop.call_soon(self.turn_or_crash)
        return self._time()

    @property
    def knows_paths(self) -> bool:
        """Whether the router has told all paths. Before that, `has_path` and `has_role` may be wrong."""
        return self.tables.is_current(FORWARDING_LINKS)

    def boot_epoch(self, node: str) -> int:
        """Which start of a node is reachable now; 0: no path leads there."""
        hop = self._hops.get(node)
        return hop.boot_epoch if hop is not None else 0

    def has_path(self, node: str) -> bool:
        """Whether a node is reachable now."""
        return node in self._hops

    def has_role(self, node: str) -> bool:
        """Whether a node is reachable now, and runs this role."""
        hop = self._hops.get(node)
        return hop is not None and bool(hop.incarnation(self._actor.role))

    def send(self, node: str, lane: int, frame: bytes) -> bool:
        """Send a frame that is part of no stream, and is not repeated. False: it is lost, because there is no room."""
        hop = self._hops.get(node)
        address = None if hop is None else self._actor.roles().get(hop.link)
        if hop is None or address is None or self._actor.outbox_bytes(address) > self.unrepeated_bytes:
            return False
        if lane == BULK and hop.peer in self._congested.get(hop.link, ()):
            return False
        self._unrepeated.add(node, lane, b"", (frame,), len(frame))
        self.wake()
        return True

    def send_now(self, node: str, lane: int, frame: bytes) -> None:
        """`send` at once and in a FORWARD of its own, also while the link is congested."""
        hop = self._hops.get(node)
        address = None if hop is None else self._actor.roles().get(hop.link)
        if address is None or self._actor.outbox_bytes(address) > self.unrepeated_bytes:
            return
        start = forward_start(
            flags=lane, sequence=next(self._numbers), rest=self._heads.get(node) or self._head(node), size=len(frame)
        )
        if not self._actor.send_frames(address, start + frame):
            self._counts["refused_batches_total"] += 1

    # --- from the actor

    def role_changed(self, role: Role, address: Address | None, incarnation: int) -> None:
        """Handle the actor's `on_role`."""
        self.carry_out(self.tables.role_changed(role, address, incarnation, self.now))
        if role.startswith(roles.LINKS):
            self._links = {known: its for known, its in self._links.items() if its != role}
            for peer in self._congested.pop(role, ()):
                self.core.congestion_changed(peer, False, self.now)
            if address is not None:
                self._links[address] = role
        self.wake()

    def receive(self, message: Message, sender: Address) -> bool:
        """Handle a message. False: it is not for streams."""
        effects = self.tables.receive(message, sender, self.now)
        if effects is not None:
            self.carry_out(effects)
        elif isinstance(message, link.Expelled):
            self.core.expect_no_paths(f"{message.peer} says that this node was removed from the mesh", self.now)
        elif isinstance(message, link.Congested):
            if sender in self._links and message.lane == BULK:
                peers = self._congested.setdefault(self._links[sender], set())
                if message.is_congested:
                    peers.add(message.peer)
                else:
                    peers.discard(message.peer)
                self.core.congestion_changed(message.peer, message.is_congested, self.now)
        else:
            return False
        self.wake()
        return True

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Reset the streams of removed nodes. They would wait for a path."""
        for node in withdrawals.nodes:
            self.core.reset_node(node, withdrawals.removal(node), self.wake())

    def receive_frames(self, frames: bytes, sender: Address) -> None:
        """A batch of a link."""
        if sender not in self._links:
            self._actor.keep_early(frames, sender)
            return
        now = self._time()
        try:
            for span in find_frames(frames, 0, len(frames)):
                rest = read_forward(frames, span).rest
                origin = self._origins.get(rest) or self._origin(rest)
                if origin:
                    _, body, end = span
                    if begins_with_epochs(frames, body):
                        self.core.receive(origin, frames, now, body, end)
                    else:
                        self._on_other_frames(origin, frames, body, end)
        except MajulaError as error:
            self._counts["bad_batches_total"] += 1
            _log.error("streams.bad_batch", extra={"peer": self._links[sender], "reason": str(error)})
        if len(frames) < _SHORT_BYTES:
            self.turn()
        else:
            self.wake()

    def writable(self, target: Address) -> None:
        """Handle the actor's `on_writable`."""
        self.carry_out(self.tables.writable(target, self.now))

    def on_timer(self, now: float) -> None:
        """Handle the actor's `on_timer`."""
        self._armed_at = inf
        self.carry_out(self.tables.timer(now))
        self.core.on_timer(now)
        self.wake()

    def turn(self) -> None:
        """Handle the events and send the frames of all streams now."""
        self._step()
        self._arm()

    def _step(self) -> None:
        self._is_awake = True  # what follows from an event belongs to this turn
        while events := self.core.take_events():
            for event in events:
                self._on_event(event)
        self._on_turn()
        self._is_awake = False
        bodies = self.core.take_frames(self._time())
        if self._unrepeated.bodies:
            bodies += self._unrepeated.take()
        if bodies:
            self._send(bodies)

    def statistics(self) -> dict[str, int]:
        core = self.core
        return {
            "streams": core.count,
            "unacknowledged_bytes": core.kept_bytes,
            "unread_bytes": core.unread_bytes,
            "malformed_frames_total": core.malformed,
            **self._counts,
            **self.tables.statistics(),
        }

    # --- inside

    def _send(self, bodies: list[Outgoing]) -> None:
        batches: dict[Role, list[bytes | memoryview]] = {}
        for body in bodies:
            hop = self._hops.get(body.node)
            if hop is not None:
                start = forward_start(
                    flags=body.lane,
                    sequence=next(self._numbers),
                    rest=self._heads.get(body.node) or self._head(body.node),
                    size=body.size,
                )
                batches.setdefault(hop.link, []).extend((start, *body.parts))
        for role, parts in batches.items():
            address = self._actor.roles().get(role)
            # What is lost here is repeated, as after any other loss.
            if address is None or not self._actor.send_frames(address, parts):
                self._counts["refused_batches_total"] += 1

    def turn_or_crash(self) -> None:
        """`turn` as a callback of the loop. The loop would only log an exception, but the crash rule ends the actor."""
        try:
            self._actor.gather(self._step)
            self._arm()  # after the frames are sent: somebody waits for them
        except Exception as error:
            self._actor.crash(error)

    def carry_out(self, effects: Iterable[Effect]) -> None:
        now = self.now
        changes = self.tables.carry_out(list(effects), self._actor.send, now)
        self._tables_due = self.tables.next_deadline()
        for change in changes:
            if not isinstance(change, Changed):
                continue
            for node, value in change.entries.items():
                self._path_changed(node, decode_hop(value), now)
            for node in change.removed:
                self._path_changed(node, None, now)

    def _path_changed(self, node: str, hop: Hop | None, now: float) -> None:
        self.stalled.discard(node)
        if hop is not None and hop.is_stalled:
            self.stalled.add(node)
        if hop is None or hop.is_stalled:
            self._hops.pop(node, None)
            self.core.path_changed(node, None, 0, 0, now)
            self._on_path(node, 0, 0)
            return
        self._hops[node] = hop
        incarnation = hop.incarnation(self._actor.role)
        there = life(hop.boot_epoch, incarnation) if incarnation else 0
        losses = hop.losses + hop.moves  # the former path may have stalled for good
        self.core.path_changed(node, hop.peer, losses, there, now)
        self._on_path(node, there, losses)

    def _head(self, node: str) -> bytes:
        """The repeating part of the header of a FORWARD to a node."""
        role = self._actor.role
        header = ForwardHeader(self._actor.node_id, role, self._life, (node,), role)
        if len(self._heads) > len(self._hops):  # some are of nodes that have gone
            self._heads = {known: head for known, head in self._heads.items() if known in self._hops}
        found = self._heads[node] = encode_forward_header(header)
        return found

    def _origin(self, rest: bytes) -> str:
        """The node of a FORWARD header; empty: the frame is not from this role on another node. Frames of this node come back if
        a link had no room for them; they are repeated as any that is lost."""
        found = self._origins.get(rest)
        if found is None:
            header = decode_forward_header(rest)
            is_foreign = header.sender != self._actor.role or header.origin == self._actor.node_id
            if len(self._origins) >= _ORIGINS:
                self._origins.clear()
            found = self._origins[rest] = "" if is_foreign else header.origin
        if not found:
            self._counts["foreign_frames_total"] += 1
        return found

    def _arm(self) -> None:
        # A timer that fires too early does no harm, so it stays armed when its deadline has gone.
        deadline = min(self._tables_due, self.core.next_deadline(), self._deadline())
        if deadline < self._armed_at:
            self._armed_at = deadline
            self._actor.arm(deadline)
