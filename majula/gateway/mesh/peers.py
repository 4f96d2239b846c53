"""The other gateways, of this node and of other nodes, and the queues of frames for them.

    Peer                another gateway of this node
    RemoteGateway       a gateway of another node
    LinkQueue           the FORWARDs that one link actor has refused, and the queues with frames for it
    NeighbourQueue      publications to all nodes behind one neighbour, in the order in which they were published
    MeshRoute           a neighbour queue, and which of the nodes behind it get the publication
    LinkQueues          all link queues and neighbour queues of a gateway

Publications to other nodes wait in neighbour queues. All other frames wait in the outbox of a peer.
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

# These are the indexes of `RemoteOutbox.windows`. The last bit of a PING's number is the index of its window.
INTERACTIVE_WINDOW = 0
BULK_WINDOW = 1

RUN_BYTES = 1 << 16
"""The size of a FORWARD's body. A larger one would delay urgent frames on a slow link, and a smaller one costs more headers."""
# A gateway stands for many clients, and reads as fast as it can. So its queue has four times the size of a client's.
_PEER_QUEUE_FACTOR = 4


class Peer:
    """Another gateway. A restarted one is a new `Peer`.

    Like `Session`, it has `outbox`, `is_open`, `is_dirty` and `write_now`, because both can be the endpoint of a call.

    Args:
        role: `gateway:<port>`.
        incarnation: which start of the role this is.

    Attributes:
        node: the gateway's node. It is empty for a gateway of this node.
        was_slow: its first dropped publication has been reported.
        held: the frames that the gateway's actor has refused. They go first when it is writable again.
    """

    __slots__ = ("held", "incarnation", "is_dirty", "is_open", "node", "outbox", "role", "was_slow", "write_now")

    def __init__(self, role: Role, incarnation: int, *, limits: GatewayLimits, now: float) -> None:
        self.role = role
        self.incarnation = incarnation
        self.node = ""
        self.outbox = Outbox(peer_limits(limits), now)
        self.is_open = True
        self.is_dirty = False
        self.was_slow = False
        self.write_now: Callable[[bytes], bool] | None = None
        self.held: list[bytes] = []


def peer_limits(limits: GatewayLimits) -> GatewayLimits:
    """Return the limits of the queue for a gateway, given those for a client."""
    return msgspec.structs.replace(
        limits, queue_bytes=limits.queue_bytes * _PEER_QUEUE_FACTOR, queue_messages=limits.queue_messages * _PEER_QUEUE_FACTOR
    )


class RemoteOutbox(Outbox):
    """The queue for a gateway of another node, which applies the backpressure of the path.

    While a lane to the next hop is congested, the queue takes only control frames for that lane. A frame in its overflow waits
    until its lane is not congested, and that lane's window is open.

    Attributes:
        windows: the windows of the interactive lane and of the bulk lane, in this order.
        unchecked_bytes: the bytes that were sent since the windows were last checked.
        is_paused: a full link has returned a result, so the overflow waits for a moment.
    """

    __slots__ = ("_is_bulk_congested", "_is_congested", "_open_limit_bytes", "is_paused", "unchecked_bytes", "windows")

    def __init__(self, limits: GatewayLimits, now: float) -> None:
        super().__init__(limits, now)
        self.windows = (Window(), Window())
        self.unchecked_bytes = BULK_BYTES  # So the first frame is followed by a check.
        self.is_paused = False
        self._is_congested = False
        self._is_bulk_congested = False

        # A result for the bulk lane always goes through the overflow, where it waits for that lane.
        self._open_limit_bytes = min(self.result_limit_bytes, BULK_BYTES)
        self.result_limit_bytes = self._open_limit_bytes

    def set_congested_lanes(self, lanes: Collection[int]) -> None:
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
        """Return whether a call of this size may be put into the queue now."""
        if size < LARGE_CALL_BYTES:
            # A short call cannot wait in the overflow. It would be refused if it depended on the window, or on the calls there.
            return self._has_room(size)
        if not self._may_leave(size):
            return False

        # The queued frames will be sent first, so they count against the window too.
        index = BULK_WINDOW if size > BULK_BYTES else INTERACTIVE_WINDOW
        return self.windows[index].accepts(self.bytes) and super().fits(size)

    def take(self, limit_bytes: int, now: float) -> list[bytes]:
        taken = super().take(limit_bytes, now)
        if self._is_congested:
            self.is_full = True  # `Outbox.take` reopens a queue that has drained, but the lane still takes nothing new.
        return taken

    def _may_leave(self, size: int) -> bool:
        """Return whether the lane for a frame of this size takes another frame now."""
        if size > BULK_BYTES:
            is_congested = self._is_bulk_congested
            window = self.windows[BULK_WINDOW]
        else:
            is_congested = self._is_congested
            window = self.windows[INTERACTIVE_WINDOW]
        return not is_congested and not self.is_paused and window.accepts()


