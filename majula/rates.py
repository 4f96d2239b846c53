"""Rates and times: token bucket, event throttle, streak of failures, fading sum, round-trip estimator, and common ticks."""

from __future__ import annotations

from collections.abc import Hashable
from math import exp, inf
from typing import Final


class Bucket:
    """A token bucket. Its state is one number, the time at which it will be full again.

    Args:
        per_s: the average rate, more than 0.
        burst: the amount allowed at once, at least 1.
        full_at: from when on it is full.
    """

    __slots__ = ("burst_s", "full_at", "interval_s")

    def __init__(self, per_s: float, burst: float, *, full_at: float = -inf) -> None:
        self.interval_s = 1.0 / per_s
        self.burst_s = max(burst, 1.0) / per_s
        self.full_at = full_at

    def take(self, amount: float, now: float) -> None:
        """Take so many, even if that makes a debt."""
        self.full_at = max(self.full_at, now) + amount * self.interval_s

    def tokens(self, now: float) -> float:
        """How many can be taken; negative: a debt."""
        # Sums of times are inexact. Without rounding, the last token of a burst could be 0.99999.
        return round((self.burst_s - max(0.0, self.full_at - now)) / self.interval_s, 3)

    def try_take(self, now: float) -> bool:
        """Take one if there is one."""
        if self.tokens(now) < 1.0:
            return False
        self.take(1, now)
        return True

    @property
    def ready_at(self) -> float:
        """When a token can be taken."""
        return self.full_at + self.interval_s - self.burst_s

    def wait_s(self, now: float) -> float:
        """Seconds until one can be taken."""
        return max(0.0, self.full_at + self.interval_s - self.burst_s - now)

    def wait_for_debt_s(self, now: float) -> float:
        """Seconds until the debt is paid."""
        return max(0.0, self.full_at - self.burst_s - now)


class EventThrottle:
    """Limits events that others can cause at will: one a minute for each cause, which says how often it has happened since."""

    PERIOD_S: Final = 60.0
    CAUSES: Final = 4_096
    """Causes that are remembered. Further ones are not reported within that minute."""

    def __init__(self) -> None:
        self._reported: dict[Hashable, tuple[float, int]] = {}  # when, and how often since

    def occurred(self, cause: Hashable, now: float) -> int:
        """Count an occurrence. Returns how many to report now, this one included; 0: do not report it yet."""
        reported = self._reported.get(cause)
        if reported is not None and now - reported[0] < self.PERIOD_S:
            self._reported[cause] = (reported[0], reported[1] + 1)
            return 0
        if len(self._reported) >= self.CAUSES:
            self._reported = {key: value for key, value in self._reported.items() if now - value[0] < self.PERIOD_S}
            if len(self._reported) >= self.CAUSES:
                return 0
        self._reported[cause] = (now, 0)
        return 1 + (reported[1] if reported is not None else 0)


class FailureStreak:
    """The failures of something since it last worked.

    They are a problem once they have gone on for some seconds: the restart of a service is not. Nothing tells whether an unused
    thing works again, so they are forgotten when no new one comes for `remembered_s`.
    """

    LASTING_S: Final = 3.0

    def __init__(self, remembered_s: float = 30.0) -> None:
        self._remembered_s = remembered_s
        self.end()

    def end(self) -> None:
        """End the streak after a success."""
        self._first_at = self._last_at = -inf

    def add(self, now: float) -> None:
        if self.is_forgotten(now):
            self._first_at = now
        self._last_at = now

    def is_forgotten(self, now: float) -> bool:
        return now > self._last_at + self._remembered_s

    def is_problem(self, now: float) -> bool:
        return self._first_at + self.LASTING_S <= self._last_at and not self.is_forgotten(now)


class FadingSum:
    """About how much was added in the last `period_s`: at a steady rate, the rate times the period."""

    __slots__ = ("_at", "_sum", "period_s")

    def __init__(self, period_s: float) -> None:
        self.period_s = period_s
        self._sum = 0.0
        self._at = -inf

    def add(self, amount: float, now: float) -> float:
        """Add an amount, which may be 0. Returns the sum."""
        if now > self._at:
            self._sum *= exp((self._at - now) / self.period_s)
            self._at = now
        self._sum += amount
        return self._sum


class RoundTrip:
    """The smoothed round-trip time and its variation (RFC 6298, 2).

    Args:
        first_s: the first estimate; 0: none.
    """

    __slots__ = ("smoothed_s", "variation_s")

    def __init__(self, first_s: float = 0.0) -> None:
        self.smoothed_s = first_s
        self.variation_s = first_s / 2

    def sample(self, took_s: float) -> None:
        """Add a measurement. The first one above 0 becomes the estimate."""
        if self.smoothed_s:
            self.smooth(took_s)
        else:
            self.smoothed_s = took_s
            self.variation_s = took_s / 2

    def smooth(self, took_s: float) -> None:
        """Move the estimate towards a measurement."""
        self.variation_s += (abs(took_s - self.smoothed_s) - self.variation_s) / 4
        self.smoothed_s += (took_s - self.smoothed_s) / 8

    def timeout_s(self, *, unmeasured_s: float) -> float:
        """After how long an answer is overdue."""
        return self.smoothed_s + 4 * self.variation_s if self.smoothed_s else unmeasured_s


def next_tick(now: float, interval_s: float = 1.0) -> float:
    """The multiple of the interval that is nearest to `now + interval_s`.

    Periodic work of all roles falls together by this. An idle machine wakes once for it, and most of a wake-up's cost is cold
    caches.
    """
    return round(now / interval_s + 1) * interval_s


class RecentMinimum:
    """The least of the samples of the last `window_s`, or of up to an eighth less. It falls at once, and rises late."""

    __slots__ = ("_parts", "_window_s")

    def __init__(self, window_s: float) -> None:
        self._window_s = window_s
        self._parts: list[tuple[float, float]] = []  # when each eighth began, and its least sample

    @property
    def value(self) -> float | None:
        """The minimum at the time of the last sample; None: there was no sample."""
        return min((least for _, least in self._parts), default=None)

    def add(self, sample: float, now: float) -> None:
        parts = self._parts
        if parts and now < parts[-1][0] + self._window_s / 8:
            began_at, least = parts[-1]
            parts[-1] = (began_at, min(least, sample))
        else:
            parts.append((now, sample))
        while parts[0][0] + self._window_s <= now:
            del parts[0]
