"""Joins a TCP connection to a stream to another node. Part of the tunnel actor."""

from __future__ import annotations

import asyncio

from majula.actors.io.streams import LinkedStreams
from majula.actors.tunnel.linger import LINGER_S, Linger
from majula.actors.tunnel.tcp import ActiveTunnel, TunnelSocket
from majula.stream import Stream
from majula.stream.stream import State
from majula.tunnel.failures import BROKEN_OFF, Failure
from majula.tunnel.request import TunnelRequest

_LEAVE_S = 1.0  # for a service to end a connection that is no longer needed
_NOT_READ = Failure(f"the connection broke at one end, and the program at the other end read nothing for {LINGER_S:g} s")


class StreamSide:
    """A stream as the other side of a connection.

    Args:
        tunnel: the rule by which the connection was accepted, here or at the other node; None: this node has none for it.
    """

    __slots__ = ("_linger", "_streams", "_unread", "request", "socket", "stream", "task", "tunnel")

    def __init__(self, streams: LinkedStreams, stream: Stream, request: TunnelRequest, tunnel: ActiveTunnel | None) -> None:
        self._streams = streams
        self.stream = stream
        self.request = request
        self.tunnel = tunnel
        stream.waits_long = not request.is_for_visitors  # a visitor would rather get an error, and ask again
        self.socket: TunnelSocket | None = None
        self.task: asyncio.Task[None] | None = None
        self._unread = 0
        self._linger: Linger | None = None

    def accept(self, sock: TunnelSocket) -> None:
        """The service that the other node has asked for is connected by this socket."""
        self.stream.accept(self._streams.wake())
        self.join(sock)

    def join(self, sock: TunnelSocket) -> None:
        """Exchange bytes with this connection from now on."""
        self.socket = sock
        sock.node = self.stream.node
        sock.join(self)

    def leave(self) -> None:
        """End the stream, but not the connection that it was joined to."""
        self.socket = None
        if self.stream.state is State.OPENING:
            self.reset(BROKEN_OFF)
            return
        self.resume()
        self.end()  # services log a reset as an error
        asyncio.get_running_loop().call_later(_LEAVE_S, self.reset, BROKEN_OFF)

    def write(self, data: bytes | memoryview) -> bool:
        return self.stream.write(bytes(data), self._streams.wake())

    def end(self) -> None:
        self.stream.end(self._streams.wake())

    def reset(self, failure: Failure) -> None:
        self.stream.reset(failure.reason, self._streams.wake(), failure.code)

    def reset_after_data(self, failure: Failure) -> None:
        if self.stream.state is State.CLOSED:
            return
        self.resume()  # what comes is dropped from now on: the program there may read only after it has written everything
        self._linger = Linger(
            self._unacknowledged_bytes,
            lambda has_arrived: self.reset(failure if has_arrived else _NOT_READ),
            is_excused=lambda: self.stream.peer.is_away,
        )

    def cancel(self) -> None:
        """The stream or the actor has ended: stop dialling and waiting."""
        for waiting in (self.task, self._linger):
            if waiting is not None:
                waiting.cancel()

    def _unacknowledged_bytes(self) -> int:
        outbound = self.stream.outbound
        unacknowledged = outbound.written - outbound.acked
        if outbound.is_ended:
            unacknowledged += 1  # The end of a stream is acknowledged like a byte.
        return unacknowledged

    def resume(self) -> None:
        unread = self._unread
        self._unread = 0
        self.stream.consume(unread, self._streams.wake())

    def received(self, data: bytes | memoryview, now: float) -> None:
        """Bytes have come from the other node. This is called within a turn, so nothing needs waking."""
        self._unread += len(data)
        if self.socket is None or self.socket.write(data):
            self.stream.consume(self._unread, now)
            self._unread = 0
