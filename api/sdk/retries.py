"""When a call that has ended with an error is made again. `Rpc.call` has the loop that asks these two classes."""

from __future__ import annotations

from math import inf
from random import Random

from msgspec import Struct

from majula.errors import (
    Cancelled,
    ConnectionLost,
    DeadlineExceeded,
    InvalidRequest,
    MajulaError,
    NoProvider,
    NoSuchNode,
    NotNow,
    ProviderLost,
)
from majula.wire.calls import AWAY_S
from majula.wire.reserved import is_reserved

# A program may call ever new names, so `Expectations` remembers only so many.
_MAX_EXPECTED_FUNCTIONS = 1_024


class Retry(Struct, frozen=True):
    """The rule for repeating a call after a temporary failure, within its own deadline.

    Temporary failures are: overloaded, unavailable, draining, a lost provider or connection. A call is not repeated after an
    exception of the handler, an unknown function, an invalid request, or its deadline.

    A function that has gone with its node or gateway in the last 30 s is waited for. That uses up no attempt.

    attempts: The maximum number of attempts, including the first.
    first_s: The pause before the second attempt. Each further pause is twice as long.
    limit_s: The longest pause, unless the refusal names a longer one (`retry_after_s`).
    """

    attempts: int = 3
    first_s: float = 0.05
    limit_s: float = 2.0

    def __post_init__(self) -> None:
        if self.attempts < 1 or not (0 <= self.first_s < inf and 0 <= self.limit_s < inf):
            raise InvalidRequest("Retry needs at least one attempt, and pauses of 0 s or more")

    def pause_s(self, attempt: int, error: MajulaError, random: Random) -> float | None:
        """Return the pause after an attempt that has failed with `error`, or None if no other follows. The first attempt is 1."""
        if attempt >= self.attempts:
            return None
        if not isinstance(error, NotNow | ProviderLost | ConnectionLost):
            return None
        # These two are kinds of `NotNow`, but they end the whole call.
        if isinstance(error, DeadlineExceeded | Cancelled):
            return None

        doublings = min(attempt - 1, 32)  # Without a bound, the power would overflow after about 1,000 attempts.
        full_pause_s = min(self.limit_s, self.first_s * 2.0**doublings)
        # Half of the pause is random, so that calls refused together do not return together.
        pause_s = full_pause_s * random.uniform(0.5, 1.0)
        if isinstance(error, NotNow):
            return max(pause_s, error.retry_after_s)
        return pause_s


class Expectations:
    """The functions that a call with `Retry` expects back after a reconnection.

    A gateway marks a function that is away. After its own restart it knows none, so the client remembers which have answered.
    """

    def __init__(self) -> None:
        self._answered: set[str] = set()
        """The functions that have answered in this session."""
        self._expected: set[str] = set()
        """The functions that answered in an earlier session, and not since."""
        self._expected_until = -inf

    def answered(self, function: str) -> None:
        """Note that a call of this function has got its result."""
        if len(self._answered) >= _MAX_EXPECTED_FUNCTIONS:
            self._answered.pop()
        self._answered.add(function)
        # The function is back. If it is missing again in this session, it was withdrawn.
        self._expected.discard(function)

    def session_ended(self, now: float) -> None:
        """Note that the functions that have answered may have gone with the gateway."""
        # After a session without answers, the functions of the session before are still expected.
        if self._answered:
            self._expected = self._answered
            self._answered = set()
            self._expected_until = now + AWAY_S

    def is_away(self, function: str, error: MajulaError, now: float) -> bool:
        """Whether a call that has failed with this error should wait for its function to return."""
        # The bridge to NATS keeps no call for later, and the methods of a store repeat their calls themselves.
        if is_reserved(function):
            return False
        if "is_away" in error.detail:
            return True
        is_expected = function in self._expected and now < self._expected_until
        return is_expected and isinstance(error, NoProvider | NoSuchNode)
