"""Copies of a leader's state for members that its log no longer reaches: InstallSnapshot of the Raft paper, in parts.

    leader -> member    CopyPart      the first one, or the one that the member wants
    member -> leader    CopyWanted    the part is on disk: where to go on

A position counts rows, so the copy of another leader at the same revision continues where the last one ended. The leader's core
names the member again as long as it lacks the state; then a part that was lost is sent again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from majula.errors import ProtocolError
from majula.messages.base import DECODE_ERRORS
from majula.raft import messages, state
from majula.raft.messages import Count

# After this time without an answer, a part is sent again.
REPEAT_S: Final = 2.0
# A transfer can be resumed for this time. It keeps all values of its revision in memory.
_IDLE_S: Final = 120.0


class CopyPart(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """copy: what it is a copy of. part: for `Store.add_part`. is_last: with it the copy is complete."""

    copy: messages.Copy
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
            raise ProtocolError(f"malformed part of a copy: {error}") from None
        if (part.summary.revision, part.is_last) != (self.copy.index, self.is_last):
            raise ProtocolError("a part of a copy contradicts its header")
        return part


class CopyWanted(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The sender has the copy at `index` up to `position`."""

    index: Count
    position: Count


encode_copying = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[CopyPart | CopyWanted] = msgspec.msgpack.Decoder(CopyPart | CopyWanted)


def decode_copying(data: bytes) -> CopyPart | CopyWanted:
    """Decode what another member sent.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return _decoder.decode(data)
    except DECODE_ERRORS as error:
        raise ProtocolError(f"malformed part of a copy: {error}") from None


class _Transfer(msgspec.Struct):
    """A copy on its way to one member."""

    copy: messages.Copy
    content: state.Copy
    position: int
    sent_at: float


class CopySender:
    """The copies that a leader sends.

    Args:
        make: copies the state for a member.
    """

    def __init__(self, make: Callable[[str], tuple[messages.Copy, state.Copy]]) -> None:
        self._make = make
        self._transfers: dict[str, _Transfer] = {}

    def __len__(self) -> int:
        return len(self._transfers)

    def needed(self, node: str, first_index: int, now: float) -> CopyPart | None:
        """The core names a member that needs a copy. first_index: of the log, which has to continue the copy."""
        transfer = self._transfers.get(node)
        if transfer is None or transfer.copy.index + 1 < first_index:
            copy, content = self._make(node)
            transfer = self._transfers[node] = _Transfer(copy, content, 0, now)
        elif now < transfer.sent_at + REPEAT_S:
            return None
        return self._part(transfer, now)

    def wanted(self, node: str, answer: CopyWanted, now: float) -> CopyPart | None:
        """A member has stored a part. Returns the next one; None: it has all, or means another copy."""
        transfer = self._transfers.get(node)
        if transfer is None or transfer.copy.index != answer.index:
            return None
        if answer.position >= transfer.content.summary.length:
            del self._transfers[node]
            return None
        transfer.position = answer.position
        return self._part(transfer, now)

    def expire(self, now: float) -> None:
        """Release the copies of members that are gone, or have caught up in another way."""
        self._transfers = {node: transfer for node, transfer in self._transfers.items() if now < transfer.sent_at + _IDLE_S}

    def end(self) -> None:
        """This member leads no more."""
        self._transfers.clear()

    @staticmethod
    def _part(transfer: _Transfer, now: float) -> CopyPart:
        transfer.sent_at = now
        part = transfer.content.part_at(transfer.position)
        return CopyPart(transfer.copy, state.encode_part(part), part.is_last)
