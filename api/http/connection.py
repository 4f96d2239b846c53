"""One TCP connection of the HTTP transport: it checks each request before the web framework sees it.

The framework gets complete, checked heads and the bodies that belong to them. Malformed, forbidden and late requests end here.
`sweep` keeps the deadlines for heads and bodies; the transport calls it twice a second, as a timer for each connection would
cost more than the requests. A connection that has not sent a whole head costs one small object:
the framework's parser and task are created after that.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import logging
from collections.abc import Callable
from typing import Protocol, cast

import msgspec
from aiohttp import web
from aiohttp.web_protocol import RequestHandler

from majula.api.acceptor import accepted_of
from majula.api.http import webhooks
from majula.api.http.events import STREAM_HEADERS, OpenStream, postponement
from majula.api.http.mapped_request import MappedRequest, mapped_target
from majula.api.http.parameters import body_limit
from majula.api.http.responses import JSON_TYPE, SAFETY_HEADERS, error_body, internal_error, raw_refusal, raw_response
from majula.api.http.routes import METRICS_PATH, PROBE_PATHS, is_call_path, is_postponed
from majula.api.http.rules import Rules, bearer_of, cors_headers, refusal
from majula.api.http.visitors import VisitorListener, visitor_address
from majula.api.websocket.connection import Tally, WebSocketConnection
from majula.api.websocket.handshake import Opening, open_websocket, wants_websocket
from majula.errors import InvalidRequest, MajulaError, Overloaded
from majula.gateway.accounts import ANYBODY, Identity
from majula.gateway.capacity import full_error
from majula.gateway.mapped_paths import MappedTarget, forwarded_head
from majula.gateway.sweeps import Sweeps
from majula.gateway.transport import GatewayContext
from majula.inbound.layer import count_unsent, reset
from majula.shedding import HOLDING_BYTES, Holding
from majula.wire.http_head import Head, RequestReader
from majula.wire.signed_tokens import is_signed

log = logging.getLogger("majula.http")

LINGER_S = 2.0
"""Seconds of silence until a refused connection is closed. If the client still sends then, the kernel resets the connection, and
most clients lose the refusal."""

MAX_LINGER_S = 30.0
"""Seconds for which the rest of a refused request is read at most. nginx allows as many."""

PROBES = 3
"""Signs of life for a client that has closed its sending side and waits. The first one makes the kernel of a client that has left
reset the connection, the next one finds that out."""

_PROBE = b"HTTP/1.1 100 Continue\r\n\r\n"  # every client of HTTP/1.1 skips it (RFC 9110, 15.2)

_HEAD_BYTES = 32_768  # a stranger's budget is four heads, of at least this size

# A program sends few different heads, one for each path and length of a body. To check one is an eighth of a short request.
_KNOWN_HEADS = 512
_KNOWN_HEAD_BYTES = 1_024

_SPARE_PATHS = PROBE_PATHS | {METRICS_PATH}

# A crowd of event streams that are read is checked only at this interval.
_STREAM_SWEEP_S = 5.0

IDLE_S = 75.0
"""Seconds for which a connection may be idle. Browsers and load balancers keep theirs for a minute."""


class HttpTally(msgspec.Struct):
    """Counters of all connections, for `status`."""

    connections: int = 0
    connections_opened: int = 0
    requests: int = 0
    refused: int = 0
    late: int = 0
    failed: int = 0


class Answering(RequestHandler):
    """The framework's protocol, with errors in our form."""

    connection: HttpConnection

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """An error outside the middleware: the request was malformed, or the framework failed."""
        if status < 500:
            error: MajulaError = InvalidRequest("the request is malformed")
        else:
            error = internal_error()
            log.error("request.failed", exc_info=exc, extra={"trace_id": error.detail.get("trace_id")})
        headers = {**SAFETY_HEADERS, "Content-Type": JSON_TYPE}
        response = web.Response(status=error.status, body=error_body(error), headers=headers)
        response.force_close()
        return response


class ConnectionOwner(Protocol):
    """What a connection can use of the transport."""

    context: GatewayContext
    rules: Rules
    known_heads: dict[bytes, Head]
    """Recent heads of trusted connections that have passed the reader and the present `rules`, by their bytes."""
    tally: HttpTally
    websocket_tally: Tally
    connections: set[HttpConnection]
    websockets: set[WebSocketConnection]
    sweeps: Sweeps
    is_draining: bool
    answering: Callable[[], Answering]


