"""Calls that this program makes: frames, deadlines, results, retries."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from copy import copy
from functools import partial
from math import inf
from random import Random
from typing import Any

from msgspec import Struct

from majula.api.sdk.incoming import arrival
from majula.api.sdk.outbox import Outbox
from majula.api.sdk.payloads import Encode, check_headers, decode_payload, unwrap_bytes
from majula.errors import (
    Cancelled,
    ConnectionLost,
    DeadlineExceeded,
    InvalidRequest,
    LimitReached,
    MajulaError,
    NoProvider,
    NoSuchNode,
    NotNow,
    Overloaded,
    ProviderLost,
    RemoteError,
    TooLarge,
    from_code,
)
from majula.wire.calls import AWAY, AWAY_S, continues_stream
from majula.wire.frames import Body, call_frame, call_tail, encode_frame
from majula.wire.headers import Call as CallHeader
from majula.wire.headers import Cancel, Encoding, Fault, Result, check_name
from majula.wire.outcomes import ENDINGS
from majula.wire.reserved import is_reserved
from majula.wire.values import Encoded, refusal_detail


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
        if self.attempts < 1 or not (0 <= self.first_s < float("inf") and 0 <= self.limit_s < float("inf")):
            raise InvalidRequest("Retry needs at least one attempt, and pauses of 0 s or more")

    def pause_s(self, attempt: int, error: MajulaError, random: Random) -> float | None:
        """The pause after attempt number `attempt` (from 1) failed with `error`; None: no further attempt."""
        is_temporary = isinstance(error, NotNow | ProviderLost | ConnectionLost)
        if attempt >= self.attempts or not is_temporary or isinstance(error, DeadlineExceeded | Cancelled):
            return None
        # Half of the pause is random, so that calls refused together do not return together.
        pause_s = min(self.limit_s, self.first_s * 2.0 ** min(attempt - 1, 32)) * random.uniform(0.5, 1.0)
        return max(pause_s, error.retry_after_s if isinstance(error, NotNow) else 0.0)


USUAL_CALLS = 4_096
"""The limit of open calls, unless the gateway names another."""

_MAX_TAILS = 1_024
# So many times the limit of open calls may wait for room. Each has a task of the program, which holds its arguments anyway.
_WAITING_FACTOR = 4

MAX_TIMEOUT_S = 3_600.0
REQUEST_S = 30.0

SWEEP_S = 0.25
"""Time between two searches for expired calls. The gateway ends a call at its deadline to the millisecond; this search is only
for a gateway that does not answer at all, so it can be rare and costs a call nothing."""

BACKSTOP_S = 0.5
"""How long after the deadline of a call the client waits for the gateway to report it."""

SETTLING_S = 6.0
"""How long after a reconnection a call waits for a missing provider or node. A client pauses up to 5 s before it dials."""

# Larger arguments are kept for another try only around a reconnection.
_KEPT_BYTES = 64 << 10

CallFields = tuple[str, Encoding, int, str, str, bool]
"""Function, encoding, timeout_ms, provider, node, idempotent: many calls have the same."""

_Written = tuple[float, bytes, CallFields, dict[str, str] | None]
"""Deadline, body, fields and headers of a call."""


class OpenCalls[W]:
    """The open calls of one client by number. Pure: `waiter` identifies who waits for a call.

    Args:
        limit: maximum number of open calls; the gateway's WELCOME sets it.
    """

    def __init__(self, *, limit: int = USUAL_CALLS) -> None:
        self.limit = limit
        self._open: dict[int, tuple[W, float, _Written | None]] = {}
        self._last = 0

    def __len__(self) -> int:
        return len(self._open)

    def __contains__(self, number: int) -> bool:
        return number in self._open

    @property
    def is_full(self) -> bool:
        return len(self._open) >= self.limit

    def open(self, waiter: W, deadline: float, written: _Written | None = None, *, is_exempt: bool = False) -> int:
        """A number for a new call. written: what is needed to send it again. is_exempt: the limit does not apply.

        Raises:
            LimitReached: too many calls are open.
        """
        if len(self._open) >= self.limit and not is_exempt:
            raise LimitReached(f"{self.limit} calls of this client are open; wait until some have ended", limit="pending_calls")
        # Numbers are msgpack uint 32, at a fixed place in the frame. When they start again, no old call is open any more.
        self._last = number = self._last + 1 if self._last < 0xFFFFFFFF else 1
        self._open[number] = (waiter, deadline, written)
        return number

    def close(self, number: int) -> W | None:
        """End a call and return its waiter; None: it has ended before."""
        entry = self._open.pop(number, None)
        return entry[0] if entry else None

    def written(self, number: int) -> _Written | None:
        """What was kept to send an open call again."""
        entry = self._open.get(number)
        return entry[2] if entry else None

    def number_of(self, waiter: W) -> int:
        """The number of a waiter's call, or 0. Searches all calls: for rare cases only."""
        return next((number for number, (one, _, _) in self._open.items() if one is waiter), 0)

    def expired(self, now: float) -> list[W]:
        """End the calls without an answer `BACKSTOP_S` after their deadline; return their waiters."""
        limit = now - BACKSTOP_S
        late = [number for number, (_, deadline, _) in self._open.items() if deadline <= limit]
        return [self._open.pop(number)[0] for number in late]

    def lost(self) -> list[W]:
        """End all calls, because the session is over; return their waiters."""
        waiters = [waiter for waiter, _, _ in self._open.values()]
        self._open.clear()
        return waiters


