"""A guard for loops that run a simulated clock.

A core whose timer does not move its deadline would keep such a loop at one instant until the test's timeout.
"""

from math import inf

MAX_ROUNDS = 20_000
"""The rounds that one instant may take. A burst of messages without delay needs some thousand."""


class Progress:
    """Fails a loop whose clock stands still. Call `check` in each round."""

    def __init__(self):
        self._now = -inf
        self._rounds = 0

    def check(self, now):
        """Count a round at this time, and return the time."""
        if now > self._now:
            self._now = now
            self._rounds = 0
        self._rounds += 1
        assert self._rounds <= MAX_ROUNDS, f"the clock stands still at {self._now}: a deadline that is due does not move"
        return now
