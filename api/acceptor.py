"""Accepts the connections of a gateway's listening socket, and gives each a place (`majula.gateway.capacity`).

The event loop's servers do not fit. libuv accepts one connection in a turn, and a busy gateway has few turns. It cannot leave
connections in the backlog, and closes all of them when descriptors run out.

To accept a connection is cheap, and to start serving it is not. So a crowd moves quickly from the backlog, which could overflow,
into a queue. Each turn starts a few connections of that queue, and probes overtake the others.

A connection without a place is *spare*. The gateway must read it to tell a probe or its owner from the crowd, so it has a short
deadline. When all spare connections are in use, further ones wait in the backlog and the deadline is shorter still. So a probe is
never turned away unread, and silent clients delay it only briefly.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final, Protocol

from majula.gateway.capacity import Capacity, ListenerKind, Reserve
from majula.gateway.settings import LISTEN_BACKLOG
from majula.inbound.meter import Meter, Turns, meter_of
from majula.system.sockets import LOCAL_IS_TCP, Server, serve_local

_log = logging.getLogger(__name__)

MAX_ACCEPTS: Final = 256
"""Connections that a listener accepts in one turn of the loop."""
MAX_STARTS: Final = 16
"""Connections that it starts in one turn. Each of the two batches is a few milliseconds of work."""
_MIN_STARTS = 2  # the newest and the oldest

MAX_WAITING_STRANGERS: Final = 32
"""If more connections wait to have their handshake or token read, further ones would only delay them beyond their deadlines."""
_WAITING_PAUSE_S = 0.02

SPARE_S: Final = 2.0
"""How long the gateway waits for the client of a spare connection, in all."""
CROWDED_SPARE_S: Final = 0.2
"""The same while other connections wait in the backlog. A probe is near, and sends at once."""

# Those times are counted in ticks, not by the clock. So a lagging loop does not blame a client for its own delay.
_TICK_S = 0.05

# A listener keeps so many descriptors open, and trades them for spare connections when the process has no others.
_PLACEHOLDERS = 4
_NO_DESCRIPTOR = (errno.EMFILE, errno.ENFILE)


class Spawn(Protocol):
    """A task of the gateway, see `GatewayContext.spawn`."""

    def __call__(self, coroutine: Coroutine[Any, Any, None], *, name: str) -> asyncio.Task[None]: ...


class Accepted(Meter):
    """The meter of an accepted socket. It holds the socket's place until that closes, whichever protocols run above it."""

    def __init__(self, acceptor: Acceptor, protocol: asyncio.Protocol) -> None:
        super().__init__(acceptor.turns, protocol)
        self._acceptor = acceptor
        self._ticks = 0
        self._is_connected = False
        self.is_spare = True
        self.is_being_answered = False
        """The gateway works on the request of this spare connection, so its deadline rests."""
        self.on_deadline: Callable[[], None] | None = None
        """Writes the refusal before this spare connection is closed."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._is_connected = True
        super().connection_made(transport)
        if self._acceptor.is_closed:  # its transport has stopped meanwhile, and would never close it
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self.on_deadline = None
        self._acceptor.release(self)
        super().connection_lost(exc)

    def take_place(self, reserve: Reserve | None = None) -> bool:
        """Get a place if this is a spare connection. Returns whether it has one now."""
        if self.is_spare and self._acceptor.place(self, reserve):
            self.is_spare = False
            self.on_deadline = None
        return not self.is_spare

    def tick(self, deadline_s: float) -> None:
        """Count a tick if this spare connection waits for its client, and close it at the deadline."""
        if not self._is_connected or self.is_waiting or self.is_being_answered:
            return
        self._ticks += 1
        if self._ticks * _TICK_S > deadline_s:
            if self.on_deadline is not None and not self.is_closing():
                self.on_deadline()
            self.abort()


def accepted_of(transport: asyncio.BaseTransport) -> Accepted:
    """Return the accepted socket below this transport."""
    accepted = meter_of(transport)
    assert isinstance(accepted, Accepted), "a gateway has its connections from an acceptor"
    return accepted


class Acceptor:
    """Serves one listening socket.

    Args:
        make: returns the protocol for one connection.
        spawn: starts the task that hands a connection to the loop.
        urgent: a connection whose input begins with one of these overtakes the queue.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        make: Callable[[], asyncio.Protocol],
        *,
        spawn: Spawn,
        capacity: Capacity,
        kind: ListenerKind,
        urgent: tuple[bytes, ...] = (),
    ) -> None:
        self.turns = Turns(loop, urgent)
        self.is_closed = False
        self._loop = loop
        self._make = make
        self._spawn = spawn
        self._capacity = capacity
        self._kind = kind
        self._urgent = urgent
        self._peek_bytes = max(map(len, urgent), default=0)
        self._socket: socket.socket  # `open` sets it.
        self._gate: Server | None = None
        self._spares: set[Accepted] = set()

        # The connections that are not started yet. Each has a place or is spare, which bounds the queue.
        self._queue: OrderedDict[socket.socket, Accepted] = OrderedDict()
        self._unseen: OrderedDict[socket.socket, None] = OrderedDict()  # those of them that may yet prove urgent
        self._is_start_scheduled = False
        self._is_backlog_long = False  # the last batch of accepts was full

        self._placeholders: list[socket.socket] = []
        self._missing_placeholders = 0
        self._timer: asyncio.TimerHandle | None = None
        self._is_paused = False
        self._was_crowded = False  # a connection had to stay in the backlog since the last tick
        self._last_errno: int | None = None

    async def open(self, listener: socket.socket) -> Server:
        """Begin to accept on this socket. `close` closes it."""
        if self._kind == "local" and LOCAL_IS_TCP:
            # Any user can connect, so the system's gate accepts, and passes on only the node's own user.
            self._gate = await serve_local(self._loop, self._new_connection, listener, LISTEN_BACKLOG)
            return self
        self._socket = listener
        listener.setblocking(False)
        listener.listen(LISTEN_BACKLOG)  # the drain of a predecessor may have shut it down
        self._missing_placeholders = _PLACEHOLDERS
        self._open_placeholders()
        self._loop.add_reader(listener.fileno(), self._accept_batch)
        return self

    def close(self) -> None:
        """Accept no more, and close the listening socket. Established connections stay."""
        if self.is_closed:
            return
        self.is_closed = True
        if self._gate is not None:
            self._gate.close()
            return
        self._loop.remove_reader(self._socket.fileno())
        self._socket.close()
        self._missing_placeholders = 0
        for sock in (*self._placeholders, *self._queue):
            sock.close()
        for connection in self._queue.values():
            self.release(connection)
        self._queue.clear()
        self._unseen.clear()

    # --- places

    def place(self, connection: Accepted, reserve: Reserve | None) -> bool:
        """Give a spare connection a place. Returns whether there was one."""
        if self._missing_placeholders and reserve in (None, "program"):
            return False  # it would keep a descriptor that probes and commands need
        if not self._capacity.take(connection, self._loop.time(), reserve):
            return False
        self._spares.discard(connection)
        return True

    def release(self, connection: Accepted) -> None:
        """Forget a connection that has ended."""
        self._capacity.release(connection)
        self._spares.discard(connection)
        self._resume()

    def _new_connection(self) -> Accepted:
        connection = Accepted(self, self._make())
        if not connection.take_place():
            self._spares.add(connection)
            self._schedule_tick()
        return connection

    # --- accepting

    def _accept_batch(self) -> None:
        max_spares = self._capacity.max_spares(self._kind)
        if len(self._spares) >= max_spares:
            self._pause()
            return
        self._open_placeholders()
        for _ in range(MAX_ACCEPTS):
            if not self._accept() or len(self._spares) >= max_spares:
                break
        else:
            self._is_backlog_long = True
        self._open_placeholders()  # before another part of the process takes an unused descriptor
        if not self._is_start_scheduled:
            self._start_batch()

    def _accept(self) -> bool:
        """Try to accept a connection. Returns whether the batch may go on."""
        try:
            sock, _ = self._socket.accept()
        except BlockingIOError:
            return False
        except ConnectionError:  # the client has left already
            return True
        except OSError as error:
            return self._recover(error)
        self._queue[sock] = self._new_connection()
        if self._urgent:
            self._unseen[sock] = None
        return True

    def _recover(self, error: OSError) -> bool:
        """Handle a failure of `accept`. Returns whether another attempt can succeed at once."""
        if error.errno in _NO_DESCRIPTOR:
            self._capacity.descriptors_exhausted(self._loop.time())
            if self._placeholders:
                self._placeholders.pop().close()
                self._missing_placeholders += 1
                return True
        elif error.errno != self._last_errno:  # it may fail again at each tick
            self._last_errno = error.errno
            _log.warning("listener.accept_failed", extra={"reason": str(error)})
        self._pause()  # the socket stays readable, so the loop would spin
        return False

    def _open_placeholders(self) -> None:
        while self._missing_placeholders:
            try:
                self._placeholders.append(socket.socket())
            except OSError:
                self._schedule_tick()
                return
            self._missing_placeholders -= 1

    def _pause(self) -> None:
        """Leave new connections in the backlog, until a connection ends or the next tick."""
        self._is_paused = True
        self._was_crowded = True
        self._loop.remove_reader(self._socket.fileno())
        self._schedule_tick()

    def _resume(self) -> None:
        if self._is_paused and not self.is_closed:
            self._is_paused = False
            self._loop.add_reader(self._socket.fileno(), self._accept_batch)

    # --- starting

    def _start_batch(self) -> None:
        starts = len(self._queue)
        self._is_start_scheduled = starts > MAX_STARTS
        if self._is_start_scheduled:
            starts = self._plan_starts()
        for _ in range(min(starts, len(self._queue))):
            sock, connection = self._queue.popitem(last=False)
            self._unseen.pop(sock, None)
            task = self._spawn(self._start(sock, connection), name="listener.start")
            task.add_done_callback(partial(_close_if_cancelled, sock))

    def _plan_starts(self) -> int:
        """Order a long queue, schedule the next batch, and return the size of this one."""
        # TLS hides a probe, and a command looks like any client. But they mostly come after the crowd, so the newest goes ahead.
        self._queue.move_to_end(next(reversed(self._queue)), last=False)
        unseen_before = len(self._unseen)
        self._advance_urgent()
        is_searching = self._is_backlog_long or unseen_before - len(self._unseen) > MAX_ACCEPTS // 2
        self._is_backlog_long = False
        if is_searching:
            # A probe may be further behind. Short turns find it sooner, and keep the backlog from overflowing.
            self._loop.call_soon(self._start_batch)
            return _MIN_STARTS
        if self.turns.strangers.waiting_count > MAX_WAITING_STRANGERS:
            self._loop.call_later(_WAITING_PAUSE_S, self._start_batch)
            return _MIN_STARTS
        self._loop.call_soon(self._start_batch)
        return MAX_STARTS

    def _advance_urgent(self) -> None:
        """Peek at the input of some queued connections, and move the urgent ones to the front."""
        for _ in range(min(MAX_ACCEPTS, len(self._unseen))):
            sock, _ = self._unseen.popitem(last=False)
            try:
                sock.setblocking(False)
                is_urgent = sock.recv(self._peek_bytes, socket.MSG_PEEK).startswith(self._urgent)
            except BlockingIOError:
                self._unseen[sock] = None
            except OSError:  # it was reset
                sock.close()
                self.release(self._queue.pop(sock))
            else:
                if is_urgent:
                    self._queue.move_to_end(sock, last=False)

    async def _start(self, sock: socket.socket, connection: Accepted) -> None:
        try:
            await self._loop.connect_accepted_socket(lambda: connection, sock)
        except OSError:  # it was reset just now
            sock.close()
            self.release(connection)

    # --- time

    def _schedule_tick(self) -> None:
        if self._timer is None:
            self._timer = self._loop.call_later(_TICK_S, self._tick)

    def _tick(self) -> None:
        self._timer = None
        if self.is_closed:
            return  # the transport drains or stops, and so closes the connections itself
        deadline_s = CROWDED_SPARE_S if self._was_crowded else SPARE_S
        self._was_crowded = False
        for connection in list(self._spares):
            connection.tick(deadline_s)
        if self._spares:
            self._schedule_tick()
        self._open_placeholders()
        self._resume()


def _close_if_cancelled(sock: socket.socket, task: asyncio.Task[None]) -> None:
    """Close the socket of a task that the gateway's end has cancelled, perhaps before its first step."""
    if task.cancelled():
        sock.close()
