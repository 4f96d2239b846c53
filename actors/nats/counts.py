"""Count what crosses the bridge, and report what does not."""

from __future__ import annotations

from collections import Counter
from typing import Literal

from majula.actorsystem.actor import MajulaActor
from majula.api.sdk.state import State
from majula.errors import MajulaError
from majula.rates import EventThrottle

Loss = Literal["buffer", "slow", "gap", "duty", "node", "mesh"]

_LARGEST_COUNT = (1 << 63) - 1  # what a message between actors carries; other clients of NATS state the gaps


class Counts:
    """The counts of one bridge. Each reason has one event a minute at most."""

    def __init__(self, actor: MajulaActor) -> None:
        self.exported = self.imported = self.calls_sent = self.calls_served = 0
        self.refused: Counter[str] = Counter()
        self.lost: Counter[str] = Counter()
        self._actor = actor
        self._throttle = EventThrottle()

    def refuse(self, subject: str, error: MajulaError) -> None:
        self.refused[error.code] += 1
        if occurred := self._throttle.occurred(error.code, self._actor.loop.time()):
            self._actor.event("nats.refused", subject=subject, code=error.code, reason=error.message, repeated=occurred - 1)

    def note_loss(self, loss: State) -> None:
        """Take the state `slow` of the bridge's client."""
        if loss.between_nodes:
            # The notice counts messages of any topic, so the number of lost exports is unknown.
            self.lose("mesh", "", 0)
        else:
            self.lose("slow", loss.topic, loss.dropped)

    def lose(self, reason: Loss, subject: str, messages: int) -> None:
        """Count and report a loss. messages: 0 if their number is unknown."""
        if messages:
            self.lost[reason] = min(self.lost[reason] + messages, _LARGEST_COUNT)
        if occurred := self._throttle.occurred((reason, messages > 0), self._actor.loop.time()):
            self._actor.event("nats.lost", subject=subject, reason=reason, messages=messages or "unknown", repeated=occurred - 1)
