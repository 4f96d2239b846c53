"""Local sockets on Windows, where Python has no Unix sockets. `posix` documents the functions.

The socket is a TCP port on loopback. Its path is a private file with that port and two secrets, which are new for each bind.
The client sends the first secret, which proves that it can read the file. The server answers with the second, and only then
does the client speak. Any other connection is closed without a byte.

The listener keeps the file open against writers. So a stale file is known without a connection, and no client dials the port of
a dead node, which any program may have by now.
"""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import _winapi
import asyncio
import errno
import secrets
import socket
import struct
import weakref
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Self

from majula.system import files
from majula.system.files.windows import open_handle

PROOF_S = 5.0
"""How long a connection has to send its secret."""
MAX_UNPROVEN = 128
"""The limit of connections that have not yet sent their secret.

Further ones wait in the backlog, until the oldest has had `_GRACE_S`.
"""

_GRACE_S = 0.5
_ACCEPT_AGAIN_S = 0.1
_LOOPBACK = "127.0.0.1"
_SECRET_BYTES = 32
_MARK = b"majula local socket 1\n"
_CONTENT = struct.Struct(f"!{len(_MARK)}sH{_SECRET_BYTES}s{_SECRET_BYTES}s")

_SHARE_READ = 1
_SHARE_DELETE = 4
_SHARING_VIOLATION = 32


class _Content(NamedTuple):
    port: int
    of_client: bytes
    of_server: bytes

    def __repr__(self) -> str:
        return f"_Content(port={self.port})"


class _HeldFile:
    """Keeps the file open, until the listening socket and all its copies are closed."""

    def __init__(self, path: Path, content: _Content) -> None:
        self.content = content
        handle = open_handle(path, _winapi.GENERIC_READ, shared=_SHARE_READ | _SHARE_DELETE)
        self.close = weakref.finalize(self, _winapi.CloseHandle, handle)


class _Listening(socket.socket):
    """A listening socket that carries its secrets to its copies."""

    file: _HeldFile | None = None

    def dup(self) -> Self:
        copy = super().dup()
        copy.file = self.file
        return copy

    def close(self) -> None:
        self.file = None  # first, so that the port is ours for as long as the file says so
        super().close()


def bind_local(path: str | Path, backlog: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    bound = _Listening(socket.AF_INET, kind)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_EXCLUSIVEADDRUSE, 1)
        bound.bind((_LOOPBACK, 0))
        bound.listen(backlog)
        bound.setblocking(False)
        content = _Content(bound.getsockname()[1], secrets.token_bytes(_SECRET_BYTES), secrets.token_bytes(_SECRET_BYTES))
        bound.file = _publish(Path(path), content)
    except OSError:
        bound.close()
        raise
    return bound


def _publish(path: Path, content: _Content) -> _HeldFile:
    """Write the file of a socket. It appears whole and held, or not at all."""
    draft = path.with_name(f".{secrets.token_hex(4)}.new")
    try:
        with open(draft, "xb", opener=files.open_private) as file:
            file.write(_CONTENT.pack(_MARK, *content))
        held = _HeldFile(draft, content)
        try:
            files.rename_new(draft, path)
        except FileExistsError:
            held.close()
            raise OSError(errno.EADDRINUSE, "Address already in use") from None
        return held
    finally:
        files.remove(draft)


class _Gate:
    """Accepts connections, and passes on those that send the secret."""

    def __init__(self, loop: asyncio.AbstractEventLoop, make: Callable[[], asyncio.BaseProtocol], bound: socket.socket) -> None:
        assert isinstance(bound, _Listening) and bound.file is not None, "an open socket of bind_local, or its dup()"
        self._loop = loop
        self._make = make
        self._bound = bound
        self._content = bound.file.content
        self._unproven: dict[asyncio.Task[bool], float] = {}  # with the times of their accepts, oldest first
        self._accepting = loop.create_task(self._accept(bound))
        self._accepting.add_done_callback(lambda _: bound.close())

    def close(self) -> None:
        self._bound.file = None  # at once; the socket is closed when the loop has let go of it
        for task in (self._accepting, *self._unproven):
            task.cancel()

    async def _accept(self, bound: socket.socket) -> None:
        while True:
            if len(self._unproven) >= MAX_UNPROVEN:
                await self._make_room()
            try:
                connection, _ = await self._loop.sock_accept(bound)
            except OSError:  # the client has gone, or the system has no socket left
                await asyncio.sleep(_ACCEPT_AGAIN_S)
                continue
            self._begin(connection)
            self._accept_waiting(bound)

    def _accept_waiting(self, bound: socket.socket) -> None:
        """Accept the connections in the backlog. `sock_accept` would take a turn of the loop for each."""
        with suppress(OSError):  # there is none left, or `sock_accept` meets the error again
            while len(self._unproven) < MAX_UNPROVEN:
                connection, _ = bound.accept()
                connection.setblocking(False)
                self._begin(connection)

    async def _make_room(self) -> None:
        oldest, accepted_at = next(iter(self._unproven.items()))
        left_s = max(0.0, accepted_at + _GRACE_S - self._loop.time())
        ended, _ = await asyncio.wait(self._unproven, timeout=left_s, return_when=asyncio.FIRST_COMPLETED)
        if not ended:
            oldest.cancel()
            await asyncio.wait([oldest])

    def _begin(self, connection: socket.socket) -> None:
        def ended(task: asyncio.Task[bool]) -> None:
            del self._unproven[task]
            if task.cancelled() or not task.result():
                connection.close()

        task = self._loop.create_task(self._admit(connection))
        self._unproven[task] = self._loop.time()
        task.add_done_callback(ended)

    async def _admit(self, connection: socket.socket) -> bool:
        """Check the secret of a connection. Returns whether a transport has taken the connection over."""
        with suppress(OSError):  # it has gone, or its time is over
            async with asyncio.timeout(PROOF_S):
                if not secrets.compare_digest(await _receive_secret(self._loop, connection), self._content.of_client):
                    return False
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.sendall(self._content.of_server)  # its buffer is empty
            await self._loop.connect_accepted_socket(self._make, connection)
            return True
        return False


