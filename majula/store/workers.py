"""What each worker of a consumer may fetch, so that a sick worker harms no healthy one. Only the engine `sqlite` has these rules.

A worker that fails each job at once is always free. It would take all retries, and use up the attempts of good jobs. But a
failure does not say whether the worker or the job is at fault, so the store compares workers:

- A worker is *failing* after a *streak* of three `retry` verdicts without a `done`. A healthy worker may meet three bad jobs and
  then a long good one, so it is not failing while a job runs much longer than those failures took.
- It is *held back* while a better worker is *present*. A worker is better if it has succeeded since that streak began, or is not
  failing itself. Two failing workers cannot each be better than the other, so some present worker is never held back.

The failures of a worker that is held back do not count against its jobs, and their retries go to the others. It still gets the
first deliveries that would otherwise wait, and after each pause one *trial* job of any kind. A success ends its streak.

Only the holders of the leases are stored. After a restart of the store, each streak begins anew.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import inf
from typing import Final, NamedTuple

import msgspec

from majula.store.attempts import WAITING
from majula.store.engine import HeldBack
from majula.store.operations import MOST_UNSETTLED
from majula.store.progress import Lease, Progress
from majula.store.worker_ids import WorkerId

MAX_WORKERS: Final = 256
"""The workers of one consumer that are remembered."""
FAILING_STREAK: Final = 3
LONG_STREAK: Final = 1_000
"""From this length on, a worker that is held back gets only trials. It would turn the whole backlog into retries."""

FIRST_PAUSE_S: Final = 1.0
MAX_PAUSE_S: Final = 8.0
"""A worker that has recovered gets three trials within 30 s, because some may be bad jobs."""
TRIAL_LAG_S: Final = 1.0
"""A trial leaves a due retry to the other workers for so long. Only their failures can make a bad job a dead letter."""

GRACE_S: Final = 3.0
"""A worker is present for so long after a fetch or a verdict, because its next fetch may be on its way."""
MAX_BUSY_S: Final = 3_600.0
"""A worker that only renews its leases is present for so long. After that, its handlers are taken to hang."""
MAX_FIRST_BUSY_S: Final = 300.0
"""The limit in place of `MAX_BUSY_S` for a worker that has never succeeded."""

RESTART_S: Final = 600.0
"""A new worker continues the streaks that have broken off within this time. Kubernetes waits up to 300 s before a restart."""
REPORTED_S: Final = 120.0
"""A worker is reported for so long after its last failure. In an idle queue, it gets no job by which to clear itself."""

_VERDICT_S: Final = 1.0  # for the way of a job to its worker, and of the verdict back


class Allowance(msgspec.Struct, frozen=True, gc=False):
    """What one fetch may take."""

    limit: int
    """The maximum number of messages."""
    retry_lag_s: float = 0.0
    """For how long a message must have been due, unless this is its first delivery."""
    is_held_back: bool = False
    changes_at: float = inf
    """When the allowance may grow without any request."""

    @property
    def is_restricted(self) -> bool:
        """Whether another worker may get a message that this one does not."""
        return self.is_held_back or not self.limit


class _Worker(msgspec.Struct, eq=False, gc=False):
    id: WorkerId
    came_at: float
    seen_at: float
    """The time of its last fetch or verdict."""
    delivered_at: float
    in_touch_until: float = -inf
    """The end of its open fetch, or else `seen_at`. It is -inf after the worker has left."""
    idle_until: float = -inf
    """The end of its open fetch, if that takes any message."""
    succeeded_at: float = -inf
    failures: int = 0
    """Its failures since its last success. The other fields belong to that streak."""
    first_failed_at: float = inf
    last_failed_at: float = -inf
    last_failed_job: int = 0
    slowest_failure_s: float = 0.0
    """The longest time from the latest delivery to a failure."""
    trial_at: float = inf
    pause_s: float = FIRST_PAUSE_S

    def present_until(self, lease_ends: Mapping[int, float], *, beside: _Worker) -> float:
        """Until when it is present without a further request, in a comparison with another worker."""
        busy_s = MAX_BUSY_S if self.succeeded_at > -inf else MAX_FIRST_BUSY_S
        busy_until = min(lease_ends.get(self.id.number, -inf), self.seen_at + busy_s)
        if self.in_touch_until < beside.came_at:  # programs that run one after another are each alone
            return busy_until
        return max(busy_until, self.in_touch_until + GRACE_S)

    def note_failures(self, sequences: Sequence[int], now: float) -> None:
        if not self.failures:
            self.first_failed_at = now
            self.slowest_failure_s = 0.0
            self.pause_s = FIRST_PAUSE_S
            self.trial_at = now + FIRST_PAUSE_S
        self.failures += len(sequences)
        self.last_failed_at = now
        self.last_failed_job = sequences[-1]
        self.slowest_failure_s = max(self.slowest_failure_s, now - self.delivered_at)

    def outlasts_failures(self, now: float) -> bool:
        """Whether it has got a job since its last failure, and would have failed that by now if it were sick."""
        return self.delivered_at > self.last_failed_at and now > self.delivered_at + 2 * self.slowest_failure_s + _VERDICT_S


class _Streak(NamedTuple):
    failures: int
    began_at: float


class Workers:
    """The workers of one consumer. A `number` is that of a `WorkerId`.

    Args:
        progress: the consumer's leases, which are only read.
        attempts: the store's setting.
    """

    def __init__(self, progress: Progress, attempts: int, now: float) -> None:
        self._progress = progress
        # With two attempts, a third failure would come too late for the job. But one failure says nothing of a worker.
        self._failing_streak = 2 if attempts in (1, 2) else FAILING_STREAK
        self._workers: dict[int, _Worker] = {}  # the one that was seen last is last
        self._newcomer_succeeded_at = -inf
        for number in progress.lease_ends(now):
            self._see(self._id_of(number), now)

    # --- fetches

    def allowance(self, id: WorkerId, limit: int, now: float) -> Allowance:
        """Note a fetch of up to `limit` messages, and return what it may take."""
        if len(self._progress.leases) + limit > MOST_UNSETTLED:  # else no worker can reach its limit
            ends = self._progress.lease_ends_of(id.number, now)
            if len(ends) >= MOST_UNSETTLED:  # its fetch can take nothing, so that does not make it present
                return Allowance(0, changes_at=min(ends))
            limit = min(limit, MOST_UNSETTLED - len(ends))
        worker = self._see(id, now)
        worker.id = id  # it may have moved to another node
        worker.in_touch_until = now
        worker.idle_until = -inf
        better = self._better_than(worker, now)
        if not better:
            return Allowance(limit)
        released_at = max(better.values())
        if now >= worker.trial_at:
            return Allowance(1, TRIAL_LAG_S, is_held_back=True, changes_at=released_at)
        changes_at = min(released_at, worker.trial_at)
        streak = self._streak(worker)
        if streak.failures >= LONG_STREAK:
            return Allowance(0, is_held_back=True, changes_at=changes_at)
        # A failure would delay a new job, which an idle worker can begin now. One that has not succeeded may hang, however.
        idle_until = max((other.idle_until for other in better if other.succeeded_at > streak.began_at), default=-inf)
        if idle_until > now:
            return Allowance(0, is_held_back=True, changes_at=min(changes_at, idle_until))
        return Allowance(limit, retry_lag_s=inf, is_held_back=True, changes_at=changes_at)

    def delivered(self, number: int, allowance: Allowance, now: float) -> None:
        """Note that a fetch with this allowance has taken messages."""
        worker = self._workers[number]
        worker.delivered_at = now
        if allowance.is_held_back and now >= worker.trial_at:
            worker.pause_s = min(2 * worker.pause_s, MAX_PAUSE_S)
            worker.trial_at = now + worker.pause_s

    def begin_wait(self, number: int, allowance: Allowance, until: float) -> None:
        """Note that a fetch with this allowance has taken nothing, and stays open."""
        is_at_limit = allowance.is_restricted and not allowance.is_held_back
        if is_at_limit:
            return
        worker = self._workers[number]
        worker.in_touch_until = until
        if not allowance.is_held_back:
            worker.idle_until = until

    def end_wait(self, number: int) -> None:
        """Note that an open fetch has ended early, because its worker has stopped or died."""
        if worker := self._workers.get(number):
            worker.in_touch_until = worker.idle_until = -inf

    # --- verdicts

    def succeeded(self, number: int, now: float) -> None:
        """Note a `done`."""
        worker = self._see(self._id_of(number), now)
        if worker.succeeded_at == -inf:
            self._newcomer_succeeded_at = now
        worker.succeeded_at = now
        worker.failures = 0
        worker.last_failed_job = 0

    def failed(self, leases: Mapping[int, Lease], now: float) -> set[int]:
        """Note a `retry` of the leases with these sequences. Returns the sequences whose failure does not count."""
        jobs: defaultdict[int, list[int]] = defaultdict(list)  # by worker
        for sequence, lease in leases.items():
            if lease.attempts.stage != WAITING:  # else the verdict is a repetition
                jobs[lease.worker].append(sequence)
        excused = {sequence for sequence, lease in leases.items() if lease.is_excused}
        for number, sequences in jobs.items():
            worker = self._see(self._id_of(number), now)
            worker.note_failures(sequences, now)
            # A worker may have taken hundreds of jobs before its first verdict.
            if self._better_than(worker, now):
                excused.update(sequences)
        return excused

    # --- the comparison

    def held_back(self, consumer: str, now: float) -> Iterator[HeldBack]:
        """The present workers that have failed lately, and are held back for a worker that is not failing."""
        recent = [worker for worker in self._workers.values() if now < worker.last_failed_at + REPORTED_S]
        failing = [worker for worker in recent if self._is_failing(worker, now)]
        if not failing:
            return
        lease_ends = self._progress.lease_ends(now)
        sound = [worker for worker in self._workers.values() if not self._is_failing(worker, now)]
        for worker in failing:
            is_present = worker.present_until(lease_ends, beside=worker) > now
            if is_present and self._select_better(sound, worker, lease_ends, now):
                streak = self._streak(worker)
                yield HeldBack(consumer, worker.id.label, streak.failures, worker.last_failed_at - streak.began_at)

    def _better_than(self, worker: _Worker, now: float) -> dict[_Worker, float]:
        """The workers for which this one is held back, and until when each is present."""
        if not self._is_failing(worker, now) or len(self._workers) == 1:
            return {}
        return self._select_better(self._workers.values(), worker, self._progress.lease_ends(now), now)

    def _select_better(
        self, others: Iterable[_Worker], worker: _Worker, lease_ends: Mapping[int, float], now: float
    ) -> dict[_Worker, float]:
        streak = self._streak(worker)
        ends = {other: other.present_until(lease_ends, beside=worker) for other in others}
        return {other: until for other, until in ends.items() if until > now and self._is_better(other, worker, streak, now)}

    def _is_better(self, other: _Worker, worker: _Worker, streak: _Streak, now: float) -> bool:
        if other.succeeded_at > streak.began_at:
            return True
        # If both have just failed the same job, the job is at fault. It then gets exactly its `attempts`.
        return other.last_failed_job != worker.last_failed_job and not self._is_failing(other, now)

    def _is_failing(self, worker: _Worker, now: float) -> bool:
        if not worker.failures or worker.outlasts_failures(now):
            return False
        return worker.failures >= self._failing_streak or self._streak(worker).failures >= self._failing_streak

    def _streak(self, worker: _Worker) -> _Streak:
        """The streak of a worker that has failed.

        A program has a new name after each restart. So until a new worker succeeds, it continues the streaks that broke off
        before it came.
        """
        if worker.succeeded_at > -inf:  # the search would find nothing
            return _Streak(worker.failures, worker.first_failed_at)
        since = max(self._newcomer_succeeded_at, worker.came_at - RESTART_S)
        lives = [other for other in self._workers.values() if other.failures and since < other.last_failed_at < worker.came_at]
        lives.append(worker)
        return _Streak(sum(life.failures for life in lives), min(life.first_failed_at for life in lives))

    # --- the table

    def _id_of(self, number: int) -> WorkerId:
        return WorkerId(number, self._progress.labels.get(number, ""))

    def _see(self, id: WorkerId, now: float) -> _Worker:
        worker = self._workers.pop(id.number, None) or _Worker(id, came_at=now, seen_at=now, delivered_at=now)
        worker.seen_at = now
        worker.in_touch_until = max(worker.in_touch_until, now)
        if len(self._workers) >= MAX_WORKERS:
            # The restarts of a sick worker must not push out a healthy one that is busy.
            del self._workers[min(self._workers, key=lambda number: number in self._progress.labels)]
        self._workers[id.number] = worker
        return worker
