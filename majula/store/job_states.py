"""What the jobs of a queue on SQLite are doing, for `peek`. Nothing is changed. All functions block."""

from __future__ import annotations

from math import inf
from typing import Final

from msgspec.structs import replace

from majula.store.attempts import WAITING
from majula.store.engine import Delivery
from majula.store.operations import JobState, Selection
from majula.store.progress import IN_PLACE, Lease, Progress
from majula.store.waiting import Waiting

MAX_SEARCHED_ROWS: Final = 2_048
"""The retries that one request looks at, as appends wait meanwhile."""


class JobStates:
    """The jobs of a queue as they are during one request.

    Args:
        consumer, progress: those of the queue; without a consumer, any name and a new `Progress`.
        now, offset_s: the store's clock, and what the wall clock is ahead of it.
        is_forwarder: the consumer keeps its messages without renewing their leases.
    """

    def __init__(
        self, waiting: Waiting, consumer: str, progress: Progress, *, now: float, offset_s: float, is_forwarder: bool
    ) -> None:
        self._waiting = waiting
        self._consumer = consumer
        self._progress = progress
        self._now = now
        self._offset_s = offset_s
        self._is_forwarder = is_forwarder

    def describe(self, job: Delivery) -> Delivery:
        """The job with its state, its failures, and the time of its retry."""
        lease = self._progress.leases.get(job.sequence)
        if lease is None and self._progress.retries:
            lease = self._waiting.find(self._consumer, job.sequence)
        if lease is None:
            is_delayed = job.record.delay_s and job.stored_at + job.record.delay_s > self._now + self._offset_s
            return replace(job, state="delayed" if is_delayed else "waiting")
        state = self._state(lease)
        has_retry = state != "given_up" and lease.attempts.stage == WAITING and lease.due_at != IN_PLACE
        retry_at = lease.due_at + self._offset_s if has_retry else 0.0
        return replace(job, state=state, failures=self._failures(lease), retry_at=retry_at)

    def find(self, only: Selection, start: int, limit: int) -> tuple[list[int], int]:
        """The sequences of such jobs from `start` on, and where the search goes on if it has found none; 0: it is complete."""
        leases = [(sequence, lease) for sequence, lease in self._progress.leases.items() if sequence >= start]
        if only == "running":
            return sorted(sequence for sequence, lease in leases if self._state(lease) == "running")[:limit], 0
        retries = self._waiting.onwards(self._consumer, start, MAX_SEARCHED_ROWS) if self._progress.retries else []
        is_cut = len(retries) == MAX_SEARCHED_ROWS
        reached = retries[-1][0] if is_cut else inf
        found = sorted(sequence for sequence, lease in leases + retries if sequence <= reached and self._failures(lease))
        return found[:limit], retries[-1][0] + 1 if is_cut else 0

    def _state(self, lease: Lease) -> JobState:
        if lease.attempts.error:
            return "given_up"
        if lease.attempts.stage == WAITING:
            return "delayed" if lease.due_at > self._now else "waiting"
        return "running" if lease.due_at > self._now or self._is_forwarder else "waiting"

    def _failures(self, lease: Lease) -> int:
        """What the handler of a running job has been told, or else what the next one will be."""
        if self._state(lease) == "running":
            return lease.attempts.failures
        return lease.attempts.delivered(announces=True).failures
