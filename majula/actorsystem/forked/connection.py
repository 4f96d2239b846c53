"""One Unix stream socket between two processes, with its reader and its outbox."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable, Sequence
from typing import Final

from majula.actorsystem.frames import ActorFrameReader
from majula.actorsystem.outbox import Outbox
from majula.actorsystem.rundir import socket_path
from majula.system.sockets import peer_uid

_SEND_BUFFER_BYTES: Final = 1024 * 1024
"""The size of a socket's send buffer.

With the kernel's default of 208 KiB, a message of 5 MB wakes both sides 25 times. If the peer dies, up to this much is lost
unnoticed.
"""

_WRITE_TURN_BYTES: Final = 4 * 1024 * 1024
"""The bytes after which other connections have their turn: a fast reader could keep the writer in its loop for ever."""

_BACKLOG: Final = 1024


def listen(run_dir: str, name: str) -> socket.socket:
    """The listening socket of the actor `name`, mode 0600.

    Raises:
        OSError: the name is taken, or the directory cannot be written.
        RunDirError: the path is too long.
    """
    path = socket_path(run_dir, name)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    try:
        listener.bind(path)
        os.chmod(path, 0o600)
        listener.listen(_BACKLOG)
    except BaseException:
        listener.close()
        raise
    return listener


class Connection:
    """A connected socket, or one that is not yet connected because the peer's backlog was full.

    Args:
        peer: its name; empty until its HELLO arrives.
        on_failed: called once, when a write fails.
        on_written: called after each write, with the completely written frames if the outbox watches.
    """

    __slots__ = (
        "_loop",
        "_on_failed",
        "_on_written",
        "blocked",
        "closed",
        "dirty",
        "outbox",
        "peer",
        "reader",
        "refused",
        "sock",
    )

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        peer: str,
        reader: ActorFrameReader,
        on_failed: Callable[[Connection], None],
        on_written: Callable[[Connection, Sequence[bytes]], None],
    ) -> None:
        self._loop = loop
        self._on_failed = on_failed
        self._on_written = on_written
        self.peer = peer
        self.reader = reader
        self.outbox = Outbox()
        self.sock: socket.socket | None = None
        self.dirty = False  # a flush is due or under way; if it is neither dirty nor blocked, its outbox is empty
        self.blocked = True  # cannot write now: not connected yet, or the kernel's buffer is full
        self.closed = False
        self.refused: set[tuple[int, str]] = set()  # senders that found the outbox full: local id, target

    def dial(self, run_dir: str) -> bool:
        """Connect. False: the peer's backlog is full, try again.

        Raises:
            OSError: the peer has ended for good, since names are not reused.
        """
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
        try:
            sock.connect(socket_path(run_dir, self.peer))
            if peer_uid(sock) != os.geteuid():
                raise PermissionError(f"{self.peer}: listened on by user {peer_uid(sock)}")
        except BlockingIOError:
            sock.close()
            return False
        except BaseException:
            sock.close()
            raise
        self.attach(sock)
        return True

    def attach(self, sock: socket.socket) -> None:
        """Use a connected socket."""
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
        self.sock = sock
        self.blocked = False

    def try_write(self, frame: bytes) -> bool:
        """Write a data frame past the outbox, if that is empty. False: nothing was written."""
        if self.dirty or self.blocked or self.sock is None:
            return False
        try:
            count = self.sock.send(frame)
        except OSError:
            return False  # `flush` meets the same error, and deals with it
        if count < len(frame):
            self.outbox.put_begun(frame, count)
            self.flush()
        return True

    def flush(self) -> None:
        """Write as much as the kernel accepts. The rest follows when the socket is writable again."""
        self.dirty = True
        self._write_outbox()
        self.dirty = False

    def _write_outbox(self) -> None:
        sock = self.sock
        outbox = self.outbox
        if sock is None or self.blocked:
            return
        turn_bytes = 0
        while chunk := outbox.next_chunk():
            try:
                count = sock.send(chunk)
            except BlockingIOError, InterruptedError:
                count = 0
            except OSError:
                self.blocked = True
                self._on_failed(self)
                return
            if count:
                turn_bytes += count
                self._on_written(self, outbox.wrote(count))
            if self.closed:  # `on_written` may have closed the connection
                return
            if count < len(chunk) or turn_bytes >= _WRITE_TURN_BYTES:
                self.blocked = True
                self._loop.add_writer(sock.fileno(), self._writable)
                return

    def _writable(self) -> None:
        if self.sock is None:
            return
        self._loop.remove_writer(self.sock.fileno())
        self.blocked = False
        self.flush()

    def close(self) -> None:
        """Close the socket. The outbox keeps its unsent frames for the endpoint."""
        self.closed = True
        self.blocked = True
        sock = self.sock
        self.sock = None
        if sock is not None:
            self._loop.remove_reader(sock.fileno())
            self._loop.remove_writer(sock.fileno())
            sock.close()
