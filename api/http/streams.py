"""A streamed result as server-sent events: the gateway reads the stream for its HTTP caller, as fast as that one reads."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing

import msgspec
from aiohttp import web

from majula.api.http.calls import fault_error
from majula.api.http.events import one_line, respond
from majula.api.http.request_session import RequestSession, attached
from majula.api.http.responses import error_body
from majula.api.streams import HEADER, Batch, Part, Start, read_parts
from majula.errors import Draining, MajulaError, RemoteError, from_code
from majula.gateway.transport import GatewayContext
from majula.wire.headers import JSON, MSGPACK, RAW, AnyHeader, Call, Encoding, Error, Result
from majula.wire.values import Encoded, decode_value, to_json_or_base64

_END = b"event: end\ndata: {}\n\n"
_BIN = b"\xc4\xc5\xc6"  # how bytes begin in msgpack

_split_msgpack = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode
_split_json = msgspec.json.Decoder(list[msgspec.Raw]).decode


async def stream_result(
    context: GatewayContext, http: web.Request, call: Call, arguments: bytes, *, timeout_s: float
) -> web.StreamResponse:
    """Answer with an event for each item, and at last `end` or `error`. The deadline of `call` is for the first item.

    Raises:
        MajulaError: the call failed before its first item, so the response has the status of the error.
    """
    with attached(context, http) as asker:
        start = _starter(context, asker, call, arguments)
        async with aclosing(read_parts(start, timeout_s=timeout_s, first_timeout_s=call.timeout_ms / 1e3)) as parts:
            events = _Events(_render(await anext(parts)), lambda: context.switch.is_draining)
            reading = context.spawn(events.read(parts), name="streamed result")
            try:
                return await respond(http, events, b"")
            finally:
                reading.cancel()
                await asyncio.wait([reading])


def _starter(context: GatewayContext, asker: RequestSession, call: Call, arguments: bytes) -> Start:
    """A function that starts the calls of a stream. The calls are cancelled by the end of the session."""

    def start(word: str, left_s: float, first: Batch | None) -> asyncio.Future[Encoded]:
        future: asyncio.Future[Encoded] = context.loop.create_future()

        def on_answer(header: AnyHeader, body: bytes) -> None:
            match header:
                case _ if future.done():
                    pass
                case Result(fault=None):
                    future.set_result(Encoded(header.encoding, body))
                case Result(fault=fault) if fault is not None:
                    future.set_exception(fault_error(fault, header.encoding, body))
                case Error():
                    future.set_exception(from_code(header.code, header.message, header.detail))

        left_ms = max(1, round(left_s * 1e3))
        if first is None:
            headers = {**(call.headers or {}), HEADER: word}
            asker.start(msgspec.structs.replace(call, timeout_ms=left_ms, headers=headers), arguments, on_answer)
        else:
            asker.start(Call(0, call.function, RAW, left_ms, first.provider, first.node, headers={HEADER: word}), b"", on_answer)
        return future

    return start


class _Events:
    """An `OpenStream`. It holds the events of one part."""

    def __init__(self, first: bytes, is_draining: Callable[[], bool] = lambda: False) -> None:
        self._is_draining = is_draining
        self.is_over = False
        self.news = asyncio.Event()
        self._waiting = first
        self._taken = asyncio.Event()

    async def read(self, parts: AsyncIterator[Part]) -> None:
        try:
            async for part in parts:
                self._taken.clear()
                self._add(_render(part))
                await self._taken.wait()
        except MajulaError as error:
            self._end(_error_event(error))
        else:
            self._end(_END)

    def take(self) -> bytes:
        waiting = self._waiting
        self._waiting = b""
        self._taken.set()
        return waiting

    def finish(self) -> None:
        if not self._is_draining():  # a drain ends the stream's calls when their time is over
            self._end(_error_event(Draining("the connection ends before the stream")))

    def _end(self, event: bytes) -> None:
        self._add(event)
        self.is_over = True

    def _add(self, events: bytes) -> None:
        if not self.is_over:
            self._waiting += events
            self.news.set()


def _error_event(error: MajulaError) -> bytes:
    return b"event: error\ndata: %b\n\n" % error_body(error)


def _render(part: Part) -> bytes:
    encoding = part.payload.encoding
    data = part.payload.data
    split = _split_json if encoding == JSON else _split_msgpack
    try:
        items = map(bytes, split(data)) if part.is_array else [data]
    except msgspec.DecodeError, RecursionError:
        raise RemoteError("the items of a batch are no array", type="ValidationError") from None
    return b"".join([b"data: %b\n\n" % _as_json(encoding, item) for item in items])


def _as_json(encoding: Encoding, item: bytes) -> bytes:
    """An item as any result is written, so bytes as `{"base64": ...}`."""
    if encoding == MSGPACK and item and item[0] in _BIN:
        return to_json_or_base64(RAW, decode_value(encoding, item))
    return one_line(to_json_or_base64(encoding, item)) or b"null"
