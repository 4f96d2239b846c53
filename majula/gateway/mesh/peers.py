"""The other gateways, of this node and of other nodes, and the queues of frames for them.

    Peer                a gateway of this node; `RemoteGateway`: of another node
    LinkQueue           for one link actor: FORWARDs that it refused, and the queues with frames for it
    NeighbourQueue      publications to all nodes behind one neighbour, in the order in which they were published
    MeshRoute           a neighbour queue, and which of the nodes behind it get the publication
    LinkQueues          all link queues and neighbour queues of a gateway

Publications to other nodes wait in neighbour queues, all other frames in the outbox of a peer.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Mapping

import msgspec

from majula.gateway.mesh.remote_clock import RemoteClock
from majula.gateway.mesh.window import Window
from majula.gateway.outbox import Outbox
from majula.gateway.overflow import BULK_BYTES, LARGE_CALL_BYTES
from majula.gateway.settings import GatewayLimits
from majula.messages.base import Role
from majula.routing.forwarding import Hop
from majula.tables.mesh import far_role
from majula.wire.mesh import BULK, INTERACTIVE, TOPIC

RUN_BYTES = 1 << 16
"""The size of a FORWARD's body. A larger one would delay urgent frames on a slow link, and a smaller one costs more headers."""
# A gateway stands for many clients and reads as fast as it can: its queue has four times the size of a client's.
_PEER_QUEUE_FACTOR = 4


class Peer:
    """Another gateway. A restarted one is a new `Peer`.

    It shares `outbox`, `is_open`, `is_dirty` and `write_now` with `Session`, as both can be the endpoint of a call.

    Args:
        role: `gateway:<port>`.
        incarnation: which start of the role this is.
    """

    __slots__ = ("held", "incarnation", "is_dirty", "is_open", "node", "outbox", "role", "was_slow", "write_now")

    def __init__(self, role: Role, incarnation: int, *, limits: GatewayLimits, now: float) -> None:
        self.role = role
        self.incarnation = incarnation
        self.node = ""
        """The gateway's node; empty: this one."""
        self.outbox = Outbox(peer_limits(limits), now)
        self.is_open = True
        self.is_dirty = False
        self.was_slow = False
        self.write_now: Callable[[bytes], bool] | None = None
        self.held: list[bytes] = []  # frames that the actor refused; they go first when it is writable


def peer_limits(limits: GatewayLimits) -> GatewayLimits:
    """Limits of the queue for a gateway."""
    return msgspec.structs.replace(
        limits, queue_bytes=limits.queue_bytes * _PEER_QUEUE_FACTOR, queue_messages=limits.queue_messages * _PEER_QUEUE_FACTOR
    )


class RemoteOutbox(Outbox):
    """The queue for another node. While a lane to the next hop is congested, it takes only control frames for that lane. Its
    overflow waits for the lane and for that lane's window.
    """

    __slots__ = ("_is_bulk_congested", "_is_congested", "_open_limit_bytes", "is_paused", "unchecked_bytes", "windows")

    def __init__(self, limits: GatewayLimits, now: float) -> None:
        super().__init__(limits, now)
        self.windows = (Window(), Window())
        """The windows of the interactive and of the bulk lane."""
        self.unchecked_bytes = BULK_BYTES  # the first frame is followed by a check
        """Bytes sent since the windows were last checked."""
        self.is_paused = False
        """A result has come back, so the overflow waits for a moment."""
        self._is_congested = False
        self._is_bulk_congested = False
        self._open_limit_bytes = min(self.result_limit_bytes, BULK_BYTES)
        self.result_limit_bytes = self._open_limit_bytes

    def congest(self, lanes: Collection[int]) -> None:
        """Record which lanes to the next hop are congested now."""
        self._is_congested = INTERACTIVE in lanes
        self._is_bulk_congested = BULK in lanes
        self.is_full = self._is_congested
        self.admit_results()

    def admit_results(self) -> None:
        """Let new results into the queue only while the interactive lane takes them. Call it when its window has changed."""
        if self._may_leave(0):
            self.result_limit_bytes = self._open_limit_bytes
        else:
            self.result_limit_bytes = 0

    def fits(self, size: int) -> bool:
        if size < LARGE_CALL_BYTES:
            return self._has_room(size)
        return self._may_leave(size) and self.windows[size > BULK_BYTES].has_room(self.bytes) and super().fits(size)

    def take(self, limit_bytes: int, now: float) -> list[bytes]:
        taken = super().take(limit_bytes, now)
        if self._is_congested:
            self.is_full = True
        return taken

    def _may_leave(self, size: int) -> bool:
        is_bulk = size > BULK_BYTES
        is_congested = self._is_bulk_congested if is_bulk else self._is_congested
        return not is_congested and not self.is_paused and self.windows[is_bulk].has_room()


class RemoteGateway(Peer):
    """A gateway of another node, in one of its lives.

    Args:
        node, gateway: its node and its role there; an empty role stands for the node's ingress gateway.
        life: the gateway's life, as its FORWARDs name it.
        rest: the constant part of the header of FORWARDs to it.
    """

    __slots__ = ("clock", "far_outbox", "gateway", "last_resent", "life", "move", "rest")

    def __init__(
        self, node: str, gateway: Role, incarnation: int, *, life: int, rest: bytes, limits: GatewayLimits, now: float
    ) -> None:
        super().__init__(far_role(node, gateway), incarnation, limits=limits, now=now)
        self.node = node
        self.gateway = gateway
        self.life = life
        self.clock = RemoteClock()
        self.rest = rest
        self.outbox = self.far_outbox = RemoteOutbox(peer_limits(limits), now)
        """One queue; `far_outbox` has its exact type."""
        self.move = 0
        """The number of the newest MOVED to it."""
        self.last_resent = 0
        """The number of the newest FORWARD that it was sent twice."""


