"""The ledger of `benchmarks.jobs`, and the figures that follow from it. Times are of the machine's monotonic clock."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Literal

import msgspec

Kind = Literal["short", "long", "mail"]

_WINDOW_S = 2.0
_STEP_S = 0.1
_SHARE = 0.8


class Run(msgspec.Struct, frozen=True):
    """One call of a handler. The worker writes it when it begins, and again with `finished_at` when it returns."""

    job: str
    kind: Kind
    worker: int
    is_alone: bool
    began_at: float
    finished_at: float = 0.0


class Event(msgspec.Struct, frozen=True):
    """What was done to the workers or the node.

    zero_at: the new processes were started. store_away_s: from `began_at` until the node was ready again. killed: a worker's pid.
    """

    began_at: float
    zero_at: float
    store_away_s: float = 0.0
    killed: int = 0


class Figures(msgspec.Struct, frozen=True, kw_only=True):
    """The figures of one event.

    Attributes:
        lost: confirmed jobs that no handler has finished.
        repeated: jobs that a worker has finished, and that began again during or after that run. Runs in the killed worker do
            not count.
        alone: jobs that were delivered to run alone (docs/reference/stores.md).
        cut_off: jobs whose handler ended with its worker.
        resumed_s: when the last of those began again.
        mail_wait_s: the longest time from the call of `append` until a handler begins. The time from the node's SIGTERM until it
            is ready again does not count.
        rate_back_s: from when on the rate of short jobs stays at 0.8 or more of `before_per_s`, or None if it never does. The
            rate is that of the 2 s around each moment, so after a full stop this is 0.6 s later than the work resumes.
    """

    jobs: int
    lost: int
    repeated: int
    alone: int
    cut_off: int
    resumed_s: float | None
    mail_wait_s: float
    before_per_s: float
    rate_back_s: float | None
    node_start_s: float | None


class Ledger:
    """The jobs and mails around one event."""

    def __init__(self) -> None:
        self.appended_at: dict[str, float] = {}
        self.begun: list[Run] = []
        self.finished: list[Run] = []

    def add(self, run: Run) -> None:
        (self.finished if run.finished_at else self.begun).append(run)

    def figures(self, event: Event, *, before_s: float, until: float) -> Figures:
        """The busy queue had a backlog from `before_s` before the event to `until`."""
        begins: dict[str, list[float]] = defaultdict(list)
        for run in self.begun:
            begins[run.job].append(run.began_at)
        complete = {(run.job, run.began_at) for run in self.finished}
        cut_off = {run.job for run in self.begun if (run.job, run.began_at) not in complete}
        mails = {run.job for run in self.begun if run.kind == "mail"}
        short = [run for run in self.finished if run.kind == "short"]
        before_per_s = _rate(short, event.began_at - before_s, before_s)
        return Figures(
            jobs=len(self.appended_at),
            lost=len(self.appended_at.keys() - {run.job for run in self.finished}),
            repeated=len(
                {run.job for run in self.finished if run.worker != event.killed and run.began_at < max(begins[run.job])}
            ),
            alone=len({run.job for run in self.begun if run.is_alone}),
            cut_off=len(cut_off),
            resumed_s=max((max(begins[job]) - event.zero_at for job in cut_off), default=None),
            mail_wait_s=max(_wait_s(self.appended_at[mail], min(begins[mail]), event) for mail in mails),
            before_per_s=before_per_s,
            rate_back_s=_back_s(short, _SHARE * before_per_s, event.zero_at, until),
            node_start_s=event.began_at + event.store_away_s - event.zero_at if event.store_away_s else None,
        )


def _wait_s(appended_at: float, began_at: float, event: Event) -> float:
    away_s = min(began_at, event.began_at + event.store_away_s) - max(appended_at, event.began_at)
    return began_at - appended_at - max(away_s, 0.0)


def _rate(runs: Sequence[Run], since: float, window_s: float) -> float:
    """A job counts by the share of its run within the window. Whole jobs would make a steady rate swing by a fifth."""
    until = since + window_s
    within = [run for run in runs if run.began_at < until and run.finished_at > since]
    jobs = sum((min(run.finished_at, until) - max(run.began_at, since)) / (run.finished_at - run.began_at) for run in within)
    return jobs / window_s


def _back_s(runs: Sequence[Run], least_per_s: float, zero_at: float, until: float) -> float | None:
    """From when on the window around each moment has the rate. The first such moment would hide a stall when leases end."""
    back_s = None
    for step in reversed(range(int((until - zero_at - _WINDOW_S / 2) / _STEP_S))):
        if _rate(runs, zero_at + step * _STEP_S - _WINDOW_S / 2, _WINDOW_S) < least_per_s:
            break
        back_s = step * _STEP_S
    return back_s
