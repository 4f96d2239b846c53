"""Sockets on Linux."""

from __future__ import annotations

import socket
import struct
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import asyncio

assert sys.platform == "linux"

_UCRED = struct.Struct("iII")


def peer_uid(connection: socket.socket) -> int:
    """The user of the process at the other end of a local socket."""
    _pid, uid, _gid = _UCRED.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    return int(uid)


async def open_local(loop: asyncio.AbstractEventLoop, protocol: asyncio.BaseProtocol, path: str) -> tuple[asyncio.Transport, int]:
    """As `connect_local`, for an event loop and without a deadline. Also returns the user who serves the socket."""
    transport, _ = await loop.create_unix_connection(lambda: protocol, path)
    return transport, peer_uid(transport.get_extra_info("socket"))
