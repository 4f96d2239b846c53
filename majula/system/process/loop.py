"""The event loop of libuv. The import fails unless uvloop is installed, or winloop on Windows."""

from __future__ import annotations

import socket
import sys
from contextlib import suppress
from typing import Any

if sys.platform == "win32":
    from winloop import Loop
else:
    from uvloop import Loop


class LibuvLoop(Loop):  # type: ignore[misc, unused-ignore]  # where winloop is not installed, its class has no type
    """A loop that connects to an IP address also while DNS hangs.

    The base class's `sock_connect`, which aiohttp uses too, looks up even an IP address in a thread. libuv runs only two lookups
    at a time, so two names without an answer would hold up every new connection of the process.
    """

    async def getaddrinfo(self, host: str | bytes | None, port: str | bytes | int | None, *, flags: int = 0, **hints: int) -> Any:
        """Resolve an IP address at once, and a name in a thread."""
        if isinstance(host, str) and not hints.get("type"):  # given a type, the base class recognizes an address itself
            with suppress(socket.gaierror):  # it is a name
                return socket.getaddrinfo(host.encode(), port, flags=flags | socket.AI_NUMERICHOST, **hints)
        return await super().getaddrinfo(host, port, flags=flags, **hints)
