"""Pass listening sockets to the actors that serve them. `majula.actorsystem.forked.passed_sockets` is the actor's side."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec

from majula.actorsystem.forked.passed_sockets import NAME, PACKET_BYTES
from majula.actorsystem.sockets import answer_to
from majula.runner.listeners import BACKLOG
from majula.system.sockets import bind_local, peer_uid

# 32 simultaneous requests; each ends after its one packet.
_MAX_CONNECTIONS = 32
_TIMEOUT_S = 5.0

_obstacles = msgspec.msgpack.Decoder(dict[str, str])


class SocketPassing:
    """Serves `<run_dir>/sockets.sock` on the running loop until it is closed.

    Args:
        run_dir: private to this user; the uid of each peer is checked too.
        sockets: all listening sockets, by name.
        prepare: opens and closes sockets by the obstacles of a request. Returns why the closed ones are closed, by name.
    """

    def __init__(
        self,
        run_dir: Path,
        sockets: Mapping[str, socket.socket],
        *,
        prepare: Callable[[Mapping[str, str]], Mapping[str, str]] = lambda obstacles: {},
    ) -> None:
        self._prepare = prepare
        self._sockets = sockets
        self._path = run_dir / NAME
        self._path.unlink(missing_ok=True)
        self._listening = bind_local(self._path, BACKLOG, socket.SOCK_SEQPACKET)
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[socket.socket, asyncio.TimerHandle] = {}
        self._loop.add_reader(self._listening.fileno(), self._on_connection)
        self.refused = 0

    def close(self) -> None:
        self._loop.remove_reader(self._listening.fileno())
        self._listening.close()
        self._path.unlink(missing_ok=True)
        for connection in list(self._waiting):
            self._end(connection)

    def _on_connection(self) -> None:
        try:
            connection, _address = self._listening.accept()
        except BlockingIOError:
            return  # the peer has closed it already
        connection.setblocking(False)
        if peer_uid(connection) != os.geteuid() or len(self._waiting) >= _MAX_CONNECTIONS:
            self.refused += 1
            connection.close()
            return
        self._waiting[connection] = self._loop.call_later(_TIMEOUT_S, self._end, connection)
        self._loop.add_reader(connection.fileno(), self._on_request, connection)

    def _on_request(self, connection: socket.socket) -> None:
        """Answer the one packet of a connection. An invalid one only ends the connection."""
        try:
            answer, opened = answer_to(_obstacles.decode(connection.recv(PACKET_BYTES)), self._sockets, self._prepare)
            if answer.refusal:
                self.refused += 1
            socket.send_fds(connection, [msgspec.msgpack.encode(answer)], [one.fileno() for one in opened])
        except OSError, msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            self.refused += 1
        self._end(connection)

    def _end(self, connection: socket.socket) -> None:
        self._waiting.pop(connection).cancel()
        self._loop.remove_reader(connection.fileno())
        connection.close()
