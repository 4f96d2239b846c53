"""Work that few turns of a gateway have: requests to actors and nodes, retained values, messages of clients without flows.

To ask all these parts at the end of each turn would cost more than to forward a call. So they say when they have something.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable, Iterator

# The steps of each kind of job in one turn of the loop; they take about 1 ms. A step is to look up one topic for one follower.
_TURN_STEPS = 2_048

Job = Iterator[int]
"""Work that grows with the clients: a generator that yields the steps which it has taken."""


class Chores:
    """Whether any part of the switch has work due; the parts share one instance. A part sets `are_due` when it queues work for
    the end of the turn, or gets an earlier deadline. `Switch.chores_done` clears it."""

    def __init__(self) -> None:
        self.are_due = False


class Jobs:
    """Jobs that take turns, at most one for each owner."""

    def __init__(self, chores: Chores) -> None:
        self._chores = chores
        self.waiting: OrderedDict[Hashable, Job] = OrderedDict()

    def start(self, owner: Hashable, job: Job) -> None:
        """Start a job, unless its owner has one."""
        self.waiting.setdefault(owner, job)
        self._chores.are_due = True

    def run(self) -> None:
        """Take the steps of one turn. A job that needs more goes behind the others."""
        left = _TURN_STEPS
        while self.waiting and left > 0:
            owner, job = next(iter(self.waiting.items()))
            left -= 1
            for steps in job:
                left -= steps
                if left <= 0:
                    self.waiting.move_to_end(owner)
                    return
            del self.waiting[owner]
