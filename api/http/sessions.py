"""Sessions over HTTP: by an event stream and packages, a program that has only HTTP is a whole client.

    POST   /majula/v1/sessions                      claims a client id; answers the session's name and its secret
    GET    /majula/v1/sessions/{session}/events     an event stream: every package that a WebSocket client would get, numbered
    POST   /majula/v1/sessions/{session}/packages   packages as a WebSocket client sends them
    DELETE /majula/v1/sessions/{session}            ends it; so does idleness

The secret is in the header `Majula-Session`, never in a URL. Waiting frames stay in the session's outbox, which is bounded and
reports drops. So a client that does not read uses no more memory. Written events are kept, up to a bound, until the next stream
names the last received one by `Last-Event-ID`.
"""

from __future__ import annotations

import asyncio
import hmac
import secrets
from collections import deque
from contextlib import suppress

import msgspec
from aiohttp import web

from majula.api.http.events import note_reader, one_line, respond, slow_event, take_frames, wake_stream
from majula.api.http.request_session import asker_of, until_relieved
from majula.api.http.responses import json_answer
from majula.api.packages.packages import Packages
from majula.api.rendering import render_each_once
from majula.errors import InvalidRequest, LimitReached, MajulaError, NotFound, Overloaded, Unauthorized
from majula.gateway.operations import (
    PackagesAnswer,
    PackagesRequest,
    SessionOpenAnswer,
    SessionOpenRequest,
    SessionRequest,
)
from majula.gateway.session import ConnectRequest, Session
from majula.gateway.transport import GatewayContext, run_steps
from majula.shedding import HOLDING_BYTES, SHORT
from majula.system.sockets import limit_silence
from majula.wire.frames import join_frames
from majula.wire.headers import Slow

SECRET_HEADER = "Majula-Session"  # noqa: S105 - the name of a header

# Events that a broken connection may have lost: the kernels at both ends buffer some 100 KiB of a stream that is read.
_KEPT_BYTES = 1 << 20
_KEPT_EVENTS = 4_096
# Immediate answers, mostly refusals, which wait for the stream outside the outbox. A WebSocket has the same bound.
_ANSWER_BYTES = 1 << 20

_encode = msgspec.json.Encoder().encode


