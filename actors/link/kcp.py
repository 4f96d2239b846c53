"""KCP connections of a link: accepting and dialing. Part of the link actor.

A `KcpTransport` is to a `LinkSocket` what asyncio's TCP transport with TLS is, so the link does not know the difference. A
`KcpEndpoint` has the transports that share one way for datagrams.
"""

from __future__ import annotations

import asyncio
import secrets
import socket
import ssl
import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from math import inf
from time import perf_counter
from typing import Any

from majula.actors.io.dialing import DIAL_S, joined
from majula.actors.io.udp import BatchSocket
from majula.actors.link.sockets import LinkSocket, SocketOwner
from majula.actors.link.tls import Certificate
from majula.inbound.meter import READ_COST_BYTES, TRUSTED_READ_BYTES, TRUSTED_TURN_S
from majula.kcp.buffers import SocketBuffers
from majula.kcp.conversation import Conversation
from majula.kcp.cookies import COOKIE_BYTES, Cookies
from majula.kcp.segments import ACCEPT, COOKIE, DATAGRAM_BYTES, HEADER, HELLO, PUSH, TELL_WINDOW, UNKNOWN, control
from majula.link.admission import STRANGER_BYTES, ConnectionAdmission
from majula.link.handshake import HANDSHAKE_S
from majula.system.sockets import Ancillary, tell_destinations

Send = Callable[[list[bytes]], None]
"""Sends datagrams to one peer, or loses them."""

_HELLO_S = 0.2
_RECORD_BYTES = 16_384  # of TLS


class KcpTransport(asyncio.Transport):
    """One KCP connection with TLS in it.

    Args:
        on_end: called once, when it has ended.

    Attributes:
        established: its result is None when TLS stands and `sock` is connected, else the error.
    """

    def __init__(
        self,
        owner: SocketOwner,
        sock: LinkSocket,
        number: int,
        *,
        context: ssl.SSLContext,
        send: Send,
        on_end: Callable[[], None],
    ) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=sock.dialer is None)
        # Not the loop's clock, which has whole milliseconds, nor `time.monotonic`, which is coarser still on Windows.
        self.conversation = Conversation(number, time.perf_counter())
        super().__init__({"ssl_object": self._tls, "conversation": self.conversation})
        self._owner = owner
        self._loop = owner.loop
        self._sock = sock
        self._send = send
        self._on_end = on_end
        self.established: asyncio.Future[OSError | None] = self._loop.create_future()
        self._cookie = None if sock.dialer is None else bytes(COOKIE_BYTES)  # None: the server has accepted
        self._unanswered_at = time.perf_counter() + DIAL_S
        self._is_connected = self._is_closing = self._has_ended = self._is_scheduled = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = inf
        self._budget_bytes: int | None = STRANGER_BYTES  # None: the peer has given its proof
        self._unread = memoryview(b"")  # has arrived, and waits for the next turn of the loop
        self._schedule()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._has_ended:
            return
        try:
            self._tls.write(data)
        except ssl.SSLError as error:
            self.end(error)
            return
        self.conversation.write(self._outgoing.read())
        if self.conversation.room_bytes <= 0:
            self._sock.pause_writing()
        self._schedule()

    def close(self) -> None:
        """End when everything is acknowledged."""
        self._is_closing = True
        if not self._has_ended:
            self._transmit()  # now, as the process may be about to end

    def abort(self) -> None:
        self.end(None)

    def end(self, error: OSError | None) -> None:
        """End at once, and tell the peer."""
        if self._has_ended:
            return
        self._has_ended = True
        self._send([control(self.conversation.number, UNKNOWN)])
        if self._timer is not None:
            self._timer.cancel()
        self._on_end()
        if self._is_connected:
            self._loop.call_soon(self._sock.connection_lost, error)
        elif not self.established.done():
            self.established.set_result(error or ConnectionAbortedError())

    def receive(self, command: int, datagram: bytes) -> bool:
        """Take a datagram with the address and number of this connection. False: it is invalid."""
        if self._budget_bytes is not None and not self._is_within_budget(datagram):
            self.end(ConnectionAbortedError("too much input before the proof"))
            return False
        if command < HELLO:
            if self._unread:
                return True  # lost, as at a full socket; the peer sends it again
            self._schedule()
            return self.conversation.receive(datagram)
        if command == UNKNOWN:
            if self._cookie is None:
                self._deliver()  # its last bytes may have the reason
            self.end(ConnectionResetError("" if self._cookie is None else "the node admits no connection from here now"))
        elif command == HELLO and self._sock.dialer is None:
            self._send([control(self.conversation.number, ACCEPT)])
        elif command in (COOKIE, ACCEPT):
            if self._cookie is not None:
                if command == ACCEPT or not any(self._cookie):  # further cookies wait for the timer, or there is no end
                    self._schedule()
                self._cookie = datagram[HEADER.size :][:COOKIE_BYTES] if command == COOKIE else None
        else:
            return False
        return True

    def _is_within_budget(self, datagram: bytes) -> bool:
        """Whether a peer may send this before its proof. Every datagram counts, also repetitions and acknowledgements."""
        connection = self._sock.connection
        if self._budget_bytes is None or (connection is not None and connection.is_proven):
            self._budget_bytes = None
            return True
        self._budget_bytes -= len(datagram) + READ_COST_BYTES
        return self._budget_bytes >= 0

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._step)

    def _step(self) -> None:
        """Handle all that has happened in a turn of the loop. The loop would only log an exception, but it ends the actor."""
        try:
            if self._has_ended:
                return
            if self._cookie is not None:
                self._is_scheduled = False
                self._send_hello(self._cookie)
                return
            self._deliver()
            self._is_scheduled = False
            if not self._has_ended:
                self._transmit()
            if self._unread:
                self._schedule()
        except Exception as error:
            self._owner.crash(error)

    def _send_hello(self, cookie: bytes) -> None:
        now = time.perf_counter()
        if not any(cookie) and now >= self._unanswered_at:
            self.end(TimeoutError())
            return
        self._send([control(self.conversation.number, HELLO, cookie)])
        self._arm(now + _HELLO_S)

    def _deliver(self) -> None:
        """Pass the received bytes on.

        A segment that fills a gap releases a whole window. What takes too long of that waits for the next turn.
        """
        ends_at = perf_counter() + TRUSTED_TURN_S
        unread = self._unread or memoryview(self.conversation.read())
        if not self._is_connected and not unread:
            self._decrypt(unread)  # the dialer begins the handshake
        while unread and not self._has_ended and perf_counter() < ends_at:
            self._decrypt(unread[:TRUSTED_READ_BYTES])
            unread = unread[TRUSTED_READ_BYTES:]
        self._unread = unread or memoryview(b"")  # an empty slice would keep all bytes

    def _decrypt(self, data: memoryview) -> None:
        self._incoming.write(data)
        pieces: list[bytes] = []
        try:
            if not self._is_connected:
                self._tls.do_handshake()
                self._is_connected = True
                self.conversation.write(self._outgoing.read())
                self._sock.connection_made(self)
                if not self.established.done():
                    self.established.set_result(None)
            while self._incoming.pending:
                pieces.append(self._tls.read(_RECORD_BYTES))
                if not pieces[-1]:
                    self.end(None)  # the peer has ended TLS
                    break
        except ssl.SSLWantReadError:
            self.conversation.write(self._outgoing.read())
        except ssl.SSLError as error:
            self.end(error)
        if pieces:
            self._sock.data_received(b"".join(pieces))

    def _transmit(self) -> None:
        conversation = self.conversation
        if datagrams := conversation.datagrams_to_send(time.perf_counter()):
            self._send(datagrams)
        if self._is_closing and conversation.sender.is_done:
            self.end(None)
            return
        if not self._sock.is_paused:
            conversation.sender.note_idle()
        elif conversation.room_bytes > 0:
            self._sock.resume_writing()
        self._arm(conversation.next_deadline())

    def _arm(self, deadline: float) -> None:
        """Set the timer. A timer that fires too early does no harm, so it stays."""
        if deadline < self._timer_at and not self._has_ended:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_at = deadline
            self._timer = self._loop.call_later(max(deadline - time.perf_counter(), 0.001), self._on_timer)

    def _on_timer(self) -> None:
        self._timer_at = inf
        self._schedule()