class CallFrames:
    """Builds CALL frames. Calls of one function have the same header except for the number, so the rest is cached."""

    def __init__(self) -> None:
        self._tails: dict[CallFields, bytes] = {}

    def frame(self, number: int, body: bytes, fields: CallFields, headers: dict[str, str] | None = None) -> bytes:
        """One CALL frame; `number` fits 32 bits."""
        tail = self._tails.get(fields) if not headers else _make_tail(fields, headers)
        if tail is None:
            tail = _make_tail(fields)
            if len(self._tails) >= _MAX_TAILS:
                self._tails.clear()
            self._tails[fields] = tail
        return call_frame(number, tail, body)


def _make_tail(fields: CallFields, headers: dict[str, str] | None = None) -> bytes:
    function, _, _, provider, node, _ = fields
    check_name(function)
    check_name(provider, what="provider", may_be_empty=True)
    check_name(node, what="node", may_be_empty=True)
    if headers:
        check_headers(headers.items())
    return call_tail(CallHeader(0, *fields, headers=headers))


class ResultTooLarge(TooLarge, RemoteError):
    """The handler has run, and its result is over the limit. Earlier releases raised RemoteError of the type `TooLarge`."""


def error_of_fault(fault: Fault, encoding: Encoding = 0, body: bytes = b"") -> MajulaError:
    """The exception for the caller. RemoteError stands only for exceptions of the handler itself."""
    if fault.code == RemoteError.code:
        return RemoteError(fault.message, type=fault.type or "Exception")
    if fault.code == TooLarge.code and fault.type == TooLarge.__name__:
        return ResultTooLarge(fault.message, type=fault.type)
    detail: dict[str, object] = {"retry_after_s": fault.retry_after_s} if fault.retry_after_s else {}
    if fault.type in ENDINGS:
        detail["outcome"] = fault.type
    elif fault.type == AWAY:
        detail["is_away"] = True
    return from_code(fault.code, fault.message, detail | refusal_detail(fault, encoding, body))


def check_timeout(timeout_s: float) -> float:
    """Return `timeout_s` if it is valid.

    Raises:
        InvalidRequest: not a number more than 0 and at most 3,600.
    """
    if not 0 < timeout_s <= MAX_TIMEOUT_S:
        raise InvalidRequest(f"timeout_s must be more than 0 and at most {MAX_TIMEOUT_S:.0f}, not {timeout_s}")
    return timeout_s


class Call(asyncio.Future[Any]):
    """A running call. Await it for its result, or cancel it, which also cancels the handler.

    It is an `asyncio.Future`, and works with `asyncio.wait`, `gather` and `wait_for`.
    """

    def __init__(self, give_up: Callable[[Call, int], None], *, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop=loop)
        self._give_up = give_up
        self.number = 0

    def cancel(self, msg: Any | None = None) -> bool:
        """Cancel the call here and at the provider. False: it has ended before."""
        cancelled = super().cancel(msg)
        if cancelled:
            self._give_up(self, self.number)
        return cancelled


