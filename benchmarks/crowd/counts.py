"""What each client of a crowd has got, and what it is owed. Times are those of the monotonic clock, which processes share."""

from __future__ import annotations

from bisect import bisect
from collections.abc import Sequence

import msgspec

MARK = "~"
"""Each message has this character once, before its number. The servers send it nowhere else."""
LOG = "chat"
ROOM = "room.7"
"""The only topic of the log, so its sequence numbers have no holes."""


class Count(msgspec.Struct, array_like=True, gc=False):
    """The counters of one client, over all its connections.

    Attributes:
        subscribed_at: when the server confirmed both subscriptions; 0 while the client is not in.
        received_at: when the last message came.
        first: the number of the first message that it has received or was told of as dropped.
        dropped: messages that the server has reported as dropped.
        cut_off: how often it has lost a connection on which it was subscribed.
        sequence, cursor: a follower's place in the log.
        out_of_sequence: messages of the log that were not the successor of the one before. gaps: those it was told of.
    """

    subscribed_at: float = 0.0
    received_at: float = 0.0
    first: int | None = None
    received: int = 0
    dropped: int = 0
    cut_off: int = 0
    sequence: int = 0
    cursor: str = ""
    out_of_sequence: int = 0
    gaps: int = 0

    def since(self, earlier: Count) -> Count:
        return msgspec.structs.replace(
            self,
            received=self.received - earlier.received,
            dropped=self.dropped - earlier.dropped,
            cut_off=self.cut_off - earlier.cut_off,
            out_of_sequence=self.out_of_sequence - earlier.out_of_sequence,
            gaps=self.gaps - earlier.gaps,
        )


class Tally(msgspec.Struct, frozen=True, kw_only=True):
    """The sums of a crowd. missing: messages that were neither delivered nor reported as dropped. surplus: those not owed."""

    subscribed: int
    cut_off: int = 0
    delivered: int = 0
    dropped: int = 0
    missing: int = 0
    surplus: int = 0
    out_of_sequence: int = 0
    gaps: int = 0


def tally(counts: Sequence[Count], owed: Sequence[int]) -> Tally:
    """Compare client by client, so that the surplus of one cannot hide the loss of another."""
    balances = [count.received + count.dropped - due for count, due in zip(counts, owed, strict=True)]
    return Tally(
        subscribed=sum(count.subscribed_at > 0 for count in counts),
        cut_off=sum(count.cut_off for count in counts),
        delivered=sum(count.received for count in counts),
        dropped=sum(count.dropped for count in counts),
        missing=sum(-balance for balance in balances if balance < 0),
        surplus=sum(balance for balance in balances if balance > 0),
        out_of_sequence=sum(count.out_of_sequence for count in counts),
        gaps=sum(count.gaps for count in counts),
    )


def are_in(counts: Sequence[Count]) -> bool:
    return all(count.subscribed_at for count in counts)


def are_served(counts: Sequence[Count], owed: Sequence[int]) -> bool:
    """Whether no client has a reason to wait any longer."""
    return all(count.cut_off or count.received + count.dropped >= due for count, due in zip(counts, owed, strict=True))


def owed_to_newcomer(count: Count, published_at: Sequence[float]) -> int:
    """A newcomer is owed each broadcast after its confirmation, and each from the first that it has got."""
    first = bisect(published_at, count.subscribed_at) if count.subscribed_at else len(published_at)
    if count.first is not None:
        first = min(first, count.first)
    return len(published_at) - first