class RemoteGateway(Peer):
    """A gateway of another node, in one of its lives.

    Args:
        node, gateway: its node, and its role there. An empty role stands for the node's ingress gateway.
        life: the gateway's life, as its FORWARDs name it.
        rest: the constant part of the header of FORWARDs to it.

    Attributes:
        remote_outbox: the same queue as `outbox`, with its exact type.
        move: the number of the newest MOVED to this gateway.
        last_resent: the number of the newest FORWARD that was retransmitted to it.
    """

    __slots__ = ("clock", "gateway", "last_resent", "life", "move", "remote_outbox", "rest")

    def __init__(
        self, node: str, gateway: Role, incarnation: int, *, life: int, rest: bytes, limits: GatewayLimits, now: float
    ) -> None:
        super().__init__(far_role(node, gateway), incarnation, limits=limits, now=now)
        self.node = node
        self.gateway = gateway
        self.life = life
        self.clock = RemoteClock()
        self.rest = rest
        self.remote_outbox = RemoteOutbox(peer_limits(limits), now)
        self.outbox = self.remote_outbox
        self.move = 0
        self.last_resent = 0


class LinkQueue:
    """The frames that wait for one link actor.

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
        is_congested: the link applies backpressure to the publications for this neighbour.
        has_copies: copies of earlier publications must be sent before those in `waiting`.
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
        """Empty the queue, and return its frames."""
        waiting = self.waiting
        self.waiting = []
        self.bytes = 0
        self.large_bytes = 0
        return waiting


class MeshRoute:
    """A route through a neighbour's queue to some nodes.

    Args:
        queue: the neighbour's queue. It is None if the nodes cannot be reached, and their messages are only counted then.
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


def common_nodes(destinations: tuple[str, ...], nodes: Collection[str]) -> list[str]:
    """Return those of a route's destinations that are among these nodes. The cost is that of the smaller of the two."""
    if len(destinations) <= len(nodes):
        return [node for node in destinations if node in nodes]
    # The destinations are sorted, so a binary search finds each node.
    return [node for node in nodes if destinations[bisect_right(destinations, node) - 1] == node]


class LinkQueues:
    """The queues of all links and neighbours.

    A queue is created at its first use. At that moment, the empty queues that no path uses any longer are removed.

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
        """Return the queue of a link actor."""
        if role not in self.by_role:
            self._remove_unused_links()
            self.by_role[role] = LinkQueue(role)
        return self.by_role[role]

    def _remove_unused_links(self) -> None:
        used = {hop.link for hop in self._hops.values()}
        # A neighbour queue refers to its link queue. If that were replaced, the link would never be offered its publications.
        used.update(role for role, _ in self._neighbours)
        self.by_role = {role: link for role, link in self.by_role.items() if link.has_waiting() or role in used}

    def neighbour(self, hop: Hop) -> NeighbourQueue:
        """Return the queue for the first link of a path."""
        queue = self._neighbours.get((hop.link, hop.peer))
        if queue is None:
            self._remove_unused_neighbours()
            queue = NeighbourQueue(self.link(hop.link), hop.peer)
            # The link may have reported its congestion before this queue existed.
            queue.is_congested = TOPIC in self.congested_lanes(hop)
            self._neighbours[hop.link, hop.peer] = queue
        return queue

    def _remove_unused_neighbours(self) -> None:
        used = {(hop.link, hop.peer) for hop in self._hops.values()}
        self._neighbours = {key: queue for key, queue in self._neighbours.items() if queue.waiting or key in used}

    def find_neighbour(self, link: Role, peer: str) -> NeighbourQueue | None:
        """Return the queue for a neighbour if it exists, without creating it."""
        return self._neighbours.get((link, peer))

    def neighbours(self) -> Collection[NeighbourQueue]:
        return self._neighbours.values()

    def mark_dirty(self, link: LinkQueue) -> None:
        """Note that a link has got frames in this loop turn."""
        if not link.is_dirty:
            link.is_dirty = True
            self.dirty.append(link)

    def send_first(self, hop: Hop, forwards: list[bytes]) -> None:
        """Queue FORWARDs for the first link of a path, ahead of all frames that are not packed yet."""
        link = self.link(hop.link)
        link.held += forwards
        self.mark_dirty(link)

    def congested_lanes(self, hop: Hop) -> Collection[int]:
        """Return the lanes that are congested on the first link of a path."""
        return self.congested.get((hop.link, hop.peer), ())

    def set_congested(self, link: Role, peer: str, lane: int, *, is_congested: bool) -> None:
        """Record whether a lane to a neighbour is congested. Only neighbours with a congested lane have an entry."""
        lanes = self.congested.setdefault((link, peer), set())
        if is_congested:
            lanes.add(lane)
        else:
            lanes.discard(lane)
        if not lanes:
            del self.congested[link, peer]
