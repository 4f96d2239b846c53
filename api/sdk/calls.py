"""The calls that this program makes: their frames, deadlines and results.

`Caller` has each call in one of three states, until it ends with one result or one error:

- *waiting*: it is not sent yet, because there is no session, the outbox is full, or too many calls are open.
- *open*: it is sent, and has a number in `OpenCalls`.
- *paused*: it found no provider around a reconnection, and has not run. The next sweep makes it a waiting call again.

The gateway ends an open call at its deadline, so no call has a timer of its own. A periodic *sweep* ends the other late calls.

A call that has ended with an error may be made again as a new one: see `retries`.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from copy import copy
from functools import partial
from math import inf
from typing import Any

from msgspec import Struct

from majula.api.sdk.incoming import arrival
from majula.api.sdk.outbox import Outbox
from majula.api.sdk.payloads import Encode, check_headers, decode_payload, unwrap_bytes
from majula.api.sdk.retries import Retry as Retry  # noqa: PLC0414  # Programs may import it from here, where 0.5.0 has it.
from majula.errors import (
    DeadlineExceeded,
    InvalidRequest,
    LimitReached,
    MajulaError,
    NoProvider,
    NoSuchNode,
    Overloaded,
    RemoteError,
    TooLarge,
    from_code,
)
from majula.wire.calls import AWAY, continues_stream
from majula.wire.frames import Body, call_frame, call_tail, encode_frame
from majula.wire.headers import Call as CallHeader
from majula.wire.headers import Cancel, Encoding, Fault, Result, check_name
from majula.wire.outcomes import ENDINGS
from majula.wire.reserved import is_reserved
from majula.wire.values import Encoded, refusal_detail

USUAL_CALLS = 4_096
"""The limit of open calls, unless the gateway names another."""

MAX_TIMEOUT_S = 3_600.0

REQUEST_S = 30.0
"""The default timeout of a request to the gateway, such as a subscription or a registration."""

SWEEP_S = 0.25
"""The time between two sweeps. The gateway ends a call at its deadline to the millisecond, so an open call needs the sweep only
if the gateway does not answer at all. Therefore sweeps can be rare, and cost a call nothing."""

BACKSTOP_S = 0.5
"""How long after the deadline of a call the client waits for the gateway to report it."""

SETTLING_S = 6.0
"""How long after a reconnection a call waits for a missing provider or node. A client pauses up to 5 s before it dials."""

# So many times the limit of open calls may wait for room. Each has a task of the program, which holds its arguments anyway.
_WAITING_FACTOR = 4
# Larger arguments are kept for another try only around a reconnection.
_KEPT_BYTES = 64 << 10
# A program may use ever new names and timeouts, so the cache of `CallFrames` is bounded.
_MAX_TAILS = 1_024

# The next two are plain tuples, because each call makes them.
CallFields = tuple[str, Encoding, int, str, str, bool]
"""The function, encoding, timeout_ms, provider, node and idempotent of a CALL. Many calls have the same."""

_KeptCall = tuple[float, bytes, CallFields, dict[str, str] | None]
"""The deadline, body, fields and headers of a call, which are needed to send it later or again."""


class OpenCalls[W]:
    """The open calls of one client, by their numbers. A *waiter* is any object that stands for whoever waits for a call.

    Args:
        limit: the maximum number of open calls. The gateway's WELCOME sets it.
    """

    def __init__(self, *, limit: int = USUAL_CALLS) -> None:
        self.limit = limit
        self._open: dict[int, tuple[W, float, _KeptCall | None]] = {}
        """The waiter and the deadline of each call, and what was kept of it."""
        self._last_number = 0

    def __len__(self) -> int:
        return len(self._open)

    def __contains__(self, number: int) -> bool:
        return number in self._open

    @property
    def is_full(self) -> bool:
        """Whether the limit is reached."""
        return len(self._open) >= self.limit

    def open(self, waiter: W, deadline: float, kept: _KeptCall | None = None, *, is_exempt: bool = False) -> int:
        """Add a call and return its number, which is never 0.

        Raises:
            LimitReached: too many calls are open, and this one is not exempt from the limit.
        """
        if len(self._open) >= self.limit and not is_exempt:
            raise LimitReached(f"{self.limit} calls of this client are open; wait until some have ended", limit="pending_calls")
        number = self._last_number + 1
        # A number is a msgpack uint 32, at a fixed place in the frame. When the numbers start again, no old call is still open.
        if number > 0xFFFFFFFF:
            number = 1
        self._last_number = number
        self._open[number] = (waiter, deadline, kept)
        return number

    def close(self, number: int) -> W | None:
        """End a call and return its waiter, or None if the call has ended before."""
        entry = self._open.pop(number, None)
        if entry is None:
            return None
        waiter, _, _ = entry
        return waiter

    def kept(self, number: int) -> _KeptCall | None:
        """Return what is needed to send a call again, or None if the call has ended or nothing was kept."""
        if number not in self._open:
            return None
        _, _, kept = self._open[number]
        return kept

    def number_of(self, waiter: W) -> int:
        """Return the number of a waiter's call, or 0 if it has none. This searches all calls, so it is for rare cases only."""
        for number, (candidate, _, _) in self._open.items():
            if candidate is waiter:
                return number
        return 0

    def expired(self, now: float) -> list[W]:
        """End the calls that have no answer `BACKSTOP_S` after their deadline, and return their waiters."""
        cutoff = now - BACKSTOP_S
        late = {number: waiter for number, (waiter, deadline, _) in self._open.items() if deadline <= cutoff}
        for number in late:
            del self._open[number]
        return list(late.values())

    def lost(self) -> list[W]:
        """End all calls because the session is over, and return their waiters."""
        waiters = [waiter for waiter, _, _ in self._open.values()]
        self._open.clear()
        return waiters


