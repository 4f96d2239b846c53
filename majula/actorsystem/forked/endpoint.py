"""All connections of one process, shared by its actors.

The endpoint listens under the name of the process, and connects to a peer at the first message to it. `send_message` and
`send_frames` queue a frame, and a flush at the end of the loop turn writes it. A short batch is written at once if nothing waits:
its sender has collected already. `_readable` reads, decodes and calls the mailbox, without a task, queue or lock in between.
"""

from __future__ import annotations

import asyncio
import logging
import os
import socket
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from majula.actorsystem import frames as wire
from majula.actorsystem.address import checked_name, split
from majula.actorsystem.forked.connection import Connection
from majula.actorsystem.frames import FRAMES, HEADER, HELLO, MESSAGE, PLAIN, RETURNED, ActorFrameReader, FrameError
from majula.actorsystem.inspector import size_of
from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.actorsystem.outbox import CHUNK_BYTES
from majula.actorsystem.rundir import socket_path
from majula.messages.base import Address, Message, decode, encode
from majula.system.process import untouched_memory
from majula.system.sockets import peer_uid

_log = logging.getLogger(__name__)

_AFTER_LENGTH: Final = HEADER.size - 4
_SHORT_BYTES: Final = 16 * 1024
_ROUTES_LIMIT: Final = 4096
"""Size of the cache from address to connection; it is cleared when full. Each `ActorClient.ask` has its own address, so there are
many."""
_CONNECTIONS_LIMIT: Final = 4096
_REFUSED_LIMIT: Final = 1024
_ACCEPTS_A_TURN: Final = 64
_REDIAL_S: Final = 0.02
_ACCEPT_AGAIN_S: Final = 0.2
_ERRORS_LOGGED: Final = 20
"""Log lines about invalid connections in the life of a process; further ones are only counted."""


class TrackedFrame(bytes):
    """A frame whose sender waits for the result. settle: called with True if the kernel has the frame, False if the peer is
    gone."""

    settle: Callable[[bool], None]


