"""Sockets on macOS. Clients on other Unixes use this module too."""

from __future__ import annotations

import os
import socket
import struct
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import asyncio

assert sys.platform != "linux"
assert sys.platform != "win32"

_SOL_LOCAL = 0
_LOCAL_PEERCRED = 1
_XUCRED = struct.Struct("IIh16I")  # version, user, number of groups, groups


def peer_uid(connection: socket.socket) -> int:
    """See `linux`."""
    return int(_XUCRED.unpack(connection.getsockopt(_SOL_LOCAL, _LOCAL_PEERCRED, _XUCRED.size))[1])


async def open_local(loop: asyncio.AbstractEventLoop, protocol: asyncio.BaseProtocol, path: str) -> tuple[asyncio.Transport, int]:
    """See `linux`. Other Unixes have other options for the peer's user, so there the owner of the file counts."""
    transport, _ = await loop.create_unix_connection(lambda: protocol, path)
    return transport, peer_uid(transport.get_extra_info("socket")) if sys.platform == "darwin" else os.stat(path).st_uid
