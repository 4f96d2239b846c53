"""Tracks the nodes whose path is broken, or was broken a moment ago.

An *outage* of a node begins when its path stalls or loses a link, and ends when the path has worked for a few seconds. While the
node has no row in the forwarding table, it is *absent*. Publications for an absent node pass through three stages:

1. For `mesh.catch_up_s` plus `KEPT_S`, they are kept. The node gets them when it returns. A setting of 0 skips this stage.
2. For another minute, they are only counted. The node's subscribers are told how many they have missed.
3. From then on, the first one makes the outage *uncounted*. The subscribers are told that they have missed an unknown number.
"""

from __future__ import annotations

from math import inf
from typing import Final

from majula.gateway.mesh.kept import KEPT_S
from majula.gateway.settings import CATCH_UP_S
from majula.messages.base import Role
from majula.routing.forwarding import Hop
from majula.tables.mesh import split_far_role

MAX_ABSENT_NODES: Final = 10_000
"""This is the default of `mesh.max_nodes`, so that a server remembers its whole mesh when its own connection is cut."""
COUNTED_S: Final = 60.0
"""Counting ends, because a node that never returns must not cost the publishers anything."""
RECOVERY_S: Final = 5.0
"""The two ends learn at different moments that the path works. Within this time, both have begun to repair the outage."""


class Outage:
    """The outage of one node.

    Attributes:
        ends_at: when the outage is over. It is infinite until the path works.
        is_uncounted: the node may have missed publications that no MARK counts.
    """

    __slots__ = ("ends_at", "is_uncounted")

    def __init__(self) -> None:
        self.ends_at = inf
        self.is_uncounted = False


class Outages:
    """The outages that one gateway knows.

    Attributes:
        catch_up_s: the setting `mesh.catch_up_s`.
        absent_since: when each absent node has left. The longest absence comes first.
    """

    def __init__(self, catch_up_s: float) -> None:
        self.catch_up_s = catch_up_s
        self.absent_since: dict[str, float] = {}
        self._last_rows: dict[str, Hop] = {}  # of the absent nodes
        self._outages: dict[str, Outage] = {}

    def get(self, node: str, now: float) -> Outage | None:
        """Return the outage of a node, if it has one now."""
        outage = self._outages.get(node)
        if outage is not None and now >= outage.ends_at:
            del self._outages[node]
            return None
        return outage

    def begin(self, node: str, now: float) -> Outage:
        """Begin an outage, or cancel the end of the present one."""
        outage = self.get(node, now)
        if outage is None:
            outage = Outage()
            self._outages[node] = outage
        outage.ends_at = inf
        return outage

    def forget(self, node: str) -> None:
        self._outages.pop(node, None)

    def add_absent(self, node: str, last_row: Hop, now: float) -> None:
        """Note that a node has lost its row in the forwarding table."""
        self.begin(node, now)
        self.absent_since[node] = now
        self._last_rows[node] = last_row

    def take_absent(self, node: str) -> Hop:
        """End the absence of a node, and return the row that it had before."""
        del self.absent_since[node]
        return self._last_rows.pop(node)

    def last_row(self, node: str) -> Hop | None:
        """Return the row that a node had before it left, if it is absent."""
        return self._last_rows.get(node)

    def take_excess(self) -> list[str]:
        """If too many nodes are absent, forget those that have left first. Return the forgotten nodes."""
        forgotten = []
        while len(self.absent_since) > MAX_ABSENT_NODES:
            node = next(iter(self.absent_since))
            self.take_absent(node)
            self.forget(node)
            forgotten.append(node)
        return forgotten

    def kept_until(self, node: str) -> float:
        """Return until when publications are kept for an absent node."""
        if not self.catch_up_s:
            return self.absent_since[node]
        # After the network is back, a link needs some seconds to connect.
        return self.absent_since[node] + self.catch_up_s + KEPT_S

    def is_past_counting(self, node: str, now: float) -> bool:
        """Return whether a node has been absent for so long that its publications need not be counted."""
        return node in self.absent_since and now >= self.kept_until(node) + COUNTED_S

    def may_send_copies(self, node: str, now: float) -> bool:
        """Return whether an outage may still hold up the copies that this node has for us."""
        if node in self.absent_since:
            # The setting of that node decides, and it is not known here.
            return now < self.absent_since[node] + max(self.catch_up_s, CATCH_UP_S) + KEPT_S
        return self.get(node, now) is not None

    def may_return(self, gateway: Role, now: float) -> bool:
        """Return whether `NODE/gateway:PORT` is a gateway of an absent node that may still send copies."""
        node, role = split_far_role(gateway)
        last_row = self._last_rows.get(node)
        if last_row is None:
            return False
        return role in last_row.gateways and self.may_send_copies(node, now)