class Endpoint(LocalEndpoint):
    """The connections of this process to the others in its run directory.

    Args:
        run_dir, name: the folder and file name of its socket.
        listener: this socket. The parent binds it before the fork, so that the first message cannot come too early.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, run_dir: str, name: str, listener: socket.socket) -> None:
        super().__init__(loop, run_dir, name)
        self.on_plain: Callable[[memoryview, int, Address], None] | None = None
        """Called with each pickled message, the local id of its target, and its sender."""
        self.rejected = 0
        self._listener = listener
        self._scratch = memoryview(untouched_memory(wire.SCRATCH_BYTES))
        self._connections: set[Connection] = set()
        self._peers: dict[str, Connection] = {}  # the connection for sending, by peer
        self._routes: dict[Address, tuple[Connection | None, int]] = {}
        self._dirty: list[Connection] = []
        self._flush_scheduled = False
        self._redials: dict[Connection, asyncio.TimerHandle] = {}
        self._idle_waiters: list[asyncio.Future[None]] = []
        self._accept_again: asyncio.TimerHandle | None = None
        self._listen()

    def _listen(self) -> None:
        self.loop.add_reader(self._listener.fileno(), self._accept)

    # --- sending

    def send_message(self, target: Address, source: int, message: Message) -> bool:
        """Queue a message. False: not queued. Then `returned` follows, unless the outbox was full and the message is
        droppable."""
        if self.taps:
            self._tap(source, target, type(message).__name__, size_of(message))
        route = self._routes.get(target) or self._find_route(target)
        if route is None:
            self.loop.call_soon(self._give_back, source, message, target)
            return False
        connection, local = route
        if connection is None:
            if self.local.send(local, source, message, self._is_gathering):
                return True
        else:
            payload = encode(message)
            outbox = connection.outbox
            if outbox.try_put_control(HEADER.pack(len(payload) + _AFTER_LENGTH, MESSAGE, local, source) + payload):
                if not connection.dirty:
                    self._touch(connection)
                elif outbox.pending_bytes > CHUNK_BYTES and not connection.blocked:
                    connection.flush()  # many messages in one turn: let the peer begin
                return True
            self._refuse(connection, source, target)
        if not message.droppable:
            self.loop.call_soon(self._give_back, source, message, target)
        return False

    def send_frames(self, target: Address, source: int, payload: bytes | Sequence[bytes | memoryview]) -> bool:
        """Queue an opaque batch. False: not queued, because the target is gone or its outbox is full."""
        if self.taps:
            self._tap(source, target, "batch of frames", len(payload) if isinstance(payload, bytes) else sum(map(len, payload)))
        route = self._routes.get(target) or self._find_route(target)
        if route is None:
            return False
        connection, local = route
        if connection is None:
            batch = payload if isinstance(payload, bytes) else b"".join(payload)
            return self.local.send(local, source, batch, self._is_gathering)
        if isinstance(payload, bytes):
            frame = HEADER.pack(len(payload) + _AFTER_LENGTH, FRAMES, local, source) + payload
        else:
            size = sum(map(len, payload))
            frame = b"".join((HEADER.pack(size + _AFTER_LENGTH, FRAMES, local, source), *payload))
        if len(frame) <= _SHORT_BYTES and connection.try_write(frame):
            return True
        outbox = connection.outbox
        if outbox.try_put_data(frame):
            if not connection.dirty:
                self._touch(connection)
            elif outbox.pending_bytes > CHUNK_BYTES and not connection.blocked:
                connection.flush()
            return True
        self._refuse(connection, source, target)
        return False

    def send_tracked(self, target: Address, kind: int, payload: bytes, settle: Callable[[bool], None]) -> None:
        """Queue a PLAIN or a MESSAGE for Thespian. `settle` is called with the result later, never from within this call."""
        route = self._find_route(target)
        if route is None:
            self.loop.call_soon(settle, False)
            return
        connection, local = route
        assert connection is not None, "UnixTransport delivers messages to its own process itself"
        frame = TrackedFrame(wire.encode(kind, local, 0, payload))
        frame.settle = settle
        connection.outbox.watch = True
        if not connection.outbox.try_put_control(frame):
            self.loop.call_soon(settle, False)
        elif not connection.dirty:
            self._touch(connection)

    def pending_bytes(self, target: Address) -> int:
        """Queued bytes for the process of `target`."""
        route = self._routes.get(target)
        connection = route[0] if route else self._peers.get(split(target)[0])
        return connection.outbox.pending_bytes if connection is not None else 0

    def is_gone(self, target: Address) -> bool:
        """Whether `target` is known to have ended."""
        route = self._find_route(target)
        return route is None or (route[0] is None and route[1] not in self.mailboxes)

    def queues(self) -> dict[str, int]:
        """Queued bytes by peer, without empty queues."""
        return {c.peer: c.outbox.pending_bytes for c in self._connections if c.outbox.pending_bytes}

    def lanes(self) -> list[tuple[str, str, int, int, int]]:
        """Peer, lane, bytes, frames and limit of each queue."""
        return [(c.peer, *lane) for c in self._connections if c.peer for lane in c.outbox.lanes()]

    def _find_route(self, target: Address) -> tuple[Connection | None, int] | None:
        name, local = split(target)
        connection = None
        if name != self.name:
            connection = self._peers.get(name) or self._dial(name)
            if connection is None:
                return None
        if len(self._routes) >= _ROUTES_LIMIT:
            self._routes.clear()
        self._routes[target] = (connection, local)
        return connection, local

    def _dial(self, name: str) -> Connection | None:
        connection = Connection(self.loop, name, ActorFrameReader(self._scratch), self._write_failed, self._written)
        try:
            connected = connection.dial(self.run_dir)
        except OSError:
            return None
        connection.outbox.try_put_control(wire.encode(HELLO, 0, 0, self.name.encode()))
        self._touch(connection)
        self._peers[name] = connection
        self._connections.add(connection)
        if connected:
            self._watch(connection)
        else:
            self._redials[connection] = self.loop.call_later(_REDIAL_S, self._redial, connection)
        return connection

    def _redial(self, connection: Connection) -> None:
        del self._redials[connection]
        try:
            connected = connection.dial(self.run_dir)
        except OSError:
            self._lost(connection)
            return
        if connected:
            self._watch(connection)
            connection.flush()
        else:
            self._redials[connection] = self.loop.call_later(_REDIAL_S, self._redial, connection)

    def _watch(self, connection: Connection) -> None:
        assert connection.sock is not None
        self.loop.add_reader(connection.sock.fileno(), self._readable, connection)

    def _refuse(self, connection: Connection, source: int, target: Address) -> None:
        if len(connection.refused) < _REFUSED_LIMIT:
            connection.refused.add((source, target))

    # --- writing

    def _touch(self, connection: Connection) -> None:
        connection.dirty = True
        self._dirty.append(connection)
        if not self._flush_scheduled and not self._is_gathering:
            self._flush_scheduled = True
            self.loop.call_soon(self._flush)

    def flush(self) -> None:
        if self._dirty:
            self._flush()

    def _end_gathering(self, running: int | None = None) -> None:
        try:
            if self._dirty:
                self._flush()  # first, so that other processes can begin
            if self.local.items:
                self.local.deliver(running)
        finally:
            self._is_gathering = False
            if self._dirty:
                self._flush()

    def _flush(self) -> None:
        self._flush_scheduled = False
        while self._dirty:
            dirty = self._dirty
            self._dirty = []
            for connection in dirty:
                connection.flush()
        if self._idle_waiters and not self.busy():
            for waiter in self._idle_waiters:
                if not waiter.done():
                    waiter.set_result(None)
            self._idle_waiters.clear()

    def _written(self, connection: Connection, frames: Sequence[bytes]) -> None:
        for frame in frames:
            if type(frame) is TrackedFrame:
                frame.settle(True)
        if connection.refused and connection.outbox.writable_again():
            refused = connection.refused
            connection.refused = set()
            self._tell_writable(refused)
        if self._idle_waiters and not connection.outbox.pending_bytes:
            self.loop.call_soon(self._flush)

    def _write_failed(self, connection: Connection) -> None:
        """The peer is gone, but its last messages may be unread. They are read in a later turn: this may be within a read."""

        def finish() -> None:
            while self._readable(connection):
                continue
            self._lost(connection)

        self.loop.call_soon(finish)

    def _tell_writable(self, refused: set[tuple[int, Address]]) -> None:
        for source, target in refused:
            mailbox = self.mailboxes.get(source)
            if mailbox is not None:
                self.loop.call_soon(mailbox.writable, target)

    def busy(self) -> bool:
        """Whether bytes are queued."""
        return any(connection.outbox.pending_bytes for connection in self._connections)

    async def flushed(self, timeout_s: float) -> bool:
        """Wait until all queued bytes are written. False: timeout."""
        if self._dirty and not self._flush_scheduled:
            self._flush()
        if not self.busy():
            return True
        waiter = self.loop.create_future()
        self._idle_waiters.append(waiter)
        try:
            async with asyncio.timeout(timeout_s):
                await waiter
        except TimeoutError:
            return False
        return True

    # --- reading

    def _accept(self) -> None:
        for _ in range(_ACCEPTS_A_TURN):
            try:
                sock, _ = self._listener.accept()
            except BlockingIOError, InterruptedError:
                return
            except OSError as error:  # no descriptors left: the listener stays readable, so try again later
                self._complain("cannot accept: %s", error)
                self.loop.remove_reader(self._listener.fileno())
                self._accept_again = self.loop.call_later(_ACCEPT_AGAIN_S, self._listen)
                return
            sock.setblocking(False)
            user = peer_uid(sock)
            if user != os.geteuid() or len(self._connections) >= _CONNECTIONS_LIMIT:
                self._complain("connection of user %s refused, %d are open", user, len(self._connections))
                sock.close()
                continue
            reader = ActorFrameReader(self._scratch, wire.HELLO_BYTES_LIMIT)
            connection = Connection(self.loop, "", reader, self._write_failed, self._written)
            connection.attach(sock)
            self._connections.add(connection)
            self._watch(connection)

    def _readable(self, connection: Connection) -> bool:
        """Read once, and deliver complete frames. False: there was nothing to read."""
        if self.stopped or connection.sock is None:
            return False
        reader = connection.reader
        try:
            count = connection.sock.recv_into(reader.buffer())
        except BlockingIOError, InterruptedError:
            return False
        except OSError:
            count = 0
        if not count:
            self._lost(connection)
            return False
        self._is_gathering = True
        try:
            peer = connection.peer
            mailboxes = self.mailboxes
            for kind, target, source, payload in reader.frames(count):
                if kind == MESSAGE and peer:
                    message = decode(payload)
                    mailbox = mailboxes.get(target)
                    if mailbox is not None:
                        mailbox.receive(message, f"{peer}#{source}" if source else peer)
                    else:
                        self._return(connection, target, source, payload)
                elif kind == FRAMES and peer:
                    mailbox = mailboxes.get(target)
                    if mailbox is not None:
                        mailbox.receive_frames(bytes(payload), f"{peer}#{source}" if source else peer)
                    else:
                        self.batches_lost += 1
                elif kind == HELLO and not peer:
                    peer = connection.peer = checked_name(payload)
                    reader.limit_bytes = wire.FRAME_BYTES_LIMIT
                    self._peers.setdefault(peer, connection)
                elif kind == PLAIN and peer and self.on_plain is not None:
                    self.on_plain(payload, target, f"{peer}#{source}" if source else peer)
                elif kind == RETURNED and peer:
                    self._give_back(target, decode(payload), f"{peer}#{source}" if source else peer)
                else:
                    raise FrameError(f"unexpected frame of kind {kind}")
                if self.stopped:
                    break
        except (FrameError, msgspec.MsgspecError, RecursionError) as error:
            self._complain("connection of %s closed: %s", connection.peer or "an unnamed peer", error)
            self._lost(connection)
        finally:
            self._end_gathering()
        return True

    def drain_incoming(self, peer: str) -> None:
        """Read the rest of the connections of an ended process, so that its last messages come before the report of its end."""
        self._accept()  # it may have connected just before its end
        for connection in [c for c in self._connections if not c.peer]:
            self._readable(connection)
        for connection in [c for c in self._connections if c.peer == peer]:
            while self._readable(connection):
                continue

    def _return(self, connection: Connection, target: int, source: int, payload: memoryview) -> None:
        # If the outbox is full, the message is lost: otherwise the queue to a peer that does not read would be unbounded.
        if connection.outbox.try_put_control(wire.encode(RETURNED, source, target, bytes(payload))) and not connection.dirty:
            self._touch(connection)

    def _lost(self, connection: Connection) -> None:
        """Close a connection whose peer is gone or sent invalid data. Unsent messages go back to their senders."""
        if connection.closed:
            return
        connection.close()
        self._connections.discard(connection)
        redial = self._redials.pop(connection, None)
        if redial is not None:
            redial.cancel()
        peer = connection.peer
        if self._peers.get(peer) is connection:
            del self._peers[peer]
            other = next((c for c in self._connections if c.peer == peer), None)
            if other is not None:
                self._peers[peer] = other
        for target in [target for target, route in self._routes.items() if route[0] is connection]:
            del self._routes[target]
        for frame in connection.outbox.unsent():
            kind, target_id, source, payload = wire.parse(frame)
            if isinstance(frame, TrackedFrame):
                self.loop.call_soon(frame.settle, False)
            elif kind == MESSAGE:
                address = f"{peer}#{target_id}" if target_id else peer
                self.loop.call_soon(self._give_back, source, decode(payload), address)
            elif kind == FRAMES:
                self.batches_lost += 1
        self._tell_writable(connection.refused)
        if self._idle_waiters:
            self.loop.call_soon(self._flush)

    def _complain(self, text: str, *values: object) -> None:
        self.rejected += 1
        if self.rejected <= _ERRORS_LOGGED:
            _log.warning("%s: " + text, self.name, *values)

    def close(self) -> None:
        """Close all sockets and remove the socket file. Await `flushed` before, because this writes nothing."""
        self.stopped = True
        if self._accept_again is not None:
            self._accept_again.cancel()
        for redial in self._redials.values():
            redial.cancel()
        self._redials.clear()
        for connection in list(self._connections):
            connection.close()
        self._connections.clear()
        self._peers.clear()
        self._routes.clear()
        self.loop.remove_reader(self._listener.fileno())
        self._listener.close()
        try:
            os.unlink(socket_path(self.run_dir, self.name))
        except FileNotFoundError:
            return  # the end of the node has removed all socket files
