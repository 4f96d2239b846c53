"""Event streams (`text/event-stream`): a subscription, or private messages, for as long as the response lasts."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from functools import partial
from typing import Protocol

import msgspec
from aiohttp import web

from majula.api.http.request_session import WARNING, attach_for
from majula.api.http.responses import SAFETY_HEADERS
from majula.api.packages.package import is_object, slow_package
from majula.api.packages.private import packages_of_send
from majula.api.packages.recent import RECENT
from majula.api.rendering import WRITES, render_each_once
from majula.errors import MajulaError, Overloaded, Unavailable, from_code
from majula.gateway.session import Session
from majula.gateway.transport import GatewayContext
from majula.inbound.layer import count_unsent
from majula.wire import headers
from majula.wire.frames import split_frame, split_run
from majula.wire.headers import OUTDATED, RETAINED, AnyHeader, Subscribe

PING_S = 15.0
"""Seconds between comment lines. They keep proxies from closing a quiet stream, and detect clients that are gone."""

RETRY_MS = 1_000
"""Milliseconds after which a browser reconnects. Its own default is some seconds; a gateway restarts in one."""

CROWDED_RETRY_MS = 5_000
"""The longest pause of a browser that a full or overloaded gateway sends away. A crowd must not return each second."""

STREAM_HEADERS = {
    "Content-Type": "text/event-stream",
    # Proxies that buffer or compress hold events back. nginx heeds the first, Caddy 2.6 only the second, and others the third.
    "X-Accel-Buffering": "no",
    "Content-Encoding": "identity",
    "Cache-Control": "no-store, no-transform",
}

_LIVE_ID = "live"
"""The id of a stream that has no cursor. With it, a browser's next request shows that it is a resumption."""

_TAKE_BYTES = 65_536
_BACKLOG_BYTES = 1 << 20
"""Size of events that come before the stream begins. Further ones are dropped and reported, as by a full outbox."""

# Estimates of what the task of a stream needs: to wake and write, for each message, and for each byte.
_WRITE_S = 50e-6
_MESSAGE_S = 1e-6
_BYTE_S = 2e-9

_encode = msgspec.json.Encoder().encode


class _Gap:
    """The events that found no room before a stream began, as one SLOW for each kind of loss."""

    def __init__(self) -> None:
        self.notices: dict[tuple[bool, bool], headers.Slow] = {}

    def drop(self, frames: list[bytes], events: bytes) -> None:
        """Count the events that were rendered from these frames."""
        messages = events.count(b"\n\n")
        size = len(events)
        for header, _ in map(split_frame, frames):
            # A notice is not a message. The client must still hear of the loss that it reports.
            if isinstance(header, headers.Slow):
                self._add(header)
                messages -= 1
                size -= len(slow_event(header))
        if messages:
            self._add(headers.Slow(messages, size))

    def _add(self, notice: headers.Slow) -> None:
        flags = (notice.between_nodes, notice.count_unknown)
        earlier = self.notices.get(flags, headers.Slow(0))
        messages = earlier.dropped_messages + notice.dropped_messages
        size = earlier.dropped_bytes + notice.dropped_bytes
        self.notices[flags] = headers.Slow(messages, size, *flags)