class HttpConnection(asyncio.Protocol):
    """One connection.

    Args:
        visitors: the listener that has accepted it, if it comes from the node's own nginx.
    """

    def __init__(self, owner: ConnectionOwner, visitors: VisitorListener | None = None) -> None:
        self._owner = owner
        self._visitors = visitors
        limits = owner.context.settings.limits
        self._limits = limits
        self._now = owner.context.loop.time
        self._reader = RequestReader(
            header_bytes=limits.header_bytes,
            body_bytes=body_limit(limits),
            is_unlimited=self._has_no_limit,
        )
        self._short_bytes = min(limits.header_bytes, body_limit(limits))  # no request of this size is too large
        self._checked_path = ""  # of the head whose size the reader checks; empty once it has passed
        self._begun_path = ""  # of the last head that has passed
        self._mapped: MappedRequest | None = None  # the last request of this connection
        self._transport: asyncio.Transport | None = None
        self._framework: Answering | None = None
        self._began_at: float | None = None  # since when a head is awaited; None: between requests
        self._progress_at = 0.0
        self._moved_at = 0.0
        self._unsent_bytes = 0
        self._resumptions = 0  # how often the write buffer was emptied after it had been full
        self._body_bytes = 0  # what has arrived of the last request's body
        self._ends_at: float | None = None
        self._lingers_until = 0.0
        self._probes = 0  # to be sent; see PROBES
        self.address = ""
        self._authorization = b""  # the header that has proved `_identity`
        self._identity = ANYBODY
        self.started = 0
        self.finished = 0
        self.stream: OpenStream | None = None
        self.is_half_closed = False  # the client sends no more requests, and waits for responses

    # --- the transport -----------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # A cast: uvloop's transports have the methods of asyncio.Transport without being instances of it.
        transport = cast(asyncio.Transport, transport)
        self._transport = transport
        peer = transport.get_extra_info("peername")
        self.address = str(peer[0]) if peer else ""
        self._began_at = self._moved_at = self._now()
        owner = self._owner
        self.meter = accepted_of(transport)
        self.meter.set_budget(4 * max(self._limits.header_bytes, _HEAD_BYTES), drop_bytes=2 * body_limit(self._limits))
        if owner.context.switch.accounts.is_open and not owner.context.settings.is_metrics_port:
            self.meter.trust()  # there is no proof to wait for
        if self.meter.is_spare:
            self.meter.on_deadline = self._refuse_unanswered
        owner.connections.add(self)
        owner.sweeps.wake(self.sweep)
        owner.tally.connections_opened += 1
        owner.tally.connections = len(owner.connections)

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self._owner.connections.discard(self)
        self._owner.sweeps.remove(self.sweep)
        self._owner.tally.connections = len(self._owner.connections)
        if self._mapped is not None:
            self._mapped.close()
            self._mapped.may_be_cut.set()
            self._mapped = None
        if self._framework is not None:
            self._framework.connection_lost(error)
            self._framework = None

    def data_received(self, data: bytes) -> None:
        if self._transport is None:
            return
        if self._ends_at is not None:
            self._ends_at = min(self._now() + LINGER_S, self._lingers_until)
            return
        try:
            self._receive(data)
        except Exception:
            # An error of our own ends this connection only.
            self._owner.tally.failed += 1
            log.exception("connection.failed")
            self.abort()

    def _receive(self, data: bytes) -> None:
        now = self._progress_at = self._now()
        if self._mapped is not None:
            self._mapped.feed(data)
        elif self.meter.is_spare:
            if not self.started:  # it gets one request
                self._read(data, now)
        elif head := self._known_head(data):
            self._reader.origin = head.get("origin")
            self._count_request(head)
            self._pass_on(data)
        else:
            self._read(data, now)

    def _known_head(self, data: bytes) -> Head | None:
        """The head, if these bytes are exactly one request for the framework, and its head has passed before."""
        if not self.meter.is_trusted or len(data) > self._short_bytes or self._reader.owes_head or self._reader.owes_body:
            return None
        head_bytes = data.find(b"\r\n\r\n") + 4
        head = self._owner.known_heads.get(data[:head_bytes])
        if head is None or head.body_bytes != len(data) - head_bytes:
            return None
        return head if mapped_target(self._owner.context, head) is None else None

    def _read(self, data: bytes, now: float) -> None:
        self._reader.feed(data)
        checked: list[bytes] = []  # of one request; passed on together, as each call of the framework is expensive
        while (piece := self._reader.next()) is not None:
            if isinstance(piece, bytes):
                self._body_bytes += len(piece)
                checked.append(piece)
                continue
            if checked:
                self._pass_on(b"".join(checked))
                checked.clear()
            if isinstance(piece, Head):
                if self._begin(piece):
                    checked.append(piece.raw)
                    if self.meter.is_spare:
                        break
            elif self._reader.owes_body:
                self._refuse_body(piece)
            else:
                self._count_if_call(self._checked_path, piece)
                self._refuse(piece)
            if self._ends_at is not None or self._transport is None or self._mapped is not None:
                return
        if checked:
            self._pass_on(b"".join(checked))
        if not self._reader.owes_head:
            self._began_at = None
        elif self._began_at is None:
            self._began_at = now

    def eof_received(self) -> bool:
        """The client has left, or it has closed only its sending side, as `nc -N` does, and waits for responses. Returns whether
        the connection stays open."""
        is_waiting = self.started > self.finished and self._ends_at is None and not self._reader.owes_body
        # The end of a stream is the client's to choose. TLS in Python has no half-closed connections.
        if not is_waiting or self.stream is not None or self._transport is None or not self._transport.can_write_eof():
            return False
        self.is_half_closed = True
        return True

    def pause_writing(self) -> None:
        if self._framework is not None:
            self._framework.pause_writing()
        elif self._mapped is not None:
            self._mapped.is_writable.clear()

    def resume_writing(self) -> None:
        self._moved_at = self._now()
        self._resumptions += 1
        if self._framework is not None:
            self._framework.resume_writing()
        elif self._mapped is not None:
            self._mapped.is_writable.set()

    # --- requests ----------------------------------------------------------------------------------------------------------

    def authenticate(self, authorization: str) -> Identity:
        """The identity of a request with this header Authorization. A valid token makes the connection trusted.

        Raises:
            Unauthorized, LimitReached, Unavailable: as `Accounts.identify`.
        """
        accounts = self._owner.context.switch.accounts
        shown = authorization.encode("utf-8", "surrogateescape")
        # In constant time, as a proxy sends the requests of many clients over one connection.
        if hmac.compare_digest(self._authorization, shown) and accounts.is_current(self._identity):
            return self._identity
        token = bearer_of(authorization)
        with self.meter.verifying() if is_signed(token) else contextlib.nullcontext():
            identity = accounts.identify(token, self.address, self._now())
        if identity.token is not None:
            self.meter.trust()
            self._authorization = shown
            self._identity = identity
        return identity

    def count_response(self) -> bool:
        """A response begins. Returns whether it must close the connection."""
        if self.meter.is_spare:
            self.meter.is_being_answered = False
            return True
        if self._visitors is not None:
            return True  # The next request of nginx could be another visitor's.
        if self.meter.count_request() or (self._reader.owes_body and not self.meter.is_trusted):
            return True  # the rest of a stranger's body may be dropped, and with it the next request
        return self.is_half_closed and self.finished >= self.started

    def _has_no_limit(self, head: Head) -> bool:
        self._checked_path = head.path
        if self._visitors is not None:  # The reader may refuse this request before it begins.
            self.address = visitor_address(head)
        return mapped_target(self._owner.context, head) is not None

    def _count_if_call(self, path: str, error: MajulaError) -> None:
        """The reader has refused a request, so the middleware does not see its error."""
        if is_call_path(path):
            self._owner.context.switch.calls.count_refused(error.code)

    def _begin(self, head: Head) -> bool:
        """A request begins. Returns whether it is for the framework."""
        self._checked_path = ""
        self._begun_path = head.path
        self._body_bytes = 0
        target = mapped_target(self._owner.context, head)
        error = self._admit_visitor(head)
        if error is None:
            error = refusal(head, self._owner.rules, is_mapped=target is not None, is_visitor=self._visitors is not None)
        if error is not None:
            self._refuse(error)
        elif not self.meter.take_place():
            return self._begin_spare(head, is_mapped=target is not None)
        elif target is not None:
            self._join(head, target)
        elif wants_websocket(head):
            self._upgrade(head)
        else:
            self._count_request(head)
            known = self._owner.known_heads
            if self.meter.is_trusted and len(known) < _KNOWN_HEADS and len(head.raw) <= _KNOWN_HEAD_BYTES:
                known[head.raw] = head
            return True
        return False

    def _admit_visitor(self, head: Head) -> MajulaError | None:
        """Take the visitor's address from a request of nginx. Return the error if that visitor is refused."""
        if self._visitors is None:
            return None
        self.address = visitor_address(head)
        return self._visitors.admit(self.meter, head)

    def _begin_spare(self, head: Head, *, is_mapped: bool) -> bool:
        """The gateway is full, and serves only probes and `/metrics`. Returns whether this is such a request."""
        has_body = head.body_bytes != 0
        is_plain = head.method in {"GET", "HEAD"} and not (has_body or is_mapped or wants_websocket(head))
        if is_plain and head.path in _SPARE_PATHS:
            self.meter.is_being_answered = True
            self._count_request(head)
            return True
        error = full_error()
        last_id = head.get("last-event-id")
        if is_postponed(head.method, head.path, last_id, error):
            headers = STREAM_HEADERS | cors_headers(self._reader.origin, self._owner.rules)
            self._end_with(raw_response(200, headers, postponement(last_id, error)))
        else:
            self._refuse(error)
        if not has_body and self._transport is not None:
            self._transport.close()  # nothing is left to read, so the next connection need not wait for this client
        return False

    def _refuse_unanswered(self) -> None:
        if not self.started and self._ends_at is None:
            self._refuse(full_error())

    def _count_request(self, head: Head) -> None:
        self._began_at = None
        self.started += 1
        self._probes = PROBES if head.minor else 0
        self._owner.tally.requests += 1

    def _join(self, head: Head, target: MappedTarget) -> None:
        owner = self._owner
        transport = self._transport
        if transport is None or self.started > self.finished or transport.get_write_buffer_size():
            self._refuse(InvalidRequest("another request is not answered yet"))
            return
        try:
            forwarded = forwarded_head(head, address=self.address, scheme=owner.rules.scheme)
            owner.context.switch.load.check()
        except MajulaError as error:
            self._refuse(error)
            return
        self._detach()
        self._began_at = None
        owner.tally.requests += 1
        self._mapped = MappedRequest(owner.context, transport, self._reader, refuse=self._refuse, linger=self._linger)
        self._mapped.start(target, head, forwarded)

    def _upgrade(self, head: Head) -> None:
        opening = open_websocket(head)
        if not isinstance(opening, Opening) or self.started > self.finished or self._transport is None:
            self._refuse(opening if isinstance(opening, MajulaError) else InvalidRequest("another request is not answered yet"))
            return
        owner = self._owner
        try:
            identity = self._identify(head, opening)
            owner.context.switch.load.check()
        except MajulaError as error:
            self._refuse(error)
            return
        self.meter.trust()
        transport = self._transport
        self._transport = None
        owner.connections.discard(self)
        owner.sweeps.remove(self.sweep)
        owner.tally.connections = len(owner.connections)
        self._detach()
        websocket = WebSocketConnection(
            owner.context,
            opening,
            identity=identity,
            tally=owner.websocket_tally,
            sweeps=owner.sweeps,
            on_lost=owner.websockets.discard,
        )
        owner.websockets.add(websocket)
        websocket.take_over(transport, self._reader.take_rest())

    def _identify(self, head: Head, opening: Opening) -> Identity:
        """Authenticate a WebSocket: by a header, or by a subprotocol entry, as browsers cannot set headers."""
        token = bearer_of(head.get("authorization"))
        if token and opening.token:
            raise InvalidRequest("send the token in Authorization or as a subprotocol, not in both")
        return self._owner.context.switch.accounts.identify(token or opening.token, self.address, self._now())

    def _pass_on(self, data: bytes) -> None:
        if self._transport is None:
            return
        if self._framework is None:
            self._framework = self._owner.answering()
            self._framework.connection = self
            self._framework.connection_made(self._transport)
        self._framework.data_received(data)

    def _detach(self) -> None:
        """End the framework's part, and cancel its handler, without closing the transport as the end of its task would."""
        if self._framework is not None:
            self._framework.transport = None
            self._framework.connection_lost(None)
            self._framework = None

    def _refuse_body(self, error: MajulaError) -> None:
        """Refuse the request under way for its body. Its handler still waits for the rest, or has answered without it."""
        transport = self._transport
        if transport is None:
            return
        if self.started == self.finished:
            self._linger()
            return
        if self.started == self.finished + 1:
            self._detach()
            self.started = self.finished
            transport.resume_reading()  # the framework may have paused it
        self._count_if_call(self._begun_path, error)
        self._refuse(error)

    def _linger(self) -> None:
        """Read the rest of what the client sends, and close the connection after it."""
        self._ends_at = self._now() + LINGER_S
        self._lingers_until = self._now() + MAX_LINGER_S
        if self._transport is not None and self._transport.can_write_eof():
            with contextlib.suppress(OSError):  # the client has left already
                self._transport.write_eof()

    def _refuse(self, error: MajulaError) -> None:
        webhooks.note_early_refusal(self._owner.context, error, self.address, self._reader.last_target())
        self._end_with(raw_refusal(error, cors_headers(self._reader.origin, self._owner.rules)))

    def _end_with(self, response: bytes) -> None:
        if self._transport is None:
            return
        self._owner.tally.refused += 1
        if self.started > self.finished:
            # The response to the request under way would follow, and be taken for that to the next one.
            self._ends_at = self._now() + LINGER_S
            self._transport.close()
            return
        self._transport.write(response)
        self._linger()

    # --- memory ------------------------------------------------------------------------------------------------------------

    def holding(self, *, in_kernel_too: bool) -> Holding | None:
        """Return the unread response or the incomplete body that this connection holds, unless that is small."""
        if self._transport is None:
            return None
        unsent_bytes = count_unsent(self._transport, in_kernel_too=in_kernel_too)
        if unsent_bytes >= HOLDING_BYTES:
            return Holding(
                owner=self,
                held_bytes=unsent_bytes,
                unsent_bytes=count_unsent(self._transport),
                progress=self._resumptions,
                cut_off=self._cut_off_response,
            )
        # A mapped request passes its body on, and the body of an answered request is dropped.
        keeps_body = self._reader.owes_body and self.started > self.finished
        if self._body_bytes >= HOLDING_BYTES and keeps_body and not self.meter.is_waiting:
            return Holding(
                owner=self,
                held_bytes=self._body_bytes,
                unsent_bytes=0,
                progress=self._body_bytes,
                cut_off=self._cut_off_body,
            )
        return None

    def _cut_off_response(self, error: Overloaded, now: float) -> None:
        """End a connection whose client does not read. No reason can follow a response that has begun."""
        self._owner.context.switch.load.shedding.connections += 1
        if self._transport is not None:
            reset(self._transport)

    def _cut_off_body(self, error: Overloaded, now: float) -> None:
        self._owner.context.switch.load.shedding.requests += 1
        self._refuse_body(error)

    # --- time --------------------------------------------------------------------------------------------------------------

    def sweep(self, now: float) -> None:
        """Close connections whose head or body is late, that do not read, or that were refused. Called about twice a second."""
        transport = self._transport
        if transport is None:
            return
        if self._ends_at is not None:
            if now > self._ends_at:
                transport.abort()
            return
        if self.is_half_closed and self._probes and self.started > self.finished:
            self._probes -= 1
            transport.write(_PROBE)
        if self._mapped is not None:
            self._mapped.sweep(now)
            return
        if not transport.is_reading():  # earlier requests are still answered: what is not read is not late
            self._progress_at = now
            self._began_at = None if self._began_at is None else now
        owes_head = self._began_at is not None and now - self._began_at > self._limits.header_s
        owes_body = self._reader.owes_body and now - self._progress_at > self._limits.body_s
        is_late = (owes_head or owes_body) and not self.meter.is_waiting
        if is_late or self._is_not_reading(transport, now):
            self._late()
        elif self.stream is not None and not self._unsent_bytes:
            self._owner.sweeps.sleep(self.sweep, now + _STREAM_SWEEP_S)

    def _late(self) -> None:
        self._owner.tally.late += 1
        if self._transport is not None:
            self._transport.abort()

    def _is_not_reading(self, transport: asyncio.Transport, now: float) -> bool:
        unsent = transport.get_write_buffer_size()
        if unsent < self._unsent_bytes or not self._unsent_bytes:
            self._moved_at = now
        self._unsent_bytes = unsent
        # The client of a stream may be as slow as any client; a response must be read at once.
        return now - self._moved_at > (self._limits.silent_s if self.stream is not None else self._limits.body_s)

    def drain(self, now: float) -> None:
        """The gateway drains: close an idle connection, and end a stream."""
        if self.stream is not None:
            self.stream.finish()
        elif self.started <= self.finished and self._mapped is None and self._transport is not None:
            self._ends_at = now + LINGER_S
            self._transport.close()

    async def finish_mapped_request(self) -> None:
        """Wait for the response to a request of a mapped path, unless that is a WebSocket or an event stream."""
        if self._mapped is not None:
            await self._mapped.may_be_cut.wait()

    def abort(self) -> None:
        """Close the connection at once. A part of a mapped response must not look complete."""
        if self._transport is not None and self._mapped is not None:
            reset(self._transport)
        elif self._transport is not None:
            self._transport.abort()
