"""Which of a leader's messages to one member are bulk.

On a slow path, large entries take longer than an election timeout. So they go by the bulk lane, where they delay no other group.
The messages after them follow in that lane until the member has them, because Raft takes a message that overtakes for a loss.
Meanwhile each heartbeat has a twin in the interactive lane. It names the entry before the bulk, so it fits the member's log.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec.structs import replace

from majula.raft.messages import Append, AppendAnswer

BULK_BYTES: Final = 16 << 10
"""An `Append` of this size begins the bulk. It takes 0.13 s at 1 Mbit/s."""


class _Bulk(msgspec.Struct):
    """The entries under way in the bulk lane. previous_index, previous_term: the entry before them. last: the last of them."""

    term: int
    previous_index: int
    previous_term: int
    last: int = 0


class Lanes:
    """The bulk that is under way to each member."""

    def __init__(self) -> None:
        self._bulk: dict[str, _Bulk] = {}

    def is_bulk(self, node: str, message: Append, size_bytes: int) -> bool:
        """Whether this message, which is sent now, takes the bulk lane."""
        bulk = self._bulk.get(node)
        if bulk is None or bulk.term != message.term or message.previous_index < bulk.previous_index:
            if size_bytes < BULK_BYTES:
                self.forget(node)
                return False
            bulk = self._bulk[node] = _Bulk(message.term, message.previous_index, message.previous_term)
        if message.entries:
            bulk.last = message.entries[-1].index
        return True

    def twin(self, node: str, heartbeat: Append) -> Append:
        """The copy for the interactive lane of a heartbeat that `is_bulk`."""
        bulk = self._bulk[node]
        return replace(heartbeat, previous_index=bulk.previous_index, previous_term=bulk.previous_term)

    def answered(self, node: str, answer: AppendAnswer) -> None:
        """A member has answered. After a rejection the leader begins anew, and a twin would only be rejected again."""
        bulk = self._bulk.get(node)
        if bulk is not None and (answer.match >= bulk.last or answer.rejected == bulk.previous_index):
            self.forget(node)

    def forget(self, node: str) -> None:
        """No bulk is under way to this member any more."""
        self._bulk.pop(node, None)
