"""The listening sockets of nginx. Part of the proxy manager."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Container

from majula.actorsystem.sockets import take_sockets
from majula.proxy.settings import ProxySettings


class Ports:
    """The listening sockets of nginx.

    A port is open only while nginx serves it, or is about to. Else visitors would wait for an answer that never comes.
    """

    def __init__(self, run_dir: str, settings: ProxySettings) -> None:
        self._run_dir = run_dir
        self._settings = settings
        self._open: dict[str, socket.socket] = {}
        self.sockets: list[socket.socket] = []
        """The sockets of the open ports, in a list that changes."""
        self.closed: dict[str, str] = {}
        """Why the other ports are closed, by address."""
        self.obstacle = ""
        """The failure of nginx for which they were closed; empty: none."""

    async def take(self, obstacle: str = "") -> None:
        """Ask for the missing sockets. With an obstacle the main process closes them instead. Raises OSError."""
        addresses = self._settings.sockets
        missing = [name for name in addresses if name not in self._open]
        self.obstacle = obstacle
        taken = await take_sockets(self._run_dir, missing, obstacles=dict.fromkeys(missing, obstacle))
        self._open |= taken
        self.sockets[:] = self._open.values()
        self.closed = {addresses[name]: reason for name, reason in taken.closed.items()}

    async def close_except(self, served: Container[socket.socket], obstacle: str) -> None:
        """Close the sockets that nginx has failed to serve, here and in the main process."""
        for name in [name for name, sock in self._open.items() if sock not in served]:
            self._open.pop(name).close()
            self.closed[self._settings.sockets[name]] = obstacle
        self.sockets[:] = self._open.values()
        with contextlib.suppress(OSError):  # the main process is stalled; the next round tells it
            await self.take(obstacle)

    def why_closed(self, scheme: str) -> str:
        """Why no address of `http` or `https` is open; empty: one is, or none is configured."""
        reasons = [self.closed.get(address, "") for address in self._settings.addresses(scheme)]
        return "; ".join(reasons) if all(reasons) else ""
