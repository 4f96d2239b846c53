"""The HTTP transport, which a gateway loads as `majula.api.http:HttpTransport`: HTTP, event streams and WebSockets on one
listening socket.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from itertools import chain

from aiohttp import hdrs, web

from majula.api.console_address import CONSOLE_PATH
from majula.api.http import webhooks
from majula.api.http.calls import STARTED_CALLS, StartedCalls
from majula.api.http.connection import IDLE_S, Answering, HttpConnection, HttpTally
from majula.api.http.events import STREAM_HEADERS, postponement
from majula.api.http.nearest import no_route, wrong_method
from majula.api.http.pages import API_ROOTS, DOCUMENTATION_PATH, PAGE_FILES
from majula.api.http.parameters import SHEDDING
from majula.api.http.request_session import CALL_SUBMITTED, IDENTITY, LONG_POLLS, RequestSession
from majula.api.http.responses import JSON_TYPE, SAFETY_HEADERS, JsonAnswer, error_body, error_headers, internal_error
from majula.api.http.routes import (
    CERTIFYING,
    METRICS_PATH,
    PAGES,
    PROBE_PATHS,
    has_effects,
    is_call_path,
    is_postponed,
    is_raw,
    make_routes,
)
from majula.api.http.rules import (
    RAW_PATH,
    Rules,
    basic_token,
    check_site_is_proven,
    cors_headers,
    is_basic,
    make_rules,
    may_be_browser,
    wants_page,
)
from majula.api.http.sessions import SESSIONS, Sessions
from majula.api.http.visitors import VisitorListener
from majula.api.listener import RefusedConnection, TcpListener
from majula.api.rendering import WRITES
from majula.api.websocket.connection import Tally, WebSocketConnection
from majula.errors import InvalidRequest, MajulaError, TooLarge, Unauthorized, UnsupportedMedia
from majula.gateway.accounts import stranger
from majula.gateway.settings import GatewaySettings
from majula.gateway.sweeps import Sweeps
from majula.gateway.transport import GatewayContext, run_steps
from majula.rates import next_tick
from majula.shedding import Holding
from majula.system.sockets import Server, stop_listening
from majula.wire.http_head import Head

log = logging.getLogger("majula.http")

SWEEP_S = 0.5
"""Seconds between checks of the connections' deadlines."""

_MONITORING_PATHS = (METRICS_PATH, *sorted(PROBE_PATHS), "/majula/v1/signaling/nodes")
"""All that a separate signaling server serves at its metrics port, which is on loopback."""

_PROBE_REQUESTS = tuple(f"{method} {path}".encode() for method in ("GET", "HEAD") for path in PROBE_PATHS)
"""How the request of a probe begins."""

_PREFLIGHT = {
    "Access-Control-Allow-Methods": "GET, POST, PUT, PATCH, DELETE",
    "Access-Control-Allow-Headers": "Authorization, Content-Type, Last-Event-ID, Majula-Session",
    "Access-Control-Max-Age": "600",
}
"""The answer to a preflight request of an allowed origin."""

