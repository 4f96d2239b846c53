"""When a provider is held back, and when it gets another chance.

A *streak* is the failures of a provider, until one of the failed functions succeeds. After a few of them, the provider is *held
back*: calls that can go elsewhere pass it over. After a pause it gets one call, the *trial*. If that fails, the next pause is
twice as long, up to a limit. Envoy calls this outlier detection, and ejects a host for all calls. Here, three things differ:

- A provider is held back only for the functions that have failed. They share its trials, as they usually share the cause.
- The caller may be at fault, by bad arguments or tiny deadlines. So while all failures are those of one caller, the provider is
  held back only from that caller.
- Calls may be rarer than the pauses, and would then all be trials. So trials are also limited to a share of the calls.
"""

from __future__ import annotations

from collections.abc import Container
from math import inf
from typing import Final

FIRST_PAUSE_S: Final = 2.0
MAX_PAUSE_S: Final = 12.0
"""A trial that hangs may take as long again, and a provider that has recovered is still in use within 30 s."""
UNANSWERED_S: Final = 3.0
"""A cancel counts as a failure if the function has had calls for so long, and the provider has answered none."""
SHOWN_S: Final = 30.0
"""Without calls, nothing tells whether a provider has recovered. It is reported for so long after the last one passed it over."""

# After the free trials, each further one needs so many calls that have passed the provider over.
_FREE_TRIALS: Final = 2
_PASSES_PER_TRIAL: Final = 8


class Streak:
    """The calls that one provider has failed or left unanswered.

    Attributes:
        functions: the functions that have failed.
        reason: how the last call failed, in words.
        only_caller: the caller of all failed calls, or None if they had several.
        held_at: since when the provider is held back, or `inf` if it is not.
        is_confirmed: whether a trial has shown that the provider has not recovered.
    """

    def __init__(self) -> None:
        self.functions: set[str] = set()
        self.reason = ""
        self.only_caller: str | None = None
        self.held_at = inf
        self.is_confirmed = False
        self._failures = 0
        self._ends_at = inf  # when a stream has proved the provider, unless another failure comes first
        self._unanswered_since: dict[str, float] = {}  # for each function whose calls were cancelled since its last answer
        self._answered_at = -inf
        self._pause_s = FIRST_PAUSE_S
        self._trials = 0
        self._trial_at = inf
        self._open_trial: int | None = None  # the id of its call
        self._passes = 0
        self._passed_at = -inf

    # --- the ends of calls

    def add_failure(self, call: int, function: str, caller: str, reason: str, now: float, *, limit: int) -> None:
        """Count a failed call. With `limit` failures, the provider is held back."""
        if not self._failures:
            self.only_caller = caller
        elif caller != self.only_caller:
            self.only_caller = None
        self._failures += 1
        self._ends_at = inf
        self.functions.add(function)
        self.reason = reason
        if self._trials:  # If the trial was a stream, the failed call is one of its pulls.
            self.is_confirmed = True

        # Other calls that were under way do not lengthen the pause. A busy provider would reach the longest one at once.
        if call == self._open_trial:
            self._open_trial = None
            self._pause_s = min(2 * self._pause_s, MAX_PAUSE_S)
            self._trial_at = now + self._pause_s
        elif self.held_at == inf and self._failures >= limit:
            self.held_at = now
            self._trial_at = now + self._pause_s

    def add_undecided(self, call: int, now: float, *, was_full: bool = False) -> None:
        """Note a call that was neither a success nor a failure. If it was the trial, the next call takes its place.

        was_full: the provider has refused the call for its load, as it does if all its threads hang.
        """
        if call != self._open_trial:
            return
        self._trials -= 1
        self._trial_at = now
        if was_full:
            self.is_confirmed = True
            self._passed_at = now

    def add_first_batch(self, function: str, now: float) -> None:
        """Note that a stream has begun. It may still fail, or never end, so it is a success once it has lasted for a while."""
        self._unanswered_since.pop(function, None)
        if function in self.functions:
            self._ends_at = min(self._ends_at, now + MAX_PAUSE_S)

    def note_answer(self, function: str, now: float) -> None:
        """Note that the provider has answered a call or a pull, in whatever way."""
        self._unanswered_since.pop(function, None)
        self._answered_at = now

    def note_cancel(self, function: str, began_at: float, now: float) -> bool:
        """Note that a call was cancelled, and return whether that counts as a failure."""
        quiet_since = max(began_at, self._answered_at)
        unanswered_since = min(self._unanswered_since.get(function, inf), quiet_since)
        self._unanswered_since[function] = unanswered_since
        return now >= unanswered_since + UNANSWERED_S

    def keep_only(self, offered: Container[str]) -> None:
        """Forget the functions that the provider has withdrawn."""
        self.functions = {function for function in self.functions if function in offered}
        self._unanswered_since = {function: since for function, since in self._unanswered_since.items() if function in offered}

    def is_over(self, now: float) -> bool:
        """Return whether a stream has proved the provider, or nothing is left to remember."""
        return now >= self._ends_at or not (self.functions or self._unanswered_since)

    # --- new calls

    def passes_over(self, function: str, caller: str, now: float) -> bool:
        """Return whether a call should go to another provider, and count it if so."""
        if not self.is_pausing(function, caller, now):
            return False
        self._passes += 1
        self._passed_at = now
        return True

    def is_pausing(self, function: str, caller: str, now: float) -> bool:
        """Return whether the provider is held back from such a call, and no trial is due."""
        return self._holds_back(function, caller) and not self._is_trial_due(now)

    def begin_call(self, call: int, function: str, caller: str, now: float) -> None:
        """Note that the provider has got a call. It is the trial if one is due."""
        if self._holds_back(function, caller) and self._is_trial_due(now):
            self._trials += 1
            self._open_trial = call
            self._trial_at = now + MAX_PAUSE_S  # The trial may hang until a deadline that is an hour away.

    def was_passed_over(self, now: float) -> bool:
        """Return whether a call has passed the provider over lately."""
        return now < self._passed_at + SHOWN_S

    def _holds_back(self, function: str, caller: str) -> bool:
        return self.held_at < inf and function in self.functions and self.only_caller in (None, caller)

    def _is_trial_due(self, now: float) -> bool:
        allowed_trials = _FREE_TRIALS + self._passes // _PASSES_PER_TRIAL
        return now >= self._trial_at and self._trials < allowed_trials
