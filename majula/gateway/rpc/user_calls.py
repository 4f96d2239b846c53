"""The bound on the calls and streams of a session with a signed token, so that one tab cannot fill a provider.

WELCOME names the bound, and our clients keep further calls to themselves. Other programs do not know it, and a renewal may lower
it. So calls beyond the bound wait here, in their order and within their deadlines.

A stream beyond its bound is refused. If it waited, it would take the place in its client that the open streams need to go on.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from math import inf
from typing import NamedTuple

import msgspec

from majula.auth import denied
from majula.errors import DeadlineExceeded, LimitReached, MajulaError
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress, Endpoint
from majula.gateway.overflow_budget import BUDGET_QUEUES
from majula.gateway.session import Session
from majula.gateway.settings import GatewayLimits
from majula.rpc.pending import PendingCall, PendingCalls
from majula.wire.calls import HOLD, OPEN, STREAM, stream_verb
from majula.wire.frames import call_tail
from majula.wire.headers import JSON, MSGPACK, Call, Encoding

# After its first batch, a provider keeps a stream so long for the reader's `hold` (docs/protocol.md).
_UNHELD_S = 30.0
_ID_CHARACTERS = 64
# The memory of a waiting call, and of each of its headers, beside their bytes.
_ENTRY_BYTES = 512
_HEADER_BYTES = 128


class _Batch(msgspec.Struct):
    stream: str
    more: bool


_BATCH_DECODERS = {MSGPACK: msgspec.msgpack.Decoder(_Batch).decode, JSON: msgspec.json.Decoder(_Batch).decode}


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
        # Streams that occupy their provider without an open call: when each ends, by its id, the oldest first.
        self._unheld: dict[Endpoint, dict[str, float]] = {}

    def most_calls(self, session: Session) -> int:
        """How many calls of this session may be at their providers."""
        issuer = session.identity.issuer
        return self._limits.pending_calls if issuer is None else min(self._limits.pending_calls, issuer.pending_calls)

    def may_start(self, session: Session, header: Call, now: float) -> bool:
        """Whether a new call need not wait. A `hold` takes over the place of its stream."""
        if stream_verb(header.headers) == HOLD and self._unheld.get(session, {}).pop(_stream_id(header), -inf) > now:
            self.wake(session)  # the place is free if the call fails
            return True
        return session not in self.waiting_bytes and self._has_room(session, now)

    # --- streams

    def check_streams(self, session: Session, header: Call, now: float) -> None:
        """Raise LimitReached if this call would give a user's session too many streams."""
        if session.identity.issuer is None or not _occupies_stream(header):
            return
        if len(self._stream_calls(session)) + self._count_unheld(session, now) >= self._most_streams(session):
            raise self.too_many_streams(session)

    def surplus_streams(self, session: Session) -> list[PendingCall[Endpoint, Endpoint]]:
        """A call of each stream beyond the session's bound, which a renewal has lowered."""
        if session.identity.issuer is None:
            return []
        return self._stream_calls(session)[self._most_streams(session) :]

    def too_many_streams(self, session: Session) -> LimitReached:
        """The error for a stream beyond the bound."""
        most = self._most_streams(session)
        reason = f"this session has {most} open streams, as many as `pending_calls` of its issuer allows: close one"
        return LimitReached(reason, limit="pending_calls")

    def stream_opened(self, end: Endpoint, header: Call, encoding: Encoding, body: bytes, now: float) -> None:
        """An `open` has its result. Unless that is all, the stream counts on until its `hold` comes."""
        if not isinstance(end, Session) or end.identity.issuer is None:
            return
        stream = _stream_id(header)
        if _has_more(stream, encoding, body):
            self._unheld.setdefault(end, {}).setdefault(stream, now + _UNHELD_S)

    # --- waiting calls

    def put(self, session: Session, header: Call, body: bytes, deadline: float) -> None:
        """Let a call wait. Raises LimitReached if too many do."""
        limits = self._limits
        most_calls = self.most_calls(session)
        most_waiting = limits.pending_calls - most_calls
        own_bytes = self.waiting_bytes.get(session, 0)
        is_over_budget = own_bytes >= limits.queue_bytes or self._total_bytes >= BUDGET_QUEUES * limits.queue_bytes
        if is_over_budget or self.waiting.count(session) >= most_waiting:
            reason = f"this session may have {most_calls} open calls, and no more can wait: call again when some have ended"
            raise LimitReached(reason, limit="pending_calls")
        size = _ENTRY_BYTES + _HEADER_BYTES * len(header.headers or ()) + len(call_tail(header)) + len(body)
        self.waiting.add(session, header.call, None, deadline, _Unsent(header, body, size), limit=most_waiting)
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

    def cancel(self, end: Endpoint, number: int) -> bool:
        """Remove a waiting call. False: none has this number."""
        call = self.waiting.find(end, number)
        if call is not None:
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

    def end(self, end: Endpoint) -> None:
        """A caller is gone."""
        self._unheld.pop(end, None)
        for call in self.waiting.find_origin(end):
            self._remove(call)
            self._egress.failed_calls.count_abandoned(end)

    # --- inside

    def _most_streams(self, session: Session) -> int:
        """A stream has two calls open. One place stays for an ordinary call, which the streams may be waiting for."""
        return max(1, (self.most_calls(session) - 1) // 2)

    def _has_room(self, session: Session, now: float) -> bool:
        started = self._started.count(session)
        # Only the end of a call wakes the waiting ones, so one may always start.
        return not started or started + self._count_unheld(session, now) < self.most_calls(session)

    def _stream_calls(self, session: Session) -> list[PendingCall[Endpoint, Endpoint]]:
        return [call for call in self._started.find_origin(session) if _occupies_stream(call.context.header)]

    def _count_unheld(self, session: Session, now: float) -> int:
        unheld = self._unheld.get(session, {})
        while unheld and unheld[oldest := next(iter(unheld))] <= now:
            del unheld[oldest]
        return len(unheld)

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


def _stream_id(header: Call) -> str:
    words = (header.headers or {})[STREAM].split(" ")
    return words[1][:_ID_CHARACTERS] if len(words) > 1 else ""


def _has_more(stream: str, encoding: Encoding, body: bytes) -> bool:
    """Whether a result is a batch of this stream, and not its last."""
    decode = _BATCH_DECODERS.get(encoding)
    try:
        return decode is not None and decode(body) == _Batch(stream, more=True)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return False  # the result of an ordinary function
