"""Sockets on Linux and macOS."""

from __future__ import annotations

import sys

assert sys.platform != "win32"

import os
import pwd
import socket
import stat
import struct
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    import asyncio  # a command that asks the control socket needs none of it

RESET_DELAY_S: Final[float] = 0.0
"""How long a reset has to wait after `unacknowledged_bytes` are 0, so that it destroys nothing."""

_PROBE_S = 1.0
_SO_NP_EXTENSIONS = 0x1083  # of macOS
_SONPX_SETOPTSHUT = struct.pack("II", 1, 1)  # the flag and its mask


def allow_late_options(connection: Any) -> None:
    """Let `setsockopt` work after the connection was reset, or has ended in both directions. Else macOS raises EINVAL then.

    Event loops and aiohttp set options too, so call it before they get the socket. Connections inherit it from their listener,
    and those of `bind_local` and `bind_port` have it.
    """
    if sys.platform == "darwin":
        with suppress(OSError):  # it has ended already
            connection.setsockopt(socket.SOL_SOCKET, _SO_NP_EXTENSIONS, _SONPX_SETOPTSHUT)


def bind_local(path: str | Path, backlog: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    """A listening local socket, non-blocking, to which only this user can connect. Its file stays when it is closed.

    Raises:
        OSError: the path is in use or cannot be written.
    """
    bound = socket.socket(socket.AF_UNIX, kind)
    try:
        # Not by umask, which is that of all threads. Linux gives the file the mode of the socket; macOS refuses this call.
        with suppress(OSError):
            os.fchmod(bound.fileno(), 0o600)
        bound.bind(str(path))
        if stat.S_IMODE(os.lstat(path).st_mode) != 0o600:  # nobody can connect before `listen`
            os.chmod(path, 0o600, follow_symlinks=os.chmod not in os.supports_follow_symlinks)
        allow_late_options(bound)
        bound.listen(backlog)
        bound.setblocking(False)
    except OSError:
        bound.close()
        raise
    return bound


async def serve_local(
    loop: asyncio.AbstractEventLoop, make: Callable[[], asyncio.BaseProtocol], bound: socket.socket, backlog: int
) -> asyncio.Server:
    """Accept connections on a socket of `bind_local`, or on its `dup()`. make: returns the protocol for one."""
    # By default a server deletes the file when it closes, but the next process serves the same socket.
    return await loop.create_unix_server(make, sock=bound, backlog=backlog, cleanup_socket=False)


def connect_local(path: str | Path, timeout_s: float) -> socket.socket:
    """A blocking connection to a local socket, with this timeout for each call.

    Raises:
        OSError: there is no such socket, or no process listens on it.
    """
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.settimeout(timeout_s)
        connection.connect(str(path))
    except OSError:
        connection.close()
        raise
    return connection


def uid_of(name: str) -> int:
    """What `peer_uid` returns for the user with this name. Raises KeyError if there is none."""
    return pwd.getpwnam(name).pw_uid


def is_local_socket(path: Path) -> bool:
    """Whether this is the file of a local socket, even a stale one."""
    return path.is_socket()


def is_listening(path: Path) -> bool:
    """Whether a process listens on the local socket. A node that was killed leaves its sockets behind."""
    try:
        connect_local(path, _PROBE_S).close()
    except OSError:
        return False
    return True


def remove_stale(path: str | Path) -> None:
    """Remove the file of a local socket without a listener. Any other file stays, and `bind_local` reports it as in use."""
    try:
        if not stat.S_ISSOCK(os.lstat(path).st_mode):
            return
    except FileNotFoundError:
        return
    try:
        connect_local(path, 0.0).close()
    except ConnectionRefusedError:
        os.unlink(path)
    except BlockingIOError:
        return  # a full backlog: another process listens


# --- TCP


def writer_of(transport: asyncio.WriteTransport) -> Callable[[bytes | memoryview], None]:
    """The `write` of a transport. It drops the bytes if the connection has just failed, and `connection_lost` follows."""
    return transport.write


def read_now(connection: Any, max_bytes: int) -> bytes:
    """Read past the transport, without waiting. Raises OSError, also if there is nothing."""
    return os.read(connection.fileno(), max_bytes)


def discard_input(connection: Any, buffer: memoryview) -> None:
    """Read as `read_now` does, but drop the bytes: up to four times the buffer."""
    os.readv(connection.fileno(), 4 * [buffer])


def error_text(error: OSError) -> str:
    """The cause of an error with a positive `errno`, in the words of Unix. asyncio's own text has only the address."""
    return os.strerror(error.errno or 0)
