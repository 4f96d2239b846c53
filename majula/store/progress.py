"""How far one consumer of an SQLite store has come."""

from __future__ import annotations

from math import inf
from typing import Final

import msgspec

from majula.store.attempts import OUT, WAITING, Attempts
from majula.store.operations import MOST_UNSETTLED

IN_PLACE: Final = 0.0
"""The `due_at` of a message that was handed back, and keeps its place before all others. Every version delivers it first."""


class Lease(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A message that is not done, and is delivered at `due_at` by the store's clock."""

    history: Attempts | int
    """The deliveries of the message so far.

    A number stands for so many deliveries, of which a worker has the last. That is the usual case, and all of format 1.
    """
    due_at: float
    mark: int = 0
    """The mark of the message's `Record`."""
    turn: int = 0
    """A random number for each delivery. After a restore, the same number of attempts comes a second time."""

    @property
    def attempts(self) -> Attempts:
        return Attempts(self.history, OUT) if isinstance(self.history, int) else self.history

    @property
    def is_interrupted(self) -> bool:
        """Whether a message that is due was cut off by its worker's silence or stop. Any other one is a retry."""
        return self.due_at == IN_PLACE or self.attempts.stage != WAITING


class Progress(msgspec.Struct, array_like=True):
    """How far one consumer has come.

    There are at most `MOST_UNSETTLED` leases, so no method depends on the size of the backlog.
    """

    cursor: int = 0
    """The last delivered sequence without a delay. Such messages up to it are done, have a lease, or wait for a retry."""
    leases: dict[int, Lease] = {}
    """The leases of the messages that workers hold, by sequence."""
    retries: int = 0
    """How many rows the consumer has in `Waiting`."""

    @property
    def free_leases(self) -> int:
        """How many further messages may be delivered."""
        return MOST_UNSETTLED - len(self.leases)

    def lapsed(self, now: float) -> list[tuple[int, Lease]]:
        """The sequences and leases whose workers are silent. On a full disk, the due retries are among them."""
        return [(sequence, lease) for sequence, lease in self.leases.items() if lease.due_at <= now]

    def extend_leases(self, held_at: float, by_s: float, least_due_at: float) -> None:
        """Extend the leases of the messages that workers had at `held_at`."""
        for sequence, lease in self.leases.items():
            if lease.due_at > held_at and lease.attempts.stage != WAITING:
                self.leases[sequence] = msgspec.structs.replace(lease, due_at=max(lease.due_at + by_s, least_due_at))

    def next_due_at(self) -> float:
        """When the next lease ends; inf: there is none."""
        return min((lease.due_at for lease in self.leases.values()), default=inf)

    def drop_before(self, first: int) -> None:
        """The store has dropped all messages before this sequence."""
        self.cursor = max(self.cursor, first - 1)
        if self.leases and min(self.leases) < first:
            self.leases = {sequence: lease for sequence, lease in self.leases.items() if sequence >= first}
