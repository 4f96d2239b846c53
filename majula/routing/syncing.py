"""Decides when the gateways know the subscriptions of a node that has become reachable (`Hop.is_syncing`).

The path to a node is known before its log has arrived. Until then, a gateway cannot tell a node without subscribers from one
whose subscriptions are under way. So the node is *syncing* until two things have happened, one after the other:

1. This router holds the node's log as far as it is known to reach.
2. The gateways have acknowledged `mesh.interest`. All nodes that are ready share one such acknowledgement.

The end of it corresponds to the End-of-RIB marker of BGP (RFC 4724), but is inferred from the offers of the neighbours.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from majula.routing.announcements import LINKS
from majula.routing.effects import AwaitAcknowledgement
from majula.routing.origins import Origins

# A log may never come, and a gateway may be held up. This is less than the time for which a new gateway keeps its publications.
MAX_SYNC_S: Final = 20.0
# One acknowledgement is awaited at a time, so one token is enough. Those of `MeshTables` begin at 1.
SYNC_TOKEN: Final = 0


class SyncingNodes:
    """The reachable nodes whose subscriptions the gateways may lack.

    Args:
        origins: the announcements of all nodes.
        is_caught_up: tells whether the neighbours have no more of a node's log than this router.
        is_subscribing: tells whether a node waits for the acknowledgement of its subscriptions.
    """

    def __init__(self, origins: Origins, *, is_caught_up: Callable[[str], bool], is_subscribing: Callable[[str], bool]) -> None:
        self._origins = origins
        self._is_caught_up = is_caught_up
        self._is_subscribing = is_subscribing
        self._began_at: dict[str, float] = {}
        # The nodes whose logs may have become complete.
        self._to_check: set[str] = set()
        # The nodes that the awaited acknowledgement covers. It is None while none is awaited.
        self._confirming: set[str] | None = None

    def __contains__(self, node: object) -> bool:
        return node in self._began_at

    def begin(self, node: str, now: float) -> None:
        """A node has become reachable, or has restarted."""
        self.end(node)
        self._began_at[node] = now
        self._to_check.add(node)

    def end(self, node: str) -> None:
        """A node is synchronized, overdue or unreachable."""
        self._began_at.pop(node, None)
        self._to_check.discard(node)
        if self._confirming is not None:
            self._confirming.discard(node)

    def note_progress(self, node: str) -> None:
        """A part of a node's log, or an offer of it, has arrived."""
        if node in self._began_at:
            self._to_check.add(node)

    def tables_opened(self, now: float) -> None:
        """Nothing could be acknowledged so far, so the time limit begins now."""
        self._began_at = dict.fromkeys(self._began_at, now)

    def check(self, now: float) -> list[str]:
        """Look at all logs again, because paths and neighbours change too. Returns the nodes that are overdue."""
        self._to_check.update(self._began_at)
        return [node for node, began_at in self._began_at.items() if now >= began_at + MAX_SYNC_S]

    def take_effects(self) -> list[AwaitAcknowledgement]:
        """Ask for an acknowledgement if logs have become complete, and none is awaited."""
        if not self._to_check or self._confirming is not None:
            return []
        ready = set(filter(self._has_log, self._to_check))
        self._to_check.clear()
        if not ready:
            return []
        self._confirming = ready
        return [AwaitAcknowledgement("mesh.interest", SYNC_TOKEN)]

    def acknowledged(self) -> list[str]:
        """The gateways have acknowledged. Returns the nodes that are synchronized."""
        nodes = sorted(self._confirming or ())
        self._confirming = None
        return nodes

    def unacknowledged(self) -> None:
        """The gateways have not acknowledged in time. They are asked again after the next `check`."""
        self._confirming = None

    def _has_log(self, node: str) -> bool:
        origin = self._origins.get(node)
        assert origin is not None
        epoch, _ = origin.position(LINKS)
        if origin.log_epoch != epoch or origin.lacks_beginning:
            return False
        # A log without a floor still lacks some table. That is not `interest` if the node wants it acknowledged.
        if not origin.log_floor and not self._is_subscribing(node):
            return False
        # A neighbour at which the node had expired too passes the log on while it gets it, and does not say how long it is.
        former_epoch, former_top = origin.expired_state
        if former_epoch == epoch and origin.log_top < former_top:
            return False
        return self._is_caught_up(node)
