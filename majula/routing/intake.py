"""What a router does with the announcements that its neighbours bring.

`origins` decides whether an announcement is accepted. This module passes each verdict to those whom it concerns:

    accepted                 `flooding` passes it on; LINKS and LOAD go to `reach`, and STATE to `mesh_tables`
    behind a gap             `flooding` requests what is missing
    refused                  `refusals` reports it, and a neighbour that forges signatures is disconnected
    with this node's id      `announcer` overtakes it, or raises an alarm

It also notices when the LINKS of a neighbour are of another start than the connection to it.
"""

from __future__ import annotations

from typing import Final

from majula import roles
from majula.identity.verdicts import Introduction
from majula.messages.link import Seen
from majula.routing.announcements import LINKS, LOAD, STATE, Announcement, Key, Position
from majula.routing.announcer import Announcer
from majula.routing.effects import Effect, SendToRole
from majula.routing.flooding import Flooding
from majula.routing.mesh_tables import MeshTables
from majula.routing.neighbours import Neighbours
from majula.routing.origins import NotAccepted, Origins, Verdict
from majula.routing.partners import Partners
from majula.routing.reach import Reach
from majula.routing.refusals import Refusals
from majula.routing.syncing import SyncingNodes

# A neighbour is disconnected if another start has announced in its place for this time. A restored node overtakes the
# announcements of its former start within a few round trips.
OTHER_START_S: Final = 3.0


