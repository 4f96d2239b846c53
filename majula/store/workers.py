"""What each worker of a consumer may fetch, so that a sick worker harms no healthy one. Only the engine `sqlite` has these rules.

A worker that fails each job at once is always free. It would take all retries, and use up the attempts of good jobs. But a
failure does not say whether the worker or the job is at fault, so the store compares workers:

- A worker is *failing* after a *streak* of three `retry` verdicts without a `done`. A healthy worker may meet three bad jobs and
  then a long good one, so it is not failing while a job runs much longer than those failures took.
- A job's last attempt cannot wait for a third failure, so there a shorter streak is enough.
- A program has a new name after each restart. Until a new worker succeeds, it continues the streaks and `Deaths` before it.
- A failing worker is *held back* while a better worker is *present*. A worker is better if it has succeeded since that streak
  began, or is not failing itself. Two failing workers cannot each be better than the other, so some worker is not held back.

The failures and silences of a worker that is held back do not count against its jobs, and their retries go to the others. It
still gets the first deliveries that would otherwise wait, and after each pause one *trial* job. A success ends its streak.

Only the holders of the leases are stored. After a restart of the store, each streak begins anew.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from math import inf
from typing import Final, NamedTuple

import msgspec

from majula.store.attempts import WAITING, Attempts, is_last_attempt
from majula.store.deaths import Death, Deaths
from majula.store.engine import HeldBack
from majula.store.operations import MAX_UNSETTLED
from majula.store.progress import Lease, Progress
from majula.store.worker_ids import WorkerId

MAX_WORKERS: Final = 256
"""The workers of one consumer that are remembered."""
FAILING_STREAK: Final = 3
MAX_EXTRA_RUNS: Final = 8
"""After so many runs that have not counted, only a full streak excuses a job. A bad one would visit each worker of a fleet."""
LONG_STREAK: Final = 1_000
"""From this length on, a worker gets only trials if another has succeeded meanwhile. It would turn the backlog into retries."""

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
REPORTED_JOBS: Final = 3
"""A worker is reported only if so many different jobs have failed. One bad job makes a streak at a healthy worker, too."""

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
    is_trial: bool = False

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
    trial_at: float
    in_touch_until: float = -inf
    """The end of its open fetch, or else `seen_at`. It is -inf after the worker has left."""
    idle_until: float = -inf
    """The end of its open fetch, if that takes any message."""
    succeeded_at: float = -inf
    has_died: bool = False
    """Whether it is among the `Deaths`."""
    failures: int = 0
    """Its failures since its last success. The other fields belong to that streak."""
    first_failed_at: float = inf
    last_failed_at: float = -inf
    last_failed_job: int = 0
    slowest_failure_s: float = 0.0
    """The longest time from the latest delivery to a failure."""
    failed_jobs: set[int] = set()
    """The sequences of the first `REPORTED_JOBS` different jobs."""
    has_failed_last_attempt: bool = False
    """Whether a job's last attempt has made it failing, however short its streak is."""
    pause_s: float = FIRST_PAUSE_S

    @property
    def has_succeeded(self) -> bool:
        return self.succeeded_at > -inf

    def present_until(self, lease_ends: Mapping[int, float], *, beside: _Worker) -> float:
        """Until when it is present without a further request, in a comparison with another worker."""
        busy_s = MAX_BUSY_S if self.has_succeeded else MAX_FIRST_BUSY_S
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
        self.failed_jobs.update(sequences[: REPORTED_JOBS - len(self.failed_jobs)])
        self.slowest_failure_s = max(self.slowest_failure_s, now - self.delivered_at)

    def note_success(self, now: float) -> None:
        self.succeeded_at = now
        self.failures = 0
        self.last_failed_job = 0
        self.failed_jobs.clear()
        self.has_failed_last_attempt = False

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
        self._attempts = attempts
        self._workers: dict[int, _Worker] = {}  # the one that was seen last is last
        # What a new worker may continue. The first success of any worker clears both, because the program may be repaired.
        self._streaks: dict[int, _Worker] = {}  # the one that has failed last is last
        self._deaths = Deaths()
        for number in progress.lease_ends(now):
            self._see(self._id_of(number), now)

    # --- fetches

    def allowance(self, id: WorkerId, limit: int, now: float) -> Allowance:
        """Note a fetch of up to `limit` messages, and return what it may take."""
        if len(self._progress.leases) + limit > MAX_UNSETTLED:  # else no worker can reach its limit
            ends = self._progress.lease_ends_of(id.number, now)
            if len(ends) >= MAX_UNSETTLED:  # its fetch can take nothing, so that does not make it present
                return Allowance(0, changes_at=min(ends))
            limit = min(limit, MAX_UNSETTLED - len(ends))
        worker = self._see(id, now)
        worker.id = id  # it may have moved to another node
        worker.in_touch_until = now
        worker.idle_until = -inf
        better = self._better_than(worker, now)
        if not better:
            return Allowance(limit)
        released_at = max(better.values())
        if now >= worker.trial_at:
            return Allowance(1, TRIAL_LAG_S, is_held_back=True, changes_at=released_at, is_trial=True)
        changes_at = min(released_at, worker.trial_at)
        streak = self._streak(worker)
        # Without a success of another worker, the jobs may be at fault, and good ones may wait behind them.
        successful = [other for other in better if other.succeeded_at > streak.began_at]
        if streak.failures >= LONG_STREAK and successful:
            return Allowance(0, is_held_back=True, changes_at=changes_at)
        # A failure would delay a new job, which an idle worker can begin now. One that has not succeeded may hang, however.
        idle_until = max((other.idle_until for other in successful), default=-inf)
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
        if not worker.has_succeeded:
            self._streaks.clear()
            self._deaths.clear()
        self._streaks.pop(number, None)
        worker.note_success(now)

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
            self._streaks.pop(number, None)
            self._streaks[number] = worker
            if any(self._is_doubtful_burial(worker, leases[sequence].attempts, now) for sequence in sequences):
                worker.has_failed_last_attempt = True
            # A worker may have taken hundreds of jobs before its first verdict.
            if self._better_than(worker, now):
                excused.update(sequences)
        return excused

    def _is_doubtful_burial(self, worker: _Worker, attempts: Attempts, now: float) -> bool:
        """Whether this failure would make a dead letter, although there is a sign that the worker is at fault."""
        if not is_last_attempt(attempts.failures, self._attempts) or attempts.postponed >= MAX_EXTRA_RUNS:
            return False
        if self._has_streak(worker, 2):
            return True
        # A job with a single attempt may be unsafe to repeat, and a worker's being new is too weak a reason for that.
        return attempts.failures > 0 and self._is_new_beside_proven(worker, now)

    def fell_silent(self, sequence: int, lease: Lease, now: float) -> bool:
        """Note that a lease has ended without a verdict. Returns whether that says nothing of the job."""
        worker = self._workers.get(lease.worker)
        if worker and not worker.has_succeeded and not worker.has_died:
            worker.has_died = True
            self._deaths.add(Death(worker.seen_at, worker.id.label, sequence))
        if not lease.attempts.is_suspect:  # a first silence counts against no job
            return False
        if lease.is_excused:
            return True
        if worker is None or lease.attempts.postponed >= MAX_EXTRA_RUNS:
            return False
        return self._is_new_beside_proven(worker, now)

    # --- reports

    def held_back(self, consumer: str, now: float) -> Iterator[HeldBack]:
        """The workers that have lately failed several jobs, or died of them, beside a worker that is not failing."""
        yield from self._report_failures(consumer, now)
        yield from self._report_deaths(consumer, now)

    def _report_failures(self, consumer: str, now: float) -> Iterator[HeldBack]:
        recent = [worker for worker in self._workers.values() if now < worker.last_failed_at + REPORTED_S]
        failing = [worker for worker in recent if self._is_failing(worker, now)]
        if not failing:
            return
        lease_ends = self._progress.lease_ends(now)
        sound = [worker for worker in self._workers.values() if not self._is_failing(worker, now)]
        for worker in failing:
            is_present = worker.present_until(lease_ends, beside=worker) > now
            if is_present and self._has_failed_several_jobs(worker) and self._select_better(sound, worker, lease_ends, now):
                streak = self._streak(worker)
                yield HeldBack(consumer, worker.id.label, streak.failures, worker.last_failed_at - streak.began_at)

    def _has_failed_several_jobs(self, worker: _Worker) -> bool:
        jobs = worker.failed_jobs.union(*(life.failed_jobs for life in self._former_lives(worker)))
        return len(jobs) >= REPORTED_JOBS

    def _report_deaths(self, consumer: str, now: float) -> Iterator[HeldBack]:
        """The label is that of the dead. The new worker that is held back for them may be another program."""
        for label, deaths in self._deaths.by_label().items():
            jobs = {death.job for death in deaths}
            if len(jobs) >= REPORTED_JOBS and now < deaths[-1].at + REPORTED_S and self._has_proven_worker(now):
                yield HeldBack(consumer, label, len(deaths), deaths[-1].at - deaths[0].at)

    # --- the comparison

    def _is_new_beside_proven(self, worker: _Worker, now: float) -> bool:
        if worker.has_succeeded:
            return False
        lease_ends = self._progress.lease_ends(now)
        # One that came after this worker's death may be the same program, restarted.
        earlier = (other for other in self._proven(now) if other.came_at <= worker.seen_at)
        return any(other.present_until(lease_ends, beside=worker) > now for other in earlier)

    def _has_proven_worker(self, now: float) -> bool:
        lease_ends = self._progress.lease_ends(now)
        return any(worker.present_until(lease_ends, beside=worker) > now for worker in self._proven(now))

    def _proven(self, now: float) -> Iterator[_Worker]:
        """The workers that have succeeded, and are not failing."""
        return (worker for worker in self._workers.values() if worker.has_succeeded and not self._is_failing(worker, now))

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
        if worker.failures and other.last_failed_job == worker.last_failed_job:
            return False
        return not self._is_failing(other, now)

    def _is_failing(self, worker: _Worker, now: float) -> bool:
        if not worker.failures:  # one that crashes sends no verdict, so only the deaths before it can tell
            return len(self._former_deaths(worker)) >= FAILING_STREAK
        if worker.outlasts_failures(now):
            return False
        return worker.has_failed_last_attempt or self._has_streak(worker, FAILING_STREAK)

    def _has_streak(self, worker: _Worker, length: int) -> bool:
        """Whether its `_streak` has at least this length. Each fetch may ask that about all workers, so it stops early."""
        if worker.failures >= length:
            return True
        inherited = sum(life.failures for life in islice(self._former_lives(worker), length))
        return worker.failures + inherited + len(self._former_deaths(worker)) >= length

    def _streak(self, worker: _Worker) -> _Streak:
        """The streak of a failing worker, with what it continues."""
        lives = [*self._former_lives(worker), worker]
        deaths = self._former_deaths(worker)
        began_at = min(life.first_failed_at for life in lives)
        if deaths:
            began_at = min(began_at, deaths[0].at)
        return _Streak(sum(life.failures for life in lives) + len(deaths), began_at)

    def _former_lives(self, worker: _Worker) -> Iterator[_Worker]:
        """The workers whose last failure was shortly before this one came. There are none once it has succeeded."""
        if worker.has_succeeded:
            return
        for other in self._streaks.values():
            if other.last_failed_at >= worker.came_at:
                return
            if other.last_failed_at > worker.came_at - RESTART_S:
                yield other

    def _former_deaths(self, worker: _Worker) -> list[Death]:
        """The deaths shortly before this worker came. There are none once it has succeeded."""
        if worker.has_succeeded:
            return []
        return self._deaths.between(worker.came_at - RESTART_S, worker.came_at)

    # --- the table

    def _id_of(self, number: int) -> WorkerId:
        return WorkerId(number, self._progress.labels.get(number, ""))

    def _see(self, id: WorkerId, now: float) -> _Worker:
        worker = self._workers.pop(id.number, None)
        if worker is None:
            worker = _Worker(id, came_at=now, seen_at=now, delivered_at=now, trial_at=now + FIRST_PAUSE_S)
        worker.seen_at = now
        worker.in_touch_until = max(worker.in_touch_until, now)
        if len(self._workers) >= MAX_WORKERS:
            # The restarts of a sick worker must not push out a healthy one that is busy.
            forgotten = min(self._workers, key=lambda number: number in self._progress.labels)
            del self._workers[forgotten]
            self._streaks.pop(forgotten, None)
        self._workers[id.number] = worker
        return worker
