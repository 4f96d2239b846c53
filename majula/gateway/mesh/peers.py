"""The other gateways, of this node and of other nodes, and the queues of frames for them.

    Peer                a gateway of this node; `RemoteGateway`: of another node
    LinkQueue           for one link actor: FORWARDs that it refused, and the queues with frames for it
    NeighbourQueue      publications to all nodes behind one neighbour, in the order in which they were published
    MeshRoute           a neighbour queue, and which of the nodes behind it get the publication
    PublicationCounts   how many messages were published to each node, so that losses are noticed

Publications to other nodes wait in neighbour queues, all other frames in the outbox of a peer.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container
from math import inf

import msgspec

from majula.gateway.mesh.window import Window
from majula.gateway.outbox import Outbox
from majula.gateway.overflow import BULK_BYTES, LARGE_CALL_BYTES
from majula.gateway.settings import GatewayLimits
from majula.messages.base import Role
from majula.tables.mesh import far_role
from majula.wire.frames import encode_frame
from majula.wire.mesh import BULK, INTERACTIVE, Mark

# A gateway stands for many clients and reads as fast as it can: its queue has four times the size of a client's.
_PEER_QUEUE_FACTOR = 4
_MARK_S, _METERED_MARK_S = 1.0, 60.0
# Unreachable nodes whose totals are kept. The oldest is forgotten.
_NODES_AWAY = 16_384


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
        self._is_congested = self._is_bulk_congested = False
        self.result_limit_bytes = self._open_limit_bytes = min(self.result_limit_bytes, BULK_BYTES)

    def congest(self, lanes: Collection[int]) -> None:
        """Record which lanes to the next hop are congested now."""
        self._is_congested = self.is_full = INTERACTIVE in lanes
        self._is_bulk_congested = BULK in lanes
        self.admit_results()

    def admit_results(self) -> None:
        """Let new results into the queue only while the interactive lane takes them. Call it when its window has changed."""
        self.result_limit_bytes = self._open_limit_bytes if self._may_leave(0) else 0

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

    __slots__ = ("far_outbox", "gateway", "last_resent", "life", "move", "publications_from", "rest")

    def __init__(
        self, node: str, gateway: Role, incarnation: int, *, life: int, rest: bytes, limits: GatewayLimits, now: float
    ) -> None:
        super().__init__(far_role(node, gateway), incarnation, limits=limits, now=now)
        self.node = node
        self.gateway = gateway
        self.life = life
        self.rest = rest
        self.outbox = self.far_outbox = RemoteOutbox(peer_limits(limits), now)
        """One queue; `far_outbox` has its exact type."""
        self.move = self.last_resent = 0
        """The numbers of the newest MOVED to it, and of the newest FORWARD that it was sent twice."""
        self.publications_from = 0
        """Publications up to this number went to another gateway of its node, so they are never sent again."""


class LinkQueue:
    """What waits for one link actor. `held`: FORWARDs that it refused; they go first. `remotes`, `queues`: those with frames for
    it."""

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
    """Publications to one neighbour. `waiting`: in order, each with its route. `is_congested`: the link's queue for this
    neighbour is full enough, so the publications wait here. `large_bytes`: of one frame that does not count in the limit.
    `has_copies`: copies of earlier publications go first."""

    __slots__ = ("bytes", "has_copies", "is_congested", "large_bytes", "link", "peer", "waiting", "was_slow")

    def __init__(self, link: LinkQueue, peer: str) -> None:
        self.link = link
        self.peer = peer
        self.waiting: list[tuple[MeshRoute, bytes]] = []
        self.bytes = self.large_bytes = 0
        self.is_congested = self.has_copies = False
        self.was_slow = False  # the log has named it


class MeshRoute:
    """A route through a neighbour queue to some nodes. `uncounted`: messages that no MARK has counted. `is_new`: a MARK goes
    first. `queue`: None if the nodes cannot be reached; then their messages are only counted. `knows_after`: the nodes
    understand AFTER."""

    __slots__ = ("destinations", "is_new", "knows_after", "queue", "rest", "uncounted")

    def __init__(self, queue: NeighbourQueue | None, destinations: tuple[str, ...], rest: bytes, *, knows_after: bool) -> None:
        self.knows_after = knows_after
        self.queue = queue
        self.destinations = destinations
        self.rest = rest
        self.uncounted = 0
        self.is_new = True


class PublicationCounts:
    """Counts the messages that this gateway publishes to each other node, so that the node can tell its subscribers how many were
    lost.

    A publication can be lost between nodes: a queue is full, a link breaks, no path is known. Therefore each node is told once a
    second how many messages it was sent (MARK). The MARK follows the last of them, precedes the first message on a new route, and
    is repeated after the path has lost a link. A node that got fewer tells its subscribers.

    While a node cannot be reached, messages for it are counted as long as the router remembers its subscriptions.

    Args:
        is_metered: a MARK is worth no packet of its own. It goes with the next message, or alone after a minute.
    """

    def __init__(self, *, is_metered: bool = False) -> None:
        self._is_metered = is_metered
        self._postponed: dict[str, float] = {}  # node -> when its MARK goes alone
        self.mark_at = inf
        """When to call `take_due`; inf: never."""
        self._totals: dict[str, int] = {}  # by node, without the uncounted messages of the routes
        self._uncounted: dict[MeshRoute, None] = {}
        self._unmarked: dict[MeshRoute, None] = {}  # with messages since the last `take_due`
        self._lost: set[str] = set()  # nodes whose path has lost a link since their last MARK

    def add(self, route: MeshRoute, now: float) -> None:
        """This route has got its first message since the last call of `add_totals`."""
        self._uncounted[route] = self._unmarked[route] = None
        self.mark_at = min(self.mark_at, now + _MARK_S)

    def add_totals(self) -> None:
        """Add the published messages to the totals of the nodes."""
        for route in self._uncounted:
            for node in route.destinations:
                self._totals[node] = self._totals.get(node, 0) + route.uncounted
            route.uncounted = 0
        self._uncounted.clear()

    def path_lost(self, node: str, now: float) -> None:
        """The path to this node has lost a link, and the last MARK with it. Perhaps nothing more is published."""
        if self._totals.get(node):
            self._lost.add(node)
            self.mark_at = min(self.mark_at, now + _MARK_S)

    def node_gone(self, node: str, reachable: Container[str], count: int) -> None:
        """This node cannot be reached any more. Keep its total until it is back. reachable, count: the other nodes."""
        self._totals[node] = self._totals.pop(node, 0)
        if len(self._totals) > _NODES_AWAY + count:
            del self._totals[next(known for known in self._totals if known not in reachable)]

    def take_due(self, now: float) -> set[str]:
        """The nodes that get a MARK now."""
        if now < self.mark_at:
            return set()
        nodes, self._lost = self._lost, set()
        for route in self._unmarked:
            if self._is_metered:
                route.is_new = True
                for node in route.destinations:
                    self._postponed.setdefault(node, now + _METERED_MARK_S)
            else:
                nodes.update(route.destinations)
        self._unmarked.clear()
        nodes.update(node for node, due_at in self._postponed.items() if now >= due_at)
        self._postponed = {node: due_at for node, due_at in self._postponed.items() if node not in nodes}
        self.mark_at = min(self._postponed.values(), default=inf)
        self.add_totals()
        return nodes

    def mark(self, destinations: tuple[str, ...]) -> bytes:
        """The MARK frame for these nodes."""
        for node in destinations if self._postponed else ():
            self._postponed.pop(node, None)
        return encode_frame(Mark({node: self._totals.get(node, 0) for node in destinations}))
