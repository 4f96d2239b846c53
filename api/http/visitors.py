"""The socket by which the node's own nginx passes visitors on to a gateway (see `majula.proxy.gateways`).

Each connection carries one request. So it has one visitor, whose proof and budget no other visitor shares.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from ipaddress import ip_address
from weakref import WeakSet

from majula.api.acceptor import Accepted, Acceptor
from majula.api.http.routes import PROBE_PATHS
from majula.api.listener import TcpListener
from majula.errors import PermissionDenied
from majula.gateway.transport import GatewayContext
from majula.wire.http_head import Head


class VisitorListener:
    """The socket for visitors, and the rules that a TCP listener applies to its peers.

    Args:
        make: returns the protocol for one connection.
        port: the gateway's TCP listener, which has `ip_allow`.
        urgent: see `Acceptor`.
    """

    def __init__(
        self, context: GatewayContext, make: Callable[[], asyncio.Protocol], port: TcpListener, urgent: tuple[bytes, ...]
    ) -> None:
        self._context = context
        self._port = port
        capacity = context.switch.capacity
        self._acceptor = Acceptor(context.loop, make, spawn=context.spawn, capacity=capacity, kind="http", urgent=urgent)
        self._admitted: WeakSet[Accepted] = WeakSet()

    async def open(self, listener: socket.socket) -> None:
        await self._acceptor.open(listener)

    def close(self) -> None:
        """Accept no more. Later connections wait in the backlog for the next gateway."""
        self._acceptor.close()

    def apply_settings(self) -> None:
        """End the connections of visitors if the gateway takes them no more."""
        if not self._context.settings.takes_visitors:
            for connection in list(self._admitted):
                connection.abort()

    def admit(self, connection: Accepted, head: Head) -> PermissionDenied | None:
        """Admit the visitor who has sent this request, or return why it may not use this gateway."""
        settings = self._context.settings
        # A former worker of nginx can still have the route after it was withdrawn.
        if not settings.takes_visitors:
            return PermissionDenied("this gateway is not exposed to the proxies of its node")

        # nginx names each visitor, so a request without one is the health check of the proxy manager.
        address = visitor_address(head)
        if not address:
            if head.path in PROBE_PATHS:
                return None
            return PermissionDenied("a health check may request only /majula/health or /majula/ready")

        if not self._port.admits(address):
            self._port.turned_away()
            return PermissionDenied(f"`ip_allow` of this gateway does not have the address {address}")

        # The same rule keeps a TCP port without TLS on loopback.
        is_encrypted = head.get("x-forwarded-proto") == "https"
        if not (is_encrypted or settings.is_insecure or ip_address(address).is_loopback):
            return PermissionDenied("tokens must not travel unencrypted: use HTTPS, for which the proxy needs a certificate")

        connection.count_as(address)
        self._admitted.add(connection)
        return None


def visitor_address(head: Head) -> str:
    """Return the address that nginx has named. It replaces every such header that the visitor has sent."""
    return head.get("x-real-ip")
