"""Calls whose result is fetched later: started by `POST /majula/v1/calls` with `wait: false`, read by GET, cancelled by DELETE.

The name of a call cannot be guessed, and only the identity that started the call can fetch the result. A result is kept for a
minute in this gateway's memory. After a restart of the gateway the answer is 404. At a limit, the caller's oldest
fetched results are forgotten earlier.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import suppress

import msgspec
from aiohttp import web

from majula.api.http.request_session import CALL_SUBMITTED, asker_of, attach_for
from majula.api.http.responses import internal_error, json_answer
from majula.api.packages.results import result_json
from majula.errors import Cancelled, LimitReached, MajulaError, NotFound, Overloaded, ProviderLost, from_code
from majula.gateway.exchange import Exchange
from majula.gateway.operations import FetchRequest, GiveUpRequest
from majula.gateway.transport import GatewayContext
from majula.rpc.operations import CallLine
from majula.system.memory import budget
from majula.wire.headers import JSON, AnyHeader, Call, Cancel, Encoding, Error, Fault, Result
from majula.wire.outcomes import ENDINGS
from majula.wire.values import refusal_detail

KEPT_S = 60.0
"""Seconds for which a result can be fetched."""

# Calls under way and kept results of one gateway. Each has a session and a future: some 3 KiB.
_CALLS = 4_096
# The same of one token, so that it cannot block others.
_CALLS_OF_ONE = 1_024
# Size of all kept results, which the last one may exceed. Beyond it new calls are refused, and results of calls under way are
# dropped, until kept ones are a minute old.
_RESULT_BYTES = budget(64 << 20)


def fault_error(fault: Fault, encoding: Encoding = JSON, body: bytes = b"") -> MajulaError:
    """The error of a failed call. encoding, body: those of its RESULT, which may have the data of a refusal."""
    field = "outcome" if fault.type in ENDINGS else "type"
    detail: dict[str, object] = {field: fault.type} if fault.type else {}
    if fault.retry_after_s:
        detail["retry_after_s"] = fault.retry_after_s
    return from_code(fault.code, fault.message, detail | refusal_detail(fault, encoding, body))


class StartedCall:
    """One call. `line`: its state, as the owner sees it."""

    def __init__(self, name: str, who: str) -> None:
        self.name = name
        self.who = who
        self.exchange: Exchange
        self.number = 0
        self.line = CallLine(name, "open")
        self.bytes = 0
        self.forget_at = 0.0
        self.is_fetched = False
        self.ended = asyncio.Event()
        """The event of the call's end. It is also set when the gateway stops."""