class KcpEndpoint:
    """KCP connections, told apart by address and conversation number.

    Args:
        counts: gets the figures of the link.
    """

    def __init__(self, owner: SocketOwner, counts: Counter[str]) -> None:
        self._owner = owner
        self._counts = counts
        self.transports: dict[tuple[str, bytes], KcpTransport] = {}
        self._cookies = Cookies(secrets.token_bytes(32), time.perf_counter())
        self._accepting: tuple[ConnectionAdmission, Certificate] | None = None
        self._buffers: SocketBuffers | None = None

    def fit_to(self, udp: BatchSocket) -> None:
        """The datagrams pass this socket, so senders must keep to its buffers."""
        self._buffers = SocketBuffers(*udp.buffer_bytes)

    def accept(self, admission: ConnectionAdmission, certificate: Certificate) -> None:
        """Accept connections from now on."""
        self._accepting = (admission, certificate)

    def stop_accepting(self) -> None:
        self._accepting = None

    def end_all(self, error: OSError | None = None) -> None:
        for transport in list(self.transports.values()):
            transport.end(error)

    async def dial(
        self, sock: LinkSocket, address: str, *, context: ssl.SSLContext, send: Send, on_end: Callable[[], None] = lambda: None
    ) -> None:
        """Connect `sock`. The caller limits the time.

        Raises:
            TimeoutError: nothing has answered within `DIAL_S`.
            OSError: the peer has refused, or TLS has failed.
        """
        await _established(self._add(sock, (address, secrets.token_bytes(4)), context, send, on_end))

    def receive(self, address: str, datagrams: list[bytes], reply: Send) -> None:
        """Take datagrams of one sender."""
        busy = None
        for datagram in datagrams:
            if len(datagram) < HEADER.size:
                is_valid = False
            elif (transport := self.transports.get((address, datagram[:4]))) is not None:
                is_valid = transport.receive(datagram[4], datagram)
                if len(datagram) == DATAGRAM_BYTES:
                    busy = transport
            else:
                is_valid = self._answer_stranger(address, datagram, reply)
            if not is_valid:
                self._counts["datagrams_invalid_total"] += 1
        if busy is not None and self._buffers is not None:
            busy.conversation.receive_datagrams = self._buffers.share(busy, time.perf_counter())

    def _answer_stranger(self, address: str, datagram: bytes, reply: Send) -> bool:
        """Handle a datagram that belongs to no connection.

        No answer is longer than its request, and answers are never answered.
        """
        number = int.from_bytes(datagram[:4], "little")
        command = datagram[4]
        cookie = datagram[HEADER.size :]
        now = time.perf_counter()
        if PUSH <= command <= TELL_WINDOW:
            reply([control(number, UNKNOWN)])
        elif command != HELLO or len(cookie) != COOKIE_BYTES:
            return command in (COOKIE, ACCEPT, UNKNOWN)
        elif not self._cookies.is_valid(cookie, address, number, now):
            self._counts["cookies_total"] += 1
            reply([control(number, COOKIE, self._cookies.make(address, number, now))])
        else:
            reply([control(number, ACCEPT if self._admit(address, datagram[:4], reply) else UNKNOWN)])
        return True

    def _admit(self, address: str, number: bytes, reply: Send) -> bool:
        if self._accepting is None or self._accepting[1].context is None:
            return False
        admission, certificate = self._accepting
        ip = address.rpartition(":")[0].strip("[]")
        if reason := admission.admit(ip, self._owner.loop.time()):
            self._owner.turned_away(address, reason)
            return False
        sock = LinkSocket(self._owner, address=address, certificate=certificate.der)
        transport = self._add(sock, (address, number), self._accepting[1].context, reply, lambda: None)

        async def handshake() -> None:
            try:
                async with asyncio.timeout(HANDSHAKE_S):
                    await _established(transport)
            except OSError as error:  # TimeoutError and ssl.SSLError are
                if sock.connection is None:
                    admission.handshake_ended(ip)
                    self._owner.turned_away(address, f"no TLS: {str(error)[:100] or type(error).__name__}")

        self._owner.spawn(handshake(), name="link.accept")
        return True

    def _add(
        self, sock: LinkSocket, key: tuple[str, bytes], context: ssl.SSLContext, send: Send, on_end: Callable[[], None]
    ) -> KcpTransport:
        def remove() -> None:
            del self.transports[key]
            on_end()

        number = int.from_bytes(key[1], "little")
        transport = self.transports[key] = KcpTransport(self._owner, sock, number, context=context, send=send, on_end=remove)
        if self._buffers is not None:
            transport.conversation.send_datagrams = self._buffers.send_datagrams
        return transport