class CallFrames:
    """Builds CALL frames. Similar calls differ only in their number, so the *tail* of the header, which follows it, is cached."""

    def __init__(self) -> None:
        self._tails: dict[CallFields, bytes] = {}

    def frame(self, number: int, body: bytes, fields: CallFields, headers: dict[str, str] | None = None) -> bytes:
        """Return the frame of a call, whose number must fit 32 bits.

        Raises:
            InvalidRequest: a name or a header cannot be sent.
        """
        # Headers are part of the tail, but not of the cache's key.
        if headers:
            return call_frame(number, _make_tail(fields, headers), body)
        tail = self._tails.get(fields)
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
    """Return the exception that the caller gets for a fault. A plain `RemoteError` means that the handler itself has raised."""
    if fault.code == RemoteError.code:
        return RemoteError(fault.message, type=fault.type or "Exception")
    # This type is a provider's mark for a result that it cannot send.
    if fault.code == TooLarge.code and fault.type == TooLarge.__name__:
        return ResultTooLarge(fault.message, type=fault.type)

    detail: dict[str, object] = {}
    if fault.retry_after_s:
        detail["retry_after_s"] = fault.retry_after_s
    # A fault has no detail, so its type carries the outcome of a write, or the mark of a function that is away.
    if fault.type in ENDINGS:
        detail["outcome"] = fault.type
    elif fault.type == AWAY:
        detail["is_away"] = True
    detail |= refusal_detail(fault, encoding, body)
    return from_code(fault.code, fault.message, detail)


