"""Connections that read only when they are asked to, and what HTTP and WebSocket need on them."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterator

import msgspec
import psutil

_TEXT, _CLOSE = 1, 8  # RFC 6455, 5.2
_LENGTH_BYTES = {126: 2, 127: 8}
_READ_BYTES = 65_536


class SlowSocket:
    """A TCP connection to 127.0.0.1 with the buffer and the segments of an ordinary line. Loopback's own would hide megabytes.

    Attributes:
        received: all that `read` has got.
    """

    def __init__(self) -> None:
        self.received = bytearray()
        self._loop = asyncio.get_running_loop()
        self._socket = socket.socket()
        self._socket.setblocking(False)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16_384)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1_400)

    @property
    def own_port(self) -> int:
        return int(self._socket.getsockname()[1])

    async def connect(self, port: int) -> None:
        await self._loop.sock_connect(self._socket, ("127.0.0.1", port))

    async def send(self, data: bytes | memoryview) -> None:
        await self._loop.sock_sendall(self._socket, data)

    async def read(self, max_bytes: int = _READ_BYTES) -> None:
        """Add the next bytes to `received`. Raises ConnectionError at the end of the connection."""
        data = await self._loop.sock_recv(self._socket, max_bytes)
        if not data:
            raise ConnectionResetError("the node has closed the connection")
        self.received += data

    async def read_until(self, text: bytes) -> None:
        while text not in self.received:
            await self.read(1_024)

    async def read_to_end(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                await self.read()

    def close(self) -> None:
        self._socket.close()


def open_ports(port: int) -> set[int]:
    """The ports of the clients whose connections the server at `port` holds open.

    The kernel is asked, because a client that does not read cannot see the end behind its unread bytes.
    """
    established = [line for line in psutil.net_connections("tcp4") if line.status == psutil.CONN_ESTABLISHED]
    return {line.raddr[1] for line in established if line.laddr and line.raddr and line.laddr[1] == port}


def http_head(request: str, port: int, token: str, *headers: str) -> bytes:
    lines = [f"{request} HTTP/1.1", f"Host: 127.0.0.1:{port}", f"Authorization: Bearer {token}", *headers]
    return "\r\n".join([*lines, "", ""]).encode()


def http_status(received: bytes | bytearray) -> int:
    """The status of a response; 0 if none has come."""
    return int(received[9:12]) if b"\r\n" in received else 0


def text_frame(**package: object) -> bytes:
    """A WebSocket frame of less than 126 bytes. A mask of zeros leaves the bytes as they are."""
    payload = msgspec.json.encode(package)
    return bytes([0x80 | _TEXT, 0x80 | len(payload)]) + bytes(4) + payload


def was_told_why(received: bytes | bytearray) -> bool:
    """Whether a WebSocket has got a close frame or an ERROR after the response to its upgrade."""
    _, _, frames = bytes(received).partition(b"\r\n\r\n")
    return any(opcode == _CLOSE or b'"method":"ERROR"' in payload for opcode, payload in _whole_frames(frames))


def _whole_frames(data: bytes) -> Iterator[tuple[int, bytes]]:
    at = 0
    while at + 2 <= len(data):
        size = data[at + 1]
        start = at + 2 + _LENGTH_BYTES.get(size, 0)
        if size in _LENGTH_BYTES:
            size = int.from_bytes(data[at + 2 : start])
        if start + size <= len(data):
            yield data[at] & 0x0F, data[start : start + size]
        at = start + size
