"""One WebSocket client: its socket, its session, its pings and its end.

    handshake (the HTTP side answered 101)  ->  waiting for the client id  ->  admitted  ->  closing

Waiting frames stay in the session's bounded outbox, and at most one batch of them is in the transport's buffer. So the gateway
notices a client that does not read.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import cast

import msgspec

from majula.api.websocket.dialects import Dialect, FrameDialect, JsonDialect, Message
from majula.api.websocket.handshake import Opening
from majula.api.websocket.masking import unmask
from majula.errors import (
    ConnectionLost,
    Draining,
    InternalError,
    MajulaError,
    Overloaded,
    ProtocolError,
    TooLarge,
    Unavailable,
)
from majula.gateway.accounts import Identity
from majula.gateway.probes import session_status
from majula.gateway.session import ConnectRequest, Session
from majula.gateway.sweeps import Sweeps
from majula.gateway.transport import GatewayContext
from majula.inbound.layer import count_unsent, reset
from majula.inbound.meter import meter_of
from majula.shedding import HOLDING_BYTES, Holding
from majula.system.sockets import keep_alive, limit_silence
from majula.wire import websocket
from majula.wire.frames import Span
from majula.wire.probes import Probe, encode_status
from majula.wire.websocket import Binary, CloseCode, Closed, Opcode, Pinged, Ponged, Text, Violation, WebSocketReader

log = logging.getLogger("majula.websocket")

TAKE_BYTES = 65_536
"""Bytes taken from the outbox at a time: enough to make writes cheap, few enough to report a gap at its place."""

TURN_FRAMES = 1_024
"""Frames of one message that are served in a turn of the loop. The longest message has 230,000, which take seconds."""

HIGH_WATER_BYTES = 262_144
"""Size of the transport's buffer, beyond which nothing is taken from the outbox."""

PING_S = 20.0
"""Seconds of silence after which a client is pinged. Many proxies close a connection that is quiet for 60 s. A client of
`majula.v1` is disconnected after two pings without an answer."""

# A ping is up to a second late, and its answer begins the next interval. A sweep before that is over would have nothing to do.
_PONG_S = 1.0

FAREWELL_S = 1.0
"""Seconds for the client's close frame."""

CLOSE_S = 5.0
"""Seconds for the client to read the rest and the close frame."""

SEED_USER_TIMEOUT_MS = 40_000
"""Keepalive of TCP for clients of the Go API, which need not answer pings."""

_PING = websocket.encode(Opcode.PING, b"")

_CLOSE_CODES: dict[type[MajulaError], int] = {
    Draining: CloseCode.GOING_AWAY,
    ProtocolError: CloseCode.PROTOCOL_ERROR,
    TooLarge: CloseCode.TOO_BIG,
    InternalError: CloseCode.INTERNAL,
    Overloaded: CloseCode.TRY_LATER,
    Unavailable: CloseCode.TRY_LATER,
}


class Tally(msgspec.Struct):
    """Counters of all connections, for `status`."""

    websockets: int = 0
    websockets_opened: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0
    violations: int = 0
    failed: int = 0


class _Rest(msgspec.Struct, frozen=True):
    """The frames of a message from number `first` on, which wait for the next turn of the loop."""

    chunk: bytes
    spans: list[Span]
    first: int
    is_goodbye: bool


def close_code(error: MajulaError) -> int:
    """The close code for an error: one of RFC 6455 if it fits, else 4000 plus the HTTP status."""
    return _CLOSE_CODES.get(type(error), 4000 + error.status)


