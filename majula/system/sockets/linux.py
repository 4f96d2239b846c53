"""Sockets on Linux."""

from __future__ import annotations

import sys

assert sys.platform == "linux"

import errno
import fcntl
import os
import select
import selectors
import socket
import struct
import termios
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from majula.system.sockets.results import ANCILLARY_BYTES, DATAGRAM_BYTES, Ancillary, TcpProgress

if TYPE_CHECKING:
    import asyncio

PORT_DENIED: Final[str] = ""
"""Why this system denies a port, and what helps. Empty: it is one below 1,024, which a setting of the kernel allows."""

_TCP_RTO_MAX_MS = 44
_UCRED = struct.Struct("iII")
_TCP_INFO = struct.Struct("=68xI28xI40xII4xI")  # of `struct tcp_info`: rtt, total_retrans, notsent_bytes, min_rtt, data_segs_out
# Python's `socket` does not name these two.
_IP_PKTINFO = 8
_UDP_GRO = 104
_TCP_NOTSENT_LOWAT = 25  # a Python that was built for old systems, as conda's is, does not name it
_INFO4 = struct.Struct("=I4s4s")
_INFO6 = struct.Struct("=16sI")

# sock_diag(7)
_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST = 1
_REQUEST = struct.Struct("=IHHII BBxxI 4s16s16sI8s")  # nlmsghdr, inet_diag_req_v2
_ANSWER = struct.Struct("=4xH10x xBxx48x 4xI4xII")  # of nlmsghdr the type; of inet_diag_msg state, rqueue, uid and inode
_ALL_STATES = 0xFFFF_FFFF
_NO_COOKIE = b"\xff" * 8


def peer_uid(connection: socket.socket) -> int:
    """The user of the process at the other end of a local socket."""
    _pid, uid, _gid = _UCRED.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    return int(uid)


async def open_local(loop: asyncio.AbstractEventLoop, protocol: asyncio.BaseProtocol, path: str) -> tuple[asyncio.Transport, int]:
    """Connect to a local socket, in an event loop and without a deadline. Also returns the user who serves the socket."""
    transport, _ = await loop.create_unix_connection(lambda: protocol, path)
    return transport, peer_uid(transport.get_extra_info("socket"))


def separate_loop(loop: Any) -> None:
    """In a forked child, give the copy of an event loop its own epoll, and one of asyncio also its own wake-up socket.

    Otherwise, when the child ends its copy, as `asyncio.run` does, the parent's loop can become deaf to threads.
    """
    if hasattr(loop, "_get_backend_id"):  # uvloop separates itself when it starts again, but the turn that forked ends before
        with selectors.EpollSelector() as fresh:
            os.dup2(fresh.fileno(), loop._get_backend_id(), inheritable=False)
        return
    selector: Any = getattr(loop, "_selector", None)
    if type(selector).__name__ != "EpollSelector" or selector.get_map() is None:
        return
    for new, old in zip(socket.socketpair(), (loop._ssock, loop._csock), strict=True):
        new.setblocking(False)
        os.dup2(new.fileno(), old.fileno(), inheritable=False)
        new.close()
    with selectors.EpollSelector() as fresh:
        os.dup2(fresh.fileno(), selector.fileno(), inheritable=False)
    for key in list(selector.get_map().values()):
        selector.unregister(key.fileobj)
        selector.register(key.fileobj, key.events, key.data)


# --- listeners


def bind_port(sock: socket.socket, address: tuple[str, int]) -> None:
    """Bind a TCP or UDP socket so that no other user can take its port. Raises OSError, also if another program has it."""
    if sock.type == socket.SOCK_STREAM:
        # Else connections of the previous start in TIME_WAIT would prevent this one. With UDP a second program could take the
        # datagrams of the first.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind(address)


def stop_listening(sock: socket.socket) -> bool:
    """Refuse new connections although there are copies of the socket. False: this system cannot."""
    with suppress(OSError):  # it is closed already
        sock.shutdown(socket.SHUT_RDWR)
    return True


def share_port(sock: socket.socket, *, is_shared: bool) -> None:
    """Let other sockets of this user, and of no other, bind the same address. Raises OSError where that cannot be promised."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, is_shared)


def look_up_tcp(local: tuple[str, int], remote: tuple[str, int]) -> tuple[int, ...] | None:
    """State, unread bytes, uid and inode of a TCP socket. The kernel has answered when `send` returns."""
    header = (_REQUEST.size, _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, 0, 0)
    which = (struct.pack("!HH", local[1], remote[1]), socket.inet_aton(local[0]), socket.inet_aton(remote[0]), 0, _NO_COOKIE)
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, _NETLINK_SOCK_DIAG) as kernel:
            kernel.send(_REQUEST.pack(*header, socket.AF_INET, socket.IPPROTO_TCP, _ALL_STATES, *which))
            answer = kernel.recv(1_024)
    except OSError as error:
        if error.errno in (errno.EAFNOSUPPORT, errno.EPROTONOSUPPORT):
            return None
        raise
    kind, *found = _ANSWER.unpack_from(answer.ljust(_ANSWER.size, b"\0"))
    return tuple(found) if kind == _SOCK_DIAG_BY_FAMILY else None


def is_own_address(address: str) -> bool:
    """Whether this machine has this IP address."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            # Sends nothing. The kernel chooses the source address, which for an own address is this address itself.
            probe.connect((address, 9))
            return bool(probe.getsockname()[0] == address)
    except OSError:  # also on a machine without IPv6
        return False


