"""The gateway's own calls of a log's `fetch`. They are routed, sealed and checked like those of a client."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from majula.errors import Draining, InvalidRequest, MajulaError, NoProvider, from_code
from majula.gateway.accounts import Identity
from majula.gateway.exchange import Exchange
from majula.gateway.session import ConnectRequest, Session
from majula.messages.base import DECODE_ERRORS
from majula.store.log_pages import ScanAnswer
from majula.store.operations import SCAN_S, FetchRequest, Scan, function_of
from majula.wire.headers import MSGPACK, AnyHeader, Call, Error, Result

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(ScanAnswer).decode

OnAnswer = Callable[[ScanAnswer, int], None]
"""Gets an answer, and its size in bytes."""


class StoreCalls:
    """Calls to one store, up to the first that fails. After `on_failure` or `close`, no callback is called."""

    def __init__(self, switch: Switch, name: str, on_failure: Callable[[MajulaError], None], now: float) -> None:
        self._switch = switch
        self._name = name
        self._on_failure = on_failure
        self._is_over = False
        self._exchange = Exchange(switch)
        request = ConnectRequest("actor", Identity(), switch.role)
        self._exchange.open(
            Session(number=0, request=request, connection=self._exchange, is_claimed=False, limits=switch.limits, now=now)
        )

    def scan(self, scan: Scan, on_answer: OnAnswer, now: float, *, wait_s: float = 0.0) -> None:
        """Begin a read. Its callback is called in a later flush."""
        header = Call(0, function_of(self._name, "fetch"), MSGPACK, round(1_000 * (SCAN_S + wait_s)))
        body = _encode(FetchRequest(wait_s=wait_s, peek=True, scan=scan))
        self._exchange.ask(header, body, now, partial(self._receive, on_answer))

    def close(self, now: float) -> None:
        """Cancel the open calls."""
        self._is_over = True
        self._exchange.session.is_open = False
        self._switch.calls.end(self._exchange.session, now)

    def _receive(self, on_answer: OnAnswer, header: AnyHeader, body: bytes) -> None:
        if self._is_over:
            return
        try:
            answer = self._answer_of(header, body)
        except MajulaError as error:
            self._is_over = True
            self._on_failure(error)
        else:
            on_answer(answer, len(body))

    def _answer_of(self, header: AnyHeader, body: bytes) -> ScanAnswer:
        assert isinstance(header, Result | Error)
        fault = header.fault if isinstance(header, Result) else header
        if fault is None:
            try:
                return _decode(body)
            except DECODE_ERRORS as error:
                raise InvalidRequest(f"the provider of {self._name} does not answer as a log does: {error}") from None
        # A store of an earlier version names what it does not know only in msgspec's text.
        if fault.code == InvalidRequest.code and "unknown field" in fault.message:
            raise InvalidRequest(f"the node of the store {self._name} is too old for `follow`; upgrade it")
        if fault.code == NoProvider.code:
            raise NoProvider(f"the log {self._name} cannot be reached: {fault.message}", store=self._name)
        if fault.code == Draining.code:
            raise Draining(f"the log {self._name}, or a gateway on the way to it, is stopping")
        raise from_code(fault.code, fault.message)
