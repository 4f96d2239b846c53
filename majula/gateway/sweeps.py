"""When a transport checks the deadlines of its connections.

A timer for each connection would cost a heap entry for each read, and wake the process for each ping. So a transport *sweeps* its
connections at regular ticks. An idle connection sleeps until its next deadline, and costs nothing at the ticks in between.
"""

from __future__ import annotations

from math import ceil

from majula.gateway.turn_budget import Step

_SLOT_S = 0.5


class Sweeps:
    """The sweeps of one transport's connections."""

    def __init__(self) -> None:
        self._awake: set[Step] = set()
        # The sleeping ones, by the slot of time in which they wake.
        self._slots: dict[int, set[Step]] = {}
        self._slot_of: dict[Step, int] = {}

    def wake(self, sweep: Step) -> None:
        """Have a connection swept at each tick, because it is new or a deadline has begun."""
        self.remove(sweep)
        self._awake.add(sweep)

    def sleep(self, sweep: Step, until: float) -> None:
        """Leave a connection out until then."""
        self.remove(sweep)
        slot = self._slot_of[sweep] = ceil(until / _SLOT_S)
        self._slots.setdefault(slot, set()).add(sweep)

    def remove(self, sweep: Step) -> None:
        """Forget a connection."""
        self._awake.discard(sweep)
        slot = self._slot_of.pop(sweep, None)
        if slot is not None:
            self._slots[slot].remove(sweep)

    def due(self, now: float) -> list[Step]:
        """Return the sweeps of this tick."""
        for slot in [slot for slot in self._slots if slot * _SLOT_S <= now]:
            for sweep in self._slots.pop(slot):
                del self._slot_of[sweep]
                self._awake.add(sweep)
        return list(self._awake)
