"""Holds a reset back until the bytes before it have arrived. Part of the tunnel actor."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

LINGER_S = 30.0
"""How long a reset waits for a reader that takes nothing; as `lingering_time` of nginx."""

# The kernel has no event for "everything is acknowledged". Most waits last one round trip, so the first looks come soon.
_FIRST_LOOK_S = 0.001
_MAX_LOOK_S = 0.25


class Linger:
    """Waits until no bytes are left, or until their number has not fallen for `LINGER_S`.

    Args:
        left_bytes: how many have not arrived.
        done: called once, perhaps at once, with whether all have arrived.
        is_excused: whether the reader cannot be reached now. That time does not count.
    """

    def __init__(
        self, left_bytes: Callable[[], int], done: Callable[[bool], None], is_excused: Callable[[], bool] = lambda: False
    ) -> None:
        self._left_bytes = left_bytes
        self._done = done
        self._is_excused = is_excused
        self._timer: asyncio.TimerHandle | None = None
        self._last_bytes = 0
        self._stalled_s = 0.0
        self._look(0.0)

    def cancel(self) -> None:
        """Stop waiting; `done` is not called any more."""
        if self._timer is not None:
            self._timer.cancel()

    def _look(self, waited_s: float) -> None:
        left_bytes = self._left_bytes()
        is_stalled = left_bytes == self._last_bytes and not self._is_excused()
        self._stalled_s = self._stalled_s + waited_s if is_stalled else 0.0
        self._last_bytes = left_bytes
        if not left_bytes or self._stalled_s >= LINGER_S:
            self._done(not left_bytes)
            return
        wait_s = min(2 * waited_s or _FIRST_LOOK_S, _MAX_LOOK_S)
        self._timer = asyncio.get_running_loop().call_later(wait_s, self._look, wait_s)
