"""The first seconds of a router: when it begins to announce, opens its tables, and declares its own tables complete.

If only the router has restarted, the gateways, the links and other nodes still use what its predecessor has published. The new
router replaces that in three steps, each when it knows enough, or else at a time limit:

    its links have reported their peers        it begins to announce
    it has synchronized with its neighbours    it opens the forwarding table and the tables `mesh.X`
    all tables `node.X` have arrived           other nodes drop the entries of earlier starts

The router of a node that has just started announces from the beginning. A router is *young* until all three steps are done.
"""

from __future__ import annotations

from typing import Final

from majula.hangs import MAX_EXCUSED_S
from majula.routing.announcer import Announcer
from majula.routing.effects import AwaitAcknowledgement, Effect, OpenInterest, OpenTables
from majula.routing.flooding import Flooding
from majula.routing.forwarding import FORWARDING
from majula.routing.neighbours import Neighbours
from majula.routing.paths import Topology
from majula.tables.gathering import GATHER_S

# A restarted router is silent until its links have reported their peers, which takes some milliseconds. A link that is
# held up takes longer, and still has its connections.
SILENT_S: Final = 0.05
SILENT_AT_LAST_S: Final = 2.0 + MAX_EXCUSED_S
# The tables open no sooner than the first time after the silence, and no later than the second.
OPEN_SOON_S: Final = 0.3
OPEN_AT_LAST_S: Final = 3.0
# Both steps wait up to this age while a restarted router has a backlog: its predecessor's tables are better than half of its own.
CATCH_UP_S: Final = 15.0
# After this time, other nodes drop what an earlier start has announced, even if a table is missing here. A restarted router
# waits for a role that is held up, because the clients of that role's table are still there.
COMPLETE_AT_LAST_S: Final = 5.0
RESTARTED_COMPLETE_AT_LAST_S: Final = COMPLETE_AT_LAST_S + GATHER_S

# The token for the acknowledgement of a restarted router's first forwarding table. No other token is negative.
FIRST_ROWS_TOKEN: Final = -1


class Startup:
    """How far the start of a router has come. `is_restarted` is true if only the router has restarted, not the node."""

    def __init__(
        self,
        announcer: Announcer,
        neighbours: Neighbours,
        flooding: Flooding,
        topology: Topology,
        *,
        is_restarted: bool,
        now: float,
    ) -> None:
        self._announcer = announcer
        self._neighbours = neighbours
        self._flooding = flooding
        self._topology = topology
        self._is_restarted = is_restarted
        self._began_at = now
        # How long this router has waited for its links.
        self._silent_s = 0.0

        self.is_open = False
        """Whether the tables are open."""
        self.is_mesh_known = not is_restarted
        """Whether the router knows which nodes are reachable. A restarted one does not, until its tables are open."""

    @property
    def is_young(self) -> bool:
        """Whether a step is still to come."""
        return self._announcer.is_silent or not self.is_open or not self._announcer.is_complete

    def advance(self, now: float, *, has_backlog: bool) -> bool:
        """End the silence if it is time, and return whether the caller must now `open_tables`."""
        age_s = now - self._began_at
        if self._is_restarted and has_backlog and age_s < CATCH_UP_S:
            return False

        if self._announcer.is_silent:
            knows_links = age_s >= SILENT_S and self._neighbours.has_heard()
            if not knows_links and age_s < SILENT_AT_LAST_S:
                self._silent_s = age_s
                return False
            self._announcer.start_announcing(now)

        if self.is_open:
            return False
        # The time to synchronize begins when the neighbours are known.
        synchronizing_s = age_s - self._silent_s
        if synchronizing_s >= OPEN_AT_LAST_S:
            return True
        return synchronizing_s >= OPEN_SOON_S and self._has_learnt_mesh()

    def _has_learnt_mesh(self) -> bool:
        if not self._flooding.is_synchronized():
            return False
        # A neighbour whose router has restarted too offers nothing at first. Opening then would take the nodes behind it
        # out of the predecessor's tables.
        return not self._is_restarted or self._topology.knows_all_ends()

    def open_tables(self) -> list[Effect]:
        """Return the effects that open the tables. After `FIRST_ROWS_TOKEN`, the caller must still open `mesh.interest`."""
        self.is_open = True
        self.is_mesh_known = True
        if self._is_restarted:
            # A gateway remembers the subscriptions that this router lacks only if it knows first that their node is cut off.
            return [OpenTables(), AwaitAcknowledgement(FORWARDING, FIRST_ROWS_TOKEN)]
        return [OpenTables(), OpenInterest()]

    def complete_state(self, now: float) -> None:
        """Declare this node's tables complete if all have arrived, or if the wait for them is over."""
        timeout_s = RESTARTED_COMPLETE_AT_LAST_S if self._is_restarted else COMPLETE_AT_LAST_S
        self._announcer.complete_state(now, is_late=now - self._began_at >= timeout_s)