class StartedCalls:
    """The calls of one gateway that were started over HTTP, by name."""

    def __init__(self, context: GatewayContext) -> None:
        self._context = context
        self._calls: dict[str, StartedCall] = {}
        self._of: dict[str, dict[StartedCall, None]] = {}  # by `who`, the oldest first
        self._bytes = 0

    def __len__(self) -> int:
        return len(self._calls)

    def start(self, http: web.BaseRequest, head: Call, arguments: bytes) -> StartedCall:
        """Start a call.

        Raises:
            LimitReached, Overloaded: too many are under way or kept.
            Draining: the gateway stops.
        """
        exchange = Exchange(self._context.switch)
        exchange.open(attach_for(self._context, http, exchange))
        who = exchange.session.who
        issuer = exchange.session.identity.issuer
        maximum = _CALLS_OF_ONE if issuer is None else min(_CALLS_OF_ONE, issuer.connections)
        own_surplus = len(self._of.get(who, ())) + 1 - maximum if who else 0
        if not self._make_room(who, places=max(own_surplus, len(self._calls) + 1 - _CALLS)):
            self._end_session(exchange)
            if own_surplus > 0:
                raise LimitReached(f"{maximum} started calls of this token or user are kept: fetch their results", limit="calls")
            raise Overloaded("this gateway keeps too many started calls", retry_after_s=KEPT_S / 2, limit="calls")
        call = StartedCall(secrets.token_urlsafe(16), who)
        call.exchange = exchange
        self._calls[call.name] = call
        self._of.setdefault(who, {})[call] = None

        def on_answer(header: AnyHeader, body: bytes) -> None:
            if call.line.state != "open":
                return
            match header:
                case Result(fault=None):
                    result = result_json(head.function, header.encoding, body) or b"null"
                    if not self._make_room(who):  # many calls were answered at once
                        reason = "the function was carried out, but its result was dropped: too many results wait to be fetched"
                        self._context.switch.egress.failed_calls.count(ProviderLost.code)
                        self._settle(call, CallLine(call.name, "failed", None, ProviderLost(reason, limit="calls").to_dict()))
                        return
                    call.bytes = len(result)
                    self._bytes += call.bytes
                    self._settle(call, CallLine(call.name, "done", msgspec.Raw(result)))
                case Result(fault=Fault() as fault):
                    call.bytes = len(body) if body and self._make_room(who) else 0  # of its data
                    self._bytes += call.bytes
                    refusal = fault_error(fault, header.encoding, body[: call.bytes])
                    self._settle(call, CallLine(call.name, "failed", None, refusal.to_dict()))
                case Error():
                    error = from_code(header.code, header.message, header.detail)
                    self._settle(call, CallLine(call.name, "failed", None, error.to_dict()))
                case _:
                    self._settle(call, CallLine(call.name, "failed", None, internal_error().to_dict()))

        http[CALL_SUBMITTED] = True
        call.number = exchange.ask(head, arguments, self._context.loop.time(), on_answer)
        self._context.wake()
        return call

    async def find(self, http: web.Request, name: str) -> StartedCall:
        """The call that a request is for.

        Raises:
            NotFound: there is no such call here, or it has another owner.
        """
        who = asker_of(self._context, http).who
        call = self._calls.get(name)
        if call is None or call.who != who:
            raise NotFound("there is no such call; a result is kept for up to a minute, by the gateway that began the call")
        return call

    def cancel(self, call: StartedCall) -> None:
        """Cancel a call if it is open, and forget it."""
        if call.line.state == "open":
            call.exchange.tell(Cancel(call.number), b"", self._context.loop.time())
            self._settle(call, CallLine(call.name, "cancelled", None, Cancelled("the call was cancelled").to_dict()))
        self._forget(call)

    def drain(self) -> None:
        """The gateway stops: answer waiting requests with the current state."""
        for call in self._calls.values():
            call.ended.set()

    def sweep(self, now: float) -> None:
        """Forget old results. Called about twice a second."""
        for call in list(self._calls.values()):
            if call.line.state != "open" and now > call.forget_at:
                self._forget(call)

    def _make_room(self, who: str, *, places: int = 0) -> bool:
        """Forget a caller's oldest fetched results, to free so many places and room for a result. False: too few; all stay."""
        fetched = (call for call in self._of.get(who, ()) if call.is_fetched)
        leaving: list[StartedCall] = []
        kept_bytes = self._bytes
        while len(leaving) < places or kept_bytes >= _RESULT_BYTES:
            oldest = next(fetched, None)
            if oldest is None:
                return False
            leaving.append(oldest)
            kept_bytes -= oldest.bytes
        for call in leaving:
            self._forget(call)
        return True

    def _forget(self, call: StartedCall) -> None:
        if self._calls.pop(call.name, None) is None:
            return
        self._bytes -= call.bytes
        del self._of[call.who][call]
        if not self._of[call.who]:
            del self._of[call.who]

    def _settle(self, call: StartedCall, line: CallLine) -> None:
        call.line = line
        call.forget_at = self._context.loop.time() + KEPT_S
        call.ended.set()
        self._end_session(call.exchange)

    def _end_session(self, exchange: Exchange) -> None:
        self._context.switch.end(exchange.session, self._context.loop.time())
        self._context.wake()


STARTED_CALLS: web.AppKey[StartedCalls] = web.AppKey("started_calls", StartedCalls)


async def fetch(context: GatewayContext, http: web.Request, request: FetchRequest) -> web.StreamResponse:
    """Serve `GET /majula/v1/calls/{call}`."""
    call = await http.app[STARTED_CALLS].find(http, request.call)
    if request.wait_s > 0:
        with suppress(TimeoutError):
            async with asyncio.timeout(request.wait_s):
                await call.ended.wait()
    if call.line.state != "open" and http.method == "GET":
        call.is_fetched = True
    return json_answer(call.line)


async def cancel(context: GatewayContext, http: web.Request, request: GiveUpRequest) -> web.StreamResponse:
    """Serve `DELETE /majula/v1/calls/{call}`."""
    calls = http.app[STARTED_CALLS]
    call = await calls.find(http, request.call)
    calls.cancel(call)
    return json_answer(call.line)
