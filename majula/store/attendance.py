"""Whether any worker attends to a queue while its jobs are due.

A fetch, a verdict and a running lease are work. A worker that is alive and does none of these, as with hanging threads, is
the same as no worker. On JetStream, workers may also be busy with retries alone.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from math import inf
from typing import Final

from majula import findings
from majula.findings import Finding
from majula.store.engine import FROZEN_S, MAX_DUE, Contents, Work
from majula.store.operations import DEAD, MAX_RETRY_S, MAX_UNSETTLED, FetchedMessage, SettleRequest
from majula.store.settings import StoreSettings

UNATTENDED_S: Final = 300.0
_OWN_WORK_S: Final = 5.0  # the servers' figures show a call of this node within this time
_MANY_RETRIES: Final = 10  # fewer may be those of one long job


class _Redeliveries:
    """When JetStream delivers unsettled messages again. The servers do not say, so a node notes what passes through it."""

    def __init__(self, ack_s: float) -> None:
        self._ack_s = ack_s
        self._receipts: dict[int, str] = {}  # of the last delivery, by sequence
        self._due_at: dict[str, tuple[int, float]] = {}  # with the sequence, by receipt
        self.outdated_until = -inf
        """Messages that were due before this time may have been delivered at other nodes."""

    def fetched(self, messages: Sequence[FetchedMessage], began_at: float, now: float) -> None:
        if not messages:
            self.outdated_until = max(self.outdated_until, began_at)
        for message in messages:
            self._drop(message.sequence)
            self._receipts[message.sequence] = message.receipt
            self._due_at[message.receipt] = (message.sequence, now + self._ack_s)
            if len(self._receipts) > MAX_UNSETTLED:
                self._drop(next(iter(self._receipts)))

    def settled(self, request: SettleRequest, now: float) -> None:
        pause_s = request.delay_s if request.how in ("retry", "postpone") else self._ack_s
        for receipt in request.receipts:
            if receipt not in self._due_at:
                continue
            sequence, _ = self._due_at[receipt]
            if request.how in ("done", "give_up"):
                self._drop(sequence)
            else:
                self._due_at[receipt] = (sequence, now + pause_s)

    def count_due(self, now: float) -> int:
        return sum(1 for _, due_at in self._due_at.values() if self.outdated_until < due_at <= now)

    def _drop(self, sequence: int) -> None:
        self._due_at.pop(self._receipts.pop(sequence, ""), None)


class _Starvation:
    """Whether JetStream delivers only retries while new jobs wait. Its servers always prefer a retry that is due."""

    def __init__(self) -> None:
        self._reached = -1  # the last sequence that has had its first delivery
        self._first_retry_at = self._last_retry_at = -inf
        self._deliveries = self._retries = 0
        self.starved = 0
        """The new jobs that have waited behind retries for too long."""

    def measured(self, contents: Contents, now: float) -> None:
        work = contents.work
        reached = contents.last_sequence - work.due
        delivered = work.deliveries - self._deliveries
        self._deliveries = work.deliveries
        if reached > self._reached or not work.due or delivered < 0:  # the count begins anew with a new consumer
            self._reached = reached
            self._retries = 0
        elif delivered:
            if not self._retries:  # until now there may have been no worker
                self._first_retry_at = now
            self._retries += delivered
            self._last_retry_at = now
        is_busy = self._retries >= _MANY_RETRIES and now < self._last_retry_at + UNATTENDED_S
        self.starved = work.due if is_busy and now >= self._first_retry_at + UNATTENDED_S else 0


class Attendance:
    """Counts for how long a queue has had due jobs and no work. The owner measures the queue about once a second."""

    def __init__(self, settings: StoreSettings) -> None:
        self._settings = settings
        self._needs_workers = settings.kind == "queue" and not settings.forward and not settings.name.endswith(DEAD)
        self._redeliveries = _Redeliveries(settings.ack_s) if self._needs_workers and settings.engine == "nats" else None
        self._starvation = _Starvation()
        self._work: Work | None = None
        self._called_at = self._measured_at = -inf
        self._active_at = -inf  # the last work at any node, or the first measurement
        self._due = 0
        self._waited_s = 0.0

    def fetched(self, messages: Sequence[FetchedMessage], began_at: float, now: float) -> None:
        """Note a fetch that has succeeded, also without messages."""
        self._note_call(now)
        if self._redeliveries is not None:
            self._redeliveries.fetched(messages, began_at, now)

    def settled(self, request: SettleRequest, now: float) -> None:
        if request.receipts:
            self._note_call(now)
        if self._redeliveries is not None:
            self._redeliveries.settled(request, now)

    def _note_call(self, now: float) -> None:
        self._called_at = self._active_at = now
        self.reset()

    def reset(self) -> None:
        """Count from the beginning."""
        self._due = 0
        self._waited_s = 0.0

    def measured(self, contents: Contents, now: float) -> None:
        if not self._needs_workers:
            return
        self._note_other_nodes(contents.work, now)
        if self._settings.engine == "nats":
            self._starvation.measured(contents, now)
        passed_s = min(now - self._measured_at, FROZEN_S)  # no worker can reach a store that does not run
        self._measured_at = now
        due = self._count_unattended(contents, now)
        self._waited_s = self._waited_s + passed_s if due and self._due else 0.0
        self._due = due

    def _note_other_nodes(self, work: Work, now: float) -> None:
        """Note the work on a stream of JetStream that has not passed through this node."""
        before = self._work
        self._work = work
        if before is None or work.activity != before.activity:
            self._active_at = now
            self.reset()
        has_deliveries = before is not None and work.deliveries != before.deliveries
        if self._redeliveries is not None and has_deliveries and self._called_at < self._measured_at - _OWN_WORK_S:
            self._redeliveries.outdated_until = now

    def _count_unattended(self, contents: Contents, now: float) -> int:
        """The due jobs; 0 if a worker may be at work."""
        if contents.work.has_worker:
            return 0
        unsettled = sum(consumer.unsettled for consumer in contents.consumers)
        if self._redeliveries is None or not unsettled:
            return contents.work.due
        quiet_s = now - self._active_at
        if quiet_s < self._settings.ack_s:  # a lease may run
            return 0
        if quiet_s > MAX_RETRY_S:  # then also those are due that this node does not know
            return contents.work.due + unsettled
        return contents.work.due + min(self._redeliveries.count_due(now), unsettled)

    def findings(self) -> Iterator[Finding]:
        if count := self._starvation.starved:
            yield findings.NEW_JOBS_STARVED(
                f"for five minutes or more, JetStream has delivered only retries of the queue {self._settings.name}, "
                f"and none of its new jobs ({count:,}): lengthen the pauses of retries, or add workers"
            )
        if self._waited_s < UNATTENDED_S:
            return
        jobs = "1 job is" if self._due == 1 else f"{'at least ' if self._due >= MAX_DUE else ''}{self._due:,} jobs are"
        yield findings.QUEUE_UNATTENDED(
            f"{jobs} due in the queue {self._settings.name}, and no worker has worked on it for five minutes or more: "
            "start a worker, or restart those that hang"
        )
