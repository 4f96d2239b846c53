"""Sockets on macOS. Clients on other Unixes use this module too."""

from __future__ import annotations

import sys

assert sys.platform != "linux"
assert sys.platform != "win32"

import errno
import os
import socket
import struct
from contextlib import suppress
from math import ceil
from typing import TYPE_CHECKING, Any, Final

from majula.system.sockets.other import borrowed, check_counterpart, is_wildcard, send_portably
from majula.system.sockets.posix import allow_late_options
from majula.system.sockets.results import ANCILLARY_BYTES, DATAGRAM_BYTES, Ancillary

if TYPE_CHECKING:
    import asyncio

PORT_DENIED: Final = "below port 1024, macOS lets a user listen only on all addresses: take 0.0.0.0, or a higher port"

_SO_NWRITE = 0x1024
_TCP_KEEPALIVE = 0x10
_TCP_RXT_CONNDROPTIME = 0x80
_IP_PKTINFO = 26
_INFO4 = struct.Struct("=I4s4s")
_INFO6 = struct.Struct("=16sI")
_LEAST_BUFFER_BYTES = 128 << 10
_SOL_LOCAL = 0
_LOCAL_PEERCRED = 1
_XUCRED = struct.Struct("IIh16I")  # version, user, number of groups, groups


def peer_uid(connection: socket.socket) -> int:
    return int(_XUCRED.unpack(connection.getsockopt(_SOL_LOCAL, _LOCAL_PEERCRED, _XUCRED.size))[1])


async def open_local(loop: asyncio.AbstractEventLoop, protocol: asyncio.BaseProtocol, path: str) -> tuple[asyncio.Transport, int]:
    """Connect to a local socket. Other Unixes have other options for the peer's user, so there the owner of the file counts."""
    transport, _ = await loop.create_unix_connection(lambda: protocol, path)
    return transport, peer_uid(transport.get_extra_info("socket")) if sys.platform == "darwin" else os.stat(path).st_uid


# --- TCP


def bind_port(sock: socket.socket, address: tuple[str, int]) -> None:
    """Bind a socket. With SO_REUSEADDR, another user cannot bind the port either."""
    if sock.type == socket.SOCK_STREAM:
        check_counterpart(sock, address, reuses=True)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        allow_late_options(sock)
    sock.bind(address)


def keep_alive(connection: Any, *, idle_s: int, interval_s: int, probes: int) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, _TCP_KEEPALIVE, idle_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes)


def limit_silence(connection: Any, limit_ms: int) -> None:
    with suppress(OSError):  # the kernel gives up later by itself
        connection.setsockopt(socket.IPPROTO_TCP, _TCP_RXT_CONNDROPTIME, ceil(limit_ms / 1_000))


def has_error(connection: Any, *, has_written_all: bool) -> bool:
    """Whether the connection has failed.

    `poll` does not tell an error from an end here. So after the own end, only a read finds an error.
    """
    return not has_written_all and is_shut(connection)


def is_shut(connection: Any) -> bool:
    try:
        with borrowed(connection) as sock:  # uvloop would remember the address
            sock.getpeername()
    except OSError:
        return True
    return False


def unread_bytes(connection: Any) -> int:
    """Return 0: only the control groups of Linux count this memory as the node's."""
    return 0


def unacknowledged_bytes(connection: Any) -> int:
    return int(connection.getsockopt(socket.SOL_SOCKET, _SO_NWRITE))


# --- UDP


def set_buffer(sock: socket.socket, option: int, size_bytes: int) -> None:
    """Set the size of a buffer. More than `kern.ipc.maxsockbuf` is refused, where Linux grants less."""
    while size_bytes >= _LEAST_BUFFER_BYTES:
        with suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, option, size_bytes)
            return
        size_bytes //= 2


def allow_large_datagrams(sock: socket.socket) -> None:
    """Let a socket send all that UDP can carry.

    A datagram and its ancillary data must fit into the send buffer, which begins with 9,216 bytes.
    """
    set_buffer(sock, socket.SO_SNDBUF, _LEAST_BUFFER_BYTES)


def tell_destinations(sock: socket.socket) -> None:
    """Let a socket tell to which address each datagram came.

    A socket with one address tells nothing, and replies from that address by itself.

    It must not name a source: after a datagram with IP_PKTINFO, the kernel leaves it bound to all addresses (XNU, `udp_output`).
    """
    if not is_wildcard(sock.getsockname()[0]):
        return
    if sock.family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    else:
        sock.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)


def send_datagram(sock: socket.socket, data: bytes, to: Any, ancillary: Ancillary | None) -> None:
    try:
        send_portably(sock, data, to, ancillary, lambda source: sock.sendmsg((data,), source, 0, to))
    except OSError as error:
        if error.errno == errno.ENOBUFS:  # the interface's queue is full, which says nothing about the peer
            raise BlockingIOError(errno.EAGAIN, error.strerror) from None
        raise


def receive_datagram(sock: socket.socket) -> tuple[bytes, Any, Ancillary]:
    data, ancillary, _flags, sender = sock.recvmsg(DATAGRAM_BYTES, ANCILLARY_BYTES)
    return data, sender, [_reply_from(*one) for one in ancillary]


def _reply_from(level: int, kind: int, data: bytes) -> tuple[int, int, bytes]:
    if level == socket.IPPROTO_IP:
        _interface, _unused, destination = _INFO4.unpack(data)
        return level, kind, _INFO4.pack(0, destination, bytes(4))
    address, _interface = _INFO6.unpack(data)
    return level, kind, _INFO6.pack(address, 0)