_Application = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]
_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class HttpTransport:
    """The `Transport` of a gateway that serves HTTP and WebSockets."""

    context: GatewayContext
    rules: Rules
    answering: Callable[[], Answering]

    def __init__(self) -> None:
        self.tally = HttpTally()
        self.websocket_tally = Tally()
        self.connections: set[HttpConnection] = set()
        self.websockets: set[WebSocketConnection] = set()
        self.sweeps = Sweeps()
        self.known_heads: dict[bytes, Head] = {}
        self.is_draining = False
        self._runner: web.AppRunner | None = None
        self._sessions: Sessions | None = None
        self._calls: StartedCalls | None = None
        self._listener: TcpListener | None = None
        self._visitors: VisitorListener | None = None
        self._server: Server | None = None
        self._socket: socket.socket | None = None
        self._sweep_timer: asyncio.TimerHandle | None = None
        self._in_flight = 0
        self._long_polls: set[RequestSession] = set()
        self._idle = asyncio.Event()
        self._idle.set()

    async def start(self, context: GatewayContext, sockets: dict[str, socket.socket]) -> None:
        """Serve on the sockets that `settings.http_socket` and `visitor_socket` name, as far as they are among these."""
        self.context = context
        port_socket = sockets.get(context.settings.http_socket)
        visitor_socket = sockets.get(context.settings.visitor_socket)
        if port_socket is None and visitor_socket is None:
            return
        if self._listener is None:
            self._listener = await self._prepare(context)
            self.apply_settings(context.settings)
        if port_socket is not None:
            self._socket = port_socket
            self._server = await self._listener.open(port_socket)
        if visitor_socket is not None:
            self._visitors = VisitorListener(context, self._new_visitor, self._listener, _PROBE_REQUESTS)
            await self._visitors.open(visitor_socket)

    async def _prepare(self, context: GatewayContext) -> TcpListener:
        """Build the application, and return the listener for the TCP port."""
        app = web.Application()
        for route in make_routes(context):  # wrapped here once: the framework's `middlewares` add work to each request
            app.add_routes([web.route(route.method, route.path, partial(self._answer, route.handler), **route.kwargs)])
        self._sessions = app[SESSIONS] = Sessions(context)
        app[SHEDDING] = context.switch.load.shedding
        app[LONG_POLLS] = self._long_polls
        self._calls = app[STARTED_CALLS] = StartedCalls(context)
        app.on_response_prepare.append(self._on_response_prepare)
        self._runner = web.AppRunner(app, access_log=None, handler_cancellation=True)
        await self._runner.setup()
        framework = self._runner.server
        assert framework is not None
        framework.request_handler = partial(self._route, framework.request_handler)
        loop = context.loop

        def answering() -> Answering:
            return Answering(
                framework,
                loop=loop,
                access_log=None,  # type: ignore[arg-type] # None turns it off, as AppRunner does; the stub omits it
                keepalive_timeout=IDLE_S,
                auto_decompress=False,
                max_line_size=context.settings.limits.header_bytes,
                max_field_size=context.settings.limits.header_bytes,
            )

        self.answering = answering
        self._sweep_timer = loop.call_later(SWEEP_S, self._sweep)
        return TcpListener(
            loop, self._new_connection, spawn=context.spawn, capacity=context.switch.capacity, kind="http", urgent=_PROBE_REQUESTS
        )

    def _new_connection(self) -> asyncio.Protocol:
        return RefusedConnection() if self.is_draining else HttpConnection(self)

    def _new_visitor(self) -> asyncio.Protocol:
        return HttpConnection(self, self._visitors)

    def apply_settings(self, settings: GatewaySettings) -> None:
        if self._listener is None:
            return
        self._listener.apply_settings(settings)
        if self._visitors is not None:
            self._visitors.apply_settings()
        scheme = "https" if self._listener.is_encrypted else "http"
        only_paths = _MONITORING_PATHS if settings.is_metrics_port else ()
        self.known_heads.clear()
        self.rules = make_rules(
            bind=settings.bind,
            hosts=settings.hosts,
            origins=settings.origins,
            scheme=scheme,
            pages=PAGES,
            probes=PROBE_PATHS,
            only_paths=only_paths,
            has_issuers=bool(settings.token_issuers),
        )

    async def drain(self, deadline: float) -> None:
        """Stop listening, and let requests finish until `deadline`.

        Event streams and long polls end at once; WebSockets stay until the switch ends them.
        """
        self.is_draining = True
        # The runner holds a copy of this socket, which would go on listening if ours were only closed.
        if self._socket is not None and self._server is not None and stop_listening(self._socket):
            self._server.close()
        if self._visitors is not None:
            self._visitors.close()
        now = self.context.loop.time()
        run_steps(self.context, [connection.drain for connection in self.connections], now)
        for websocket in list(self.websockets):
            websocket.drain()
        for poll in self._long_polls:
            poll.interrupt()
        if self._sessions is not None and self._calls is not None:
            self._sessions.drain(now)
            self._calls.drain()
        try:
            async with asyncio.timeout(max(0.0, deadline - self.context.loop.time())):
                await self._idle.wait()
                for connection in list(self.connections):
                    await connection.finish_mapped_request()
        except TimeoutError:
            log.warning("drain.deadline_passed", extra={"requests": self._in_flight})

    async def stop(self) -> None:
        if self._sweep_timer is not None:
            self._sweep_timer.cancel()
        if self._server is not None:
            self._server.close()
        if self._listener is not None:
            self._listener.close()
        if self._visitors is not None:
            self._visitors.close()
        for connection in list(self.connections):
            connection.abort()
        for websocket in list(self.websockets):
            websocket.abort()
        if self._runner is not None:
            await self._runner.cleanup()

    def holdings(self, *, in_kernel_too: bool) -> Iterator[Holding]:
        connections: Iterable[HttpConnection | WebSocketConnection] = chain(self.connections, self.websockets)
        return filter(None, (connection.holding(in_kernel_too=in_kernel_too) for connection in connections))

    def statistics(self) -> dict[str, int | float | str]:
        http = self.tally
        sockets = self.websocket_tally
        found: dict[str, int | float | str] = {
            "http_connections": len(self.connections),
            "http_connections_opened": http.connections_opened,
            "http_requests": http.requests,
            "http_refused": http.refused,
            "http_late": http.late,
            "http_failed": http.failed,
            "http_in_flight": self._in_flight,
            "http_sessions": len(self._sessions) if self._sessions is not None else 0,
            "http_calls_begun": len(self._calls) if self._calls is not None else 0,
            "websockets": sockets.websockets,
            "websockets_opened": sockets.websockets_opened,
            "websocket_received_bytes": sockets.received_bytes,
            "websocket_sent_bytes": sockets.sent_bytes,
            "websocket_violations": sockets.violations,
            "websocket_failed": sockets.failed,
        }
        if self._listener is not None:
            found |= self._listener.statistics("http")
        return found

    def _sweep(self) -> None:
        now = self.context.loop.time()
        is_idle = not (self.connections or self.websockets or self._sessions or self._calls)
        next_at = next_tick(now) if is_idle else next_tick(now, SWEEP_S)  # the gateway wakes then anyway
        self._sweep_timer = self.context.loop.call_at(next_at, self._sweep)
        self.known_heads.clear()  # they hold tokens
        WRITES.clear()
        run_steps(self.context, self.sweeps.due(now), now)
        if self._sessions is not None and self._calls is not None:
            self._sessions.sweep(now)
            self._calls.sweep(now)

    async def _route(self, application: _Application, request: web.BaseRequest) -> web.StreamResponse:
        """Let the application serve a request. One without a route passes the middleware too."""
        try:
            return await application(request)
        except web.HTTPNotFound, web.HTTPMethodNotAllowed:
            assert isinstance(request, web.Request), "an application makes no other requests"
            return await self._answer(request.match_info.handler, request)

    async def _answer(self, handler: _Handler, request: web.Request) -> web.StreamResponse:
        """Middleware of every request: counts it, authenticates it, and turns errors into responses."""
        self._in_flight += 1
        self._idle.clear()
        try:
            if request.method == "OPTIONS" and "Access-Control-Request-Method" in request.headers:
                return web.Response(status=204, headers=_PREFLIGHT)  # `rules` has checked the origin
            if request.rel_url.raw_path in API_ROOTS and request.method in {"GET", "HEAD"}:
                text = f"Add -L to curl for the API's page, with examples to paste. It is at {DOCUMENTATION_PATH}\n"
                return web.Response(status=302, headers={"Location": DOCUMENTATION_PATH}, text=text)
            if request.rel_url.raw_path == "/" and request.method == "GET" and wants_page(request.headers):
                return web.Response(status=302, headers={"Location": CONSOLE_PATH})
            self._identify(request)
            if has_effects(request):
                check_site_is_proven(request.headers, self.rules)
            return await handler(request)
        except MajulaError as error:
            return self._refuse(request, error)
        except web.HTTPMethodNotAllowed as error:
            if request.method == "OPTIONS":
                return web.Response(status=204, headers={"Allow": ", ".join(sorted({*error.allowed_methods, "OPTIONS"}))})
            allowed = sorted(error.allowed_methods)
            answer = self._refuse(request, wrong_method(request.method, request.path, self.context.node_id, allowed))
            answer.headers["Allow"] = ", ".join(allowed)
            return answer
        except web.HTTPNotFound:
            return self._refuse(request, no_route(request.method, request.path, self.context.node_id))
        except web.HTTPException as error:
            return self._refuse(request, _translated(error))
        except Exception as error:
            if isinstance(error, ConnectionResetError):
                raise  # the client has gone
            self.tally.failed += 1
            internal = internal_error()
            log.exception("request.failed", extra={"trace_id": internal.detail["trace_id"], "path": request.path})
            return self._refuse(request, internal)
        finally:
            self._in_flight -= 1
            if not self._in_flight:
                self._idle.set()
            _connection_of(request).finished += 1

    def _refuse(self, request: web.Request, error: MajulaError) -> web.Response:
        """The response for an error. Each 404 of the routes passes here, be it for an unknown path or an unknown object."""
        resource = request.match_info.route.resource
        if resource is not None and is_call_path(resource.canonical) and not request.get(CALL_SUBMITTED):
            self.context.switch.calls.count_refused(error.code)
        if error.status == web.HTTPNotFound.status_code and (traffic_log := self.context.switch.traffic_log):
            traffic_log.not_found(request.method, request.rel_url.raw_path, self.context.loop.time())
        last_id = request.headers.get(hdrs.LAST_EVENT_ID, "")
        if is_postponed(request.method, request.rel_url.raw_path, last_id, error):
            return web.Response(body=postponement(last_id, error), headers=STREAM_HEADERS)
        answer = _error_answer(error)
        if isinstance(error, Unauthorized) and is_raw(request) and not may_be_browser(request.headers):
            # Twilio, wget and urllib give their password only when asked. Some clients read only the first challenge.
            bearer = answer.headers[hdrs.WWW_AUTHENTICATE]
            answer.headers[hdrs.WWW_AUTHENTICATE] = 'Basic realm="majula"'
            answer.headers.add(hdrs.WWW_AUTHENTICATE, bearer)
            if hdrs.AUTHORIZATION not in request.headers:
                return answer  # The sender comes again, so this is no refusal.
        self._note_if_webhook(request, error)
        return answer

    def _note_if_webhook(self, request: web.Request, error: MajulaError) -> None:
        path = request.rel_url.raw_path
        query = request.rel_url.raw_query_string
        # Only webhooks have a password, so its user has forgotten `raw=true`.
        lacks_raw = RAW_PATH.fullmatch(path) and is_basic(request.headers.get(hdrs.AUTHORIZATION, ""))
        if lacks_raw or webhooks.is_webhook(path, query):
            webhooks.note_refusal(self.context, error, address=_connection_of(request).address, path=path, query=query)

    def _identify(self, request: web.Request) -> None:
        """Authenticate a request. The files of the pages need no token; nor do the probes, but they say more with one."""
        if request.method in {"GET", "HEAD"} and request.rel_url.raw_path in PAGE_FILES:
            return
        connection = _connection_of(request)
        try:
            request[IDENTITY] = connection.authenticate(self._authorization_of(request))
        except MajulaError:
            if request.path in CERTIFYING and request.method == "POST":
                # The invite or signature in the request authenticates it; it may do nothing else.
                request[IDENTITY] = stranger(connection.address)
            elif request.path not in PROBE_PATHS:
                raise

    def _authorization_of(self, request: web.Request) -> str:
        """The header Authorization, with a Basic password rewritten as a bearer token. Raises as `basic_token`."""
        authorization = request.headers.get(hdrs.AUTHORIZATION, "")
        # An open gateway ignores the header, which may be meant for a proxy in front of it.
        if is_basic(authorization) and not self.context.switch.accounts.is_open:
            return f"Bearer {basic_token(request.headers, is_raw=is_raw(request))}"
        return authorization

    async def _on_response_prepare(self, request: web.Request, response: web.StreamResponse) -> None:
        headers = response.headers
        if type(response) is not JsonAnswer:
            for name, value in SAFETY_HEADERS.items():
                headers.setdefault(name, value)
        headers[hdrs.SERVER] = "majula"  # without versions
        if origin := request.headers.get(hdrs.ORIGIN):
            headers.update(cors_headers(origin, self.rules))
        is_last = _connection_of(request).count_response()
        if self.is_draining or is_last:
            response.force_close()
            headers[hdrs.CONNECTION] = "close"  # aiohttp has made its headers already


def _connection_of(request: web.Request) -> HttpConnection:
    protocol = request.protocol
    assert isinstance(protocol, Answering), "the transport makes no other protocol"
    return protocol.connection


def _error_answer(error: MajulaError) -> web.Response:
    headers = {**error_headers(error), "Content-Type": JSON_TYPE}
    return web.Response(status=error.status, body=error_body(error), headers=headers)


def _translated(error: web.HTTPException) -> MajulaError:
    """Errors of the framework in our form, with our codes."""
    if isinstance(error, web.HTTPRequestEntityTooLarge):
        return TooLarge("the body is too large")
    if isinstance(error, web.HTTPUnsupportedMediaType):
        return UnsupportedMedia()
    if error.status < 500:
        return InvalidRequest(error.reason)
    return internal_error()