class LinkQueue:
    """What waits for one link actor.

    Attributes:
        held: FORWARDs that are packed already, and go first.
        remotes, queues: the gateways and neighbours that have frames for the link, in the order in which they are served.
    """

    __slots__ = ("held", "is_dirty", "queues", "remotes", "role")

    def __init__(self, role: Role) -> None:
        self.role = role
        self.held: list[bytes] = []
        self.remotes: dict[RemoteGateway, None] = {}
        self.queues: dict[NeighbourQueue, None] = {}
        self.is_dirty = False

    def has_waiting(self) -> bool:
        return bool(self.held or self.remotes or self.queues)


class NeighbourQueue:
    """The publications that wait for one neighbour.

    Attributes:
        waiting: the frames in order, each with its route.
        large_bytes: the size of one very large frame, which does not count against the limit.
        is_congested: the link's own queue for this neighbour is full enough.
        has_copies: copies of earlier publications go first.
        was_slow: its first dropped publication has been reported.
    """

    __slots__ = ("bytes", "has_copies", "is_congested", "large_bytes", "link", "peer", "waiting", "was_slow")

    def __init__(self, link: LinkQueue, peer: str) -> None:
        self.link = link
        self.peer = peer
        self.waiting: list[tuple[MeshRoute, bytes]] = []
        self.bytes = 0
        self.large_bytes = 0
        self.is_congested = False
        self.has_copies = False
        self.was_slow = False

    def append(self, route: MeshRoute, frame: bytes) -> None:
        self.waiting.append((route, frame))
        self.bytes += len(frame)

    def take_all(self) -> list[tuple[MeshRoute, bytes]]:
        waiting = self.waiting
        self.waiting = []
        self.bytes = 0
        self.large_bytes = 0
        return waiting


class MeshRoute:
    """A route through a neighbour's queue to some nodes.

    Args:
        queue: None if the nodes cannot be reached. Their messages are only counted then.
        destinations: the nodes, sorted.
        rest: the constant part of the header of FORWARDs to them.
        knows_after: the nodes understand AFTER.

    Attributes:
        uncounted: the messages that are not in the totals of the nodes yet.
        needs_mark: a MARK goes ahead of the next message.
    """

    __slots__ = ("destinations", "knows_after", "needs_mark", "queue", "rest", "uncounted")

    def __init__(self, queue: NeighbourQueue | None, destinations: tuple[str, ...], rest: bytes, *, knows_after: bool) -> None:
        self.queue = queue
        self.destinations = destinations
        self.rest = rest
        self.knows_after = knows_after
        self.uncounted = 0
        self.needs_mark = True


def among(destinations: tuple[str, ...], nodes: Collection[str]) -> list[str]:
    """Return those of a route's destinations that are among these nodes. The cost is that of the smaller of the two."""
    if len(destinations) <= len(nodes):
        return [node for node in destinations if node in nodes]
    return [node for node in nodes if destinations[bisect_right(destinations, node) - 1] == node]


class LinkQueues:
    """The queues of all links and neighbours. Each is made at its first use, which also drops those that no path uses.

    Args:
        hops: the forwarding table, which `MeshEgress` updates.

    Attributes:
        dirty: the links that have got frames in this loop turn.
        congested: the congested lanes, by link and neighbour.
    """

    def __init__(self, hops: Mapping[str, Hop]) -> None:
        self.by_role: dict[Role, LinkQueue] = {}
        self.dirty: list[LinkQueue] = []
        self.congested: dict[tuple[Role, str], set[int]] = {}
        self._hops = hops
        self._neighbours: dict[tuple[Role, str], NeighbourQueue] = {}

    def link(self, role: Role) -> LinkQueue:
        if role not in self.by_role:
            used = {hop.link for hop in self._hops.values()} | {name for name, _ in self._neighbours}
            self.by_role = {name: link for name, link in self.by_role.items() if link.has_waiting() or name in used}
            self.by_role[role] = LinkQueue(role)
        return self.by_role[role]

    def neighbour(self, hop: Hop) -> NeighbourQueue:
        """Return the queue for the first link of a path."""
        queue = self._neighbours.get((hop.link, hop.peer))
        if queue is None:
            used = {(row.link, row.peer) for row in self._hops.values()}
            self._neighbours = {key: other for key, other in self._neighbours.items() if other.waiting or key in used}
            queue = NeighbourQueue(self.link(hop.link), hop.peer)
            queue.is_congested = TOPIC in self.congested_lanes(hop)
            self._neighbours[hop.link, hop.peer] = queue
        return queue

    def find_neighbour(self, link: Role, peer: str) -> NeighbourQueue | None:
        return self._neighbours.get((link, peer))

    def neighbours(self) -> Collection[NeighbourQueue]:
        return self._neighbours.values()

    def mark_dirty(self, link: LinkQueue) -> None:
        if not link.is_dirty:
            link.is_dirty = True
            self.dirty.append(link)

    def send_first(self, hop: Hop, forwards: list[bytes]) -> None:
        """Queue FORWARDs for the first link of a path, ahead of all frames that are not packed yet."""
        link = self.link(hop.link)
        link.held += forwards
        self.mark_dirty(link)

    def congested_lanes(self, hop: Hop) -> Collection[int]:
        return self.congested.get((hop.link, hop.peer), ())

    def set_congested(self, link: Role, peer: str, lane: int, *, is_congested: bool) -> None:
        lanes = self.congested.setdefault((link, peer), set())
        if is_congested:
            lanes.add(lane)
        else:
            lanes.discard(lane)
        if not lanes:
            del self.congested[link, peer]
