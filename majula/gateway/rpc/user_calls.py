"""The bound on the calls and streams of a session with a signed token, so that one tab cannot fill a provider.

WELCOME names the bound, and our clients keep further calls to themselves. Other programs do not know it, and a renewal may lower
it. So calls beyond the bound wait here, in their order and within their deadlines.

A stream beyond its bound is refused. If it waited, it would take the place in its client that the open streams need to go on.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import NamedTuple

from majula.auth import denied
from majula.errors import DeadlineExceeded, LimitReached, MajulaError
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress, Endpoint
from majula.gateway.overflow_budget import BUDGET_QUEUES
from majula.gateway.rpc.abandoned_streams import close_stream, has_more, hold_of, stream_id
from majula.gateway.session import Session
from majula.gateway.settings import GatewayLimits
from majula.rpc.pending import PendingCall, PendingCalls
from majula.wire.calls import HOLD, OPEN, stream_verb
from majula.wire.frames import call_tail
from majula.wire.headers import Call, Encoding

# After its first batch, a provider keeps a stream so long for the reader's `hold` (docs/protocol.md).
_UNHELD_S = 30.0
# A reader holds its stream within a round trip. After this time, the stream gives way to a new one at the bound.
_ABANDONED_S = 2.0
# The waiting calls of a session may have so many times `queue_bytes`: by default, a burst of 1,000 with 20 KB each.
_WAITING_QUEUES = 4
# The memory of a waiting call, and of each of its headers, beside their bytes.
_ENTRY_BYTES = 512
_HEADER_BYTES = 128


class _Unheld(NamedTuple):
    """A stream that occupies its provider without an open call. number: the caller's number of its `open`."""

    number: int
    opened_at: float
    target: Endpoint
    hold: Call


class _Unsent(NamedTuple):
    header: Call
    body: bytes
    size: int


_WaitingCall = PendingCall[Endpoint, None]  # its context is an `_Unsent`


