"""The overflows of all outboxes of a gateway: their common budget, and the HOLD frames that keep results at their providers.

    a lane is over its high-water mark     HOLD to the provider of each further result, for that caller only; renewed each second
    it is down to half of the mark         HOLD of 0 ms
    all lanes together are over budget     the endpoint that blocks the most loses its newest results: `provider_lost`

The budget takes what is under way when a HOLD leaves, and the results of providers that do not know HOLD.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from msgspec.structs import replace

from majula.errors import ProviderLost
from majula.gateway.chores import Chores
from majula.gateway.overflow import BULK_BYTES, CALLS, LARGE_CALL_BYTES, LARGE_RESULTS, SMALL_RESULTS, Overflow
from majula.gateway.session import Session
from majula.gateway.settings import GatewayLimits
from majula.wire.frames import encode_frame
from majula.wire.headers import HOLD_MS, Fault, Hold, Result

if TYPE_CHECKING:
    from majula.gateway.egress import Egress, Endpoint

BUDGET_QUEUES = 64
"""The budget, in `queue_bytes`: 256 MiB by default."""

_RENEW_S = HOLD_MS / 3_000.0
# A provider that has taken nothing for so long gets no further calls.
_STALLED_S = 2.0
# Added to the time for which an endpoint has not read, so that the bytes decide between two that read.
_READING_S = 0.05
# A HOLD may exceed `queue_bytes` of a provider by this. The rest of the reserve is for answers.
_HOLD_ROOM_BYTES = 1 << 16

_DROPPED = Fault(ProviderLost.code, "the function has answered, but the result was dropped: too many results wait to be read")


class Overflows:
    """The overflows of one gateway, and their common budget.

    Args:
        wake: called when `release` has something to do.
    """

    def __init__(self, egress: Egress, limits: GatewayLimits, *, chores: Chores, wake: Callable[[], None]) -> None:
        self.renew_at = inf
        """When to call `renew`; inf: never."""
        self._egress = egress
        self._limits = limits
        self._chores = chores
        self._wake = wake
        self._overflows: dict[Endpoint, Overflow] = {}
        self._bytes = self._dropped = 0
        # By the endpoint that is behind: each HOLD that was sent for it and where to, with the lane that caused it.
        self._holds: dict[Endpoint, dict[tuple[Endpoint, Hold], int]] = {}
        self.shrunk: dict[Endpoint, None] = {}
        """Endpoints with holds whose overflow has shrunk: call `release`."""

    def put_result(self, end: Endpoint, frame: bytes, number: int, now: float) -> int | None:
        """Let a RESULT of the call `number` wait. Returns its lane if that was over its high-water mark: then call `hold`."""
        if not end.is_open:
            return None
        overflow = self._overflow_of(end, now)
        lane = LARGE_RESULTS if len(frame) > BULK_BYTES else SMALL_RESULTS
        is_behind = overflow.lane_bytes[lane] > self._high_water_bytes()
        self._put(end, overflow, lane, frame, number)
        if self._bytes > BUDGET_QUEUES * self._limits.queue_bytes:
            self._drop_results(now)
        return lane if is_behind else None

    def put_call(self, end: Endpoint, frame: bytes, number: int, now: float) -> bool:
        """Let a CALL wait if it is large, or must not overtake a large one. Return False if it is refused."""
        overflow = end.outbox.overflow
        is_behind_others = isinstance(end, Session) and overflow is not None and overflow.lane_bytes[CALLS] > 0
        if end.outbox.is_full or not (len(frame) >= LARGE_CALL_BYTES or is_behind_others):
            return False
        if overflow is not None and now - overflow.moved_at > _STALLED_S:
            return False  # The endpoint does not read.
        if 4 * (self._bytes + len(frame)) > 3 * BUDGET_QUEUES * self._limits.queue_bytes:
            return False  # The last quarter of the budget is for results.
        self._put(end, self._overflow_of(end, now), CALLS, frame, number)
        return True

    def hold(self, behind: Endpoint, lane: int, target: Endpoint, hold: Hold, now: float) -> None:
        """Send this HOLD to a provider or its gateway, until the lane of the endpoint that is behind has room."""
        holds = self._holds.setdefault(behind, {})
        if (target, hold) not in holds:
            holds[target, hold] = lane
            self.send(target, hold, now)
            if self.renew_at == inf:
                self.renew_at = now + _RENEW_S
                self._chores.are_due = True

    def send(self, target: Endpoint, hold: Hold, now: float) -> None:
        """Send one HOLD. It is left out for a provider that does not know it, or that reads nothing itself."""
        if isinstance(target, Session):
            if not target.knows_hold or target.outbox.bytes > self._limits.queue_bytes + _HOLD_ROOM_BYTES:
                return
            if hold.hold_ms:
                target.held_until = now + HOLD_MS / 1_000.0
        if target.is_open:
            self._egress.answer(target, encode_frame(hold), now)

    def release(self, now: float) -> None:
        """End the holds whose lanes have room again."""
        shrunk = self.shrunk
        self.shrunk = {}
        low_bytes = self._high_water_bytes() // 2
        for end in shrunk:
            holds = self._holds.get(end, {})
            overflow = self._overflows.get(end)
            with_room = [key for key, lane in holds.items() if not overflow or overflow.lane_bytes[lane] <= low_bytes]
            for target, hold in with_room:
                del holds[target, hold]
                self.send(target, replace(hold, hold_ms=0), now)
            if not holds:
                self._holds.pop(end, None)

    def renew(self, now: float) -> None:
        """Send all holds again, if that is due."""
        if now < self.renew_at:
            return
        for holds in self._holds.values():
            for target, hold in holds:
                self.send(target, hold, now)
        self.renew_at = now + _RENEW_S if self._holds else inf

    def end(self, end: Endpoint, now: float) -> None:
        """A client or gateway is gone, and what waits for it too."""
        overflow = self._overflows.pop(end, None)
        if overflow is not None:
            end.outbox.overflow = None
            self._bytes -= sum(overflow.lane_bytes)
        for target, hold in self._holds.pop(end, ()):
            self.send(target, replace(hold, hold_ms=0), now)

    def statistics(self) -> dict[str, int]:
        return {"overflow_bytes": self._bytes, "dropped_results_total": self._dropped}

    # --- inside

    def _high_water_bytes(self) -> int:
        """A whole queue, or much less if many callers are behind: a quarter of the budget is in use."""
        queue_bytes = self._limits.queue_bytes
        return queue_bytes if 4 * self._bytes < BUDGET_QUEUES * queue_bytes else queue_bytes // BUDGET_QUEUES

    def _overflow_of(self, end: Endpoint, now: float) -> Overflow:
        self._egress.keep_order(end, now)
        overflow = end.outbox.overflow
        if overflow is None:
            overflow = end.outbox.overflow = self._overflows[end] = Overflow(partial(self._removed, end), now)
        return overflow

    def _put(self, end: Endpoint, overflow: Overflow, lane: int, frame: bytes, number: int) -> None:
        self._bytes += overflow.put(lane, (end.outbox.taken + end.outbox.waiting, frame, number))
        if not end.is_dirty:
            self._egress.mark(end)

    def _removed(self, end: Endpoint, size: int) -> None:
        self._bytes -= size
        if not any(self._overflows[end].lane_bytes):
            del self._overflows[end]
            end.outbox.overflow = None
        if end in self._holds:
            self.shrunk[end] = None
            self._wake()

    def _drop_results(self, now: float) -> None:
        """Drop results until the rest is within the budget. One result may always wait, whatever its size."""
        while self._bytes > BUDGET_QUEUES * self._limits.queue_bytes:
            several = [(end, overflow) for end, overflow in self._overflows.items() if overflow.result_bytes]
            if not several or (len(several) == 1 and len(several[0][1]) == 1):
                return
            end, overflow = max(several, key=lambda one: one[1].result_bytes * (now - one[1].moved_at + _READING_S))
            self._dropped += 1
            self._egress.failed_calls.count_for(end, _DROPPED.code)
            self._egress.answer(end, encode_frame(Result(overflow.drop_result(), 0, _DROPPED)), now)