class HttpSession:
    """One session, and its `Connection`.

    Args:
        idle_s: seconds without a request or an open stream after which it ends.
        speaks_flows: the client runs flows of private messages itself.
    """

    def __init__(self, context: GatewayContext, *, idle_s: float, speaks_flows: bool = False) -> None:
        self.name = secrets.token_hex(8)
        self.idle_s = idle_s
        self._speaks_flows = speaks_flows
        self._context = context
        self._session: Session | None = None
        self._packages = Packages(batches=True, client_id="")
        self._answers: deque[bytes] = deque()
        self._answer_bytes = 0
        self._kept: deque[tuple[int, bytes]] = deque()
        self._kept_bytes = 0
        self._last = 0
        self._stream: SessionStream | None = None
        self._used_at = self.heard_at = context.loop.time()
        self.is_over = False

    @property
    def session(self) -> Session:
        assert self._session is not None, "begin() first"
        return self._session

    def begin(self, session: Session) -> None:
        """The gateway has admitted the session."""
        self._session = session
        session.has_reader = False
        session.speaks_flows = self._speaks_flows
        if self._speaks_flows:  # such a client opens the next stream at once when one ends; a web page takes seconds
            session.askable = self
        self._packages = Packages(
            count_refused_call=self._context.switch.calls.count_refused,
            batches=True,
            client_id=session.client_id,
            secret=session.secret,
            node_id=self._context.node_id,
            nesting=self._context.settings.limits.nesting,
            speaks_flows=self._speaks_flows,
            message_bytes=self._context.settings.limits.message_bytes,
        )

    def receive(self, packages: tuple[dict[str, object], ...]) -> None:
        """Serve packages of the client. Errors in them are answered on the stream.

        Raises:
            LimitReached: the client has sent too much; a WebSocket would be slowed.
        """
        now = self._context.loop.time()
        if self.session.ready_at > now:
            after_s = round(self.session.ready_at - now, 3)
            raise LimitReached("this session has sent more than is allowed in this time", limit="rate", retry_after_s=after_s)
        self._used_at = self.heard_at = now
        taken = self._packages.receive(_encode({"method": "BATCH", "packages": packages}))
        for answer in taken.answers:
            self._answers.append(answer)
            self._answer_bytes += len(answer)
        if self._answer_bytes > _ANSWER_BYTES:
            self._context.switch.close(self.session, Overloaded("too many answers were not read"), now)
        elif taken.frames:
            chunk, spans = join_frames(taken.frames)
            self._context.switch.client_ingress.receive(self.session, chunk, spans, now)
        self._context.wake()
        if self._stream is not None:
            self._stream.news.set()

    # --- the stream

    def open_stream(self) -> SessionStream:
        """Open a stream. The former one ends."""
        if self._stream is not None:
            self._stream.finish()
        self._stream = SessionStream(self)
        self.session.has_reader = True
        self._used_at = self.heard_at = self._context.loop.time()
        self.session.answered()
        return self._stream

    def leave_stream(self, stream: SessionStream) -> None:
        """A stream has ended."""
        if self._stream is stream:
            self._stream = None
            self.session.has_reader = False
        self._used_at = self._context.loop.time()

    def is_current(self, stream: SessionStream) -> bool:
        """Whether no newer stream has replaced this one."""
        return self._stream is stream

    def again(self, last_seen: int) -> bytes:
        """The kept events after `last_seen`. SLOW reports a gap."""
        events = [_event(number, package) for number, package in self._kept if number > last_seen]
        missing = self._last - last_seen - len(events)
        if missing > 0:
            events.insert(0, slow_event(Slow(missing)))
        return b"".join(events)

    def take(self, *, is_last: bool) -> bytes:
        """The next events, numbered and kept. is_last: the stream is closing, and ends as soon as this returns no event."""
        packages = list(self._answers)
        self._answers.clear()
        self._answer_bytes = 0
        frames = take_frames(self._context, self.session, is_last=is_last)
        packages += render_each_once(frames, self._packages.encoding, self._packages.render_frames)
        events = b"".join(map(self._number, packages))
        self.spare_memory()
        return events

    def spare_memory(self) -> None:
        """Forget most of the kept events if the node is short of memory. A stream that asks for them again gets SLOW."""
        if self._context.switch.load.shedding.is_above(SHORT):
            while self._kept_bytes > HOLDING_BYTES:
                self._kept_bytes -= len(self._kept.popleft()[1])

    def _number(self, package: bytes) -> bytes:
        self._last += 1
        # Unlike the event, the package of a publication is shared with the other subscribers.
        self._kept.append((self._last, package))
        self._kept_bytes += len(package)
        while len(self._kept) > _KEPT_EVENTS or (self._kept_bytes > _KEPT_BYTES and len(self._kept) > 1):
            self._kept_bytes -= len(self._kept.popleft()[1])
        return _event(self._last, package)

    # --- Connection

    def flush(self) -> None:
        if self._stream is not None:
            wake_stream(self._context, self.session, self._stream)

    def end(self, error: MajulaError | None) -> None:
        """Mark the session as ended. An open stream writes the rest."""
        self.is_over = True
        self.flush()
        if self._stream is not None:
            self._stream.finish()

    # --- Askable

    unsent_bytes = 0

    def ping(self) -> None:
        """Ask the client for a sign of life. The stream ends, and the next one is the answer."""
        if self._stream is not None:
            self._stream.finish()

    # --- time

    def is_idle(self, now: float) -> bool:
        """Whether it has had no request and no stream for `idle_s`."""
        return self._stream is None and now - self._used_at > self.idle_s

    def close_if_idle(self, now: float) -> None:
        if self.is_idle(now):
            self.close()

    def drain(self, now: float) -> None:
        """The gateway stops. An open stream ends with the advice to reconnect; a session without a stream is closed."""
        if self._stream is not None:
            self._stream.finish()
        else:
            self.close()

    def close(self) -> None:
        """End the session."""
        self.is_over = True
        if self._session is not None:
            self._context.switch.end(self._session, self._context.loop.time())
            self._context.wake()
        if self._stream is not None:
            self._stream.finish()


def _event(number: int, package: bytes) -> bytes:
    return b"id: %d\ndata: %b\n\n" % (number, one_line(package))


class SessionStream:
    """An `OpenStream` of a session."""

    def __init__(self, session: HttpSession) -> None:
        self._session = session
        self.is_over = False
        self.news = asyncio.Event()

    def take(self) -> bytes:
        """The next events. A replaced stream takes nothing: the events are for the newer one."""
        return self._session.take(is_last=self.is_over) if self._session.is_current(self) else b""

    def finish(self) -> None:
        self.is_over = True
        self.news.set()


