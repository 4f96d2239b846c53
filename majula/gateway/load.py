"""Overload protection: the lag of the event loop, the memory of the process and that of the node, compared with their limits.

Beyond a limit the gateway refuses new clients and plain requests by 503 with a time to try again; connected clients continue.
Otherwise an overloaded gateway would serve everybody late instead of most in time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from majula.errors import Overloaded
from majula.findings import GATEWAY_OVERLOADED, Finding
from majula.gateway.capacity import Reserve
from majula.gateway.settings import GatewayLimits
from majula.shedding import Shedding
from majula.system.memory import usual_mark_bytes

SAMPLE_S = 0.25
"""Seconds between two measurements."""

# A second of measurements. One late turn is no overload: it may be a large table or a garbage collection.
_SAMPLES = 4
# It accepts clients again below this part of the limit, so that it does not flap.
_RELIEF = 0.75
_RETRY_AFTER_S = 2.0
# Metrics and commands find and remove the cause of an overload. The node's roles serve the clients that are connected already.
_ALWAYS_ADMITTED: tuple[Reserve, ...] = ("metrics", "command", "role")


class Load:
    """The load of one gateway.

    Args:
        limits: `loop_lag_ms`, `memory_bytes`; 0: no limit.
    """

    def __init__(self, limits: GatewayLimits) -> None:
        self._limits = limits
        self.shedding = Shedding()
        """The memory of the node, and the steps that come before a refusal of all new clients."""
        self._lags_s: deque[float] = deque(maxlen=_SAMPLES)
        self._memory_bytes = 0
        self._reason = ""
        self._was_exhausted = False  # at the measurement that has set `_reason`
        self._refused = 0

    def measured(self, *, lag_s: float, memory_bytes: int) -> bool:
        """Record a measurement. Returns whether `reason` has changed."""
        self._lags_s.append(max(lag_s, 0.0))
        self._memory_bytes = memory_bytes
        relief = _RELIEF if self._reason else 1.0
        mark_s = self._limits.loop_lag_ms / 1_000.0
        limit_bytes = self._limits.memory_bytes
        if limit_bytes == usual_mark_bytes():
            limit_bytes = 0  # The default is the mark of the node, near which small requests go on.
        former = self._reason
        self._was_exhausted = self.shedding.is_exhausted
        # The smallest lag: the loop was late all the time.
        if mark_s and len(self._lags_s) == _SAMPLES and min(self._lags_s) > mark_s * relief:
            self._reason = "loop_lag"
        elif self._was_exhausted or 0 < limit_bytes * relief < memory_bytes:
            self._reason = "memory"
        else:
            self._reason = ""
        return former != self._reason

    @property
    def reason(self) -> str:
        """`loop_lag` or `memory`; empty: no overload."""
        return self._reason

    def findings(self, role: str) -> Iterator[Finding]:
        if self._reason == "memory" and self._was_exhausted:
            yield GATEWAY_OVERLOADED(f"{role} refuses new clients: the node is far above its mark of memory")
        elif self._reason:
            limit = "memory_bytes" if self._reason == "memory" else "loop_lag_ms"
            yield GATEWAY_OVERLOADED(f"{role} refuses new clients: its process has exceeded limits.{limit}")

    def check(self, reserve: Reserve | None = None) -> None:
        """Raise Overloaded if no new clients of this kind are accepted."""
        if self._reason and reserve not in _ALWAYS_ADMITTED:
            self._refused += 1
            raise Overloaded("this gateway is overloaded; try again", retry_after_s=_RETRY_AFTER_S, reason=self._reason)

    def statistics(self) -> dict[str, int | float]:
        return {
            "loop_lag_ms": round(1_000 * max(self._lags_s, default=0.0), 1),
            "memory_bytes": self._memory_bytes,
            "refused_by_load_total": self._refused,
            "shed_requests_total": self.shedding.requests,
            "shed_sessions_total": self.shedding.sessions,
            **self.shedding.statistics(),
        }
