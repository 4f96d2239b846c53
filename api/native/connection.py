"""One client on the native port: bytes from its socket go to the switch, frames from its outbox to the socket."""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
from contextlib import suppress
from math import inf
from typing import Protocol, cast

from majula.api.acceptor import accepted_of
from majula.errors import ConnectionLost, InternalError, MajulaError, Overloaded, ProtocolError
from majula.gateway.accounts import Identity, local
from majula.gateway.capacity import full_error, local_reserve
from majula.gateway.probes import session_status
from majula.gateway.session import ConnectRequest, Session
from majula.gateway.sweeps import Sweeps
from majula.gateway.transport import GatewayContext
from majula.inbound.layer import count_unsent, reset
from majula.inbound.meter import meter_of
from majula.shedding import HOLDING_BYTES, Holding
from majula.system.files import user_id
from majula.system.sockets import peer_uid
from majula.wire.frames import FrameReader, Span, encode_frame, read_header
from majula.wire.headers import PROTOCOL_VERSION, Error, Hello, Ping
from majula.wire.probes import Probe, decode_probe, encode_status, is_probe

_log = logging.getLogger(__name__)

# The largest frame before HELLO, so that an unauthenticated client cannot make the gateway buffer more.
_HELLO_BYTES = 16_384
# Size of the transport's buffer. 1 MiB is several times what a Unix socket takes at once, so a fast reader never waits. It is
# small against the 4 MiB of the outbox, which enforces limits and order.
_WRITE_HIGH_BYTES = 1 << 20
_WRITE_LOW_BYTES = 1 << 18
# Bytes taken from the outbox at once.
_TAKE_BYTES = 1 << 19
# Above this mean size frames are written one by one (writev). Below it one copy into one buffer is cheaper.
_JOIN_BYTES = 16_384
# A chunk of more frames than this is served in parts, at most four.
_PART_FRAMES = 16
_PARTS = 4
# Seconds for a client to read its last frames.
_CLOSE_S = 5.0
_PING_S = 20.0
_PINGS = 2


class ConnectionOwner(Protocol):
    """What a connection can use of the transport."""

    context: GatewayContext
    sweeps: Sweeps
    received_bytes: int

    def opened(self, connection: NativeConnection) -> None: ...

    def refused(self) -> None:
        """Count a connection for which the gateway has no place."""

    def closed(self, connection: NativeConnection) -> None: ...