# --- TCP


def keep_alive(connection: Any, *, idle_s: int, interval_s: int, probes: int) -> None:
    """End a connection whose peer answers none of the probes that follow a silence. Raises OSError."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, idle_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes)


def limit_silence(connection: Any, limit_ms: int) -> None:
    """End a connection if written bytes are not acknowledged for so long. Raises OSError."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_ms)


def has_error(connection: Any, *, has_written_all: bool) -> bool:
    """Whether the connection has broken. Unlike SO_ERROR, this leaves the error for a read."""
    return bool(_trouble(connection) & select.POLLERR)


def is_shut(connection: Any) -> bool:
    """Whether both directions are over. If this end has not ended its own, that was a reset."""
    return bool(_trouble(connection) & select.POLLHUP)


def _trouble(connection: Any) -> int:
    poll = select.poll()
    poll.register(connection.fileno(), select.POLLERR)
    return next((events for _, events in poll.poll(0)), 0)


def unacknowledged_bytes(connection: Any) -> int:
    """What the kernel has and a reset would destroy. Raises OSError."""
    return int(struct.unpack("i", fcntl.ioctl(connection.fileno(), termios.TIOCOUTQ, bytes(4)))[0])


def unread_bytes(connection: Any) -> int:
    """What the kernel has received for the next reads. Raises OSError."""
    return int(struct.unpack("i", fcntl.ioctl(connection.fileno(), termios.FIONREAD, bytes(4)))[0])


def tcp_progress(connection: Any) -> TcpProgress:
    """The kernel's figures of a connection. Raises OSError: the connection has ended, or this system does not tell."""
    info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    return TcpProgress._make(_TCP_INFO.unpack(info.ljust(_TCP_INFO.size, b"\0")))


def limit_unsent(connection: Any, limit_bytes: int) -> None:
    """Count as writable only while less than half of this is unsent. Only where `tcp_progress` works."""
    connection.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, limit_bytes)


def wake_for(connection: Any, unread_bytes: int) -> None:
    """Count as readable only when so much is unread, the receive buffer is full, or the connection has ended."""
    with suppress(OSError):  # a sandbox may lack the option
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, unread_bytes)


def limit_backoff(connection: Any, limit_s: float) -> None:
    """Let TCP pause for at most so long between two retransmissions: 1 to 120 s. Before Linux 6.15 this does nothing."""
    with suppress(OSError):
        connection.setsockopt(socket.IPPROTO_TCP, _TCP_RTO_MAX_MS, round(1e3 * min(max(limit_s, 1.0), 120.0)))


def congestion_control(connection: Any) -> str:
    """Return the name of the congestion control. Raises OSError."""
    name: bytes = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, 16)
    return name.partition(b"\0")[0].decode()


def try_congestion_control(connection: Any, name: str) -> bool:
    """Change the congestion control. Return False if the kernel lacks it, or this user may not choose it."""
    try:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, name.encode())
    except OSError:
        return False
    return True


# --- UDP


def set_buffer(sock: socket.socket, option: int, size_bytes: int) -> None:
    """Set SO_RCVBUF or SO_SNDBUF to this size, or as near to it as the kernel allows."""
    sock.setsockopt(socket.SOL_SOCKET, option, size_bytes)


def allow_large_datagrams(sock: socket.socket) -> None:
    """Let a socket send all that UDP can carry. Here it can anyway."""


def enable_offload(sock: socket.socket) -> bool:
    """Returns whether one call can move many datagrams from now on, with their size as ancillary data of IPPROTO_UDP."""
    try:
        sock.setsockopt(socket.IPPROTO_UDP, _UDP_GRO, 1)
    except OSError:  # before Linux 5.0
        return False
    return True


def tell_destinations(sock: socket.socket) -> None:
    """Let a bound socket tell to which address of this machine each datagram came."""
    if sock.family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    else:
        sock.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)


def with_ttl(host: str, ttl: int) -> Ancillary:
    """The ancillary data with which router number `ttl` drops a datagram to this IP address."""
    level, kind = (socket.IPPROTO_IPV6, socket.IPV6_HOPLIMIT) if ":" in host else (socket.IPPROTO_IP, socket.IP_TTL)
    return [(level, kind, struct.pack("=i", ttl))]


def send_datagram(sock: socket.socket, data: bytes, to: Any, ancillary: Ancillary | None) -> None:
    """Send a datagram. to: None if the socket is connected. Raises BlockingIOError if there is no room, and OSError."""
    sock.sendmsg((data,), ancillary or (), 0, to)


def receive_datagram(sock: socket.socket) -> tuple[bytes, Any, Ancillary]:
    """A datagram, its sender, and how to reply. Raises BlockingIOError if there is none, and OSError."""
    data, ancillary, _flags, sender = sock.recvmsg(DATAGRAM_BYTES, ANCILLARY_BYTES)
    return data, sender, [_reply_from(*one) for one in ancillary]


def _reply_from(level: int, kind: int, data: bytes) -> tuple[int, int, bytes]:
    """The address to which a datagram came, as the source of the reply. The kernel chooses the interface by the route."""
    if level == socket.IPPROTO_UDP:
        return level, kind, data  # see `enable_offload`
    if level == socket.IPPROTO_IP:
        _interface, address, _destination = _INFO4.unpack(data)
        return level, kind, _INFO4.pack(0, address, bytes(4))
    address, _interface = _INFO6.unpack(data)
    return level, kind, _INFO6.pack(address, 0)
