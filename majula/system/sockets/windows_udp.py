"""UDP on Windows, where Python has no `sendmsg` and `recvmsg`.

A socket with one address needs neither. For one with all addresses this module calls `WSARecvMsg` and `WSASendMsg`, so that a
reply comes from the address that was asked.
"""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import ctypes
import errno
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from ctypes import addressof, byref, c_char_p, c_int, c_size_t, c_ulong, c_void_p
from typing import Any
from weakref import WeakKeyDictionary

from majula.system.sockets.other import is_wildcard, send_portably
from majula.system.sockets.results import ANCILLARY_BYTES, DATAGRAM_BYTES, Ancillary
from majula.system.sockets.windows import winsock

_PKTINFO = 19  # of both levels
_SIO_UDP_CONNRESET = 0x9800000C
_SIO_UDP_NETRESET = 0x9800000F
_SIO_GET_FUNCTION = 0xC8000006
_GUID_OF_RECVMSG = bytes.fromhex("c8d789f61f6f6b438a53e54fe351c322")
_WORD = ctypes.sizeof(c_size_t)
_HEADER = struct.Struct("Nii")  # of ancillary data: its length, level and kind
_INTERFACE_BYTES = 4  # they follow the address
# Their fields are the family, the port, the address and, for IPv6, the scope.
_ADDRESS4 = struct.Struct("<H2s4s8x")
_ADDRESS6 = struct.Struct("<H2s4x16sI")

_RecvMsg = ctypes.WINFUNCTYPE(c_int, c_size_t, c_void_p, c_void_p, c_void_p, c_void_p, use_last_error=True)


class _Buffer(ctypes.Structure):
    _fields_ = (("size", c_ulong), ("start", c_char_p))


class _Message(ctypes.Structure):
    _fields_ = (
        ("address", c_char_p),
        ("address_size", c_int),
        ("buffers", ctypes.POINTER(_Buffer)),
        ("buffer_count", c_ulong),
        ("control", _Buffer),
        ("flags", c_ulong),
    )


class _Receiver:
    """`WSARecvMsg` and its buffers, for one socket."""

    def __init__(self, call: Callable[..., int]) -> None:
        self._call = call
        self._data, self._control, self._sender = map(
            ctypes.create_string_buffer, (DATAGRAM_BYTES, ANCILLARY_BYTES, _ADDRESS6.size)
        )
        data = ctypes.pointer(_Buffer(DATAGRAM_BYTES, addressof(self._data)))
        self._message = _Message(addressof(self._sender), 0, data, 1, _Buffer(0, addressof(self._control)))

    def receive(self, sock: socket.socket) -> tuple[bytes, Any, Ancillary]:
        message = self._message
        size = c_ulong()
        message.address_size = _ADDRESS6.size
        message.control.size = ANCILLARY_BYTES
        message.flags = 0
        if self._call(sock.fileno(), byref(message), byref(size), None, None):
            raise ctypes.WinError(ctypes.get_last_error())
        sender = _unpacked(sock.family, self._sender.raw)
        return ctypes.string_at(self._data, size.value), sender, _reply_from(self._control.raw[: message.control.size])


_receivers: WeakKeyDictionary[socket.socket, _Receiver] = WeakKeyDictionary()


def allow_large_datagrams(sock: socket.socket) -> None:
    """Do nothing: a socket can send large datagrams anyway."""


def tell_destinations(sock: socket.socket) -> None:
    """Let a socket tell to which address each datagram came.

    It also stops hearing of ICMP messages about its datagrams, which Windows reports as errors of later reads.
    """
    for code in (_SIO_UDP_CONNRESET, _SIO_UDP_NETRESET):
        _control(sock, code, bytes(4))
    function = c_void_p()
    if not is_wildcard(sock.getsockname()[0]) or not _control(sock, _SIO_GET_FUNCTION, _GUID_OF_RECVMSG, function):
        return
    if sock.family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, _PKTINFO, 1)
    if sock.family == socket.AF_INET or not sock.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY):
        with suppress(OSError):  # the machine has no IPv4
            sock.setsockopt(socket.IPPROTO_IP, _PKTINFO, 1)
    _receivers[sock] = _Receiver(_RecvMsg(function.value or 0))


def _control(sock: socket.socket, code: int, given: bytes, answer: c_void_p | None = None) -> bool:
    """Call `WSAIoctl`. Returns whether it has worked."""
    out = (None, 0) if answer is None else (byref(answer), _WORD)
    return not winsock.WSAIoctl(c_size_t(sock.fileno()), c_ulong(code), given, len(given), *out, byref(c_ulong()), None, None)


def receive_datagram(sock: socket.socket) -> tuple[bytes, Any, Ancillary]:
    """Receive a datagram. Windows calls it a reset if a datagram was refused."""
    if receiver := _receivers.get(sock):
        return receiver.receive(sock)
    try:
        data, sender = sock.recvfrom(DATAGRAM_BYTES)
    except ConnectionResetError:
        raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused") from None
    return data, sender, []


def send_datagram(sock: socket.socket, data: bytes, to: Any, ancillary: Ancillary | None) -> None:
    try:
        send_portably(sock, data, to, ancillary, lambda source: _send_from(sock, data, to, source))
    except ConnectionResetError:
        raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused") from None
    except OSError as error:
        if error.errno == errno.ENOBUFS:
            raise BlockingIOError(errno.EWOULDBLOCK, error.strerror) from None
        raise


def _send_from(sock: socket.socket, data: bytes, to: Any, source: Ancillary) -> None:
    level, kind, value = source[0]
    control = _HEADER.pack(_HEADER.size + len(value), level, kind) + value + bytes(-len(value) % _WORD)
    address = _packed(sock.family, to)
    message = _Message(address, len(address), ctypes.pointer(_Buffer(len(data), data)), 1, _Buffer(len(control), control))
    if winsock.WSASendMsg(c_size_t(sock.fileno()), byref(message), 0, byref(c_ulong()), None, None):
        raise ctypes.WinError(ctypes.get_last_error())


def _reply_from(control: bytes) -> Ancillary:
    """The ancillary data for a reply.

    Only the destination was asked for. The kernel chooses the interface of the reply by the route.
    """
    if len(control) < _HEADER.size:
        return []
    size, level, kind = _HEADER.unpack_from(control)
    address = control[_HEADER.size : size - _INTERFACE_BYTES]
    return [(level, kind, address + bytes(_INTERFACE_BYTES))] if kind == _PKTINFO else []


def _packed(family: int, to: Any) -> bytes:
    host = socket.inet_pton(family, to[0].partition("%")[0])
    port = to[1].to_bytes(2)
    if family == socket.AF_INET:
        return _ADDRESS4.pack(family, port, host)
    return _ADDRESS6.pack(family, port, host, to[3] if to[3:] else 0)


def _unpacked(family: int, address: bytes) -> tuple[Any, ...]:
    if family == socket.AF_INET:
        _, port, host = _ADDRESS4.unpack_from(address)
        return socket.inet_ntop(family, host), int.from_bytes(port)
    _, port, host, scope = _ADDRESS6.unpack(address)
    return socket.inet_ntop(family, host), int.from_bytes(port), 0, scope