class EncodedResult(asyncio.Future[Any]):
    """Waits for a result that is not to be decoded."""


_Waiter = asyncio.Future[Any]


class _Waiting:
    """A call that waits for a connection, or for room."""

    __slots__ = ("deadline", "send")

    def __init__(self, deadline: float, send: Callable[[float], int]) -> None:
        self.deadline = deadline
        self.send = send


class Expectations:
    """The functions that have answered calls with `Retry`. A gateway that has restarted does not know what to expect back."""

    def __init__(self) -> None:
        self._answered: set[str] = set()
        self._missed: set[str] = set()
        self._missed_until = -inf

    def answered(self, function: str) -> None:
        """A call of this function has its result."""
        if len(self._answered) >= _MAX_TAILS:
            self._answered.pop()
        self._answered.add(function)
        self._missed.discard(function)

    def session_ended(self, now: float) -> None:
        """Note that the functions that have answered may have gone with the gateway."""
        if self._answered:
            self._missed, self._answered, self._missed_until = self._answered, set(), now + AWAY_S

    def is_away(self, function: str, error: MajulaError, now: float) -> bool:
        """Whether this failure is worth waiting for. The bridge to NATS keeps no call for later."""
        is_missed = function in self._missed and now < self._missed_until and isinstance(error, NoProvider | NoSuchNode)
        return (is_missed or "is_away" in error.detail) and not is_reserved(function)


