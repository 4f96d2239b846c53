"""The refusals of webhooks that become events. Few senders show their user an answer, so only the operator can learn of one."""

from __future__ import annotations

from typing import NamedTuple

from majula.rates import Bucket, EventThrottle

# Strangers choose the path and, with IPv6, the address. So only so many events a minute tell these apart.
_DETAILED_EVENTS = 10


class Refusal(NamedTuple):
    """The fields of the event `webhook.refused`."""

    address: str
    path: str
    code: str
    reason: str
    repeated: int = 0


class RefusedWebhooks:
    """Admits one event a minute for each address, path and code. In a flood, it admits one a minute for each code."""

    def __init__(self) -> None:
        self._throttle = EventThrottle()
        self._detailed = Bucket(_DETAILED_EVENTS / EventThrottle.PERIOD_S, _DETAILED_EVENTS)
        self._due: list[Refusal] = []

    def note(self, refusal: Refusal, now: float) -> None:
        """Count a refusal."""
        if self._detailed.tokens(now) >= 1.0:
            occurrences = self._throttle.occurred((refusal.address, refusal.path, refusal.code), now)
            if occurrences:
                self._detailed.take(1, now)
        else:
            occurrences = self._throttle.occurred(refusal.code, now)
        if occurrences:
            self._due.append(refusal._replace(repeated=occurrences - 1))

    def take(self) -> list[Refusal]:
        """Return the refusals to report. Call it once a second."""
        due = self._due
        self._due = []
        return due