class WebSocketConnection(asyncio.Protocol):
    """Takes over a connection from the HTTP side.

    Args:
        opening: the accepted upgrade; this class writes its answer.
        identity: on whose behalf it was opened.
        tally: counters shared by all connections.
        sweeps: calls `sweep`.
        on_lost: called once when the connection is lost.
    """

    def __init__(
        self,
        context: GatewayContext,
        opening: Opening,
        *,
        identity: Identity,
        tally: Tally,
        sweeps: Sweeps,
        on_lost: Callable[[WebSocketConnection], None],
    ) -> None:
        self._context = context
        self._opening = opening
        self._identity = identity
        self._tally = tally
        self._sweeps = sweeps
        self._was_probed = False
        self._is_asleep = False  # its next sweep may be as late as its next ping
        self._on_lost = on_lost
        self._now = context.loop.time
        limits = context.settings.limits
        self._limits = limits
        self._dialect = _dialect(opening, context)
        self._reader = WebSocketReader(message_bytes=_message_bytes(opening, context), now=self._now(), unmask=unmask)
        self._transport: asyncio.Transport | None = None
        self._session: Session | None = None
        self._admission: asyncio.Task[None] | None = None
        self._waiting: deque[websocket.Event | _Rest] = deque()  # for the admission or the next turn; reading is paused then
        self._is_paused = False
        self._held: asyncio.TimerHandle | None = None  # set while the client is not read, as it has sent too much
        self._began_at = self.heard_at = self._moved_at = self._now()
        self._pings = 0
        self._unsent_bytes = 0
        self._resumptions = 0  # how often the write buffer was emptied after it had been full
        self._closing_at: float | None = None

    # --- the transport -----------------------------------------------------------------------------------------------------

    def take_over(self, transport: asyncio.Transport, rest: bytes) -> None:
        """Answer the upgrade and serve the client. `rest`: bytes after the request."""
        self._transport = transport
        self._meter = meter_of(transport)
        self._wake_sweep()
        transport.set_protocol(self)
        transport.set_write_buffer_limits(high=HIGH_WATER_BYTES)
        self._tally.websockets += 1
        self._tally.websockets_opened += 1
        if self._opening.dialect == "seed":
            _enable_keepalive(transport)
        self._write(self._opening.answer)
        if self._opening.dialect == "seed" and self._opening.client_id:
            self._admit(self._opening.client_id, "", "")
        if rest:
            self.data_received(rest)

    def connection_lost(self, error: Exception | None) -> None:
        self._tally.websockets -= 1
        self._transport = None
        self._sweeps.remove(self.sweep)
        self._on_lost(self)
        if self._held is not None:
            self._held.cancel()
        if self._admission is not None:
            self._admission.cancel()
        if self._session is not None:
            self._context.switch.connection_lost(self._session, self._now())
            self._context.wake()
            self._session = None  # A cycle with it would wait for the garbage collector.
        self._waiting.clear()
        self._reader.discard()

    def data_received(self, data: bytes) -> None:
        try:
            if self._closing_at is not None:
                self._await_close(data)
                return
            self._receive(data)
        except Exception:
            self._fail_internally()

    def _receive(self, data: bytes) -> None:
        now = self.heard_at = self._now()
        self._pings = 0
        self._tally.received_bytes += len(data)
        events = self._reader.feed(data, now)
        if self._is_asleep and self._reader.is_within_message:
            self._wake_sweep()
        if self._admission is not None or self._waiting:
            self._waiting.extend(events)
            return
        for at, event in enumerate(events):
            if type(event) is Text or type(event) is Binary:
                self._take_message(event, now)
            else:
                self._take(event, now)
            if self._admission is not None or self._waiting:
                self._waiting.extend(events[at + 1 :])
                return
            if self._closing_at is not None:
                return

    def eof_received(self) -> None:
        """The client has closed its side without a close frame; asyncio closes the transport."""

    def pause_writing(self) -> None:
        self._is_paused = True
        self._wake_sweep()

    def resume_writing(self) -> None:
        self._is_paused = False
        self._resumptions += 1
        if self._session is not None and self._session.is_open:
            self._session.outbox.moved(self._now())
            self._context.switch.writable(self._session)
            self._context.wake()

    def _fail_internally(self) -> None:
        """End only this connection after an error of our own. Called in an `except` block."""
        self._tally.failed += 1
        trace_id = secrets.token_hex(8)
        client_id = self._session.client_id if self._session is not None else self._opening.client_id
        log.exception("websocket.failed", extra={"trace_id": trace_id, "client_id": client_id})
        self._closing_at = self._now()
        self._wake_sweep()
        self._write(websocket.encode_close(CloseCode.INTERNAL, f"internal error; see {trace_id} in the node's log"))
        if self._transport is not None:
            self._transport.close()  # `connection_lost` ends the session

    def _write(self, data: bytes) -> None:
        if self._transport is not None and data:
            self._tally.sent_bytes += len(data)
            self._transport.write(data)

    # --- from the client ---------------------------------------------------------------------------------------------------

    def _take(self, event: websocket.Event | _Rest, now: float) -> None:
        match event:
            case Ponged():
                if self._session is not None:
                    self._session.answered()
            case _Rest():
                self._serve(event.chunk, event.spans, event.first, event.is_goodbye, now)
            case Text() | Binary():
                self._take_message(event, now)
            case Pinged(payload=payload):
                if not self._is_paused:  # no pongs for a client that does not read, as they would pile up
                    self._write(websocket.encode(Opcode.PONG, payload))
            case Closed(code=code):
                self._close(code if code != 1005 else CloseCode.NORMAL, "", is_answer=True)
            case Violation(code=code, reason=reason):
                self._tally.violations += 1
                self._close(code, reason)

    def _take_message(self, message: Message, now: float) -> None:
        try:
            if self._session is None:
                claim = self._dialect.claim(message, self._opening.client_id)
                if isinstance(claim, Probe):
                    self._answer_probe(claim, now)
                    return
                self._admit(claim.client_id, claim.secret, claim.agent)
                if claim.rest is not None:
                    self._waiting.append(claim.rest)
                return
            chunk, spans, answers, is_goodbye = self._dialect.receive(message)
        except MajulaError as error:
            self._fail(error)
            return
        if answers:
            self._answer(answers)
        self._serve(chunk, spans, 0, is_goodbye, now)

    def _serve(self, chunk: bytes, spans: list[Span], first: int, is_goodbye: bool, now: float) -> None:
        session = self._session
        end = first + TURN_FRAMES
        assert session is not None
        # The tabs of a user share their rates. If a burst were served at once, its debt would stall all of them.
        is_paced = session.meter.counts_messages and session.identity.issuer is not None
        if is_paced:
            end = first + int(max(1, min(TURN_FRAMES, session.meter.messages_left(now))))
        if spans:
            self._context.switch.client_ingress.receive(session, chunk, spans[first:end], now)
            self._context.wake()
            if end < len(spans) and self._closing_at is None:
                self._waiting.appendleft(_Rest(chunk, spans, end, is_goodbye))
                self._hold(session.ready_at if is_paced else now)
                return
            if session.ready_at > now or session.backpressure is not None:
                self._hold(session.ready_at)
                if is_paced:  # further messages of this read wait too
                    self._waiting.appendleft(_Rest(b"", [], 0, False))
        if is_goodbye:
            self._close(CloseCode.NORMAL, "")

    def _take_waiting(self) -> None:
        """Serve what has waited, up to a message that needs another turn. Then read on."""
        now = self._now()
        while self._waiting and self._closing_at is None:
            self._take(self._waiting.popleft(), now)
            if self._waiting and type(self._waiting[0]) is _Rest:
                return
        if self._transport is not None and self._closing_at is None and self._held is None:
            self._transport.resume_reading()

    def _hold(self, until: float) -> None:
        """Stop reading until then, and while there is backpressure. Frames that were read already are served."""
        if self._held is not None:
            self._held.cancel()
        elif self._transport is not None:
            self._transport.pause_reading()
        self._held = self._context.loop.call_at(until, self._release)
        if self._session is not None:
            self._session.is_held = True

    def _release(self) -> None:
        if self._session is not None and (backpressure := self._session.take_backpressure()):
            backpressure(self._release)
            return
        self._held = None
        if self._session is not None:
            self._session.is_held = False
        self.heard_at = self._now()  # we did not read, so the client was not silent
        try:
            self._take_waiting()
        except Exception:
            self._fail_internally()

    def _answer(self, data: bytes) -> None:
        """Write immediate answers. They are not in the outbox, so a client that does not read them is disconnected."""
        self._write(data)
        transport = self._transport
        if transport is not None and transport.get_write_buffer_size() > 4 * HIGH_WATER_BYTES + len(data):
            self._close(CloseCode.POLICY, "too many refusals were not read")

    # --- the session -------------------------------------------------------------------------------------------------------

    def _answer_probe(self, probe: Probe, now: float) -> None:
        """Answer the only probe of this connection. The deadline for HELLO goes on."""
        if self._was_probed:
            raise ProtocolError("the frame after a probe is HELLO")
        self._was_probed = True
        self._identity.check_client(probe.client_id)
        status = session_status(self._context.switch, probe, now)
        self._write(self._dialect.render([encode_status(status)]))

    def _admit(self, client_id: str, secret: str, agent: str) -> None:
        if self._transport is not None:
            self._transport.pause_reading()
        self._admission = self._context.spawn(self._claim(client_id, secret, agent), name="websocket.admit")

    async def _claim(self, client_id: str, secret: str, agent: str) -> None:
        surface = "seed" if self._opening.dialect == "seed" else "websocket"
        request = ConnectRequest(surface, self._identity, client_id, secret, agent or self._opening.agent)
        try:
            session = await self._context.admit(self, request)
        except MajulaError as error:
            self._admission = None
            self._fail(error)
            return
        except Exception:
            self._admission = None
            self._fail_internally()
            return
        self._admission = None
        try:
            self._admitted(session)
        except Exception:
            self._fail_internally()

    def _admitted(self, session: Session) -> None:
        if self._transport is None:
            self._context.switch.end(session, self._now())
            self._context.wake()
            return
        self._session = session
        session.speaks_flows = self._dialect.speaks_flows
        session.askable = self
        session.count_unsent = self._count_unsent
        self._dialect.bind(
            client_id=session.client_id,
            secret=session.secret,
            node_id=self._context.node_id,
            pending_calls=self._context.switch.calls.users.max_calls(session),
        )
        if self._opening.dialect == "msgpack":
            self._write(self._dialect.render([self._context.switch.description.welcome(session)]))
        self._take_waiting()
        self.flush()

    def flush(self) -> None:
        """Write the frames of the outbox until the transport's buffer is full."""
        session = self._session
        if session is None or self._transport is None:
            return
        now = self._now()
        outbox = session.outbox
        while not self._is_paused and len(outbox):
            self._write(self._dialect.render(outbox.take(TAKE_BYTES, now)))

    def end(self, error: MajulaError | None) -> None:
        """Write the rest of the outbox, and close with the code for `error`."""
        if self._closing_at is not None or self._session is None:
            return
        now = self._now()
        while frames := self._session.outbox.take(TAKE_BYTES, now):
            self._write(self._dialect.render(frames))
        if error is None:
            self._close(CloseCode.NORMAL, "")
        else:
            self._close(close_code(error), error.message)

    def _fail(self, error: MajulaError) -> None:
        """End the connection with this error."""
        self._tally.violations += 1
        if self._session is not None:
            self._context.switch.close(self._session, error, self._now())
            self._context.wake()  # which flushes the error and calls `end`
            return
        self._write(self._dialect.refusal(error))
        self._close(close_code(error), error.message)

    def _close(self, code: int, reason: str, *, is_answer: bool = False) -> None:
        """Send the close frame, and wait for the client's (RFC 6455, 7.1.1). Many clients that cannot answer it report that
        instead of the close code."""
        if self._closing_at is not None or self._transport is None:
            return
        self._closing_at = self._now()
        self._wake_sweep()
        self._waiting.clear()
        if self._session is not None:
            self._context.switch.end(self._session, self._closing_at)
            self._context.wake()
        self._write(websocket.encode_close(code, reason))
        if is_answer:
            self._transport.close()  # after the written frames
            return
        if self._held is not None:
            self._held.cancel()
            self._held = None
        self._transport.resume_reading()

    def _await_close(self, data: bytes) -> None:
        """The close frame is written: close the connection when the client's comes, or at the deadline."""
        events = self._reader.feed(data, self._now())
        if self._transport is not None and any(isinstance(event, Closed) for event in events):
            self._transport.close()

    # --- memory ------------------------------------------------------------------------------------------------------------

    def holding(self, *, in_kernel_too: bool) -> Holding | None:
        """Return the unsent bytes and the incomplete message that this connection holds, unless they are small."""
        if self._transport is None:
            return None
        unsent_bytes = count_unsent(self._transport, in_kernel_too=in_kernel_too)
        held_bytes = unsent_bytes + self._reader.held_bytes
        stall_timeout_s = self._session.stall_timeout_s if self._session is not None else 0.0
        if unsent_bytes >= HOLDING_BYTES:
            return Holding(
                owner=self,
                held_bytes=held_bytes,
                unsent_bytes=self._count_unsent(),
                progress=self._resumptions,
                cut_off=self._reset,
                stall_timeout_s=stall_timeout_s,
            )
        # A client that the gateway holds back cannot complete its message. For the others, only a whole message is progress:
        # messages that grow side by side would fill the memory before any of them stalls.
        if self._reader.held_bytes >= HOLDING_BYTES and self._held is None:
            received_frames = self._session.received_frames if self._session is not None else 0
            return Holding(
                owner=self,
                held_bytes=held_bytes,
                unsent_bytes=0,
                progress=received_frames,
                cut_off=self._cut_off,
                stall_timeout_s=stall_timeout_s,
            )
        return None

    def _count_unsent(self) -> int:
        return count_unsent(self._transport) if self._transport is not None else 0

    def _cut_off(self, error: Overloaded, now: float) -> None:
        self._context.switch.load.shedding.connections += 1
        if self._session is not None:
            self._context.session_holdings.cut_off(self._session, error, now)
        else:
            self._close(close_code(error), error.message)
        self._reader.discard()

    def _reset(self, error: Overloaded, now: float) -> None:
        """Cut off a client that does not read. The reason could not overtake the unsent bytes."""
        self._cut_off(error, now)
        if self._transport is not None:
            reset(self._transport)

    # --- time --------------------------------------------------------------------------------------------------------------

    def sweep(self, now: float) -> None:
        """Check deadlines, send pings, and disconnect a client that does not read. Called up to twice a second."""
        try:
            self._sweep(now)
        except Exception:
            self._fail_internally()

    def _sweep(self, now: float) -> None:
        transport = self._transport
        if transport is None:
            return
        if self._closing_at is not None:
            if now - self._closing_at > CLOSE_S:
                transport.abort()
            elif now - self._closing_at > FAREWELL_S and not transport.is_closing():
                transport.close()
            return
        self._watch_reading(transport, now)
        if self._held is not None or self._meter.is_waiting:
            return  # we do not read it
        if self._session is None:
            if self._admission is None and now - self._began_at > self._limits.header_s:
                self._claim_late()
        elif now - self.heard_at > PING_S * (self._pings + 1):
            if now - self.heard_at > PING_S * (self._pings + 2):  # a ping was left out, as the machine has slept
                self.heard_at = now - PING_S
                self._pings = 0
            if self._pings >= 2 and self._opening.dialect != "seed":
                self._context.switch.close(self._session, ConnectionLost("two pings were not answered"), now)
                self._context.wake()
            else:
                self._pings += 1
                self._write(_PING)
        if self._reader.is_within_message:
            if now - self.heard_at > self._limits.body_s:
                self._fail(ProtocolError("a message was not completed in time"))
        elif self._session is not None and not self._unsent_bytes:
            self._is_asleep = True
            self._sweeps.sleep(self.sweep, self.heard_at + PING_S * (self._pings + 1) + _PONG_S * self._pings)

    def _wake_sweep(self) -> None:
        if self._transport is not None:
            self._is_asleep = False
            self._sweeps.wake(self.sweep)

    def drain(self) -> None:
        """The gateway stops: tell a client without a session. The switch tells the others."""
        if self._session is None and self._admission is None:
            self._close(CloseCode.GOING_AWAY, "this gateway is stopping")

    @property
    def unsent_bytes(self) -> int:
        return self._transport.get_write_buffer_size() if self._transport is not None else 0

    def ping(self) -> None:
        """Ask the client for a sign of life."""
        if self._held is not None and self._session is not None:
            self._session.answered()
        elif not self._is_paused and self._closing_at is None:
            self._write(_PING)

    def abort(self) -> None:
        """Close the connection at once."""
        if self._transport is not None:
            self._transport.abort()

    def _claim_late(self) -> None:
        """The client has sent nothing in time. A client of packages gets a client id; one of frames has to send HELLO."""
        if self._opening.dialect == "msgpack":
            self._fail(ProtocolError(f"no HELLO within {self._limits.header_s:g} s"))
        else:
            self._admit(self._opening.client_id, "", "")

    def _watch_reading(self, transport: asyncio.Transport, now: float) -> None:
        unsent = transport.get_write_buffer_size()
        if unsent < self._unsent_bytes or not self._unsent_bytes:
            self._moved_at = now
            if self._session is not None and unsent:
                self._session.outbox.moved(now)
        self._unsent_bytes = unsent
        if now - self._moved_at > self._limits.silent_s:
            transport.abort()


def _dialect(opening: Opening, context: GatewayContext) -> Dialect:
    if opening.dialect == "msgpack":
        return FrameDialect(frame_limit_bytes=context.switch.frame_limit_bytes)
    return JsonDialect(
        batches=opening.dialect == "json",
        nesting=context.settings.limits.nesting,
        message_bytes=context.settings.limits.message_bytes,
        count_refused_call=context.switch.calls.count_refused,
    )


def _message_bytes(opening: Opening, context: GatewayContext) -> int:
    """The largest message: a payload with its package. A batch may be twice as large, as a client closes it only after 1 MiB."""
    whole = context.switch.frame_limit_bytes + 65_536
    return whole if opening.dialect == "seed" else 2 * whole


def _enable_keepalive(transport: asyncio.Transport) -> None:
    sock = cast(socket.socket | None, transport.get_extra_info("socket"))
    if sock is None or sock.family not in {socket.AF_INET, socket.AF_INET6}:
        return
    with suppress(OSError):  # it was reset just now
        keep_alive(sock, idle_s=20, interval_s=10, probes=2)
        limit_silence(sock, SEED_USER_TIMEOUT_MS)
