"""The restart budget of one child: how often it may die. The defaults keep the recovery times that the node promises."""

from __future__ import annotations

from collections import deque
from math import inf

import msgspec


class BudgetLimits(msgspec.Struct, frozen=True):
    """The settings of a restart budget.

    Args:
        deaths: this number of deaths within `window_s` spends the budget.
        window_s: seconds for which a death counts.
        immediate: number of restarts in the window without a delay.
        first_delay_s: delay of the next restart; it doubles for each further one.
        max_delay_s: maximum delay.
        retry_s: seconds between two attempts to start a child in quarantine.
    """

    deaths: int = 6
    window_s: float = 30.0
    immediate: int = 2
    first_delay_s: float = 0.1
    max_delay_s: float = 5.0
    retry_s: float = 60.0


class RestartBudget:
    """Counts the deaths of one child, and decides when it may restart.

    A child that restarts from quarantine is on probation: one death within `window_s` spends the budget at once. Otherwise it
    would restart six times each minute, which is the crash loop that the quarantine must end.
    """

    def __init__(self, limits: BudgetLimits) -> None:
        self._limits = limits
        self._died_at: deque[float] = deque(maxlen=limits.deaths)
        self._probation_until = -inf

    def died(self, now: float) -> float | None:
        """Count a death. Returns the seconds until the restart; None: the budget is spent."""
        if now < self._probation_until:
            return None
        oldest = now - self._limits.window_s
        while self._died_at and self._died_at[0] <= oldest:
            self._died_at.popleft()
        self._died_at.append(now)
        number = len(self._died_at)
        if number >= self._limits.deaths:
            return None
        if number <= self._limits.immediate:
            return 0.0
        doublings = number - self._limits.immediate - 1
        # At most 64, because 2.0 ** 1024 overflows.
        return min(self._limits.first_delay_s * 2.0 ** min(doublings, 64), self._limits.max_delay_s)

    def retried(self, now: float) -> None:
        """A child in quarantine starts again, on probation."""
        self._died_at.clear()
        self._probation_until = now + self._limits.window_s
