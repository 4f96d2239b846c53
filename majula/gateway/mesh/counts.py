"""Counts the messages that a gateway publishes to each other node, so that the node can tell its subscribers how many were lost.

A publication can be lost between nodes because a queue is full, or because no path is known for too long. So a MARK tells each
node how many messages it was sent in all. A MARK precedes the first message on a new route, follows the last message within a
second, and is sent after each outage. A node that has received fewer messages tells its subscribers.
"""

from __future__ import annotations

from math import inf

from majula.gateway.mesh.peers import MeshRoute
from majula.wire.frames import encode_frame
from majula.wire.mesh import Mark

_MARK_S = 1.0
_METERED_MARK_S = 60.0


class PublicationCounts:
    """The counts of one gateway.

    Args:
        is_metered: this node pays for each byte. So a MARK goes with the next message, or alone after a minute.

    Attributes:
        mark_at: when to call `take_due`.
    """

    def __init__(self, *, is_metered: bool = False) -> None:
        self.mark_at = inf
        self._is_metered = is_metered

        # A publication only adds to `MeshRoute.uncounted`, so that its cost does not grow with the nodes of the route.
        self._totals: dict[str, int] = {}
        self._uncounted: dict[MeshRoute, None] = {}
        # The part of each total that was meant for former ingress gateways of the node.
        self._earlier: dict[str, int] = {}

        # The routes that have had messages since the last `take_due`, and the nodes whose last MARK may be lost.
        self._unmarked: dict[MeshRoute, None] = {}
        self._repeats: set[str] = set()
        # On a metered node, this says for each destination when its MARK stops waiting for a message.
        self._postponed: dict[str, float] = {}

    def add(self, route: MeshRoute, now: float) -> None:
        """Note that this route has got its first message since the last call of `update_totals`."""
        self._uncounted[route] = None
        self._unmarked[route] = None
        self.mark_at = min(self.mark_at, now + _MARK_S)

    def update_totals(self) -> None:
        """Add the messages of the routes to the totals of their nodes."""
        for route in self._uncounted:
            for node in route.destinations:
                self._totals[node] = self._totals.get(node, 0) + route.uncounted
            route.uncounted = 0
        self._uncounted.clear()

    def total(self, node: str) -> int:
        """Return how many messages were ever published to a node."""
        self.update_totals()
        return self._totals.get(node, 0)

    def earlier(self, node: str) -> int:
        """Return how many of those were meant for former ingress gateways of the node."""
        return self._earlier.get(node, 0)

    def ingress_replaced(self, node: str) -> None:
        """Note that the node has a new ingress gateway. That gateway must not report the messages so far as lost."""
        self._earlier[node] = self.total(node)

    def repeat_mark(self, node: str, now: float) -> None:
        """Send a MARK to this node soon, even if nothing more is published. The last one may be lost."""
        if self.total(node):
            self._repeats.add(node)
            self.mark_at = min(self.mark_at, now + _MARK_S)

    def forget(self, node: str) -> None:
        """Drop the counts of a node."""
        # Messages that are still counted in a route would bring the node back at the next update.
        self.update_totals()
        self._totals.pop(node, None)
        self._earlier.pop(node, None)

    def take_due(self, now: float) -> set[str]:
        """Return the nodes that get a MARK now."""
        if now < self.mark_at:
            return set()

        nodes = self._repeats
        self._repeats = set()
        for route in self._unmarked:
            if self._is_metered:
                route.needs_mark = True
                for node in route.destinations:
                    self._postponed.setdefault(node, now + _METERED_MARK_S)
            else:
                nodes.update(route.destinations)
        self._unmarked.clear()

        nodes.update(node for node, due_at in self._postponed.items() if now >= due_at)
        self._postponed = {node: due_at for node, due_at in self._postponed.items() if node not in nodes}
        self.mark_at = min(self._postponed.values(), default=inf)

        # A route calls `add` only if it has no uncounted messages. Without this, its next message would plan no MARK.
        self.update_totals()
        return nodes

    def take_mark(self, destinations: tuple[str, ...]) -> bytes:
        """Return the MARK frame for these nodes."""
        self.update_totals()
        if self._postponed:
            # This MARK makes the postponed ones needless.
            for node in destinations:
                self._postponed.pop(node, None)
        return encode_frame(Mark({node: self._totals.get(node, 0) for node in destinations}))