class UserCalls:
    """Decides when a user's call may start, and keeps it until then.

    Args:
        started: the gateway's calls that are at their providers. This class only reads them.
    """

    def __init__(
        self, started: PendingCalls[Endpoint, Endpoint], *, limits: GatewayLimits, egress: Egress, chores: Chores
    ) -> None:
        self.waiting: PendingCalls[Endpoint, None] = PendingCalls()
        self.waiting_bytes: dict[Endpoint, int] = {}
        """Has only the sessions with waiting calls."""
        self.due: set[Session] = set()
        """The sessions that may have room for a waiting call."""
        self._started = started
        self._limits = limits
        self._egress = egress
        self._chores = chores
        self._total_bytes = 0
        self._unheld: dict[Endpoint, dict[str, _Unheld]] = {}  # by the stream's id, the oldest first

    def max_calls(self, session: Session) -> int:
        """How many calls of this session may be at their providers."""
        issuer = session.identity.issuer
        return self._limits.pending_calls if issuer is None else min(self._limits.pending_calls, issuer.pending_calls)

    def may_start(self, session: Session, header: Call, now: float) -> bool:
        """Whether a new call need not wait. A `hold` takes over the place of its stream."""
        if self._is_awaited_hold(session, header, now):
            return True
        return session not in self.waiting_bytes and self._has_room(session, now)

    # --- streams

    def check_streams(self, session: Session, header: Call, now: float) -> None:
        """Raise LimitReached if this call would give a user's session too many streams."""
        if session.identity.issuer is None or not _occupies_stream(header) or self._is_awaited_hold(session, header, now):
            return
        unheld = self._unheld_streams(session, now)
        free_places = self._max_streams(session) - len(self._stream_calls(session))
        if len(unheld) >= free_places:
            self._close_unheld(session, lambda stream: now >= stream.opened_at + _ABANDONED_S, now)
        if len(unheld) >= free_places:
            raise self.too_many_streams(session)

    def call_started(self, session: Session, header: Call, now: float) -> None:
        """If the call is a `hold`, it now counts for its stream. A stream whose `hold` has gone elsewhere is closed."""
        if not self._is_awaited_hold(session, header, now):
            return
        stream = self._unheld[session].pop(stream_id(header))
        call = self._started.find(session, header.call)
        expected = (stream.target, stream.hold.provider, stream.hold.function)
        if call is None or (call.target, call.context.provider, header.function) != expected:
            close_stream(self._egress, stream.target, stream.hold, now)

    def surplus_streams(self, session: Session) -> list[PendingCall[Endpoint, Endpoint]]:
        """A call of each stream beyond the session's bound, which a renewal has lowered."""
        if session.identity.issuer is None:
            return []
        return self._stream_calls(session)[self._max_streams(session) :]

    def too_many_streams(self, session: Session) -> LimitReached:
        """The error for a stream beyond the bound."""
        maximum = self._max_streams(session)
        reason = f"this session has {maximum} open streams, as many as `pending_calls` of its issuer allows: close one"
        return LimitReached(reason, limit="pending_calls")

    def stream_opened(self, call: PendingCall[Endpoint, Endpoint], encoding: Encoding, body: bytes, now: float) -> None:
        """An `open` has its result. Unless that is all, the stream counts on until its `hold` comes."""
        if not isinstance(call.origin, Session) or call.origin.identity.issuer is None:
            return
        stream = stream_id(call.context.header)
        if not has_more(stream, encoding, body):
            return
        unheld = self._unheld.setdefault(call.origin, {})
        if former := unheld.pop(stream, None):  # one id for two functions would count once
            close_stream(self._egress, former.target, former.hold, now)
        unheld[stream] = _Unheld(call.origin_call, now, call.target, hold_of(call))

    # --- waiting calls

    def put(self, session: Session, header: Call, body: bytes, deadline: float) -> None:
        """Let a call wait. Raises LimitReached if too many do."""
        limits = self._limits
        max_calls = self.max_calls(session)
        max_waiting = max(limits.pending_calls - max_calls, max_calls)  # clients hold back no call of an open stream
        own_bytes = self.waiting_bytes.get(session, 0)
        is_over_budget = max(own_bytes / _WAITING_QUEUES, self._total_bytes / BUDGET_QUEUES) >= limits.queue_bytes
        if is_over_budget or self.waiting.count(session) >= max_waiting:
            what = "bytes" if is_over_budget else "calls"
            reason = f"this session may have {max_calls} open calls, and too many {what} wait: call again when some have ended"
            raise LimitReached(reason, limit="pending_calls")
        size = _ENTRY_BYTES + _HEADER_BYTES * len(header.headers or ()) + len(call_tail(header)) + len(body)
        self.waiting.add(session, header.call, None, deadline, _Unsent(header, body, size), limit=max_waiting)
        self.waiting_bytes[session] = own_bytes + size
        self._total_bytes += size
        self.wake(session)

    def wake(self, end: Endpoint) -> None:
        """This caller may have room now."""
        if isinstance(end, Session) and end in self.waiting_bytes:
            self.due.add(end)
            self._chores.are_due = True

    def take_ready(self, now: float) -> Iterator[tuple[Session, Call, bytes, float]]:
        """Remove the calls that have room, and yield each with its deadline. Start one before taking the next."""
        self.expire(now)
        while self.due:
            session = self.due.pop()
            while self._has_room(session, now) and (call := self.waiting.oldest(session)) is not None:
                self._remove(call)
                yield session, call.context.header, call.context.body, call.deadline

    def cancel(self, end: Endpoint, number: int, now: float) -> bool:
        """Remove a waiting call. False: none has this number; then the CANCEL may have crossed the first batch of a stream."""
        call = self.waiting.find(end, number)
        if call is None:
            self._close_unheld(end, lambda stream: stream.number == number, now)
        else:
            self._remove(call)
        return call is not None

    def renewed(self, session: Session, now: float) -> None:
        """The session has other rights, and maybe another bound: end the waiting calls that it may no longer make."""
        for call in self.waiting.find_origin(session):
            if scope := session.identity.grants.missing("call", call.context.header.function):
                self._fail(call, denied(scope), now)
        self.wake(session)

    def cut_off(self, is_meant: Callable[[Call], bool], error: MajulaError, now: float) -> None:
        """End these waiting calls with an error."""
        for call in self.waiting:
            if is_meant(call.context.header):
                self._fail(call, error, now)

    def expire(self, now: float) -> None:
        """End the waiting calls whose deadline has come."""
        for call in self.waiting.expire(now):
            self._fail(call, DeadlineExceeded("the call has not run: it waited for other calls of this session to end"), now)

    def end(self, end: Endpoint, now: float) -> None:
        """A caller is gone."""
        self._close_unheld(end, lambda stream: True, now)
        self._unheld.pop(end, None)
        for call in self.waiting.find_origin(end):
            self._remove(call)
            self._egress.failed_calls.count_abandoned(end)

    # --- inside

    def _max_streams(self, session: Session) -> int:
        """A stream has two calls open. One place stays for an ordinary call, which the streams may be waiting for."""
        return max(1, (self.max_calls(session) - 1) // 2)

    def _has_room(self, session: Session, now: float) -> bool:
        started = self._started.count(session)
        # Only the end of a call wakes the waiting ones, so one may always start.
        return not started or started + len(self._unheld_streams(session, now)) < self.max_calls(session)

    def _is_awaited_hold(self, session: Session, header: Call, now: float) -> bool:
        return stream_verb(header.headers) == HOLD and stream_id(header) in self._unheld_streams(session, now)

    def _stream_calls(self, session: Session) -> list[PendingCall[Endpoint, Endpoint]]:
        return [call for call in self._started.find_origin(session) if _occupies_stream(call.context.header)]

    def _unheld_streams(self, session: Session, now: float) -> dict[str, _Unheld]:
        unheld = self._unheld.get(session, {})
        while unheld and unheld[oldest := next(iter(unheld))].opened_at + _UNHELD_S <= now:
            del unheld[oldest]
        return unheld

    def _close_unheld(self, end: Endpoint, is_meant: Callable[[_Unheld], bool], now: float) -> None:
        unheld = self._unheld.get(end, {})
        for name in [name for name, stream in unheld.items() if is_meant(stream)]:
            stream = unheld.pop(name)
            close_stream(self._egress, stream.target, stream.hold, now)
            self.wake(end)

    def _fail(self, call: _WaitingCall, error: MajulaError, now: float) -> None:
        self._remove(call)
        self._egress.fail(call.origin, call.origin_call, error, now)

    def _remove(self, call: _WaitingCall) -> None:
        self.waiting.take(call.id)
        self._total_bytes -= call.context.size
        self.waiting_bytes[call.origin] -= call.context.size
        if not self.waiting_bytes[call.origin]:
            del self.waiting_bytes[call.origin]


def _occupies_stream(header: Call) -> bool:
    return stream_verb(header.headers) in (OPEN, HOLD)
