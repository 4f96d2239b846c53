"""When workers last could not reach JetStream through this node. The servers have let their leases end meanwhile."""

from __future__ import annotations

import asyncio
import time
from math import inf

from majula.store import streams
from majula.store.engine import FROZEN_S, RECONNECT_S
from majula.system import clock


class Downtime:
    """The last time in which workers could not reach the store.

    It notices by itself that the process was frozen, until `close`.
    """

    def __init__(self, ack_s: float) -> None:
        self._ack_ns = streams.nanoseconds(ack_s)
        self._ended_mark = 0
        self._reports_until = -inf
        self._awake_at = clock.now()
        self._tick()

    def ended(self) -> None:
        """The node or the servers are back."""
        self._ended_mark = time.time_ns()
        self._reports_until = time.monotonic() + RECONNECT_S

    def reports_until(self, mark: int) -> float:
        """The time by which a worker that has this message reports.

        -inf: it is too young for a lease that the downtime has ended.
        """
        self._notice_freeze()
        return self._reports_until if mark < min(self._ended_mark, time.time_ns() - self._ack_ns) else -inf

    def close(self) -> None:
        self._timer.cancel()

    def _tick(self) -> None:
        self._notice_freeze()
        self._timer = asyncio.get_running_loop().call_later(FROZEN_S / 3, self._tick)

    def _notice_freeze(self) -> None:
        now = clock.now()
        if now - self._awake_at > FROZEN_S:
            self.ended()
        self._awake_at = now