class EventStream:
    """The session of one stream, and its `Connection`.

    Args:
        only_objects: as in the Go API: `args` is always an object, and other payloads become `{"message": payload}`.
    """

    def __init__(self, context: GatewayContext, *, only_objects: bool) -> None:
        self._context = context
        self._only_objects = only_objects
        self._encoding = (EventStream, only_objects)
        self.news = asyncio.Event()
        self._session: Session | None = None
        self.is_over = False
        self._acknowledged: asyncio.Future[None] = context.loop.create_future()
        self._backlog = b""

    async def open(self, http: web.BaseRequest, label: str, subscribe: Subscribe | None) -> None:
        """Subscribe, and return when that is acknowledged. Without `subscribe`: read the private messages to `label`.

        Raises:
            MajulaError: the gateway refused it.
        """
        self._session = attach_for(self._context, http, self, surface="sse", label=label)
        note_reader(self._session, http)
        if subscribe is None:
            self._context.switch.read_messages(self._session, 1)
        else:
            self._context.switch.client_ingress.submit(self._session, subscribe, b"", self._context.loop.time())
        self._context.wake()
        gap = _Gap()
        while not self._acknowledged.done():
            await self.news.wait()
            self.news.clear()
            # Messages may come before the answer, which takes seconds with `sync`. They must be taken from the outbox.
            frames = take_frames(self._context, self._session, is_last=self.is_over)
            taken = WRITES.render(frames, self._encoding, self._join_events)
            if not gap.notices and len(self._backlog) + len(taken) <= _BACKLOG_BYTES:
                self._backlog += taken
            else:
                gap.drop(frames, taken)
        self._backlog += b"".join(map(slow_event, gap.notices.values()))
        error = self._acknowledged.exception()
        # Private messages are read at this gateway in any case, even while the router is away.
        if error is not None and not (subscribe is None and isinstance(error, Unavailable)):
            raise error

    def finish(self) -> None:
        self.is_over = True
        self.news.set()

    def close(self) -> None:
        """End the session."""
        if self._session is not None:
            self._context.switch.connection_lost(self._session, self._context.loop.time())
            self._context.wake()

    def flush(self) -> None:
        if self._session is not None:
            wake_stream(self._context, self._session, self)

    def end(self, error: MajulaError | None) -> None:
        self.is_over = True
        self.flush()
        if not self._acknowledged.done():
            self._acknowledged.set_exception(error or from_code("draining", "the session has ended"))
            self._acknowledged.exception()  # marks it as retrieved, if `open` has been cancelled

    def take(self) -> bytes:
        backlog = self._backlog
        self._backlog = b""
        return backlog or self._read_outbox()

    def _read_outbox(self) -> bytes:
        if self._session is None:
            return b""
        frames = take_frames(self._context, self._session, is_last=self.is_over)
        return WRITES.render(frames, self._encoding, self._join_events)

    def _join_events(self, frames: list[bytes]) -> bytes:
        return b"".join(render_each_once(frames, self._encoding, self._render_frames))

    def _render_frames(self, frames: list[bytes]) -> list[bytes]:
        return [event for frame in frames for event in self._render(*split_frame(frame))]

    def _render(self, header: AnyHeader, body: bytes) -> list[bytes]:
        match header:
            case headers.Publish():
                return self._deliveries(header, body)
            case headers.Send():
                return [b"data: %b\n\n" % one_line(package) for package in packages_of_send(header, body, with_flow=False)]
            case headers.Ack():
                if not self._acknowledged.done():
                    self._acknowledged.set_result(None)
                return []
            case headers.Error():
                if not self._acknowledged.done():
                    self._acknowledged.set_exception(from_code(header.code, header.message, header.detail))
                    return []
                fields = {"method": "ERROR", "error": header.message, "code": header.code, "detail": header.detail}
                return [b"event: error\ndata: %b\n\n" % _encode(fields)]
            case headers.Slow():
                return [slow_event(header)]
            case headers.Reconnect():
                advice = {"method": "RECONNECT", "after_ms": header.after_ms, "reason": header.reason}
                return [b"event: reconnect\nretry: %d\ndata: %b\n\n" % (header.after_ms, _encode(advice))]
            case _:
                return []

    def _deliveries(self, header: headers.Publish, body: bytes) -> list[bytes]:
        if header.flags & OUTDATED:
            return []
        more = b',"retained":true' if header.flags & RETAINED else b""
        if header.headers:
            more += b',"headers":' + _encode(header.headers)
        start = b'data: {"method":"PUBLISH","topic":%b%b,"args":' % (_encode(header.topic), more)
        events: list[bytes] = []
        for message in split_run(body):
            text = one_line(RECENT.text_of(header.encoding, message)) or b"{}"
            events.append(start + (text if not self._only_objects or is_object(text) else b'{"message":%b}' % text) + b"}\n\n")
        return events


def slow_event(notice: headers.Slow) -> bytes:
    """The event that reports a loss."""
    return b"event: slow\ndata: %b\n\n" % slow_package(notice)


def one_line(json: bytes) -> bytes:
    """A JSON text without line ends, which would end the event. JSON has them between tokens only, never inside strings."""
    return json.replace(b"\r", b" ").replace(b"\n", b" ")


class OpenStream(Protocol):
    """The events of one response."""

    is_over: bool
    news: asyncio.Event
    """An event that is set when `take` has something to return, or `is_over` has changed."""

    def take(self) -> bytes:
        """Return the next events, or no bytes if no event waits."""

    def finish(self) -> None:
        """End the response after the waiting events."""


def note_reader(session: Session, http: web.BaseRequest) -> None:
    """Let a session see whether the client of this request reads its stream."""
    if http.transport is not None:
        session.count_unsent = partial(count_unsent, http.transport)