class Sessions:
    """The HTTP sessions of one gateway, by name. They need no connection, so they may use only half of the gateway's
    `connections`."""

    def __init__(self, context: GatewayContext) -> None:
        self._context = context
        self._sessions: dict[str, HttpSession] = {}

    def __len__(self) -> int:
        return len(self._sessions)

    async def open(self, http: web.BaseRequest, request: SessionOpenRequest) -> HttpSession:
        """Claim a client id. The secret in the header takes over a session of this id.

        Raises:
            Conflict: another session holds the id.
            Overloaded: there are too many HTTP sessions.
            InvalidRequest, Draining: as `GatewayContext.admit`.
        """
        maximum = self._context.settings.limits.connections // 2
        if len(self._sessions) >= maximum:
            raise Overloaded("this gateway accepts no more HTTP sessions", retry_after_s=1.0, limit="http_sessions")
        session = HttpSession(self._context, idle_s=request.idle_s, speaks_flows=request.flows)
        connect = ConnectRequest(
            "http",
            asker_of(self._context, http),
            request.client,
            http.headers.get(SECRET_HEADER, ""),
            http.headers.get("User-Agent", "")[:128],
        )
        session.begin(await self._context.admit(session, connect))
        self._sessions[session.name] = session
        return session

    async def find(self, http: web.Request, name: str) -> HttpSession:
        """The session that a request is for.

        Raises:
            NotFound: there is no such session here, or it has another owner.
            Unauthorized: the header does not contain its secret.
        """
        who = asker_of(self._context, http).who
        session = self._sessions.get(name)
        if session is None or session.is_over or who not in (session.session.who, session.session.former_who):
            raise NotFound("there is no such session; it has ended, or belongs to another gateway")
        secret = http.headers.get(SECRET_HEADER, "")
        if not hmac.compare_digest(secret.encode("utf-8", "surrogateescape"), session.session.secret.encode()):
            raise Unauthorized(f"the header {SECRET_HEADER} must contain the secret of this session")
        return session

    def sweep(self, now: float) -> None:
        """Close idle sessions, and let the others spare memory. Called about twice a second."""
        run_steps(self._context, [session.close_if_idle for session in self._sessions.values() if session.is_idle(now)], now)
        for name in [name for name, session in self._sessions.items() if session.is_over]:
            del self._sessions[name]
        if self._context.switch.load.shedding.is_above(SHORT):
            for session in self._sessions.values():
                session.spare_memory()

    def drain(self, now: float) -> None:
        """The gateway stops: end all sessions."""
        run_steps(self._context, [session.drain for session in self._sessions.values()], now)


SESSIONS: web.AppKey[Sessions] = web.AppKey("sessions", Sessions)


async def open_session(context: GatewayContext, http: web.Request, request: SessionOpenRequest) -> web.StreamResponse:
    """Serve `POST /majula/v1/sessions`."""
    session = await http.app[SESSIONS].open(http, request)
    owner = session.session
    answer = SessionOpenAnswer(
        session.name,
        owner.client_id,
        context.node_id,
        owner.secret,
        session.idle_s,
        msgpack=True,
        message_bytes=context.settings.limits.message_bytes,
        pending_calls=context.switch.calls.users.max_calls(owner),
    )
    return json_answer(answer, 201, location=f"/majula/v1/sessions/{session.name}")


async def close_session(context: GatewayContext, http: web.Request, request: SessionRequest) -> web.StreamResponse:
    """Serve `DELETE /majula/v1/sessions/{session}`."""
    (await http.app[SESSIONS].find(http, request.session)).close()
    return web.Response(status=204)


async def take_packages(context: GatewayContext, http: web.Request, request: PackagesRequest) -> web.StreamResponse:
    """Serve `POST /majula/v1/sessions/{session}/packages`."""
    session = await http.app[SESSIONS].find(http, request.session)
    session.receive(request.packages)
    while backpressure := session.session.take_backpressure():
        await until_relieved(backpressure)
    return json_answer(PackagesAnswer(len(request.packages)), 202)


async def events(context: GatewayContext, http: web.Request, request: SessionRequest) -> web.StreamResponse:
    """Serve `GET /majula/v1/sessions/{session}/events`."""
    session = await http.app[SESSIONS].find(http, request.session)
    last_seen = _last_seen(http)
    _watch_reader(http, context.settings.limits.silent_s)
    note_reader(session.session, http)
    stream = session.open_stream()
    try:
        return await respond(http, stream, b": open\n\n" + (session.again(last_seen) if last_seen is not None else b""))
    finally:
        session.leave_stream(stream)


def _watch_reader(http: web.Request, silent_s: float) -> None:
    """End the stream if its reader's machine stops answering. Linux would go on trying for a quarter of an hour."""
    sock = http.get_extra_info("socket")
    if sock is not None:
        with suppress(OSError):  # It is no TCP socket, or was reset just now.
            limit_silence(sock, int(silent_s * 1000))


def _last_seen(http: web.Request) -> int | None:
    text = http.headers.get("Last-Event-ID", "")
    if not text:
        return None
    if not text.isascii() or not text.isdigit() or len(text) > 18:
        raise InvalidRequest("Last-Event-ID must be the `id` of an event of this session")
    return int(text)
