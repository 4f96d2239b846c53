"""The way out of the switch: frames go into outboxes, and lists name the endpoints whose outboxes have frames."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from majula.errors import MajulaError
from majula.gateway.chores import Chores
from majula.gateway.fanout import Fanout
from majula.gateway.mesh.peers import Peer
from majula.gateway.overflow_budget import Overflows
from majula.gateway.rpc.failed_calls import FailedCalls
from majula.gateway.session import Session
from majula.gateway.settings import GatewayLimits
from majula.messages.base import Role
from majula.messages.operations import OperationRequest
from majula.topics.interest import Interests
from majula.wire.calls import AWAY
from majula.wire.frames import encode_frame
from majula.wire.headers import Error, Fault, Result
from majula.wire.outcomes import outcome_of

# Characters of an error's sentence and of each of its fields. Errors quote the request, and quoting can make it four times as
# long. Without these bounds the error might not fit into a frame's header.
_SENTENCE_CHARACTERS = 1_024
_QUOTED_CHARACTERS = 256

Endpoint = Session | Peer
"""One end of a call: a client of this gateway, or the gateway of another client."""


class Egress:
    """Sends frames to clients and other gateways. All parts of the switch share one instance.

    Args:
        limits: `slow_policy`, `queue_bytes`.
        interests: passed on to `Fanout`.
        chores, wake: passed on to `Overflows`.
    """

    def __init__(self, limits: GatewayLimits, *, interests: Interests[Session], chores: Chores, wake: Callable[[], None]) -> None:
        self.dirty: list[Session] = []
        self.dirty_peers: list[Peer] = []
        self.overrun: list[Session] = []
        """Clients to disconnect at the end of the turn."""
        self.slow: list[Endpoint] = []
        """Endpoints that have lost their first message."""
        self.request_now: Callable[[Role, OperationRequest], bool] | None = None
        """Sends a request to an actor, and says whether it was taken. The gateway's actor sets it."""
        self.is_turn_new = True
        """Whether no frame was written past its outbox since the last flush."""
        self.dropped_messages = 0
        self.failed_calls = FailedCalls()
        self.overflows = Overflows(self, limits, chores=chores, wake=wake)
        self.fanout = Fanout(self, interests, limits)
        self._limits = limits

    def publish(self, end: Endpoint, frame: bytes, messages: int, now: float) -> bool:
        """Send a publication. A session must have caught up with `fanout`. False: it was dropped and counted."""
        if end.outbox.try_put(frame, messages, now):
            if not end.is_dirty:
                self.mark(end)
            return True
        self.dropped(end, messages)
        return False

    def dropped(self, end: Endpoint, messages: int) -> None:
        """Count messages that an endpoint lost because it reads too slowly."""
        self.dropped_messages += messages
        if not end.was_slow:
            end.was_slow = True
            self.slow.append(end)
        if isinstance(end, Session) and self._limits.slow_policy == "disconnect":
            self.overrun.append(end)

    def try_now(self, end: Endpoint, frame: bytes) -> bool:
        """Write a call or a result at once, if nothing waits for the endpoint. False: put it into the outbox.

        Only the first frame of a turn leaves so. Where there are more, one write for all of them is cheaper.
        """
        outbox = end.outbox
        if not self.is_turn_new or self.dirty or self.dirty_peers or end.write_now is None or self.fanout.is_pending:
            return False
        if outbox.bytes or outbox.backlog or outbox.is_full or outbox.overflow is not None:
            return False
        if len(frame) > outbox.result_limit_bytes or not end.write_now(frame):
            return False
        self.is_turn_new = False
        outbox.taken += 1
        outbox.given += 1
        return True

    def try_request_now(self, role: Role, request: OperationRequest) -> bool:
        """Send a request to an actor at once, if nothing else has left in this turn. False: nothing was sent."""
        if not self.is_turn_new or self.request_now is None or not self.request_now(role, request):
            return False
        self.is_turn_new = False
        return True

    def call(self, end: Endpoint, frame: bytes, now: float) -> bool:
        """Send a call. False: the queue is full, and nothing was sent."""
        return end.outbox.fits(len(frame)) and self.answer(end, frame, now)

    def answer(self, end: Endpoint, frame: bytes, now: float) -> bool:
        """Send a control frame. False: even the reserve is full; a client is disconnected for it."""
        if self.fanout.is_pending:
            self.keep_order(end, now)
        if not end.outbox.put(frame, now):
            if isinstance(end, Session):
                self.overrun.append(end)
            return False
        if not end.is_dirty:
            self.mark(end)
        return True

    def result(self, end: Endpoint, frame: bytes, call: int, now: float) -> int | None:
        """Send the RESULT of the call with this number. Returns the lane of the overflow that is behind, if it is."""
        if self.fanout.is_pending:
            self.keep_order(end, now)
        outbox = end.outbox
        if outbox.overflow is not None or outbox.bytes + len(frame) > outbox.result_limit_bytes:
            return self.overflows.put_result(end, frame, call, now)
        outbox.put(frame, now)
        if not end.is_dirty:
            self.mark(end)
        return None

    def keep_order(self, end: Endpoint, now: float) -> None:
        """Let the publications that wait for a session precede its next frame. Beyond the turn's budget, that overtakes them."""
        if isinstance(end, Session):
            self.fanout.try_catch_up((end,), now)

    def refuse(self, end: Endpoint, request: int, method: str, error: MajulaError, now: float) -> None:
        """Answer a request by ERROR, or (request 0) a frame of type `method`."""
        self.answer(end, error_frame(error, request=request, method="" if request else method), now)

    def fail(self, end: Endpoint, call: int, error: MajulaError, now: float) -> None:
        """Answer a call by a RESULT with the fault for this error, and count it."""
        self.send_fault(end, call, fault_of(error), now)

    def send_fault(self, end: Endpoint, call: int, fault: Fault, now: float) -> None:
        """Answer a call by a RESULT with this fault, and count it."""
        self.failed_calls.count_for(end, fault.code)
        self.result(end, encode_frame(Result(call, 0, fault)), call, now)

    def mark(self, end: Endpoint) -> None:
        """The outbox has frames."""
        end.is_dirty = True
        if isinstance(end, Session):
            self.dirty.append(end)
        else:
            self.dirty_peers.append(end)


def fault_of(error: MajulaError) -> Fault:
    """The fault of a call that fails with this error."""
    kind = AWAY if error.detail.get("is_away") else outcome_of(error)
    return Fault(error.code, error.message[:_SENTENCE_CHARACTERS], kind, getattr(error, "retry_after_s", 0.0))


def error_frame(error: MajulaError, *, request: int = 0, method: str = "") -> bytes:
    """The ERROR frame. Long quotations of the request are cut."""
    detail = dict(error.detail)
    for name, value in error.detail.items():
        if isinstance(value, str):
            detail[name] = value[:_QUOTED_CHARACTERS]
    return encode_frame(Error(request, error.code, error.message[:_SENTENCE_CHARACTERS], detail, method))


def marked(fault: Fault, mark: str) -> Fault:
    """The fault with a mark for gateways and clients, such as `NOT_BEGUN`, in place of its type."""
    return replace(fault, type=mark)
