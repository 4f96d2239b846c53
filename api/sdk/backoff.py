"""The pauses between a client's attempts to connect. Pure."""

from __future__ import annotations

from math import inf
from random import Random

RETRY_FIRST_S = 0.05
MAX_RETRY_S = 5.0
"""The pause doubles with each attempt, from `RETRY_FIRST_S` up to this."""

REBOOT_S = 120.0
MAX_REBOOT_RETRY_S = 1.0
"""The longest pause for `REBOOT_S` after a steady session, while the node may be rebooting and is expected back."""

STEADY_S = 1.0
"""A session that has lasted this long resets the pauses. Without a minimum, a gateway that accepts and closes at once would be
dialled forty times a second."""

MAX_REQUESTED_S = 60.0
"""The longest pause that a gateway can ask for."""

_MAX_DOUBLINGS = 16  # The pause has reached its limit before, and the power would overflow in a long outage.


class Backoff:
    """Counts the attempts, and chooses the pause before each. Jitter keeps the clients of a gateway from returning together."""

    def __init__(self, random: Random) -> None:
        self.attempt = 0
        """The number of the next attempt, counted from 0 since the last steady session."""
        self._random = random
        self._opened_at = inf  # It is infinite while no session is open.
        self._expected_until = -inf
        self._requested_s = 0.0

    def note_opened(self, now: float) -> None:
        """Note that an attempt has led to an open session."""
        self._opened_at = now

    def request_pause(self, pause_s: float) -> None:
        """Add the time that a gateway has asked for to the next pause. This replaces an earlier request."""
        self._requested_s = min(max(pause_s, 0.0), MAX_REQUESTED_S)

    def next_pause_s(self, now: float) -> float:
        """Count a failed attempt or a lost session, and return the pause before the next attempt."""
        was_steady = now - self._opened_at >= STEADY_S
        self._opened_at = inf
        if was_steady:
            self.attempt = 0
            self._expected_until = now + REBOOT_S

        limit_s = MAX_REBOOT_RETRY_S if now < self._expected_until else MAX_RETRY_S
        doubled_s = RETRY_FIRST_S * 2.0 ** min(self.attempt, _MAX_DOUBLINGS)
        pause_s = min(limit_s, doubled_s) * self._random.uniform(0.5, 1.0)
        pause_s += self._requested_s * self._random.uniform(1.0, 1.5)
        self._requested_s = 0.0
        self.attempt += 1
        return pause_s
