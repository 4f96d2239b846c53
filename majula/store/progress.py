"""How far one consumer of an SQLite store has come."""

from __future__ import annotations

from math import inf
from typing import Final

import msgspec

from majula.store.attempts import OUT, WAITING, Attempts
from majula.store.worker_ids import WorkerId

MAX_LEASES: Final = 4_000
"""The leases of all workers of a consumer. Each fetch scans them, and each commit writes them."""

SHORT_ERROR_BYTES: Final = 100
"""With errors of this length, `MAX_LEASES` leases take less than a quarter of the reserve of a full disk."""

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
    worker: int = 0
    """The `WorkerId.number` of the last delivery. Versions before 0.6.0 skip this field and the next."""
    is_excused: bool = False
    """Whether its worker was held back at the delivery, so that a failure does not count."""

    @property
    def attempts(self) -> Attempts:
        return Attempts(self.history, OUT) if isinstance(self.history, int) else self.history

    def is_running(self, now: float) -> bool:
        """Whether a worker has the message, and has not fallen silent."""
        return self.due_at > now and (isinstance(self.history, int) or self.history.stage != WAITING)

    @property
    def is_interrupted(self) -> bool:
        """Whether a message that is due was cut off by its worker's silence or stop. Any other one is a retry."""
        return self.due_at == IN_PLACE or self.attempts.stage != WAITING


class Progress(msgspec.Struct, array_like=True):
    """How far one consumer has come.

    There are at most `MAX_LEASES` leases, so no method depends on the size of the backlog.
    """

    cursor: int = 0
    """The last delivered sequence without a delay. Such messages up to it are done, have a lease, or wait for a retry."""
    leases: dict[int, Lease] = {}
    """The leases of the messages that workers hold, by sequence."""
    retries: int = 0
    """How many rows the consumer has in `Waiting`."""
    labels: dict[int, str] = {}
    """The `WorkerId.label` of each worker that has a lease, by its number. Versions before 0.6.0 skip the field."""

    def note_holder(self, worker: WorkerId) -> None:
        """Keep the label of a worker that has got leases. Those of workers without a lease are then dropped."""
        if self.labels.get(worker.number, "") != worker.label:
            holders = self.holders()
            self.labels = {number: label for number, label in self.labels.items() if number in holders}
            self.labels[worker.number] = worker.label

    def with_worker(self, attempts: Attempts, worker: int) -> Attempts:
        """The attempts of a message that is given up, with the label of its worker. Its burial may outlast the label here."""
        return msgspec.structs.replace(attempts, worker=attempts.worker or self.labels.get(worker, ""))

    def shorten_errors(self) -> None:
        """Cut the errors of the messages that are given up, so that the leases fit into the reserve of a full disk."""
        for sequence, lease in self.leases.items():
            if isinstance(lease.history, int):
                continue
            error = lease.history.error.encode()
            if len(error) > SHORT_ERROR_BYTES:
                short = error[:SHORT_ERROR_BYTES].decode(errors="ignore")  # the cut may split a character
                self.leases[sequence] = msgspec.structs.replace(lease, history=lease.history.given_up(short))

    def holders(self) -> set[int]:
        """The numbers of the workers that have leases, also lapsed ones."""
        return {lease.worker for lease in self.leases.values()}

    def lease_ends(self, now: float) -> dict[int, float]:
        """When the last running lease of each worker ends, by the number of the worker."""
        ends: dict[int, float] = {}
        for lease in self.leases.values():
            if lease.due_at > ends.get(lease.worker, now) and lease.is_running(now):
                ends[lease.worker] = lease.due_at
        return ends

    def lease_ends_of(self, worker: int, now: float) -> list[float]:
        """When each running lease of one worker ends."""
        return [lease.due_at for lease in self.leases.values() if lease.worker == worker and lease.is_running(now)]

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
