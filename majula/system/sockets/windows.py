"""TCP on Windows."""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import ctypes
import errno
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from math import ceil
from typing import TYPE_CHECKING, Any, Final

from majula.system.sockets.other import borrowed, check_counterpart, is_wildcard

if TYPE_CHECKING:
    import asyncio

PORT_DENIED: Final = (
    "another program has the port for itself, or Windows has reserved it: see `netsh int ipv4 show excludedportrange tcp`"
)

# Windows does not tell what is unacknowledged, and a reset also destroys what a program here has not yet read.
RESET_DELAY_S: Final = 1.0

_TCP_MAXRT = 5
_POLLERR = 0x1
_POLLRDNORM = 0x100
_UNIX_TEXTS = {
    errno.EADDRINUSE: "Address already in use",
    errno.EADDRNOTAVAIL: "Cannot assign requested address",
    errno.ECONNABORTED: "Software caused connection abort",
    errno.ECONNREFUSED: "Connection refused",
    errno.ECONNRESET: "Connection reset by peer",
    errno.EHOSTUNREACH: "No route to host",
    errno.ENETUNREACH: "Network is unreachable",
    errno.ETIMEDOUT: "Connection timed out",
}
_FIRST_OF_WINSOCK = 10_000

winsock = ctypes.WinDLL("ws2_32", use_last_error=True)


class _PollEntry(ctypes.Structure):
    _fields_ = (("socket", ctypes.c_size_t), ("events", ctypes.c_short), ("found", ctypes.c_short))


def bind_port(sock: socket.socket, address: tuple[str, int]) -> None:
    """Bind a socket exclusively.

    SO_REUSEADDR would take the port from another program. Without SO_EXCLUSIVEADDRUSE, one could bind a narrower address.
    """
    if sock.type == socket.SOCK_STREAM:
        check_counterpart(sock, address, reuses=False)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_EXCLUSIVEADDRUSE, 1)
    try:
        sock.bind(address)
    except OSError as error:
        if error.errno != errno.EADDRINUSE or is_wildcard(address[0]):
            raise
        # Connections of the previous start may prevent it. No address is narrower, and no other user can bind the same one.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_EXCLUSIVEADDRUSE, 0)
        sock.bind(address)


def allow_late_options(connection: Any) -> None:
    """Do nothing: only macOS needs it."""


def set_buffer(sock: socket.socket, option: int, size_bytes: int) -> None:
    sock.setsockopt(socket.SOL_SOCKET, option, size_bytes)


def keep_alive(connection: Any, *, idle_s: int, interval_s: int, probes: int) -> None:
    """End a connection whose peer answers no probes.

    This call always sends ten probes, so they come closer together. Older systems lack the options of Linux.
    """
    with borrowed(connection) as sock:
        sock.ioctl(socket.SIO_KEEPALIVE_VALS, (1, 1_000 * idle_s, 100 * interval_s * probes))


def limit_silence(connection: Any, limit_ms: int) -> None:
    with suppress(OSError):  # the kernel gives up later by itself
        connection.setsockopt(socket.IPPROTO_TCP, _TCP_MAXRT, ceil(limit_ms / 1_000))


def writer_of(transport: asyncio.WriteTransport) -> Callable[[bytes | memoryview], None]:
    """The `write` of a transport. It drops the bytes after the connection's end, where winloop raises RuntimeError."""

    def write(data: bytes | memoryview) -> None:
        if not transport.is_closing():
            transport.write(data)

    return write


def read_now(connection: Any, max_bytes: int) -> bytes:
    with borrowed(connection) as sock:
        return sock.recv(max_bytes)


def discard_input(connection: Any, buffer: memoryview) -> None:
    read_now(connection, 4 * len(buffer))


def has_error(connection: Any, *, has_written_all: bool) -> bool:
    entry = _PollEntry(connection.fileno(), _POLLRDNORM, 0)
    return winsock.WSAPoll(ctypes.byref(entry), 1, 0) > 0 and bool(entry.found & _POLLERR)


def is_shut(connection: Any) -> bool:
    # POLLHUP also means the peer's orderly end here. But an error stays after it was reported.
    return has_error(connection, has_written_all=False)


def unread_bytes(connection: Any) -> int:
    """Return 0: only the control groups of Linux count this memory as the node's."""
    return 0


def unacknowledged_bytes(connection: Any) -> int:
    """Return 0: Windows does not tell. RESET_DELAY_S makes up for that."""
    return 0


def error_text(error: OSError) -> str:
    """The cause of an error in words.

    `os.strerror` knows no error of a socket. The proactor loop gives a refusal the number of an invalid argument.
    """
    error = getattr(error, "os_error", error)  # of aiohttp's errors
    number = errno.ECONNREFUSED if isinstance(error, ConnectionRefusedError) else error.errno or 0
    if number in _UNIX_TEXTS:
        return _UNIX_TEXTS[number]
    if number >= _FIRST_OF_WINSOCK or (number == errno.EINVAL and error.winerror):
        return ctypes.FormatError(error.winerror or number).rstrip(".")
    return os.strerror(number)
