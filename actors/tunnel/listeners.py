"""This part of the tunnel actor opens and closes the ports of tunnels.

The main process binds the sockets and hands them to this actor. If it cannot bind one, this part keeps asking for it.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress

from majula.actors.tunnel.acceptor import Acceptor
from majula.actors.tunnel.table import TunnelTable
from majula.actors.tunnel.udp import UdpTunnels
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.sockets import MAX_SOCKETS, RETRY_S, SocketsRefused, take_sockets
from majula.tunnel.settings import Rule, TunnelSettings

_BACKLOG = 1_024


class TunnelListeners:
    """The listening TCP and UDP sockets of this node's rules.

    Args:
        lock: is held while ports are being opened.
    """

    def __init__(
        self,
        actor: MajulaActor,
        *,
        settings: Callable[[], TunnelSettings],
        tunnels: TunnelTable,
        acceptor: Acceptor,
        udp: UdpTunnels,
        lock: asyncio.Lock,
    ) -> None:
        self._actor = actor
        self._settings = settings
        self._tunnels = tunnels
        self._acceptor = acceptor
        self._udp = udp
        self._lock = lock

        # This maps the name of each socket that could not be bound to the reason. The task retries those sockets.
        self._why_closed: dict[str, str] = {}
        self._retry_task: asyncio.Task[None] | None = None

    @property
    def listening_count(self) -> int:
        return len(self._tunnels.by_socket) - len(self._why_closed)

    def why_closed(self, rule: Rule) -> str:
        """Return why the port of a rule could not be opened, or an empty string."""
        return self._why_closed.get(rule.socket, "")

    def apply_rules(self) -> None:
        """Apply the current rules to the open ports, and close the ports of removed rules. Call `open_ports` next."""
        removed = self._tunnels.apply_rules(self._settings().rules)
        for name in removed:
            self._why_closed.pop(name, None)

    async def open_ports(self) -> None:
        """Open the ports of new rules. If some stay closed, start a task that retries them."""
        async with self._lock:
            settings = self._settings()
            try:
                await self._take_sockets(self._untried_sockets())
            except SocketsRefused:
                if self._settings() is settings:
                    raise
                return  # A rule was removed meanwhile, and that change has called this method again.

        is_retrying = self._retry_task is not None and not self._retry_task.done()
        if self._why_closed and not is_retrying:
            self._retry_task = self._actor.spawn(self._retry_closed_ports(), name="tunnel.wait_for_ports")

    def stop_retrying(self) -> None:
        if self._retry_task is not None:
            self._retry_task.cancel()

    def close(self) -> None:
        """Close all ports. Their TCP connections stay open."""
        for tunnel in self._tunnels.by_socket.values():
            tunnel.close()

    def _untried_sockets(self) -> list[str]:
        names = []
        for name, tunnel in self._tunnels.by_socket.items():
            if tunnel.rule.at:
                continue  # Another node has this port.
            if tunnel.port is None and name not in self._why_closed:
                names.append(name)
        return names

    async def _retry_closed_ports(self) -> None:
        while self._why_closed:
            await asyncio.sleep(RETRY_S)
            async with self._lock:
                with suppress(OSError):  # The main process is stalled, or a rule was removed meanwhile.
                    await self._take_sockets(list(self._why_closed))

    async def _take_sockets(self, names: list[str]) -> None:
        """Ask the main process for these sockets, and serve them. A rule may be removed during each await."""
        for start in range(0, len(names), MAX_SOCKETS):
            sockets = await take_sockets(self._actor.run_dir, names[start : start + MAX_SOCKETS])
            for name, reason in sockets.closed.items():
                if name in self._tunnels.by_socket:
                    self._why_closed[name] = reason
            for name, sock in sockets.items():
                self._why_closed.pop(name, None)
                await self._serve(name, sock)

    async def _serve(self, name: str, sock: socket.socket) -> None:
        tunnel = self._tunnels.by_socket.get(name)
        if tunnel is None:
            sock.close()
            return
        if tunnel.rule.protocol == "udp":
            tunnel.port = self._udp.listen(tunnel, sock)
            return

        factory = self._acceptor.socket_factory(tunnel)
        tunnel.port = await self._actor.loop.create_server(factory, sock=sock, backlog=_BACKLOG)
        if self._tunnels.by_socket.get(name) is not tunnel:  # The rule was removed meanwhile.
            tunnel.close()
