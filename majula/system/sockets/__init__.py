"""Local sockets that know their peer's user, and options of TCP and UDP.

A *local socket* has a path, and only its owner can connect to it. It is a Unix socket, except on Windows (`windows_local`).

- `posix`, `linux`, `macos`, `windows`: as in every subject.
- `windows_local`: local sockets on Windows.
"""

from __future__ import annotations

import sys
from typing import Protocol

if sys.platform == "win32":
    from majula.system.sockets.windows_local import (
        bind_local,
        connect_local,
        is_listening,
        is_local_socket,
        open_local,
        peer_uid,
        remove_stale,
        serve_local,
        uid_of,
    )
else:
    from majula.system.sockets.posix import (
        bind_local,
        connect_local,
        is_listening,
        is_local_socket,
        remove_stale,
        serve_local,
        uid_of,
    )

    if sys.platform == "linux":
        from majula.system.sockets.linux import open_local, peer_uid
    else:
        from majula.system.sockets.macos import open_local, peer_uid

__all__ = [
    "Server",
    "bind_local",
    "connect_local",
    "is_listening",
    "is_local_socket",
    "open_local",
    "peer_uid",
    "remove_stale",
    "serve_local",
    "uid_of",
]


class Server(Protocol):
    """What `serve_local` returns. `asyncio.Server` is one."""

    def close(self) -> None:
        """Accept no more, and close the listening socket. Accepted connections stay."""