def wake_stream(context: GatewayContext, session: Session, stream: OpenStream) -> None:
    """Let the task of a stream write the session's outbox, and charge that to the budget of this turn."""
    if stream.news.is_set():
        return  # The task is due already, or waits for a client that does not read.
    stream.news.set()
    outbox = session.outbox
    context.switch.budget.charge(_WRITE_S + (outbox.messages + outbox.backlog) * _MESSAGE_S + outbox.bytes * _BYTE_S)


def take_frames(context: GatewayContext, session: Session, *, is_last: bool) -> list[bytes]:
    """Take the frames for the next write of a stream.

    Args:
        is_last: the stream is closing, and ends as soon as this returns no frame.
    """
    now = context.loop.time()
    # A stream that ends cannot wait for its place in a round, and retained values must not overtake older live ones.
    if is_last or session.outbox.backlog:
        context.switch.egress.fanout.catch_up(session, now)
    return session.outbox.take(_TAKE_BYTES, now)


def wants_events(http: web.BaseRequest) -> bool:
    """Whether `Accept` names event streams first. A client that lists JSON before them gets JSON."""
    return http.headers.get("Accept", "").partition(",")[0].partition(";")[0].strip().lower() == "text/event-stream"


def postponement(last_id: str, error: MajulaError) -> bytes:
    """The whole stream for a resumption that cannot be served now.

    It is sent with status 200, because EventSource gives up for good at any other. After an ended stream, it comes again.
    """
    retry_ms = RETRY_MS
    if isinstance(error, Overloaded):
        retry_ms += secrets.randbelow(CROWDED_RETRY_MS - RETRY_MS)
    return b"%bretry: %d\n%b" % (_id_line(last_id), retry_ms, problem_event(error.message))


def problem_event(problem: str) -> bytes:
    """The event that says why no messages come now."""
    return b"event: problem\ndata: %b\n\n" % _encode({"problem": problem})


def _id_line(last_id: str) -> bytes:
    """The line with which a stream begins. By the HTML standard, a parser forgets its last id unless the first block has it."""
    if not last_id:
        return b""
    return b"id: %b\n" % one_line(last_id.encode("utf-8", "replace"))


async def respond(http: web.Request, stream: OpenStream, first: bytes, *, first_id: str = "") -> web.StreamResponse:
    """Answer a request with the events of a stream until it is over, or until the client has closed its sending side.

    Args:
        first: a comment, and perhaps events, that come before those of the stream.
        first_id: the id at which the stream begins if the request has no Last-Event-ID.
    """
    connection = getattr(http.protocol, "connection", None)
    if connection is not None:
        connection.stream = stream  # never reset, as the connection ends with its stream
        if connection.is_half_closed:
            stream.finish()
    response = web.StreamResponse(headers={**SAFETY_HEADERS, **STREAM_HEADERS})
    response.force_close()  # `Connection: close`, so that no client sends another request after this one
    await response.prepare(http)
    id_line = _id_line(http.headers.get("Last-Event-ID") or first_id)
    # The id and the pause stand within the block of a comment, which simple readers of the stream skip already.
    opening = b"%b: ping\nretry: %d\n\n" % (first, RETRY_MS)
    comment, rest = opening.split(b"\n", 1)
    await response.write(b"%b\n%b%b" % (comment, id_line, rest))
    while True:
        stream.news.clear()
        was_over = stream.is_over
        events = stream.take()
        if events:
            await response.write(events)  # waits while the client does not read: later events stay in the outbox
            continue
        if was_over:
            break
        try:
            async with asyncio.timeout(PING_S):
                await stream.news.wait()
        except TimeoutError:
            await response.write(b": ping\n\n")
    with contextlib.suppress(ConnectionResetError):  # the client has left
        await response.write_eof()
    return response


async def stream(
    context: GatewayContext, http: web.Request, label: str, subscribe: Subscribe | None, *, only_objects: bool
) -> web.StreamResponse:
    """Answer a request with the events of one subscription; None: with the private messages to the client `label`.

    Raises:
        MajulaError: the request was refused before the stream began.
    """
    events = EventStream(context, only_objects=only_objects)
    try:
        await events.open(http, label, subscribe)
        warning = f": {http[WARNING]}\n\n".encode() if http.get(WARNING) else b""
        first_id = _LIVE_ID if wants_events(http) else ""
        # From here on, the client misses nothing.
        return await respond(http, events, b": subscribed\n\n" + warning, first_id=first_id)
    finally:
        events.close()