class NativeConnection(asyncio.Protocol):
    """One connection: the protocol of its socket, and the `Connection` of its session.

    Args:
        owner: the transport.
        is_local: the connection is on a Unix socket, which proves the client's user.
    """

    def __init__(self, owner: ConnectionOwner, *, is_local: bool) -> None:
        self._owner = owner
        self._context = owner.context
        self._switch = owner.context.switch
        self._loop = owner.context.loop
        self._is_local = is_local
        self._uid = -1
        self._address = ""
        self._reader = FrameReader(limit_bytes=_HELLO_BYTES)
        self._session: Session | None = None
        self._admission: asyncio.Task[None] | None = None
        self._early: list[tuple[bytes, list[Span]]] = []
        self._chunk = b""
        self._rest: list[Span] = []  # frames of `_chunk` that are still to be served
        self._is_paused = False
        self._held: asyncio.TimerHandle | None = None  # set while the client is not read, as it has sent too much
        self._is_over = False
        self._was_probed = False
        self._closing_at = inf
        self._last_ping = 0
        self._unsent_bytes = 0
        self._resumptions = 0  # how often the write buffer was emptied after it had been full
        self.opened_at = self.heard_at = self.moved_at = self._loop.time()
        self._is_asleep = False  # its next check may be as late as its next ping

    # --- asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport = cast("asyncio.Transport", transport)  # uvloop's transport is not a subclass
        transport.set_write_buffer_limits(high=_WRITE_HIGH_BYTES, low=_WRITE_LOW_BYTES)
        connection = transport.get_extra_info("socket")
        if self._is_local:
            self._uid = peer_uid(connection)
        else:
            with suppress(OSError):  # it was reset just now
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            peer = transport.get_extra_info("peername")
            self._address = str(peer[0]) if peer else ""
        accepted = accepted_of(transport)
        if accepted.is_spare:
            if not self._is_own_user():
                self._refuse_as_full()
                return
            accepted.on_deadline = self._refuse_as_full  # its HELLO decides which reserve it may use
        self._owner.opened(self)

    def data_received(self, data: bytes) -> None:
        if self._is_over:
            return
        self.heard_at = self._loop.time()
        if self._is_asleep:
            self._wake_check()
        self._owner.received_bytes += len(data)
        if self._rest:
            self._serve_rest(len(self._rest))
        try:
            chunk, spans = self._reader.feed(data)
            if self._session is None:
                if spans:
                    self._receive_hello(chunk, spans)
                return
        except MajulaError as error:
            self._fail(error)
            return
        count = len(spans)
        if count <= _PART_FRAMES:
            self._serve(chunk, spans)
        else:
            self._chunk = chunk
            self._rest = spans
            self._serve_rest(max(_PART_FRAMES, count // _PARTS))

    def eof_received(self) -> bool:
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        if self._rest:
            self._serve_rest(len(self._rest))
        self._is_over = True
        self._is_asleep = False
        self._owner.closed(self)
        if self._held is not None:
            self._held.cancel()
        if self._admission is not None:
            self._admission.cancel()
        if self._session is not None:
            self._switch.connection_lost(self._session, self._loop.time())
            self._context.wake()
            self._session = None  # A cycle with it would wait for the garbage collector.
        self._reader = FrameReader(limit_bytes=0)  # This frees an incomplete frame.

    def pause_writing(self) -> None:
        self._is_paused = True
        self._wake_check()
        self.moved_at = self._loop.time()
        self._unsent_bytes = self._transport.get_write_buffer_size()

    def resume_writing(self) -> None:
        self._is_paused = False
        self._resumptions += 1
        if self._session is not None:
            self._switch.writable(self._session)
            self._context.wake()

    @property
    def is_closing(self) -> bool:
        """Whether the last frames are being written."""
        return self._is_over

    # --- Connection

    def flush(self) -> None:
        session = self._session
        if session is None or self._is_over:
            return
        outbox = session.outbox
        now = self._loop.time()
        transport = self._transport
        while not self._is_paused:
            frames = outbox.take(_TAKE_BYTES, now)
            count = len(frames)
            if count == 1:
                transport.write(frames[0])
            elif count == 0:
                return
            elif len(frames[0]) < _JOIN_BYTES:
                transport.write(b"".join(frames))
            else:
                transport.writelines(frames)
            if not outbox.bytes and not outbox.backlog and outbox.overflow is None:
                return  # nothing is left: another `take` would cost 0.1 us

    def end(self, error: MajulaError | None) -> None:
        if self._is_over:
            return
        # The last frames are written however full the transport's buffer is.
        while self._session is not None and (frames := self._session.outbox.take(_TAKE_BYTES, self._loop.time())):
            self._transport.write(b"".join(frames))
        self._close()

    # --- checks by the transport

    def check(self, now: float) -> None:
        """Check about once a second whether the client is alive and reads."""
        if self._is_over:
            if now - self._closing_at > _CLOSE_S:
                self._transport.abort()
            return
        if self._held is not None or meter_of(self._transport).is_waiting:  # we do not read it
            if self._is_paused:
                self._check_reading(now)
            return
        limits = self._context.settings.limits
        if self._session is None:
            if now - self.opened_at > limits.header_s and self._admission is None:
                self._refuse(ProtocolError(f"no HELLO within {limits.header_s:g} s"))
            return
        if self._reader.held_bytes and now - self.heard_at > limits.body_s:
            self._fail(ProtocolError(f"a frame made no progress for {limits.body_s:g} s"))
            return
        if self._is_paused:
            self._check_reading(now)
            return
        # A client that reads is alive, however slow.
        silent_s = now - max(self.heard_at, self.moved_at)
        if silent_s >= _PING_S * (self._last_ping + 2):  # a ping was left out, as the machine has slept: begin with the first
            self.moved_at = now - _PING_S
            silent_s = _PING_S
            self._last_ping = 0
        if silent_s < _PING_S:
            self._last_ping = 0
            if not self._reader.held_bytes:
                self._is_asleep = True
                self._owner.sweeps.sleep(self.check, now + _PING_S - silent_s)
        elif silent_s >= _PING_S * (_PINGS + 1):
            self._fail(ConnectionLost(f"{_PINGS} pings were not answered"))
            return
        elif silent_s >= _PING_S * (self._last_ping + 1):
            self._last_ping += 1
            self._transport.write(encode_frame(Ping(self._last_ping)))

    def _wake_check(self) -> None:
        if self._is_asleep:
            self._is_asleep = False
            self._owner.sweeps.wake(self.check)

    def _check_reading(self, now: float) -> None:
        """Disconnect a client that has read nothing for `silent_s`. Such a client cannot answer pings."""
        unsent_bytes = self._transport.get_write_buffer_size()
        if unsent_bytes != self._unsent_bytes:
            self._unsent_bytes = unsent_bytes
            self.moved_at = now
        silent_s = self._context.settings.limits.silent_s
        if now - self.moved_at > silent_s:
            self._fail(ConnectionLost(f"the client has read nothing for {silent_s:g} s"))
            # It would not read its last frames either.
            self._transport.abort()

    @property
    def unsent_bytes(self) -> int:
        return self._transport.get_write_buffer_size()

    def ping(self) -> None:
        """Ask the client for a sign of life."""
        if self._held is not None and self._session is not None:
            self._session.answered()
        elif not self._is_paused and not self._is_over:
            self._transport.write(encode_frame(Ping()))

    def abort(self) -> None:
        """Close the connection at once."""
        self._is_over = True
        self._transport.abort()

    def holding(self, *, in_kernel_too: bool) -> Holding | None:
        """Return the unsent bytes and the incomplete frame that this connection holds, unless they are small."""
        session = self._session
        if session is None or session.is_needed:
            return None
        # A Unix socket holds 200 kB at most, and no control group counts that as a socket's.
        unsent_bytes = count_unsent(self._transport, in_kernel_too=in_kernel_too and not self._is_local)
        held_bytes = unsent_bytes + self._reader.held_bytes
        if unsent_bytes >= HOLDING_BYTES:
            return Holding(
                owner=self,
                held_bytes=held_bytes,
                unsent_bytes=self._count_unsent(),
                progress=self._resumptions,
                cut_off=self._reset,
                stall_timeout_s=session.stall_timeout_s,
            )
        # A client that the gateway holds back cannot complete its frame. For the others, only a whole frame is progress:
        # frames that grow side by side would fill the memory before any of them stalls.
        if self._reader.held_bytes >= HOLDING_BYTES and self._held is None:
            return Holding(
                owner=self,
                held_bytes=held_bytes,
                unsent_bytes=0,
                progress=session.received_frames,
                cut_off=self._cut_off,
                stall_timeout_s=session.stall_timeout_s,
            )
        return None

    # --- inside

    def _count_unsent(self) -> int:
        return count_unsent(self._transport)

    def _cut_off(self, error: Overloaded, now: float) -> None:
        self._switch.load.shedding.connections += 1
        if self._session is not None:
            self._context.session_holdings.cut_off(self._session, error, now)

    def _reset(self, error: Overloaded, now: float) -> None:
        """Cut off a client that does not read. The reason could not overtake the unsent bytes."""
        self._cut_off(error, now)
        self._is_over = True
        reset(self._transport)

    def _write_now(self, frame: bytes) -> bool:
        # A closing transport of winloop raises. That must not reach the client or gateway whose frame this is.
        if self._is_paused or self._is_over or self._transport.is_closing():
            return False
        self._transport.write(frame)
        return True

    def _serve(self, chunk: bytes, spans: list[Span]) -> None:
        session = self._session
        if session is None or not spans:
            return
        now = self._loop.time()
        try:
            self._switch.client_ingress.receive(session, chunk, spans, now)
        except Exception:
            self._fail_internally()
        if session.ready_at > now or session.backpressure is not None:
            self._hold(session.ready_at)
        self._context.wake()

    def _hold(self, until: float) -> None:
        """Stop reading until then, and while there is backpressure. The chunk that was read already is served."""
        if self._held is not None:
            self._held.cancel()
        elif not self._is_over:
            self._transport.pause_reading()
        self._held = self._loop.call_at(until, self._release)
        if self._session is not None:
            self._session.is_held = True

    def _release(self) -> None:
        if self._session is not None and (backpressure := self._session.take_backpressure()):
            backpressure(self._release)
            return
        self._held = None
        if self._session is not None:
            self._session.is_held = False
        if not self._is_over:
            self.heard_at = self._loop.time()  # we did not read, so the client was not silent
            self._transport.resume_reading()

    def _serve_rest(self, frames: int) -> None:
        """Serve the next frames of a chunk, and the others in the next turn of the loop.

        A program with 64 calls under way sends them in one write. If the gateway served them at once, it would forward them in
        one write too. Then caller, gateway and provider would work in turn instead of in parallel: 80,000 calls/s on two cores
        instead of 130,000. The rest of a chunk is served before the next chunk.
        """
        chunk = self._chunk
        spans = self._rest[:frames]
        self._rest = self._rest[frames:]
        if self._rest:
            self._loop.call_soon(self._serve_rest, frames)
        else:
            self._chunk = b""
        self._serve(chunk, spans)

    def _receive_hello(self, chunk: bytes, spans: list[Span]) -> None:
        """The first frames of a connection. All but HELLO wait until the session is admitted."""
        if self._admission is not None:
            self._early.append((chunk, spans))  # read before the pause below
            return
        hello = read_header(chunk, spans[0])
        if is_probe(hello) and len(spans) == 1 and not self._was_probed:
            _, body, end = spans[0]
            self._answer_probe(decode_probe(chunk[body:end]))
            return
        if not isinstance(hello, Hello):
            raise ProtocolError("the first frame of a connection is HELLO")
        if hello.version < PROTOCOL_VERSION:
            raise ProtocolError(f"this gateway speaks protocol version {PROTOCOL_VERSION}", version=PROTOCOL_VERSION)
        if len(spans) > 1:
            self._early.append((chunk, spans[1:]))
        reserve = local_reserve(hello.agent) if self._is_own_user() else None
        if not accepted_of(self._transport).take_place(reserve):
            self._refuse_as_full()
            return
        # Within the read, so that the verification of a signed token takes the time of strangers.
        request = ConnectRequest("native", self._identify(hello.token), hello.client_id, hello.secret, hello.agent, reserve)
        meter_of(self._transport).trust()
        self._transport.pause_reading()
        self._admission = self._context.spawn(self._admit(request), name="native.admit")

    def _answer_probe(self, probe: Probe) -> None:
        """Answer the only probe of this connection. The deadline for HELLO goes on."""
        self._was_probed = True
        if not accepted_of(self._transport).take_place():
            self._refuse_as_full()
            return
        self._identify(probe.token).check_client(probe.client_id)
        status = session_status(self._switch, probe, self._loop.time())
        self._transport.write(encode_status(status))

    async def _admit(self, request: ConnectRequest) -> None:
        try:
            session = await self._context.admit(self, request)
        except MajulaError as error:
            self._refuse(error)
            return
        except Exception:
            self._fail_internally()
            return
        if self._is_over:
            self._switch.end(session, self._loop.time())
            return
        self._session = session
        session.speaks_flows = True
        session.askable = self
        session.count_unsent = self._count_unsent
        session.write_now = self._write_now
        self._reader.limit_bytes = self._switch.frame_limit_bytes
        self._transport.write(self._switch.description.welcome(session))
        early = self._early
        self._early = []
        for chunk, spans in early:
            self._serve(chunk, spans)
        self._context.wake()
        if self._held is None:
            self._transport.resume_reading()

    def _identify(self, token: str) -> Identity:
        """Authenticate the client. On the Unix socket the kernel proves the node's user and root. Other users of the machine need
        a token, even if the gateway is open."""
        accounts = self._switch.accounts
        if not self._is_local:
            return accounts.identify(token, self._address, self._loop.time())
        if self._is_own_user():
            return local(self._uid)
        return accounts.identify(token, f"uid:{self._uid}", self._loop.time(), is_needed=True)

    def _is_own_user(self) -> bool:
        return self._is_local and self._uid in (0, user_id())

    def _refuse_as_full(self) -> None:
        self._owner.refused()
        self._refuse(full_error())

    def _fail(self, error: MajulaError) -> None:
        """End the connection with this error."""
        if self._session is None:
            self._refuse(error)
            return
        self._switch.close(self._session, error, self._loop.time())
        self._context.wake()

    def _fail_internally(self) -> None:
        """End only this connection after an error of our own. Called in an `except` block."""
        trace_id = secrets.token_hex(8)
        client_id = self._session.client_id if self._session is not None else ""
        _log.exception("native.failed", extra={"trace_id": trace_id, "client_id": client_id})
        self._fail(InternalError(f"internal error; the node's log has the details under {trace_id}", trace_id=trace_id))

    def _refuse(self, error: MajulaError) -> None:
        """There is no session yet: send the error, and close."""
        if self._is_over:
            return
        self._transport.write(encode_frame(Error(0, error.code, error.message, error.detail, "HELLO")))
        self._close()

    def _close(self) -> None:
        self._is_over = True
        self._closing_at = self._loop.time()
        self._wake_check()
        self._transport.close()
