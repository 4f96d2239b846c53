"""Flooding: announcements spread to every router of the mesh.

Each neighbour offers the positions of all announcements that it holds (`anti_entropy`). This node requests what it lacks,
each stream from one neighbour at a time. So a node that joins through several links receives the database once. Later
changes are pushed to every neighbour that is not known to have them.

A metered link is spared the *routine* announcements: figures of load, and costs if the neighbour has no other link to choose. So
is a spare link to a further server (`servers`).

Some parts of a log can still be missing: one in between, or its beginning, which only the node that wrote it can declare
obsolete. Such gaps are found within seconds, and requested again, from another neighbour if there is one.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from math import inf
from typing import Final

from majula.routing.announcements import LINKS, LOAD, NOWHERE, STATE, STREAMS, Key, Position
from majula.routing.anti_entropy import MAX_HAS, Batch, Greet, Session, decode
from majula.routing.origins import Origins

__all__ = ["Batch", "Flooding", "Greet"]

# A request without an answer goes to another neighbour after this time.
WANT_S: Final = 2.0
CHECK_S: Final = 1.0
# A neighbour that has sent a log without its beginning is asked again after this time. It may have received the beginning by
# then.
HOLE_S: Final = 30.0


class Flooding:
    """The sessions with all neighbours.

    Args:
        origins: the database of announcements.
        draw: returns a random number with so many bits; used to number sessions.
    """

    def __init__(self, origins: Origins, *, draw: Callable[[int], int]) -> None:
        self._origins = origins
        self._draw = draw
        self._sessions: dict[str, Session] = {}
        self._asked: dict[Key, tuple[str, float]] = {}
        self._gaps: set[Key] = set()
        self._givers: dict[str, dict[str, float]] = {}  # node -> neighbours that sent its log without the beginning -> when
        self._introducers: dict[str, str] = {}  # node without STATE here -> the neighbour that has just sent its LINKS
        self._check_at = inf
        self._due_at = inf  # no session is due earlier, so a message of one neighbour need not look at all the others
        self.unreadable = self.strays = 0
        self.spare_peers: Container[str] = ()
        """The neighbours that get routine announcements by way of the first server."""

    def connected(self, peer: str, now: float) -> None:
        """There is a new connection to this neighbour, which replaces an earlier one."""
        self._lost(peer)
        self._sessions[peer] = Session(self._origins, number=self._draw(52) + 1, now=now)
        self._note_deadline(self._sessions[peer])
        self._check_at = min(self._check_at, now + CHECK_S)

    def disconnected(self, peer: str) -> None:
        self._lost(peer)

    def session(self, peer: str) -> Session | None:
        return self._sessions.get(peer)

    def is_synchronized(self) -> bool:
        """Every neighbour has offered what it holds, and no request is open."""
        return not self._asked and all(session.has_offered for session in self._sessions.values())

    def is_caught_up(self, key: Key, peer: str) -> bool:
        """Whether this neighbour has offered what it holds, and none is known to have more of a stream."""
        session = self._sessions.get(peer)
        if session is None or not session.has_offered:
            return False
        return key not in self._asked and not session.may_have(key, self._origins.position(key))

    def stored(self, key: Key, now: float, *, of: str = "", is_urgent: bool = False, is_routine: bool = False) -> None:
        """A new announcement is in the database. It came from neighbour `of`, or, if that is empty, from this node. Send it to
        all others."""
        position = self._origins.position(key)
        if key[1] == STATE:
            if self._origins.lacks_beginning(key[0]):
                self._givers.setdefault(key[0], {})[of] = now
            else:
                self._givers.pop(key[0], None)
        elif key[1] == LINKS:
            for missing in self._missing_streams(key[0]):
                self.request_missing(missing, now)  # it may have been offered while the node was expired
            if of and self._origins.position((key[0], STATE)) == NOWHERE:
                self._introducers[key[0]] = of
            self._offer_spared_costs(key[0], now)
        asked = self._asked.get(key)
        if asked is not None:
            session = self._sessions.get(asked[0])
            if session is None or not session.may_have(key, position):
                del self._asked[key]
                self.request_missing(key, now)  # another neighbour may have offered more meanwhile
            elif asked[0] == of:
                self._asked[key] = (of, now + WANT_S)
        for peer, session in self._sessions.items():
            if peer == of or (is_routine and peer in self.spare_peers):
                continue
            if is_routine and session.is_metered and (key[1] == LOAD or self._has_one_link(peer)):
                session.lacks_costs |= key[1] == LINKS
            else:
                session.push(key, now, is_urgent=is_urgent, neighbours=len(self._sessions))
                self._note_deadline(session)

    def dropped(self, node: str, now: float) -> None:
        """The announcements of a node are no longer in the database."""
        for session in self._sessions.values():
            for stream in range(STREAMS):
                session.offer((node, stream), now)
            self._note_deadline(session)

    def revive(self, nodes: Iterable[str], now: float) -> None:
        """A reachable node has links to these nodes. Request those that have expired here."""
        for node in nodes:
            if self._origins.try_revive(node):
                self.request_missing((node, LINKS), now)
                self.note_gap((node, LINKS))  # it may have been refused in the present batch, whose positions are not noted yet

    def received(self, peer: str, body: bytes, now: float) -> Batch | None:
        """Read a neighbour's message. If it returns a batch, process its `blobs`, then call `batch_processed`."""
        session = self._sessions.get(peer)
        message = decode(body)
        if message is None:
            self.unreadable += 1
            return None
        if session is None:
            return None
        session.received += 1
        batch = None
        if isinstance(message, Greet):
            self._greeted(peer, session, message, now)
        elif session.is_of(message, now):
            session.acknowledged(message.acks)
            batch = message if message.number else None
        else:
            self.strays += 1
        self._note_deadline(session)
        return batch

    def batch_processed(
        self, peer: str, batch: Batch, taken: Iterable[tuple[Key, Position]], now: float, *, is_complete: bool
    ) -> None:
        """The announcements of a batch were processed. taken: positions that the neighbour evidently holds. is_complete: none
        of the announcements was malformed, refused, or behind a gap."""
        session = self._sessions[peer]
        is_owed = bool(batch.offers or batch.wants) or not is_complete
        for key, position in taken:
            if not session.is_in_flight(key, position):
                is_owed = True
            session.update_received(key, position)
        # The first batch has the offers. It has none if the neighbour holds nothing yet, because it has just started, too.
        session.has_offered |= batch.number == 1 or bool(batch.offers)
        for origin, stream, epoch, sequence in batch.offers:
            self._offered(peer, session, (origin, stream), (epoch, sequence), now)
        for origin, stream, epoch, sequence in batch.wants:
            session.lacks((origin, stream), (epoch, sequence), now)
        session.processed(batch, is_owed=is_owed, now=now)
        self._note_deadline(session)

    def request_missing(self, key: Key, now: float) -> None:
        """There may be more of this stream. Request it from a neighbour that has it."""
        if key in self._asked or key[0] == self._origins.node_id:
            return
        self._ask_first(self._sessions, key, now)

    def request_done(self, key: Key) -> None:
        """The requested announcement has arrived, but is not to be stored."""
        self._asked.pop(key, None)

    def note_gap(self, key: Key) -> None:
        """An announcement of this stream could not be accepted, because earlier ones are missing."""
        if len(self._gaps) < MAX_HAS:
            self._gaps.add(key)

    def repair_gaps(self, now: float) -> None:
        """Request what is missing. Call it about once a second: most gaps have closed by themselves by then."""
        gaps = self._gaps
        self._gaps = set()
        for key in sorted(gaps):
            self.request_missing(key, now)
        self._ask_introducers(now)
        for node, givers in list(self._givers.items()):
            if self._origins.get(node) is None:
                del self._givers[node]
            elif (node, STATE) not in self._asked and now >= max(
                givers.values()
            ) + CHECK_S:  # otherwise the rest may be on its way
                self._ask_for_beginning(node, givers, now)

    def next_deadline(self) -> float:
        """When to call `take_messages`. It may be too early."""
        return self._due_at

    def check_at(self) -> float:
        """When to call `check`; inf: not needed."""
        return self._check_at if self._asked else inf

    def check(self, now: float) -> None:
        """If a neighbour has not answered a request in time, send the request to another one."""
        if now < self._check_at:
            return
        self._check_at = now + CHECK_S
        for key in [key for key, (_, until) in self._asked.items() if now >= until]:
            before, _ = self._asked.pop(key)
            # Each neighbour gets its turn: several may seem to hold what they have dropped or refused.
            self._ask_first(sorted(self._sessions, key=lambda peer: (peer <= before, peer)), key, now)

    def take_messages(self, now: float) -> list[tuple[str, bytes]]:
        """The messages that are due, by neighbour."""
        messages: list[tuple[str, bytes]] = []
        if now >= self._due_at:
            self._due_at = inf
            for peer, session in self._sessions.items():
                if session.next_deadline() <= now:
                    messages += [(peer, message) for message in session.take_messages(now)]
                self._note_deadline(session)
        return messages

    def statistics(self) -> dict[str, int]:
        sessions = self._sessions.values()
        return {
            "sessions": len(sessions),
            "routing_sent": sum(session.sent for session in sessions),
            "routing_received": sum(session.received for session in sessions),
            "routing_resent": sum(session.resent for session in sessions),
            "routing_unreadable": self.unreadable,
            "wanted": len(self._asked),
        }

    # --- inside

    def _has_one_link(self, node: str) -> bool:
        origin = self._origins.get(node)
        return origin is not None and origin.links is not None and len(origin.links.all_adjacencies()) == 1

    def _offer_spared_costs(self, node: str, now: float) -> None:
        """A neighbour that has got a second link needs the costs that it was spared."""
        session = self._sessions.get(node)
        if session is not None and session.lacks_costs and not self._has_one_link(node):
            session.lacks_costs = False
            for key, _ in self._origins.positions():
                if key[1] == LINKS:
                    session.offer(key, now)
            self._note_deadline(session)

    def _note_deadline(self, session: Session) -> None:
        self._due_at = min(self._due_at, session.next_deadline())

    def _greeted(self, peer: str, session: Session, greet: Greet, now: float) -> None:
        if greet.of != session.peer_number:
            self._unask(peer, now)
        session.greeted(greet, now)

    def _offered(self, peer: str, session: Session, key: Key, position: Position, now: float) -> None:
        if position == NOWHERE:
            session.retracted(key, now)
            return
        session.knows(key, position)
        held = self._origins.position(key)
        if position <= held or key in self._asked or not self._can_give(session, key, held):
            return
        if key[0] == self._origins.node_id and position[0] < self._origins.own_epoch:
            return  # of an earlier start of this router. A later epoch is requested, to see whether another node has our id.
        self._ask(peer, session, key, now)

    def _can_give(self, session: Session, key: Key, held: Position) -> bool:
        """Whether the neighbour is known to hold more of a stream, and this node would accept it."""
        if not session.is_begun or not session.may_have(key, held):
            return False
        return not self._origins.has_expired(key[0], session.peer_has.get((key[0], LINKS), NOWHERE))

    def _ask_first(self, peers: Iterable[str], key: Key, now: float) -> None:
        """Request a stream from the first of these neighbours that can give it."""
        held = self._origins.position(key)
        for peer in peers:
            session = self._sessions[peer]
            if self._can_give(session, key, held):
                self._ask(peer, session, key, now)
                return

    def _ask(self, peer: str, session: Session, key: Key, now: float) -> None:
        if key[1] == STATE and not self._origins.has_room_for(key[0]):
            return
        # Room for everything that each neighbour can offer, so that invented offers of one do not keep out those of others.
        if len(self._asked) < MAX_HAS * len(self._sessions):
            self._asked[key] = (peer, now + WANT_S)
            session.want(key, now)
            self._note_deadline(session)
            self._check_at = min(self._check_at, now + CHECK_S)

    def _missing_streams(self, node: str) -> list[Key]:
        """The streams beside LINKS of which nothing is held or requested."""
        keys = ((node, LOAD), (node, STATE))
        return [key for key in keys if self._origins.position(key) == NOWHERE and key not in self._asked]

    def _ask_introducers(self, now: float) -> None:
        """Request, once, what has not followed the LINKS of a node. A neighbour before 0.4.0 neither sends nor offers it if this
        node's retraction came late."""
        introducers = self._introducers
        self._introducers = {}
        for node, peer in introducers.items():
            session = self._sessions.get(peer)
            if session is not None and self._origins.has_room_for(node):
                for key in self._missing_streams(node):
                    session.want(key, now)
                self._note_deadline(session)

    def _ask_for_beginning(self, node: str, givers: dict[str, float], now: float) -> None:
        """The beginning of a node's log is missing here. Another neighbour may have all of it."""
        key = (node, STATE)
        for peer, session in self._sessions.items():
            if session.is_begun and session.may_have(key, NOWHERE) and now >= givers.get(peer, -inf) + HOLE_S:
                givers[peer] = now
                self._origins.restart(node)
                self._ask(peer, session, key, now)
                return

    def _unask(self, peer: str, now: float) -> None:
        for key, (asked, _) in list(self._asked.items()):
            if asked == peer:
                self._asked[key] = (peer, now)

    def _lost(self, peer: str) -> None:
        self._sessions.pop(peer, None)
        for key, (asked, _) in list(self._asked.items()):
            if asked == peer:
                self._asked[key] = (peer, -inf)