def check_timeout(timeout_s: float) -> float:
    """Return `timeout_s` if it is valid.

    Raises:
        InvalidRequest: it is not a number that is more than 0 and at most 3,600.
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
        """Cancel the call here and at the provider. Return False if it has ended before."""
        is_cancelled = super().cancel(msg)
        if is_cancelled:
            self._give_up(self, self.number)
        return is_cancelled


class EncodedResult(asyncio.Future[Any]):
    """The future of a call whose result is handed over as `Encoded`, without being decoded."""


_Waiter = asyncio.Future[Any]


class _UnsentCall(Struct):
    """A call that is waiting or paused."""

    deadline: float
    send: Callable[[float], int]
    """Sends the call at the given time, and returns its number, or 0 if the outbox is full."""


class Caller:
    """The calls of one client. Each ends exactly once: with its result or with one error.

    The future of a call may be done at any point: a task that is cancelled cancels its future first, and calls `give_up` later.

    Args:
        outbox: the buffer for CALL frames.
        send: sends a frame of the current session behind the waiting ones.
        set_timer: is called when `sweep_at` has become earlier.
        encode: encodes the arguments.
    """

    def __init__(self, *, outbox: Outbox, send: Callable[[bytes], None], set_timer: Callable[[], None], encode: Encode) -> None:
        self._outbox = outbox
        self._send = send
        self._set_timer = set_timer
        self._encode = encode
        self._frames = CallFrames()

        self.is_open = False
        """Whether the session is open. If it is not, calls wait for the next one."""
        self.is_leaving = False
        """Whether the gateway is stopping. Only the calls of running handlers and open streams are still sent to it."""
        self.may_handlers_call = False
        """Whether the stopping gateway takes the calls of handlers. One of 0.3.0 would refuse them."""
        self.sweep_at = inf
        """When `sweep` is due, on the clock of the event loop."""

        self._open: OpenCalls[_Waiter] = OpenCalls()
        self.waiting_calls: OrderedDict[_Waiter, _UnsentCall] = OrderedDict()
        """The calls that wait for a connection, for room in the outbox, or for the end of an open call."""
        self._paused: dict[_Waiter, _UnsentCall] = {}
        self._capacity = USUAL_CALLS
        """How many calls a program may start at once. It exceeds `limit` only for a user, whose token has a lower limit."""
        self._is_sending_scheduled = False

        self._was_open = False
        self._settled_at = -inf
        """Until then, a missing provider may still be reconnecting like this client."""
        self._is_settling = False
        """Whether `_settled_at` lay ahead at the last sweep or reconnection. It spares `_write` the clock."""

    @property
    def limit(self) -> int:
        """The number of calls that may be open."""
        return self._open.limit

    @property
    def sent(self) -> int:
        """The number of calls that wait for their answer."""
        return len(self._open)

    @property
    def waiting(self) -> int:
        """The number of calls that are waiting or paused."""
        return len(self.waiting_calls) + len(self._paused)

    # --- starting a call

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
        """Send a call and return its number, or let it wait and return 0.

        Every call waits for a connection. A call that a task awaits also waits for room. A `Call` does not, because nothing would
        slow the loop that starts them. It waits only under a user's lower limit, so that as many may be started as usual.

        Raises:
            InvalidRequest, TooLarge: the call cannot be sent.
            LimitReached: too many calls are open or waiting.
            Overloaded: the outbox is full, and this is a `Call`.
        """
        encoding, body = self._encode(arguments)
        self._outbox.check_size(body, function)
        deadline = now + check_timeout(timeout_s)
        timeout_ms = round(timeout_s * 1e3) or 1  # A tiny timeout must not be rounded to 0.
        fields = (function, encoding, timeout_ms, provider, node, idempotent)

        if not self.is_open:
            if self._goes_to_stopping_gateway(headers):
                self._sweep_soon(now)
                return self._write(future, deadline, body, fields, headers)
            if len(self.waiting_calls) >= self._capacity:
                raise LimitReached(f"{len(self.waiting_calls)} calls wait for a connection", limit="pending_calls")
            self._add_waiting(future, deadline, body, fields, headers)
            return 0

        # In an open session, a sweep that is planned at all is planned soon.
        if self.sweep_at == inf:
            self._sweep_soon(now)

        has_user_limit = self._capacity > self._open.limit
        if has_user_limit and continues_stream(headers):
            return self._write_past_limit(future, deadline, body, fields, headers)

        if isinstance(future, Call) and not self._is_held_back():
            number = self._write(future, deadline, body, fields, headers)
            if not number:
                raise Overloaded("the buffer of this client is full", retry_after_s=0.01)
            return number

        # A call that may wait does not overtake those that wait already.
        if not self.waiting_calls:
            try:
                number = self._write(future, deadline, body, fields, headers)
            except LimitReached:
                number = 0
            if number:
                return number

        # What a user's lower limit keeps from being open may wait in addition.
        max_waiting = _WAITING_FACTOR * self._capacity + (self._capacity - self._open.limit)
        if len(self.waiting_calls) >= max_waiting:
            raise LimitReached(f"{len(self.waiting_calls)} calls of this client wait to be sent", limit="pending_calls")
        self._add_waiting(future, deadline, body, fields, headers)
        return 0

    def _goes_to_stopping_gateway(self, headers: dict[str, str] | None) -> bool:
        """Whether a call is part of work that this client finishes before it leaves its gateway."""
        if not self.is_leaving:
            return False
        is_from_handler = arrival.get() is not None
        if is_from_handler and self.may_handlers_call:
            return True
        return continues_stream(headers)

    def _is_held_back(self) -> bool:
        """Whether only the lower limit of a user keeps the next call from being sent."""
        if self._capacity == self._open.limit:
            return False
        if not self.waiting_calls and not self._open.is_full:
            return False
        return len(self._open) + len(self.waiting_calls) < self._capacity

    def _write(self, future: _Waiter, deadline: float, body: bytes, fields: CallFields, headers: dict[str, str] | None) -> int:
        """Open and send a call. Return its number, or 0 if the outbox is full."""
        kept = None
        if len(body) <= _KEPT_BYTES or self._is_settling or self.is_leaving:
            kept = (deadline, body, fields, headers)
        number = self._open.open(future, deadline, kept)
        try:
            frame = self._frames.frame(number, body, fields, headers)
            # While the client leaves, the outbox waits for the next session.
            if self.is_leaving:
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
        """Send a call of a user's open stream ahead of all waiting calls. A provider closes a stream that is held late."""
        number = self._open.open(future, deadline, is_exempt=True)
        try:
            self._send(self._frames.frame(number, body, fields, headers))
        except MajulaError:
            self._open.close(number)
            raise
        return number

    # --- waiting calls

    def _add_waiting(
        self, future: _Waiter, deadline: float, body: bytes, fields: CallFields, headers: dict[str, str] | None
    ) -> None:
        send = partial(self._write_late, future, (deadline, body, fields, headers))
        self.waiting_calls[future] = _UnsentCall(deadline, send)
        if deadline < self.sweep_at:
            self.sweep_at = deadline
            self._set_timer()

    def schedule_waiting(self) -> None:
        """Send waiting calls in the next turn of the loop, because there may be room. At least one call must be waiting."""
        if self._is_sending_scheduled:
            return
        self._is_sending_scheduled = True
        first_future = next(iter(self.waiting_calls))
        loop = first_future.get_loop()
        loop.call_soon(lambda: self._send_waiting(loop.time()))

    def _send_waiting(self, now: float) -> None:
        """Send waiting calls in their order, until the limit is reached or the outbox is full."""
        self._is_sending_scheduled = False
        while self.is_open and self.waiting_calls and not self._open.is_full:
            future, call = next(iter(self.waiting_calls.items()))
            try:
                if future.done():
                    pass
                elif call.deadline <= now:
                    future.set_exception(self._not_sent_error())
                elif not call.send(now):
                    break  # The outbox is full, and the call keeps its place.
            except MajulaError as error:
                future.set_exception(error)
            del self.waiting_calls[future]
        if self._open:
            self._sweep_soon(now)

    def _write_late(self, future: _Waiter, call: _KeptCall, now: float) -> int:
        """Send a call with the time that it has left. Return its number, or 0 if the outbox is full."""
        deadline, body, fields, headers = call
        function, encoding, _, provider, node, idempotent = fields
        # The gateway may be another one by now, with a lower limit.
        self._outbox.check_size(body, function)
        left_ms = max(1, round((deadline - now) * 1e3))
        fields = (function, encoding, left_ms, provider, node, idempotent)
        return self._write(future, deadline, body, fields, headers)

    def _not_sent_error(self) -> DeadlineExceeded:
        missing = "room for this call" if self.is_open else "connection to the node"
        return DeadlineExceeded(f"there was no {missing} in time; the call was not sent")

    # --- the end of a call

    def give_up(self, future: _Waiter, number: int) -> None:
        """Forget a call that the program has cancelled. If it is open, cancel it at the provider too."""
        if future in self.waiting_calls:
            del self.waiting_calls[future]
            return
        if future in self._paused:
            del self._paused[future]
            return
        # A call that has waited or was sent again has another number than the one that `start` returned.
        if number not in self._open:
            number = self._open.number_of(future)
        if self._open.close(number) is not None:
            self._send(encode_frame(Cancel(number)))

    def result(self, header: Result, body: Body) -> None:
        """Handle a RESULT. It is ignored if its call has ended."""
        if header.fault is not None:
            self._fail_or_pause(header, header.fault, body)
            return
        future = self._open.close(header.call)
        if future is None or future.done():
            return
        if type(future) is EncodedResult:
            encoding, data = unwrap_bytes(header.encoding, bytes(body))
            future.set_result(Encoded(encoding, data))
            return
        try:
            future.set_result(decode_payload(header.encoding, body))
        except MajulaError as error:
            future.set_exception(error)

    def _fail_or_pause(self, header: Result, fault: Fault, body: Body) -> None:
        kept = self._open.kept(header.call)
        future = self._open.close(header.call)
        if future is None or future.done():
            return
        if kept is not None and self._may_pause(fault, kept, future.get_loop().time()):
            deadline, _, _, _ = kept
            self._paused[future] = _UnsentCall(deadline, partial(self._write_late, future, kept))
        else:
            future.set_exception(error_of_fault(fault, header.encoding, bytes(body)))

    def _may_pause(self, fault: Fault, call: _KeptCall, now: float) -> bool:
        """Whether a call has not run because of this client's reconnection, and has the time for another try."""
        if not self.is_leaving and now >= self._settled_at:
            return False
        # The type of this fault is the name of any exception, which may look like the mark `AWAY`.
        if fault.code == RemoteError.code:
            return False
        # After any other fault the function may have run.
        if fault.type != AWAY and fault.code not in (NoProvider.code, NoSuchNode.code):
            return False

        deadline, _, fields, headers = call
        function = fields[0]
        # Calls of stores and of the bridge to NATS never pause, and a stream does not outlast the session of its provider.
        if is_reserved(function) or continues_stream(headers):
            return False
        # The next try is up to one sweep away, and needs time for its answer.
        if now + 2 * SWEEP_S >= deadline:
            return False
        return len(self._paused) < self._capacity

    def _end_pauses(self) -> None:
        """Move the paused calls, in their order, in front of the waiting ones."""
        while self._paused:
            future, call = self._paused.popitem()
            self.waiting_calls[future] = call
            self.waiting_calls.move_to_end(future, last=False)

    # --- sessions and time

    def resume(self, now: float, *, limit: int, is_user: bool = False) -> None:
        """Begin a session, and send the calls that have waited for it. A *user* is a client with a signed token."""
        if self._was_open:
            self._is_settling = True
            self._settled_at = now + SETTLING_S
        self._was_open = True
        self.is_open = True
        self._open.limit = limit
        self._capacity = max(limit, USUAL_CALLS) if is_user else limit
        # The planned sweep may be at the distant deadline of a call that was cancelled.
        if self.sweep_at < inf:
            self._sweep_soon(now)
        self._send_waiting(now)

    def end_session(self, error: MajulaError, *, for_good: bool) -> None:
        """Fail the open calls, because the session is over. If it is over `for_good`, fail all other calls too."""
        self.is_open = False
        self.is_leaving = False
        self._end_pauses()
        futures = self._open.lost()
        if for_good:
            futures.extend(self.waiting_calls)
            self.waiting_calls.clear()
        for future in futures:
            if not future.done():
                future.set_exception(copy(error))  # Each gets a copy, because raising adds a traceback.
        if not self.waiting_calls:
            self.sweep_at = inf

    def sweep(self, now: float) -> bool:
        """Fail the calls whose deadline has passed, and send the paused ones again. Return whether an open call has expired."""
        self._is_settling = now < self._settled_at
        self._end_pauses()

        unanswered = self._open.expired(now)
        for future in unanswered:
            if not future.done():
                future.set_exception(DeadlineExceeded("no answer from the gateway in time; whether the handler ran is unknown"))

        unsent = [future for future, call in self.waiting_calls.items() if call.deadline <= now]
        for future in unsent:
            del self.waiting_calls[future]
            if not future.done():
                future.set_exception(self._not_sent_error())

        if self.waiting_calls:
            self.schedule_waiting()
        if self._open or self.waiting_calls:
            self.sweep_at = now + SWEEP_S
        else:
            self.sweep_at = inf
        return bool(unanswered)

    def _sweep_soon(self, now: float) -> None:
        """Make sure that the next sweep is at most `SWEEP_S` away."""
        if now + SWEEP_S < self.sweep_at:
            self.sweep_at = now + SWEEP_S
            self._set_timer()
