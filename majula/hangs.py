"""Tell a process that hangs from one that is held up. Pure, and it imports next to nothing, for the watchdog.

Supervisors, the runner and the watchdog count the intervals in which a process owes an answer. Two things excuse it:

- It waits for a processor. That part of an interval does not count.
- It imports code. Each new module shows progress, so the count begins again. An import that hangs loads no more modules.

A process that is stopped or blocked has neither excuse. One that spins uses up its intervals as fast as it gets a processor.
"""

from typing import Final, NamedTuple

from majula.system.scheduler import Scheduling

# A role still gets its 2 s on a thirtieth of a core. With less it is of no use, and the log should say so.
MAX_EXCUSED_S: Final = 60.0
"""Excuses delay a verdict by at most this time."""


class Activity(NamedTuple):
    """What can be seen of a process without its help."""

    scheduling: Scheduling | None = None
    imports: int = 0
    """A number that changes with each module that it loads."""


class HangTimeout:
    """One wait for a process. It counts intervals and reads no clock, so a machine that has slept has missed only one.

    Args:
        limit_s: how long the process may take without an excuse.
        interval_s: the time between two calls of `miss`.
    """

    def __init__(self, limit_s: float, interval_s: float) -> None:
        self._limit = round(limit_s / interval_s)
        self._interval_s = interval_s
        self.reset()

    def reset(self) -> None:
        """Begin a new wait."""
        self.missed = 0
        self._excused = 0.0  # intervals among the missed ones
        self._measured = 0  # intervals whose excuse is settled
        self._activity: Activity | None = None

    def miss(self, activity: Activity | None) -> None:
        """Count an interval without an answer. activity: that of the process now; None: the caller has not looked."""
        self.missed += 1
        earlier = self._activity
        self._activity = activity
        if earlier is None or activity is None:
            return
        if activity.imports != earlier.imports:
            self._excused = self.missed
        elif activity.scheduling is not None and earlier.scheduling is not None:
            # Nobody looks at a process that answers. So the first measurement also stands for the intervals before it.
            intervals = self.missed - self._measured
            self._excused += intervals * activity.scheduling.waiting_share(earlier.scheduling)
        self._measured = self.missed

    @property
    def excused_s(self) -> float:
        """The time that does not count. It has whole intervals, so that the short waits of an idle machine delay no verdict."""
        return min(round(self._excused) * self._interval_s, MAX_EXCUSED_S)

    @property
    def is_spent(self) -> bool:
        """Whether the process counts as hung."""
        return self.missed >= self._limit + round(self.excused_s / self._interval_s)

    def verdict(self, symptom: str) -> str:
        """The reason for the log. At the bound it names the load, because the cause is then hardly the process's code."""
        if self.excused_s < MAX_EXCUSED_S:
            return f"hung: {symptom}"
        return f"hung: {symptom}, after {MAX_EXCUSED_S:g} s of waiting for a processor or importing code"
