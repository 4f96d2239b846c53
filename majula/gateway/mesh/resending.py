"""What a gateway has lately sent to other nodes, so that it can send it again when a path moves.

Frames on the former path come late, or never if that path has stalled for good. So both gateways compare notes on the new one:

    sender                                  receiver
    MOVED, until it is answered      -->    lets newer publications wait for the older ones (`reordering`)
                                     <--    RECEIVED: the numbers of the FORWARDs that it has
    the others, with their numbers   -->    takes each number once, by whichever path it comes first

Nothing is acknowledged while a path stays, so the usual frame costs one entry in a dict. Copies of publications are made only
when the link takes them, and one copy serves all nodes behind the same neighbour that lack it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from heapq import merge
from math import inf
from operator import itemgetter
from typing import Final

from msgspec import Struct

from majula.gateway.mesh.peers import MeshRoute, RemoteGateway
from majula.wire.frames import frame_body
from majula.wire.mesh import Moved, Received

KEPT_BYTES: Final = 32 << 20
"""A link takes 4 to 12 MiB for a stalled neighbour. The routes of its former and of its new path have their shares too."""
KEPT_S: Final = 20.0
"""A frame is kept for so long, and at most twice as long. A link that has been silent for longer has usually ended."""
_ENTRY_BYTES: Final = 128  # the memory of a kept frame beside its bytes
_REPEAT_S: Final = 0.2  # MOVED or its answer takes a former path if a node on the way is behind
_SETTLING_S: Final = 1.0  # so may the frames that are sent within this time after a move


class _Kept:
    """The FORWARDs for one gateway or route, by their numbers, the oldest first. aged: the newest number at the last aging."""

    __slots__ = ("aged", "bytes", "frames")

    def __init__(self) -> None:
        self.frames: dict[int, bytes] = {}
        self.bytes = self.aged = 0


class _Move(Struct):
    """A MOVED without an answer."""

    remote: RemoteGateway
    began_at: float
    due_at: float
    names_publication: bool = False


class Copy(Struct, frozen=True):
    """A FORWARD with publications, to be sent again."""

    sequence: int
    destinations: tuple[str, ...]
    body: bytes


class Resending:
    """The recent FORWARDs of one gateway, and its open moves.

    Attributes:
        due_at: when to call `take_due`; inf: never.
    """

    def __init__(self) -> None:
        self.due_at = self._age_at = inf
        self.bytes = self.resent = 0
        self._kept: dict[RemoteGateway | MeshRoute, _Kept] = {}
        self._moves: dict[int, _Move] = {}  # by number, one for each gateway at most
        self._last_move = 0
        self._gaps: dict[str, int] = {}  # node -> the number after which it lacks publications

    def keep(self, target: RemoteGateway | MeshRoute, sequence: int, forward: bytes) -> None:
        """This FORWARD is sent."""
        kept = self._kept.get(target)
        if kept is None:
            kept = self._kept[target] = _Kept()
            if self._age_at == inf:
                self.due_at = self._age_at = 0.0  # senders do not read the clock
        kept.frames[sequence] = forward
        size = len(forward) + _ENTRY_BYTES
        kept.bytes += size
        self.bytes += size
        if self.bytes > KEPT_BYTES:
            self._make_room()

    def try_withdraw(self, remote: RemoteGateway, sequence: int, now: float) -> bool:
        """A link has returned this FORWARD, so it must never arrive. False: it may arrive, because it was sent twice."""
        if sequence <= remote.last_resent:
            if remote.move not in self._moves:
                self.moved(remote, now + _REPEAT_S)  # if it has not arrived by then, it is sent once more
            return False
        kept = self._kept.get(remote)
        if kept is not None and sequence in kept.frames:
            self._remove(kept, sequence)
        return True

    def forget(self, remote: RemoteGateway) -> None:
        """The calls to this gateway have failed, or it has gone."""
        kept = self._kept.pop(remote, None)
        if kept is not None:
            self.bytes -= kept.bytes
        if not remote.gateway:
            self._gaps.pop(remote.node, None)

    def moved(self, remote: RemoteGateway, now: float) -> None:
        """The path to this gateway has moved. An answer to an earlier MOVED says nothing about the new path."""
        self._moves.pop(remote.move, None)
        if not remote.gateway:
            self._gaps.pop(remote.node, None)
        self._last_move += 1
        remote.move = self._last_move
        self._moves[remote.move] = _Move(remote, now, now)
        self.due_at = min(self.due_at, now)

    def take_due(self, now: float) -> list[tuple[RemoteGateway, Moved]]:
        """Drop old frames, and return the MOVEDs to send now."""
        if now < self.due_at:
            return []
        if now >= self._age_at:
            self._age(now)
        due = []
        published = self._last_publications() if self._moves else {}
        for number, move in list(self._moves.items()):
            remote = move.remote
            last = published.get(remote.node, 0)
            if remote.gateway or last <= remote.publications_from:
                last = 0
            has_frames = last > 0 or remote in self._kept
            if not remote.is_open or now >= move.began_at + (KEPT_S if has_frames else _SETTLING_S):
                del self._moves[number]
            elif now >= move.due_at:
                move.due_at = now + max(_REPEAT_S, (now - move.began_at) / 2)  # each answer may have 2 KiB
                move.names_publication = last > 0
                if has_frames:
                    due.append((remote, Moved(number, last)))
        self.due_at = min([self._age_at, *(move.due_at for move in self._moves.values())])
        return due

    def take_missing(self, answerer: RemoteGateway, received: Received, *, is_ingress: bool) -> list[bytes]:
        """The FORWARDs to send again because of this answer; publications follow by `take_copies`.

        is_ingress: it comes from the ingress gateway of its node.
        """
        move = self._moves.get(received.move)
        if move is None or not move.remote.is_open:
            return []
        remote = move.remote
        if remote is not answerer and not (is_ingress and not remote.gateway and remote.node == answerer.node):
            return []  # another gateway does not know what has arrived
        del self._moves[received.move]
        missing = list(self._missing_unicasts(remote, received))
        if not remote.gateway:
            self._gaps[remote.node] = max(received.publication, remote.publications_from)
        self.resent += len(missing)
        return missing

    def asked_nodes(self) -> Iterator[str]:
        """The nodes that have not said yet which publications they lack."""
        return (move.remote.node for move in self._moves.values() if move.names_publication and move.remote.is_open)

    def nodes_with_gaps(self) -> Collection[str]:
        """The nodes that may lack publications."""
        return self._gaps.keys()

    def take_copies(self, nodes: Iterable[str], limit_bytes: int) -> list[Copy]:
        """The next copies for these nodes with gaps, at least `limit_bytes` if they lack so much."""
        gaps = {node: self._gaps[node] for node in nodes}
        routes = [_lacked(target, kept, gaps) for target, kept in self._kept.items() if isinstance(target, MeshRoute)]
        copies: list[Copy] = []
        for sequence, destinations, forward in merge(*routes, key=itemgetter(0)):
            copies.append(Copy(sequence, destinations, frame_body(forward)))
            self._gaps |= dict.fromkeys(destinations, sequence)
            limit_bytes -= len(copies[-1].body)
            if limit_bytes <= 0:
                break
        else:
            for node in gaps:
                del self._gaps[node]
        self.resent += len(copies)
        return copies

    # --- inside

    def _missing_unicasts(self, remote: RemoteGateway, received: Received) -> Iterator[bytes]:
        for sequence, forward in self._kept.get(remote, _Kept()).frames.items():
            if received.lacks(sequence):
                remote.last_resent = max(remote.last_resent, sequence)
                yield forward

    def _last_publications(self) -> dict[str, int]:
        """The number of the newest kept publication to each node."""
        found: dict[str, int] = {}
        for target, kept in self._kept.items():
            if isinstance(target, MeshRoute):
                last = next(reversed(kept.frames), 0)
                for node in target.destinations:
                    found[node] = max(found.get(node, 0), last)
        return found

    def _age(self, now: float) -> None:
        """Drop the frames that were here at the last call."""
        for target, kept in list(self._kept.items()):
            for sequence in [sequence for sequence in kept.frames if sequence <= kept.aged]:
                self._remove(kept, sequence)
            if kept.frames:
                kept.aged = next(reversed(kept.frames))
            else:
                del self._kept[target]
        self._age_at = now + KEPT_S if self._kept else inf

    def _make_room(self) -> None:
        """Drop the oldest frames of those who have the most, so that a flood to one node costs the others nothing."""
        room_bytes = KEPT_BYTES * 7 // 8
        by_size = sorted(self._kept.values(), key=lambda kept: kept.bytes)
        for done, kept in enumerate(by_size):
            share_bytes = room_bytes // (len(by_size) - done)
            oldest = iter(list(kept.frames))
            while kept.bytes > share_bytes:
                self._remove(kept, next(oldest))
            room_bytes -= kept.bytes
        self._kept = {target: kept for target, kept in self._kept.items() if kept.frames}

    def _remove(self, kept: _Kept, sequence: int) -> None:
        size = len(kept.frames.pop(sequence)) + _ENTRY_BYTES
        kept.bytes -= size
        self.bytes -= size


def _lacked(route: MeshRoute, kept: _Kept, gaps: dict[str, int]) -> Iterator[tuple[int, tuple[str, ...], bytes]]:
    """The numbers of a route's kept FORWARDs that any of these nodes lacks, each with those nodes and the frame."""
    after = {node: gaps[node] for node in route.destinations if node in gaps}
    if not after:
        return
    lowest = min(after.values())
    for sequence, forward in kept.frames.items():
        if sequence > lowest:
            yield sequence, tuple(node for node, number in after.items() if sequence > number), forward