class Caller:
    """The calls of one client. Each ends exactly once: with its result or with one error.

    Args:
        outbox: the buffer for CALL frames.
        send: sends a frame of the current session behind the waiting ones.
        set_timer: called when `sweep_at` has become earlier.
        encode: encodes the arguments.
    """

    def __init__(self, *, outbox: Outbox, send: Callable[[bytes], None], set_timer: Callable[[], None], encode: Encode) -> None:
        self.is_open = False
        """Whether the session is open; if not, calls wait for it."""
        self.is_leaving = False
        """The gateway is stopping. Only the calls of running handlers and open streams are still sent to it."""
        self.may_handlers_call = False
        """Whether that gateway takes the calls of handlers. One of 0.3.0 would refuse them."""
        self.sweep_at = inf
        """When `sweep` is due, loop time."""
        self._outbox = outbox
        self._send = send
        self._set_timer = set_timer
        self._encode = encode
        self._open: OpenCalls[_Waiter] = OpenCalls()
        self._frames = CallFrames()
        self.waiting_calls: OrderedDict[_Waiter, _Waiting] = OrderedDict()
        """Calls that wait for a connection, for room in the outbox, or for the end of an open call."""
        self._capacity = USUAL_CALLS  # how many calls a program may start at once; over `limit` only for a user
        self._is_scheduled = False
        self._paused: dict[_Waiter, _Waiting] = {}  # those that have found no provider, until the next sweep
        self._was_open = False
        self._is_settling = False
        self._settled_at = -inf

    @property
    def limit(self) -> int:
        """Number of calls that may be open."""
        return self._open.limit

    @property
    def sent(self) -> int:
        """Number of calls that wait for their answer."""
        return len(self._open)

    @property
    def waiting(self) -> int:
        """Number of calls that are not sent yet."""
        return len(self.waiting_calls) + len(self._paused)

    @property
    def _is_held_back(self) -> bool:
        """Whether only the lower limit of a user keeps the next call from being sent."""
        if self._capacity == self._open.limit or not (self.waiting_calls or self._open.is_full):
            return False
        return len(self._open) + len(self.waiting_calls) < self._capacity

    def start(
        self,
        future: _Waiter,
        function: str,
        arguments: object,
        now: float,
        *,
        timeout_s: float,
        provider: str,
        node: str,
        idempotent: bool,
        headers: dict[str, str] | None,
    ) -> int:
        """Send a call, or keep it until there is a connection. Returns its number, 0 for a call that waits.

        A call that a task awaits also waits for room. A `Call` does not, as nothing would slow the loop that starts them;
        except under the lower limit of a user, where as many may be started as usual.

        Raises:
            InvalidRequest, TooLarge: the call cannot be sent.
            LimitReached: too many calls are open.
            Overloaded: the outbox is full, and this is a `Call`.
        """
        encoding, body = self._encode(arguments)
        self._outbox.check_size(body, function)
        deadline = now + check_timeout(timeout_s)
        fields = (function, encoding, round(timeout_s * 1e3) or 1, provider, node, idempotent)
        if self.is_open:
            if self.sweep_at == inf:
                self._sweep_soon(now)
            if self._capacity > self._open.limit and continues_stream(headers):
                return self._write_past_limit(future, deadline, body, fields, headers)
            may_wait = not isinstance(future, Call) or self._is_held_back
            if not self.waiting_calls or not may_wait:
                try:
                    if number := self._write(future, deadline, body, fields, headers):
                        return number
                except LimitReached:
                    if not may_wait:
                        raise
                if not may_wait:
                    raise Overloaded("the buffer of this client is full", retry_after_s=0.01)
            if len(self.waiting_calls) >= (1 + _WAITING_FACTOR) * self._capacity - self._open.limit:
                raise LimitReached(f"{len(self.waiting_calls)} calls of this client wait to be sent", limit="pending_calls")
        elif self.is_leaving and ((self.may_handlers_call and arrival.get() is not None) or continues_stream(headers)):
            self._sweep_soon(now)
            return self._write(future, deadline, body, fields, headers)
        elif len(self.waiting_calls) >= self._capacity:
            raise LimitReached(f"{len(self.waiting_calls)} calls wait for a connection", limit="pending_calls")
        self.waiting_calls[future] = _Waiting(deadline, partial(self._write_late, future, deadline, body, fields, headers))
        if deadline < self.sweep_at:
            self.sweep_at = deadline
            self._set_timer()
        return 0

    def schedule_waiting(self) -> None:
        """There may be room: send waiting calls in the next turn of the loop."""
        if not self._is_scheduled:
            self._is_scheduled = True
            loop = next(iter(self.waiting_calls)).get_loop()
            loop.call_soon(lambda: self._send_waiting(loop.time()))

    def _send_waiting(self, now: float) -> None:
        self._is_scheduled = False
        while self.is_open and self.waiting_calls and not self._open.is_full:
            future, call = next(iter(self.waiting_calls.items()))
            try:
                if future.done():
                    pass
                elif call.deadline <= now:
                    future.set_exception(self._not_sent())
                elif not call.send(now):
                    break
            except MajulaError as error:
                future.set_exception(error)
            del self.waiting_calls[future]
        if self._open:
            self._sweep_soon(now)

    def _sweep_soon(self, now: float) -> None:
        if now + SWEEP_S < self.sweep_at:
            self.sweep_at = now + SWEEP_S
            self._set_timer()

    def _not_sent(self) -> DeadlineExceeded:
        missing = "room for this call" if self.is_open else "connection to the node"
        return DeadlineExceeded(f"there was no {missing} in time; the call was not sent")

    def _write_late(  # noqa: PLR0917 - those of `_write`, and the time
        self, future: _Waiter, deadline: float, body: bytes, fields: CallFields, headers: dict[str, str] | None, now: float
    ) -> int:
        function, encoding, _, provider, node, idempotent = fields
        self._outbox.check_size(body, function)  # against the limit of the new gateway
        left_ms = max(1, round((deadline - now) * 1e3))
        return self._write(future, deadline, body, (function, encoding, left_ms, provider, node, idempotent), headers)

    def _write(self, future: _Waiter, deadline: float, body: bytes, fields: CallFields, headers: dict[str, str] | None) -> int:
        """Returns the number of the call; 0: the outbox is full."""
        is_kept = len(body) <= _KEPT_BYTES or self._is_settling or self.is_leaving
        number = self._open.open(future, deadline, (deadline, body, fields, headers) if is_kept else None)
        try:
            frame = self._frames.frame(number, body, fields, headers)
            if self.is_leaving:  # the outbox waits for the next session
                self._send(frame)
                return number
            # The only open call goes out at once, because no other call will join it.
            if self._outbox.put(frame, at_once=len(self._open) == 1):
                return number
        except MajulaError:
            self._open.close(number)
            raise
        self._open.close(number)
        return 0

    def _write_past_limit(
        self, future: _Waiter, deadline: float, body: bytes, fields: CallFields, headers: dict[str, str] | None
    ) -> int:
        """Send a call of a user's open stream, whatever waits: a provider closes a stream that is held late."""
        number = self._open.open(future, deadline, is_exempt=True)
        try:
            self._send(self._frames.frame(number, body, fields, headers))
        except MajulaError:
            self._open.close(number)
            raise
        return number

    def give_up(self, future: _Waiter, number: int) -> None:
        """The caller was cancelled: cancel the call at the provider, too."""
        if self.waiting_calls.pop(future, None) or self._paused.pop(future, None):
            return
        if number not in self._open:  # it has waited, or was sent again
            number = self._open.number_of(future)
        if self._open.close(number) is not None:
            self._send(encode_frame(Cancel(number)))

    def result(self, header: Result, body: Body) -> None:
        """A RESULT came. It is ignored if the call has ended."""
        written = None if header.fault is None else self._open.written(header.call)
        future = self._open.close(header.call)
        if future is None or future.done():
            return
        if header.fault is not None:
            if written is not None and self._may_pause(header.fault, written, future.get_loop().time()):
                self._paused[future] = _Waiting(written[0], partial(self._write_late, future, *written))
            else:
                future.set_exception(error_of_fault(header.fault, header.encoding, bytes(body)))
            return
        if type(future) is EncodedResult:
            future.set_result(Encoded(*unwrap_bytes(header.encoding, bytes(body))))
            return
        try:
            future.set_result(decode_payload(header.encoding, body))
        except MajulaError as error:
            future.set_exception(error)

    def _may_pause(self, fault: Fault, written: _Written, now: float) -> bool:
        """Whether a call has not run because of this client's reconnection, and has the time for another try."""
        deadline, _, fields, headers = written
        return (
            (self.is_leaving or now < self._settled_at)
            and fault.code != RemoteError.code  # its type is the name of any exception
            and (fault.type == AWAY or fault.code in (NoProvider.code, NoSuchNode.code))
            and not (is_reserved(fields[0]) or continues_stream(headers))
            and now + 2 * SWEEP_S < deadline
            and len(self._paused) < self._capacity
        )

    def _end_pauses(self) -> None:
        while self._paused:
            future, call = self._paused.popitem()
            self.waiting_calls[future] = call
            self.waiting_calls.move_to_end(future, last=False)

    def resume(self, now: float, *, limit: int, is_user: bool = False) -> None:
        """A session is open: send the calls that waited for it. is_user: it has a signed token."""
        if self._was_open:
            self._is_settling = True
            self._settled_at = now + SETTLING_S
        self.is_open = self._was_open = True
        self._open.limit = limit
        self._capacity = max(limit, USUAL_CALLS) if is_user else limit
        if self.sweep_at < inf:  # it may be the distant deadline of a call that was cancelled
            self._sweep_soon(now)
        self._send_waiting(now)

    def end_session(self, error: MajulaError, *, for_good: bool) -> None:
        """The session is over: fail the calls that were sent, and with `for_good` also those that wait for a connection."""
        self.is_open = self.is_leaving = False
        self._end_pauses()
        futures = self._open.lost()
        if for_good:
            futures += self.waiting_calls
            self.waiting_calls.clear()
        for future in futures:
            if not future.done():
                future.set_exception(copy(error))  # a copy for each, because raising adds a traceback
        if not self.waiting_calls:
            self.sweep_at = inf

    def sweep(self, now: float) -> bool:
        """Fail the calls whose deadline has passed, and send the paused ones again. Returns whether a sent call has expired."""
        self._is_settling = now < self._settled_at
        self._end_pauses()
        expired = self._open.expired(now)
        for future in expired:
            if not future.done():
                future.set_exception(DeadlineExceeded("no answer from the gateway in time; whether the handler ran is unknown"))
        for future in [future for future, call in self.waiting_calls.items() if call.deadline <= now]:
            del self.waiting_calls[future]
            if not future.done():
                future.set_exception(self._not_sent())
        if self.waiting_calls:
            self.schedule_waiting()
        self.sweep_at = now + SWEEP_S if self._open or self.waiting_calls else inf
        return bool(expired)
