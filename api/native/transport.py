"""The native transport: its listeners, and the regular checks of its connections."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterator
from functools import partial

from majula.api.acceptor import Acceptor
from majula.api.listener import RefusedConnection, TcpListener
from majula.api.native.connection import NativeConnection
from majula.gateway.settings import GatewaySettings
from majula.gateway.sweeps import Sweeps
from majula.gateway.transport import GatewayContext, run_steps
from majula.shedding import Holding
from majula.system.sockets import Server, stop_listening

# Limits are in seconds, so one check a second is exact enough.
_SWEEP_S = 1.0
# Seconds for the last frames when the gateway stops.
_LAST_WORDS_S = 0.5


class NativeTransport:
    """Listens on the sockets that the settings name as `native_socket` (Unix) and `native_tcp_socket`."""

    context: GatewayContext

    def __init__(self) -> None:
        self._servers: list[Server] = []
        self._listener: TcpListener | None = None
        self._sockets: list[socket.socket] = []
        self._connections: set[NativeConnection] = set()
        self._sweep: asyncio.TimerHandle | None = None
        self._is_draining = False
        self._all_closed: asyncio.Event | None = None
        self._accepted = 0
        self._refused = 0
        self.received_bytes = 0
        self.sweeps = Sweeps()

    async def start(self, context: GatewayContext, sockets: dict[str, socket.socket]) -> None:
        self.context = context
        settings = context.settings
        loop = context.loop
        capacity = context.switch.capacity
        if settings.native_socket in sockets:
            sock = sockets[settings.native_socket]
            self._sockets.append(sock)
            make = partial(self._new_connection, is_local=True)
            acceptor = Acceptor(loop, make, spawn=context.spawn, capacity=capacity, kind="local")
            self._servers.append(await acceptor.open(sock))
        if settings.native_tcp_socket in sockets:
            sock = sockets[settings.native_tcp_socket]
            self._sockets.append(sock)
            make = partial(self._new_connection, is_local=False)
            self._listener = TcpListener(loop, make, spawn=context.spawn, capacity=capacity, kind="native")
            self.apply_settings(settings)
            self._servers.append(await self._listener.open(sock))

    def _new_connection(self, *, is_local: bool) -> asyncio.Protocol:
        return RefusedConnection() if self._is_draining else NativeConnection(self, is_local=is_local)

    def apply_settings(self, settings: GatewaySettings) -> None:
        if self._listener is not None:
            self._listener.apply_settings(settings)

    async def drain(self, deadline: float) -> None:
        self._is_draining = True
        for sock, server in zip(self._sockets, self._servers, strict=False):
            # The runner holds a copy of this socket, which would go on listening if ours were only closed.
            if stop_listening(sock):
                server.close()

    async def stop(self) -> None:
        for server in self._servers:
            server.close()
        if self._listener is not None:
            self._listener.close()
        if self._sweep is not None:
            self._sweep.cancel()
            self._sweep = None
        for connection in list(self._connections):
            if not connection.is_closing:
                connection.abort()
        if self._connections:
            # They have just got their last frames: let them be written.
            self._all_closed = asyncio.Event()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_LAST_WORDS_S):
                    await self._all_closed.wait()
        for connection in list(self._connections):
            connection.abort()

    def holdings(self, *, in_kernel_too: bool) -> Iterator[Holding]:
        return filter(None, (connection.holding(in_kernel_too=in_kernel_too) for connection in self._connections))

    def statistics(self) -> dict[str, int | float | str]:
        found: dict[str, int | float | str] = {
            "native_connections": len(self._connections),
            "native_accepted_total": self._accepted,
            "native_refused_total": self._refused,
            "native_received_bytes_total": self.received_bytes,
        }
        if self._listener is not None:
            found |= self._listener.statistics("native")
        return found

    # --- ConnectionOwner

    def opened(self, connection: NativeConnection) -> None:
        self._accepted += 1
        self._connections.add(connection)
        self.sweeps.wake(connection.check)
        if self._sweep is None:
            self._sweep = self.context.loop.call_later(_SWEEP_S, self._sweep_now)

    def refused(self) -> None:
        self._refused += 1

    def closed(self, connection: NativeConnection) -> None:
        if connection in self._connections:
            self._connections.discard(connection)
            self.sweeps.remove(connection.check)
            if self._all_closed is not None and not self._connections:
                self._all_closed.set()

    def check(self, now: float) -> None:
        """Check the connections that are due."""
        run_steps(self.context, self.sweeps.due(now), now)

    def _sweep_now(self) -> None:
        self._sweep = None
        try:
            self.check(self.context.loop.time())
        finally:
            if self._connections:
                self._sweep = self.context.loop.call_later(_SWEEP_S, self._sweep_now)
