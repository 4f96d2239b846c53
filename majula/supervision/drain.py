"""The order in which the children of a supervisor drain.

A stage begins as soon as all earlier ones have finished, but no later than at its share of the time. An earlier stage that is
still busy then goes on beside it. So each stage gets time despite endless work, and long work is not cut short.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from math import inf

from msgspec import Struct

from majula import roles
from majula.messages.base import Role
from majula.supervision.events import DrainChild

_ALLOWANCE_S = 0.25  # for the answer of a child that drains until the deadline

_REST_BEGINS = 0.97  # as a share of the time


class DrainStage(Struct, frozen=True):
    """Children that drain side by side. A name is a role, or a kind of roles."""

    begins_by: float
    """The latest begin, as a share of the whole time."""
    ends_by: float = 0.95
    """The deadline, as such a share. By default, children can report work that was cut off before the last ones drain."""
    drains: tuple[str, ...] = ()
    quiesces: tuple[str, ...] = ()
    """Children that only finish their work from outside now, and drain later; see `MajulaActor.on_quiesce`."""
    notifies: tuple[Role, ...] = ()
    """Roles of another supervisor that drain now. This supervisor does not wait for them."""


class StagedDrain:
    """One drain. Children that no stage drains come last."""

    def __init__(self, stages: tuple[DrainStage, ...], deadline_s: float, now: float) -> None:
        self._stages = deque((*stages, DrainStage(_REST_BEGINS, 1.0)))
        self._began_at = now
        self._deadline_s = deadline_s
        self._unanswered: list[Role] = []  # twice, if a child still quiesces when its drain begins
        self._draining: set[Role] = set()

    @property
    def is_over(self) -> bool:
        return not self._stages and not self._unanswered

    def next_deadline(self) -> float:
        """When `advance` stops waiting for answers; inf: the drain is over."""
        if self._stages:
            return self._time_of(self._stages[0].begins_by)
        return self._time_of(1.0) + _ALLOWANCE_S if self._unanswered else inf

    def take_answer(self, role: Role) -> bool:
        """A child has sent Drained. Returns whether that has completed its drain."""
        if role not in self._unanswered:
            return False
        self._unanswered.remove(role)
        return role in self._draining and role not in self._unanswered

    def advance(self, running: Collection[Role], now: float) -> list[DrainChild]:
        """Begin the stages that are due. Only children that are still `running` are waited for."""
        self._unanswered = [role for role in self._unanswered if role in running]
        effects: list[DrainChild] = []
        while self._stages and (not self._unanswered or now >= self.next_deadline()):
            effects += self._begin_stage(running, now)
        if now >= self.next_deadline():
            self._unanswered.clear()
        return effects

    def _begin_stage(self, running: Collection[Role], now: float) -> list[DrainChild]:
        stage = self._stages.popleft()
        is_last = not self._stages
        left_s = max(0.0, self._time_of(stage.ends_by) - now)
        waiting = [role for role in running if role not in self._draining]
        quiescing = _named(waiting, stage.quiesces)
        draining = waiting if is_last else _named(waiting, stage.drains)
        self._draining.update(draining)
        self._unanswered += quiescing + draining
        return [
            *(DrainChild(role, left_s, only_quiesces=True) for role in quiescing),
            *(DrainChild(role, left_s) for role in (*draining, *stage.notifies)),
        ]

    def _time_of(self, share: float) -> float:
        return self._began_at + share * self._deadline_s


def _named(children: list[Role], names: tuple[str, ...]) -> list[Role]:
    return [role for role in children if role in names or roles.kind_of(role) in names]
