"""Which due times of a schedule get a job. Times are whole seconds since 1970, by the wall clock.

A time gets a job when the clock passes it, unless it has had one. Of several that have passed, only the latest gets one.

To remember only the last due time is not enough. If it is trusted, a clock that was ahead silences the schedule. If it is not, a
clock that is set back repeats jobs. So a schedule follows the clock in both directions, and remembers which times have had jobs.
"""

from __future__ import annotations

from hashlib import blake2s
from typing import Final, Protocol

import msgspec

MAX_SCHEDULES: Final = 50
"""The most schedules of one store. Each commit of the store writes their states."""
PAYLOAD_BYTES: Final = 2 << 10
"""The largest payload of a schedule. Such a job fits the lowest `limits.message_bytes`."""

SCHEDULE = "Majula-Schedule"
DUE = "Majula-Due"
"""The headers of a schedule's job."""
SHARED_KEY: Final = "Majula-Shared."
"""The start of the `repeat_key` of a shared schedule's job. `forward` passes on no other key."""

CLOCK_IS_SET: Final = 1_577_836_800
"""The start of 2020. A clock before it is not set yet, as on a device without a battery."""
NEVER: Final = 10**11
"""A time that no clock reaches."""

_MAX_RUNS: Final = 8
_MAX_PAUSE_S: Final = 86_400  # a clock that is set back by more repeats jobs, because the schedule must not wait so long
_NOTICED_S: Final = 5  # a step of the clock is noticed within this time

Run = tuple[int, int]
"""The first and the last of consecutive due times that have all had jobs."""


class DueTimes(Protocol):
    """The times at which a schedule is due."""

    checksum: int
    """It changes with the times."""

    def next_after(self, time: int) -> int:
        """The first due time after this time, or `NEVER`."""


class ScheduleState(msgspec.Struct, frozen=True, array_like=True):
    """How far one schedule has come. The store writes it in the transaction of the job."""

    checksum: int
    """The checksum of the schedule's `DueTimes`. With another one, the schedule is new."""
    since: int
    """The clock has passed the due times up to this time."""
    runs: tuple[Run, ...] = ()
    """The due times that have had jobs; the run of the newest job is the last."""


def advance(state: ScheduleState | None, times: DueTimes, now: int) -> tuple[ScheduleState, int | None]:
    """The state at this time, and the due time that gets a job with it, if any. Without a state, the schedule is new."""
    if state is None or state.checksum != times.checksum:
        return ScheduleState(times.checksum, now), None
    if now < state.since:
        runs = tuple((last if last > now + _MAX_PAUSE_S else first, last) for first, last in state.runs)
        return ScheduleState(state.checksum, now - _NOTICED_S, runs), None
    first_due = times.next_after(state.since)
    if first_due > now:
        return state, None
    due = _latest_due(times, first_due, now)
    if _run_with(state, due):
        return ScheduleState(state.checksum, due, state.runs), None
    return ScheduleState(state.checksum, due, _with_job(state.runs, times, due)), due


def next_due(state: ScheduleState, times: DueTimes) -> int:
    """The due time of the next job, or `NEVER`."""
    due = times.next_after(state.since)
    while run := _run_with(state, due):
        due = times.next_after(run[1])
    return due


def shared_key(queue: str, schedule: str, due: int) -> str:
    """The `repeat_key` by which JetStream keeps one of the jobs that replicas add. queue: its site and its name.

    Only names and the time count, so replicas agree also while a release changes the payload. Replicas of different versions
    must agree too: never change the result.
    """
    return SHARED_KEY + blake2s(f"{queue} {schedule} {due}".encode(), digest_size=16).hexdigest()


def _latest_due(times: DueTimes, first_due: int, now: int) -> int:
    """It is the first second whose next due time is still to come. Years may have passed, so this does not count them through."""
    if times.next_after(first_due) > now:
        return first_due
    low = first_due
    high = now
    while low < high:  # not by `bisect`: on a 32-bit system, its indices span only 68 years
        middle = (low + high) // 2
        if times.next_after(middle) > now:
            high = middle
        else:
            low = middle + 1
    return low


def _run_with(state: ScheduleState, due: int) -> Run | None:
    return next(((first, last) for first, last in state.runs if first <= due <= last), None)


def _with_job(runs: tuple[Run, ...], times: DueTimes, due: int) -> tuple[Run, ...]:
    for at, (first, last) in enumerate(runs):
        if times.next_after(last) == due:
            return (*runs[:at], *runs[at + 1 :], (first, due))
    return (*runs, (due, due))[-_MAX_RUNS:]
