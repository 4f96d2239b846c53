"""Retransmits kept frames when the path to another node has moved, or is back after an outage.

Frames on the former path come late, or never. So both gateways compare their state on the new one:

    sender                                  receiver
    MOVED, until it is answered      -->    lets newer publications wait for the older ones (`reordering`)
                                     <--    RECEIVED: the numbers of the FORWARDs that it has
    the others, with their numbers   -->    takes each number once, by whichever path it comes first

Copies of publications are made only when the link takes them. One copy serves all nodes behind the same neighbour that lack
it. Publications belong to the moves of a node's ingress gateway, the `RemoteGateway` without a role.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from math import inf
from typing import Final

from msgspec import Struct

from majula.gateway.mesh.kept import KEPT_S, KeptFrames, LackedFrame
from majula.gateway.mesh.peers import RemoteGateway
from majula.wire.frames import frame_body
from majula.wire.mesh import Moved, Received

# A MOVED or its answer takes a former path if a node on the way has an older table, so it is repeated. The pauses grow, because
# each answer may have 2 KiB.
_MIN_REPEAT_S: Final = 0.2
_MAX_REPEAT_S: Final = 5.0
# The frames that are sent within this time after a move may take a former path too.
_SETTLING_S: Final = 1.0
# By default, a link is congested at 1,000 frames and drops publications at 3,000. Several batches leave before its report comes.
_MAX_BATCH_COPIES: Final = 250


class _Move(Struct):
    """A MOVED that has no answer yet.

    Attributes:
        due_at: when the MOVED is sent next.
        needs_answer: the MOVED is repeated even if no frames are kept for the gateway.
        names_publication: the MOVED has announced a publication when it was last due, so copies may follow its answer.
    """

    remote: RemoteGateway
    began_at: float
    due_at: float
    needs_answer: bool
    names_publication: bool = False


class Resending:
    """The open moves of one gateway.

    Attributes:
        due_at: when to call `take_due`.
        resent: the number of FORWARDs that were ever sent again.
    """

    def __init__(self, kept: KeptFrames) -> None:
        self.due_at = inf
        self.resent = 0
        self._kept = kept

        # The open moves by their numbers. A gateway has at most one.
        self._moves: dict[int, _Move] = {}
        self._last_move = 0
        # The publications up to a node's floor are never sent to it again.
        self._floors: dict[str, int] = {}
        # A node with a gap lacks the publications after this number.
        self._gaps: dict[str, int] = {}

    # --- frames that are not sent again

    def try_withdraw(self, remote: RemoteGateway, sequence: int, now: float) -> bool:
        """Make sure that a FORWARD which a link has returned never arrives. That fails if it was sent twice."""
        if sequence <= remote.last_resent:
            # The returned frame may be the copy, and the original may be lost. Another answer has it sent once more then.
            if not self.is_asking(remote):
                self.moved(remote, now + _MIN_REPEAT_S)
            return False
        self._kept.discard(remote, sequence)
        return True

    def forget(self, remote: RemoteGateway) -> None:
        """Drop the unicasts for this gateway and stop its copies, because it has gone or its calls have failed."""
        self._kept.discard_all(remote)
        if not remote.gateway:  # Only the moves of the ingress gateway concern publications.
            self._gaps.pop(remote.node, None)

    def set_floor(self, node: str, sequence: int) -> None:
        """Never send the publications up to this number to the node again."""
        self._floors[node] = sequence

    def forget_floor(self, node: str) -> None:
        self._floors.pop(node, None)

    # --- moves

    def moved(self, remote: RemoteGateway, now: float) -> None:
        """Ask a gateway which frames have arrived, if any are kept for it."""
        # An answer to an earlier MOVED would say nothing about the new path.
        earlier = self._moves.pop(remote.move, None)
        needs_answer = earlier is not None and earlier.needs_answer
        if not remote.gateway:
            # The copies so far may have taken the former path, so the rest waits for the new answer.
            self._gaps.pop(remote.node, None)

        self._last_move += 1
        remote.move = self._last_move
        self._moves[remote.move] = _Move(remote, began_at=now, due_at=now, needs_answer=needs_answer)
        self.due_at = min(self.due_at, now)

    def require_answer(self, remote: RemoteGateway, now: float) -> None:
        """Ask a gateway until it answers or is gone, even if no frames for it are kept."""
        # A new move would make the answer that is on its way invalid.
        if not self.is_asking(remote):
            self.moved(remote, now)
        self._moves[remote.move].needs_answer = True

    def is_asking(self, remote: RemoteGateway) -> bool:
        """Return whether the newest MOVED to this gateway is still unanswered."""
        return remote.move in self._moves

    def take_due(self, now: float) -> list[tuple[RemoteGateway, Moved]]:
        """Return the MOVEDs to send now."""
        if now < self.due_at:
            return []

        self._moves = {number: move for number, move in self._moves.items() if move.remote.is_open}
        due_moves = {number: move for number, move in self._moves.items() if now >= move.due_at}
        publications = self.last_publications({move.remote.node for move in due_moves.values()})

        headers = []
        for number, move in due_moves.items():
            remote = move.remote
            publication = 0
            if not remote.gateway:
                publication = publications.get(remote.node, 0)
            move.names_publication = publication > 0

            age_s = now - move.began_at
            pause_s = max(age_s / 2, _MIN_REPEAT_S)
            move.due_at = now + min(pause_s, _MAX_REPEAT_S)

            # After `KEPT_S`, the unicasts that the move may have cost are gone. Publications are kept for longer.
            may_lack_unicasts = age_s < KEPT_S and bool(self._kept.unicasts(remote))
            if move.needs_answer or move.names_publication or may_lack_unicasts:
                headers.append((remote, Moved(number, publication)))
            elif age_s >= _SETTLING_S:
                del self._moves[number]

        self.due_at = min((move.due_at for move in self._moves.values()), default=inf)
        return headers

    def take_missing(self, answerer: RemoteGateway, received: Received, *, is_ingress: bool) -> list[bytes]:
        """Return the unicasts to send again because of this answer. Publications follow by `take_copies`.

        Args:
            is_ingress: the answer comes from the ingress gateway of its node.
        """
        move = self._moves.get(received.move)
        if move is None or not move.remote.is_open:
            return []  # The answer is repeated, or concerns a former path or a former start of the node.
        remote = move.remote
        answers_as_ingress = is_ingress and not remote.gateway and remote.node == answerer.node
        if remote is not answerer and not answers_as_ingress:
            return []  # Another gateway does not know what has arrived.
        del self._moves[received.move]

        if not remote.gateway:
            # A new ingress gateway reports nothing of the publications that its predecessor has delivered.
            self._gaps[remote.node] = max(received.publication, self._floors[remote.node])

        missing = []
        for sequence, forward in self._kept.unicasts(remote).items():
            if received.lacks(sequence):
                remote.last_resent = max(remote.last_resent, sequence)
                missing.append(forward)
        self.resent += len(missing)
        return missing

    # --- copies of publications

    def last_publications(self, nodes: Collection[str]) -> dict[str, int]:
        """Return the number of the newest publication that could be sent again, for each of these nodes that has one."""
        newest = self._kept.last_publications(nodes)
        return {node: sequence for node, sequence in newest.items() if sequence > self._floors[node]}

    def asked_nodes(self) -> Iterator[str]:
        """Return the nodes that have not said yet which publications they lack."""
        return (move.remote.node for move in self._moves.values() if move.names_publication and move.remote.is_open)

    def awaited_nodes(self) -> set[str]:
        """Return the asked nodes whose answer is required."""
        required = (move for move in self._moves.values() if move.needs_answer)
        return {move.remote.node for move in required if move.names_publication and move.remote.is_open}

    def nodes_with_gaps(self) -> Collection[str]:
        """Return the nodes that may lack publications."""
        return self._gaps.keys()

    def take_copies(self, nodes: Iterable[str], limit_bytes: int) -> list[LackedFrame]:
        """Return the next batch of copies for these nodes with gaps. Only its last copy may exceed `limit_bytes`."""
        gaps = {node: self._gaps[node] for node in nodes}
        copies = []
        for copy in self._kept.publications_after(gaps):
            copies.append(copy)
            self._gaps |= dict.fromkeys(copy.destinations, copy.sequence)
            limit_bytes -= len(frame_body(copy.forward))
            if limit_bytes <= 0 or len(copies) >= _MAX_BATCH_COPIES:
                break
        else:
            # No copy is left, so the gaps are closed.
            for node in gaps:
                del self._gaps[node]
        self.resent += len(copies)
        return copies
