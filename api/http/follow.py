"""A followed log as an event stream, and its history. The id of each event is a cursor, so `Last-Event-ID` resumes."""

from __future__ import annotations

import asyncio

import msgspec
from aiohttp import web

from majula.api.http.events import note_reader, one_line, problem_event, respond, take_frames, wake_stream
from majula.api.http.request_session import attach_for, attached
from majula.api.http.responses import error_body, json_answer
from majula.api.packages.followed import batch_for_json
from majula.api.rendering import WRITES, render_each_once
from majula.errors import InvalidRequest, MajulaError, from_code
from majula.gateway.session import Session
from majula.gateway.transport import GatewayContext
from majula.store.cursors import as_place
from majula.store.log_pages import FollowedBatch
from majula.store.operations import FOLLOW, HISTORY, SCAN_S, FollowAnswer, FollowRequest, HistoryRequest
from majula.wire.frames import split_frame
from majula.wire.headers import JSON, MSGPACK, Error, Followed, Reply, Request

_encode = msgspec.json.Encoder().encode


async def follow(context: GatewayContext, http: web.Request, request: FollowRequest) -> web.StreamResponse:
    """Serve `GET /majula/v1/stores/{name}/follow`."""
    _check_one_topic(http)
    last_id = http.headers.get("Last-Event-ID", "")
    if not last_id.isascii():  # It may not even be text. The gateway checks the rest.
        raise InvalidRequest("Last-Event-ID is not a cursor: pass the `id` of an event, unchanged")
    stream = _FollowStream(context)
    try:
        await stream.open(http, msgspec.structs.replace(request, after=last_id or request.after))
        if stream.refusal:
            raise stream.refusal
        return await respond(http, stream, b"", first_id=request.after)
    finally:
        stream.close()


async def history(context: GatewayContext, http: web.Request, request: HistoryRequest) -> web.StreamResponse:
    """Serve `GET /majula/v1/stores/{name}/history`, which no other node can answer."""
    _check_one_topic(http)
    with attached(context, http) as asker:
        _, body = await asker.ask(Request(0, HISTORY.name, JSON), _encode(request), wait_s=SCAN_S)
    return json_answer(msgspec.Raw(body))


def _check_one_topic(http: web.Request) -> None:
    if len(http.query.getall("topic", ())) > 1:
        raise InvalidRequest("`topic` is given more than once: use a pattern, or a request for each topic")


class _FollowStream:
    """An `OpenStream`, and the `Connection` of its session."""

    def __init__(self, context: GatewayContext) -> None:
        self.is_over = False
        self.news = asyncio.Event()
        self.refusal: MajulaError | None = None
        """Why the stream has not begun."""
        self._context = context
        self._session: Session | None = None
        self._has_begun = False
        self._first_events = b""

    async def open(self, http: web.Request, request: FollowRequest) -> None:
        """Return when the follow has begun, or has a `refusal`."""
        context = self._context
        try:
            self._session = attach_for(context, http, self, surface="sse")
            note_reader(self._session, http)
        except MajulaError as error:
            self._fail(error)
            return
        header = Request(1, FOLLOW.name, MSGPACK)
        context.switch.client_ingress.submit(self._session, header, msgspec.msgpack.encode(request), context.loop.time())
        context.wake()
        while not (self._has_begun or self.is_over):
            await self.news.wait()
            self.news.clear()
            self._first_events = self.take()

    def close(self) -> None:
        if self._session is not None:
            self._context.switch.connection_lost(self._session, self._context.loop.time())
            self._context.wake()

    def flush(self) -> None:
        if self._session is not None:
            wake_stream(self._context, self._session, self)

    def end(self, error: MajulaError | None) -> None:
        self.finish()

    def finish(self) -> None:
        self.is_over = True
        self.news.set()

    def take(self) -> bytes:
        events = self._first_events
        self._first_events = b""
        if events or self._session is None:
            return events
        frames = take_frames(self._context, self._session, is_last=self.is_over)
        if self._has_begun and not self._context.switch.follows.has_reader(self._session):
            self.finish()  # its last frame says why
        return WRITES.render(frames, _FollowStream, self._join_events)

    def _join_events(self, frames: list[bytes]) -> bytes:
        return b"".join(render_each_once(frames, _FollowStream, lambda some: list(map(self._render, some))))

    def _render(self, frame: bytes) -> bytes:
        header, body = split_frame(frame)
        match header:
            case Followed():
                return _events_of(batch_for_json(body))
            case Reply():
                self._has_begun = True
                if cursor := msgspec.msgpack.decode(body, type=FollowAnswer).cursor:
                    return _events_of(FollowedBatch([], cursor))
            case Error():
                error = from_code(header.code, header.message, header.detail)
                if self._has_begun:
                    return _error_event(error)
                self._fail(error)
        return b""

    def _fail(self, error: MajulaError) -> None:
        self.refusal = error
        self.finish()


def _events_of(batch: FollowedBatch) -> bytes:
    if batch.error is not None:
        return _error_event(from_code(batch.error.code, batch.error.message, batch.error.detail))
    if not batch.cursor:
        return problem_event(batch.problem)
    events = [b"event: gap\ndata: {}\n\n"] if batch.gap else []
    events += [b"id: %b\ndata: %b\n\n" % (one_line(entry.cursor.encode()), one_line(_encode(entry))) for entry in batch.messages]
    if not batch.messages or as_place(batch.messages[-1].cursor) != batch.cursor:
        events.append(b"event: cursor\nid: %b\ndata: %b\n\n" % (batch.cursor.encode(), _encode({"cursor": batch.cursor})))
    return b"".join(events)


def _error_event(error: MajulaError) -> bytes:
    return b"event: error\ndata: %b\n\n" % error_body(error)
