"""Extra trials for the providers that are held back, while the sound ones may be too few.

The pauses of a streak suit one sick provider beside others that can do its work. In two cases they would leave recovered
providers idle, while a few get all calls. The caller's gateway sees both, wherever the providers are:

- *An outage*: a call has found no sound provider. The cause is probably shared, so the others will follow the first that is back.
- *A long queue*: even the best sound provider has many outstanding calls.

That gateway then gives extra trials in *rounds*, one to each provider in a round. The pause between rounds doubles. It begins
anew with each call that finds no sound provider, and whenever the queue is longer than it has been since. So a busy provider
that keeps up causes few trials.

Envoy limits the share of ejected hosts, and uses all hosts if too few are healthy. Sick providers then get their full share.
"""

from __future__ import annotations

from math import inf
from typing import Final

from majula.rpc.streaks import MAX_PAUSE_S

LONG_QUEUE_CALLS: Final = 4
"""So many outstanding calls are a long queue. Fewer often meet by chance."""

# The first provider that is back gets all calls for so long.
_OUTAGE_PAUSE_S: Final = 0.125
# Most bursts are over by then, and cost no trial.
_QUEUE_PAUSE_S: Final = 0.5


class Shortage:
    """The extra trials for one function, at one gateway.

    Attributes:
        tried: the keys of the providers that have had their trial of this round. The owner adds them.
        ends_at: when it can be forgotten, unless an outage or a long queue is noted before.
    """

    def __init__(self) -> None:
        self.tried: set[str] = set()
        self.ends_at = -inf
        self._outage_ends_at = -inf
        self._only_caller: str | None = None  # the caller of all calls that found no sound provider, or None if they had several
        self._longest_queue = 0
        self._pause_s = MAX_PAUSE_S
        self._next_round_at = inf
        self._has_round = False

    def note_outage(self, caller: str, now: float) -> None:
        """Note that a call of this caller has found no sound provider."""
        if now >= self._outage_ends_at:
            self._only_caller = caller
        elif caller != self._only_caller:
            self._only_caller = None
        # By then the rounds are no more frequent than the trials of a streak.
        self._outage_ends_at = now + 2 * MAX_PAUSE_S
        self.ends_at = self._outage_ends_at
        self._shorten_pause(_OUTAGE_PAUSE_S, now)
        # The queue that led to the outage may never be exceeded, and must not hide the next one.
        self._longest_queue = 0

    def note_long_queue(self, calls: int, now: float) -> None:
        """Note that the best sound provider has so many outstanding calls."""
        self.ends_at = max(self.ends_at, now + MAX_PAUSE_S)
        if calls > self._longest_queue:
            self._longest_queue = calls
            self._shorten_pause(_QUEUE_PAUSE_S, now)

    def follows_outage(self, caller: str, now: float) -> bool:
        """Return whether there has lately been an outage. One caller's bad arguments do not count as an outage."""
        return now < self._outage_ends_at and self._only_caller in (None, caller)

    def try_join_round(self, now: float) -> bool:
        """Begin a round if one is due. Return False if the first is still to come."""
        if now >= self._next_round_at:
            self._has_round = True
            self.tried.clear()
            self._next_round_at = now + self._pause_s
            self._pause_s = min(2 * self._pause_s, MAX_PAUSE_S)
        return self._has_round

    def _shorten_pause(self, pause_s: float, now: float) -> None:
        self._pause_s = min(self._pause_s, pause_s)
        self._next_round_at = min(self._next_round_at, now + pause_s)