async def serve_local(
    loop: asyncio.AbstractEventLoop, make: Callable[[], asyncio.BaseProtocol], bound: socket.socket, backlog: int
) -> _Gate:
    return _Gate(loop, make, bound)


def connect_local(path: str | Path, timeout_s: float) -> socket.socket:
    content, _ = _read_live(Path(path))
    connection = _new_client()
    try:
        connection.settimeout(timeout_s)
        connection.connect((_LOOPBACK, content.port))
        connection.sendall(content.of_client)
        answer = b""
        while len(answer) < _SECRET_BYTES and (more := connection.recv(_SECRET_BYTES - len(answer))):
            answer += more
        _check_server(answer, content)
    except OSError:
        connection.close()
        raise
    return connection


async def open_local(loop: asyncio.AbstractEventLoop, protocol: asyncio.BaseProtocol, path: str) -> tuple[asyncio.Transport, int]:
    content, owner = _read_live(Path(path))  # a hundred bytes; connecting to a Unix socket waits for the file system too
    connection = _new_client()
    try:
        connection.setblocking(False)
        await loop.sock_connect(connection, (_LOOPBACK, content.port))
        await loop.sock_sendall(connection, content.of_client)
        _check_server(await _receive_secret(loop, connection), content)
        transport, _ = await loop.create_connection(lambda: protocol, sock=connection)
    except BaseException:
        connection.close()
        raise
    return transport, owner


def _new_client() -> socket.socket:
    connection = socket.socket(socket.AF_INET)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


async def _receive_secret(loop: asyncio.AbstractEventLoop, connection: socket.socket) -> bytes:
    """The secret that the peer sends. It is shorter if the connection ends."""
    received = b""
    while len(received) < _SECRET_BYTES and (more := await loop.sock_recv(connection, _SECRET_BYTES - len(received))):
        received += more
    return received


def _check_server(answer: bytes, content: _Content) -> None:
    if not secrets.compare_digest(answer, content.of_server):
        raise ConnectionRefusedError(errno.ECONNREFUSED, "the program at the socket's port has not proven that it is the node")


def peer_uid(connection: socket.socket) -> int:
    # Only this user and administrators can read the secret that the peer has sent.
    return files.user_id()


def uid_of(name: str) -> int:
    """Raise KeyError: the local sockets of other users cannot be reached."""
    raise KeyError(name)


def is_local_socket(path: Path) -> bool:
    try:
        return _read(path) is not None
    except OSError:
        return False


def is_listening(path: Path) -> bool:
    try:
        _read_live(path)
    except OSError:
        return False
    return True


def remove_stale(path: str | Path) -> None:
    if is_local_socket(Path(path)) and not _is_held(Path(path)):
        files.remove(Path(path))


def _read_live(path: Path) -> tuple[_Content, int]:
    found = _read(path)
    if found is None or not _is_held(path):
        raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
    return found


def _read(path: Path) -> tuple[_Content, int] | None:
    """The content and the owner, from one opening, so that nobody can exchange the file in between. None: it is another file."""
    with open(files.open_to_read(path), "rb") as file:
        data = file.read(_CONTENT.size + 1)
        if len(data) != _CONTENT.size or not data.startswith(_MARK):
            return None
        return _Content(*_CONTENT.unpack(data)[1:]), files.owner_of(file.fileno())


def _is_held(path: Path) -> bool:
    try:
        _winapi.CloseHandle(open_handle(path, _winapi.GENERIC_WRITE))
    except PermissionError as error:
        if error.winerror == _SHARING_VIOLATION:
            return True
        raise
    return False
