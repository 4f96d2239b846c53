"""When a provider is held back for one of its functions, and when it gets another chance.

A *streak* is the failures of a provider since its last success. After a few of them, the provider is *held back*: calls that can
go elsewhere pass it over. After a pause it gets one call, the *trial*. A success ends the streak. After a failure, the next pause
is twice as long, up to a limit. Envoy calls this outlier detection, and ejects a host for everybody. Here, two things differ:

- The caller may be at fault, by bad arguments or tiny deadlines. So while all failures are those of one caller, the provider is
  held back only from that caller.
- Calls may be rarer than the pauses, and would then all be trials. So trials are also limited to a share of the calls.
"""

from __future__ import annotations

from math import inf
from typing import Final

FIRST_PAUSE_S: Final = 2.0
MAX_PAUSE_S: Final = 12.0
"""A trial that hangs may take as long again, and a provider that has recovered is still in use within 30 s."""
UNANSWERED_S: Final = 3.0
"""A cancel counts as a failure if the provider has had calls for so long, and has answered none."""
SHOWN_S: Final = 60.0
"""Without calls, nothing tells whether a provider has recovered. It is reported for so long after the last one passed it over."""

# After the free trials, each further one needs so many calls that have passed the provider over.
_FREE_TRIALS: Final = 2
_PASSES_PER_TRIAL: Final = 8


class Streak:
    """The calls of one function that a provider has not answered well, since its last success.

    Attributes:
        failures: the number of failed calls.
        reason: how the last of them failed, in words.
        held_at: since when the provider is held back, or `inf` if it is not.
        trials: the number of trials that have failed or are still open.
        ends_at: when the streak ends unless another failure comes, or `inf` if only a success ends it.
    """

    def __init__(self) -> None:
        self.failures = 0
        self.reason = ""
        self.held_at = inf
        self.trials = 0
        self.ends_at = inf
        self._only_caller: str | None = None  # the caller of all failed calls, if they had just one
        self._unanswered_since = inf  # the beginning of the oldest cancelled call since the last answer
        self._pause_s = FIRST_PAUSE_S
        self._trial_at = inf
        self._open_trial: int | None = None  # the id of its call
        self._passes = 0
        self._passed_at = -inf

    # --- the ends of calls

    def add_failure(self, call: int, caller: str, reason: str, now: float, *, limit: int) -> None:
        """Count a failed call. With `limit` failures, the provider is held back."""
        if not self.failures:
            self._only_caller = caller
        elif caller != self._only_caller:
            self._only_caller = None
        self.failures += 1
        self.reason = reason
        self.ends_at = inf

        # Other calls that were under way do not lengthen the pause. A busy provider would reach the longest one at once.
        if call == self._open_trial:
            self._open_trial = None
            self._pause_s = min(2 * self._pause_s, MAX_PAUSE_S)
            self._trial_at = now + self._pause_s
        elif self.held_at == inf and self.failures >= limit:
            self.held_at = now
            self._trial_at = now + self._pause_s

    def add_undecided(self, call: int, now: float) -> None:
        """Note a call that was neither a success nor a failure. If it was the trial, the next call takes its place."""
        if call == self._open_trial:
            self._open_trial = None
            self.trials -= 1
            self._trial_at = now

    def add_first_batch(self, now: float) -> None:
        """Note that a stream has begun. It may still fail, or never end, so it is a success once it has lasted for a while."""
        self.ends_at = min(self.ends_at, now + MAX_PAUSE_S)

    def note_answer(self) -> None:
        """Note that the provider has answered a call, in whatever way."""
        self._unanswered_since = inf

    def note_cancel(self, began_at: float, now: float) -> bool:
        """Note that a call was cancelled, and return whether that counts as a failure."""
        self._unanswered_since = min(self._unanswered_since, began_at)
        return now >= self._unanswered_since + UNANSWERED_S

    # --- new calls

    def passes_over(self, caller: str, now: float) -> bool:
        """Return whether a call of this caller should go to another provider, and count it if so."""
        if not self._holds_back(caller) or self._is_trial_due(now):
            return False
        self._passes += 1
        self._passed_at = now
        return True

    def begin_call(self, call: int, caller: str, now: float) -> None:
        """Note that the provider has got a call. It is the trial if one is due."""
        if self._holds_back(caller) and self._is_trial_due(now):
            self.trials += 1
            self._open_trial = call
            self._trial_at = now + MAX_PAUSE_S  # The trial may hang until a deadline that is an hour away.

    def was_passed_over(self, now: float) -> bool:
        """Return whether a call has passed the provider over lately."""
        return now < self._passed_at + SHOWN_S

    def _holds_back(self, caller: str) -> bool:
        return self.held_at < inf and self._only_caller in (None, caller)

    def _is_trial_due(self, now: float) -> bool:
        allowed_trials = _FREE_TRIALS + self._passes // _PASSES_PER_TRIAL
        return now >= self._trial_at and self.trials < allowed_trials
