"""Snapshots of a leader's state for members that its log no longer reaches: InstallSnapshot of the Raft paper, in parts.

    leader -> member    SnapshotPart      the first one, or the one that the member wants
    member -> leader    SnapshotWanted    the part is on disk: where to go on

A position counts rows, so another leader's snapshot at the same revision continues where the last one ended. The leader's core
names the member again as long as it lacks the state; then a part that was lost is sent again. On a slow path a part may only
be late, and a second one would delay the next. So the wait follows the time that the last part took.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from majula.errors import ProtocolError
from majula.messages.base import DECODE_ERRORS
from majula.raft import messages, state
from majula.raft.messages import Count

# The shortest and the longest wait for an answer, before a part is sent again.
REPEAT_S: Final = 2.0
_MAX_REPEAT_S: Final = 60.0
# A transfer can be resumed for this time. It keeps all values of its revision in memory.
_IDLE_S: Final = 120.0


class SnapshotPart(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """One part of a snapshot. snapshot: its header. part: the bytes for `Store.add_part`. is_last: it completes the snapshot."""

    snapshot: messages.SnapshotHeader
    part: bytes
    is_last: bool

    def decode(self) -> state.Part:
        """The content.

        Raises:
            ProtocolError: it is malformed, or contradicts the other fields.
        """
        try:
            part = state.decode_part(self.part)
        except DECODE_ERRORS as error:
            raise ProtocolError(f"malformed part of a snapshot: {error}") from None
        if (part.summary.revision, part.is_last) != (self.snapshot.index, self.is_last):
            raise ProtocolError("a part of a snapshot contradicts its header")
        return part


class SnapshotWanted(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The sender has the snapshot at `index` up to `position`."""

    index: Count
    position: Count


encode_transfer = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[SnapshotPart | SnapshotWanted] = msgspec.msgpack.Decoder(SnapshotPart | SnapshotWanted)


def decode_transfer(data: bytes) -> SnapshotPart | SnapshotWanted:
    """Decode what another member sent.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return _decoder.decode(data)
    except DECODE_ERRORS as error:
        raise ProtocolError(f"malformed part of a snapshot: {error}") from None


class _Transfer(msgspec.Struct):
    """A snapshot on its way to one member. began_at, sent_at: when the part at `position` was sent first, and last."""

    snapshot: messages.SnapshotHeader
    content: state.Snapshot
    position: int
    began_at: float
    sent_at: float
    wait_s: float = REPEAT_S


class SnapshotSender:
    """The snapshots that a leader sends.

    Args:
        make: copies the state for a member.
    """

    def __init__(self, make: Callable[[str], tuple[messages.SnapshotHeader, state.Snapshot]]) -> None:
        self._make = make
        self._transfers: dict[str, _Transfer] = {}

    def __len__(self) -> int:
        return len(self._transfers)

    def needed(self, node: str, first_index: int, now: float) -> SnapshotPart | None:
        """The part to send to a member that needs a snapshot; None: none is due.

        first_index: the start of the log, which has to continue the snapshot.
        """
        transfer = self._transfers.get(node)
        if transfer is None or transfer.snapshot.index + 1 < first_index:
            snapshot, content = self._make(node)
            transfer = self._transfers[node] = _Transfer(snapshot, content, 0, now, now)
        elif now < transfer.sent_at + transfer.wait_s:
            return None
        else:
            transfer.wait_s = min(3 * transfer.wait_s, _MAX_REPEAT_S)
        return self._part(transfer, now)

    def wanted(self, node: str, answer: SnapshotWanted, now: float) -> SnapshotPart | None:
        """A member has stored a part. Returns the next one; None: it has all, means another snapshot, or has said so before."""
        transfer = self._transfers.get(node)
        if transfer is None or transfer.snapshot.index != answer.index:
            return None
        if answer.position >= transfer.content.summary.length:
            del self._transfers[node]
            return None
        if answer.position == transfer.position:
            return None  # it answers a repetition; else each later part would be sent twice too (RFC 1123, 4.2.3.1)
        transfer.wait_s = min(max(REPEAT_S, 3 * (now - transfer.began_at)), _MAX_REPEAT_S)
        transfer.position = answer.position
        transfer.began_at = now
        return self._part(transfer, now)

    def expire(self, now: float) -> None:
        """Release the snapshots of members that are gone, or have caught up in another way."""
        self._transfers = {node: transfer for node, transfer in self._transfers.items() if now < transfer.sent_at + _IDLE_S}

    def end(self) -> None:
        """This member leads no more."""
        self._transfers.clear()

    @staticmethod
    def _part(transfer: _Transfer, now: float) -> SnapshotPart:
        transfer.sent_at = now
        part = transfer.content.part_at(transfer.position)
        return SnapshotPart(transfer.snapshot, state.encode_part(part), part.is_last)