async def _established(transport: KcpTransport) -> None:
    try:
        error = await transport.established
    except asyncio.CancelledError:
        transport.abort()
        raise
    if error is not None:
        raise error


class KcpListener:
    """The UDP socket of a server channel."""

    def __init__(self, owner: SocketOwner, bound: socket.socket, endpoint: KcpEndpoint) -> None:
        self._endpoint = endpoint
        tell_destinations(bound)
        self._socket = BatchSocket(owner.loop, bound, self._receive)
        endpoint.fit_to(self._socket)

    def stop_accepting(self) -> None:
        self._endpoint.stop_accepting()

    def close(self) -> None:
        """Close the socket, and end the connections that share it."""
        self._endpoint.end_all()
        self._socket.close()

    def _receive(self, datagrams: list[bytes], sender: Any, ancillary: Ancillary) -> None:
        self._endpoint.receive(joined(sender), datagrams, partial(self._socket.send_all, to=sender, ancillary=ancillary))


async def connect_kcp(
    owner: SocketOwner, counts: Counter[str], sock: LinkSocket, udp: socket.socket, context: ssl.SSLContext | None
) -> None:
    """Give a link socket a KCP transport.

    The socket is connected, so the kernel tells at once if nothing listens at the other end.
    """
    assert context is not None
    endpoint = KcpEndpoint(owner, counts)

    def refused(error: OSError) -> None:
        # Like TCP, an open connection outlasts a route that is missing for a moment.
        if isinstance(error, ConnectionRefusedError) or sock.connection is None:
            owner.loop.call_soon(endpoint.end_all, error)

    def receive(datagrams: list[bytes], *_: object) -> None:
        endpoint.receive(sock.address, datagrams, batches.send_all)

    batches = BatchSocket(owner.loop, udp, receive, refused)
    endpoint.fit_to(batches)
    await endpoint.dial(sock, sock.address, context=context, send=batches.send_all, on_end=batches.close)