class Intake:
    """The way of an announcement into the parts of one router. The public methods return their effects, in order."""

    def __init__(
        self,
        *,
        origins: Origins,
        flooding: Flooding,
        neighbours: Neighbours,
        announcer: Announcer,
        reach: Reach,
        tables: MeshTables,
        syncing: SyncingNodes,
        partners: Partners,
    ) -> None:
        self._origins = origins
        self._flooding = flooding
        self._neighbours = neighbours
        self._announcer = announcer
        self._reach = reach
        self._tables = tables
        self._syncing = syncing
        self._partners = partners
        self._refusals = Refusals()
        # The neighbours in whose place another start announces, and since when.
        self._other_start_since: dict[str, float] = {}

    def received(self, peer: str, body: bytes, now: float) -> list[Effect]:
        """Take a message of a neighbour's router."""
        effects: list[Effect] = []
        # If the neighbour's link was closed for wrong signatures, messages that were under way are ignored too.
        if self._refusals.is_spent(peer, now):
            return effects
        batch = self._flooding.received(peer, body, now)
        if batch is None:
            return effects

        held_by_peer: list[tuple[Key, Position]] = []
        is_complete = True
        for blob in batch.blobs:
            verdict = self._origins.take(blob, now, starts=batch.starts)
            effects += self._follow_verdict(verdict, peer, blob, now)
            if isinstance(verdict, NotAccepted) and verdict.why in ("gap", "refused"):
                is_complete = False
            announcement = verdict.announcement
            if announcement is not None:
                held_by_peer.append((announcement.key, announcement.position))
        self._flooding.batch_processed(peer, batch, held_by_peer, now, is_complete=is_complete)

        for node, _, _, _ in batch.offers:
            self._syncing.note_progress(node)
        if self._refusals.is_spent(peer, now):
            effects += self._neighbours.close(peer, "forged")
        return effects

    def take_delayed(self, now: float) -> list[Effect]:
        """Take the LINKS that have waited long enough, after their node had changed its links too often."""
        effects: list[Effect] = []
        for blob in self._origins.take_delayed(now):
            verdict = self._origins.take(blob, now)
            effects += self._follow_verdict(verdict, "", blob, now)
        return effects

    def _follow_verdict(self, verdict: Verdict, peer: str, blob: bytes, now: float) -> list[Effect]:
        """Act on the verdict about an announcement. `peer` has brought it, and is empty if that is no longer known."""
        effects: list[Effect] = []
        # Logs may have been evicted to make room for this announcement.
        for node in self._origins.take_evicted():
            effects += self._tables.evict(node, is_reached=node in self._reach.rows)
            effects += self._refusals.evicted(node, now)

        if isinstance(verdict, NotAccepted):
            if verdict.why == "own" and verdict.announcement is not None:
                effects += self._own_id_received(peer, verdict.announcement, blob, now)
            elif verdict.why == "gap" and verdict.announcement is not None:
                self._flooding.note_gap(verdict.announcement.key)
            elif verdict.why == "refused":
                effects += self._refusals.refused(peer, verdict, now)
            return effects

        announcement = verdict.announcement
        self._flooding.stored(announcement.key, now, of=peer, is_urgent=bool(announcement.asks), is_routine=verdict.is_routine)
        if announcement.stream == LINKS:
            effects += self._links_accepted(announcement.origin, now)
        elif announcement.stream == STATE:
            effects += self._state_accepted(announcement)
        elif announcement.origin in self._reach.rows:
            effects += self._reach.row(announcement.origin)  # The row has the node's load.
        return effects

    def _own_id_received(self, peer: str, announcement: Announcement, blob: bytes, now: float) -> list[Effect]:
        """Find out whether an announcement with this node's id is of an earlier start, or of another node."""
        self._flooding.request_done(announcement.key)
        if self._refusals.is_spent(peer, now, is_own=True):
            return []
        is_ours = self._announcer.has_signed(blob)
        if not is_ours:
            self._refusals.forged(peer, now, is_own=True)
            is_ours = self._origins.is_of_predecessor(announcement, blob)
        return [*self._announcer.own_id_heard(announcement, now, is_ours=is_ours)]

    def _state_accepted(self, announcement: Announcement) -> list[Effect]:
        self._syncing.note_progress(announcement.origin)
        changes = self._tables.take(announcement, is_reached=announcement.origin in self._reach.rows)
        if changes is None:
            self._origins.refusals["unsound"] += 1
            return []
        return [*changes]

    def _links_accepted(self, node: str, now: float) -> list[Effect]:
        origin = self._origins.get(node)
        assert origin is not None and origin.introduction is not None and origin.links is not None
        effects = self._introduced(node, origin.introduction, now)

        takes_no_part_in_elections = origin.links.is_metered or node == self._neighbours.public_node
        self._partners.set_excluded(node, is_excluded=takes_no_part_in_elections)

        _, state_sequence = origin.position(STATE)
        if not state_sequence:
            self._tables.lacks_state(node)
        # A router that has announced no load in this epoch has just started, and needs a fresh report of this node.
        links_epoch, _ = origin.position(LINKS)
        load_epoch, _ = origin.position(LOAD)
        if load_epoch != links_epoch:
            self._announcer.welcome(now)

        # This compares the new links with the topology, so it comes before `announced` updates that.
        effects += self._neighbours.check_lost(node, origin.links, self._reach.topology)
        self._compare_starts(node, origin.introduction, now)
        self._reach.announced(node, now)
        if node in self._reach.rows:
            effects += self._reach.row(node)
            self._flooding.revive(self._reach.topology.adjacencies(node), now)
        return effects

    def _introduced(self, node: str, introduction: Introduction, now: float) -> list[Effect]:
        """Report the key of a node if it is new, and drop what is held of a former start of that node."""
        effects: list[Effect] = []
        if introduction.is_new:
            connection = self._neighbours.get(node)
            address = connection.up.address if connection is not None else ""
            effects.append(SendToRole(roles.IDENTITY, Seen(node, introduction.key, address)))

        is_reached = node in self._reach.rows
        removals = self._tables.introduced(node, introduction.boot_epoch, is_reached=is_reached)
        if removals is None:
            return effects  # This start is known already.
        effects += removals
        self._announcer.gone(node)
        self._reach.topology.ended(node)
        if is_reached:
            self._syncing.begin(node, now)
        return effects

    # --- neighbours whose LINKS are of another start than their connection

    def connection_changed(self, peer: str) -> None:
        """Note that the link to a neighbour has begun, ended or was replaced."""
        self._other_start_since.pop(peer, None)
        if self._holds_former_start(peer):
            self._neighbours.restarted.add(peer)
        else:
            self._neighbours.restarted.discard(peer)

    def close_displaced(self, now: float) -> list[Effect]:
        """Disconnect the neighbours in whose place another start has announced for too long.

        Two machines were admitted at once, or during a partition. The closed one comes again, and is then held as a claimant.
        """
        effects: list[Effect] = []
        for peer, since in list(self._other_start_since.items()):
            if now >= since + OTHER_START_S:
                del self._other_start_since[peer]
                effects += self._neighbours.close(peer, "duplicate")
        return effects

    def _compare_starts(self, node: str, introduction: Introduction, now: float) -> None:
        """Compare the start that has just announced its links with the one that is connected, if any is."""
        connection = self._neighbours.get(node)
        is_other_start = False
        if connection is not None and connection.up.key == introduction.key:
            is_other_start = connection.up.boot_epoch != introduction.boot_epoch
        if is_other_start:
            self._other_start_since.setdefault(node, now)
        else:
            self._other_start_since.pop(node, None)

        # The link to a restarted neighbour was held back until these LINKS.
        if node in self._neighbours.restarted and not self._holds_former_start(node):
            self._neighbours.restarted.remove(node)
            self._announcer.links_changed(now)
            self._reach.linked(now)

    def _holds_former_start(self, peer: str) -> bool:
        """Whether the held LINKS of a neighbour are of an earlier start than the one that is connected."""
        connection = self._neighbours.get(peer)
        origin = self._origins.get(peer)
        if connection is None or origin is None or origin.introduction is None:
            return False
        return origin.introduction.boot_epoch < connection.up.boot_epoch
