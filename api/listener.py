"""The TCP listener of a transport (HTTP, native port). It checks the address, then makes the TLS handshake.

asyncio's server could make the handshake itself (`ssl=`). Then an address that may not connect would cost a handshake, and the
number of handshakes under way would have no bound.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable
from ipaddress import IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import cast

from majula.api.acceptor import Acceptor, Spawn, accepted_of
from majula.gateway.capacity import Capacity, ListenerKind
from majula.gateway.settings import GatewaySettings
from majula.inbound.certificates import ListenerCertificate
from majula.inbound.tls import TlsLayer
from majula.system.sockets import Server

_log = logging.getLogger(__name__)

HANDSHAKE_S = 5.0
"""The timeout of a TLS handshake. A handshake takes a client two round trips."""

# A peer that does not answer `close_notify` would hold its connection for asyncio's default of 30 s.
_SHUTDOWN_S = 2.0

_Network = IPv4Network | IPv6Network


class TcpListener:
    """One listening socket.

    Args:
        make: returns the transport's protocol for one connection.
        spawn: starts the task of a handshake, and the one that watches the certificate.
        capacity: the places of the gateway. A connection has one during its handshake too.
        kind: `http` or `native`.
        urgent: see `Acceptor`. It has no effect with TLS.
        handshake_s: the deadline of a handshake.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        make: Callable[[], asyncio.Protocol],
        *,
        spawn: Spawn,
        capacity: Capacity,
        kind: ListenerKind,
        urgent: tuple[bytes, ...] = (),
        handshake_s: float = HANDSHAKE_S,
    ) -> None:
        self.loop = loop
        self.make = make
        self.spawn = spawn
        self.handshake_s = handshake_s
        self._certificate = ListenerCertificate("", "")
        self._context: ssl.SSLContext | None = None
        self._watching: asyncio.Task[None] | None = None
        self._kind = kind
        self._networks: tuple[_Network, ...] = ()
        self._handshakes: set[_NewConnection] = set()
        self._turned_away = 0
        self._failed = 0
        self._acceptor = Acceptor(loop, lambda: _NewConnection(self), spawn=spawn, capacity=capacity, kind=kind, urgent=urgent)

    def apply_settings(self, settings: GatewaySettings) -> None:
        """Apply `ip_allow` and the certificate to new connections.

        If a certificate cannot be used, the log says why and the former one stays. Without a former one nobody can connect until
        the files are right: a gateway that restarts while they are written must not end the node.
        """
        self._networks = tuple(ip_network(entry, strict=False) for entry in settings.ip_allow)
        self._stop_watching()
        # A new one, as a thread may still be reading for the former.
        self._certificate = ListenerCertificate(settings.cert_file, settings.key_file)
        self._certificate.reload()
        self._use_certificate()
        if self.is_encrypted:
            self._watching = self.spawn(self._watch_certificate(settings.cert_file), name="listener.certificate")

    async def _watch_certificate(self, cert_file: str) -> None:
        """Look at the files each second, and use a certificate that has replaced the former."""
        while True:
            now = self.loop.time()
            await asyncio.sleep(round(now) + 1 - now)  # on whole seconds the gateway wakes anyway
            if await asyncio.to_thread(self._certificate.reload):
                self._use_certificate()
                if not self._certificate.problem:
                    _log.info("certificate.taken", extra={"file": cert_file})

    def _use_certificate(self) -> None:
        if problem := self._certificate.problem:
            effect = "" if self._context is None else "; the former certificate stays in use"
            _log.error("certificate.refused", extra={"reason": problem + effect})
        else:
            self._context = self._certificate.context

    def _stop_watching(self) -> None:
        if self._watching is not None:
            self._watching.cancel()
            self._watching = None

    @property
    def is_encrypted(self) -> bool:
        """Whether this listener uses TLS."""
        return self._certificate.has_files

    async def open(self, listener: socket.socket) -> Server:
        """Serve on this socket."""
        return await self._acceptor.open(listener)

    def close(self) -> None:
        """Cancel the handshakes under way, and watch the certificate no more."""
        self._stop_watching()
        for connection in list(self._handshakes):
            connection.abort()

    def statistics(self, transport: str) -> dict[str, int]:
        """The listener's figures, with totals since the start. Their names begin with that of the transport."""
        return {
            f"{transport}_handshakes": len(self._handshakes),
            f"{transport}_handshakes_failed_total": self._failed,
            f"{transport}_turned_away_total": self._turned_away,
            f"{transport}_over_budget_total": self._acceptor.turns.over_budget,
        }

    # --- for its new connections

    def admits(self, address: str) -> bool:
        """Whether this address may connect."""
        if not self._networks:
            return True
        try:
            found = ip_address(address.partition("%")[0])
        except ValueError:
            return False
        if isinstance(found, IPv6Address) and found.ipv4_mapped is not None:
            found = found.ipv4_mapped
        return any(found in network for network in self._networks)

    def certificate(self) -> ssl.SSLContext | None:
        """The certificate for handshakes; None: none can be used."""
        return self._context

    def began(self, connection: _NewConnection, *, is_spare: bool) -> bool:
        """A handshake begins. False: the gateway accepts no more connections."""
        if is_spare and self._kind != "http":  # only HTTP has probes, so the handshake would be wasted
            self._turned_away += 1
            return False
        self._handshakes.add(connection)
        return True

    def ended(self, connection: _NewConnection, *, failed: bool) -> None:
        """The handshake of this connection is over."""
        self._handshakes.discard(connection)
        if failed:
            self._failed += 1

    def turned_away(self) -> None:
        """Count an address that may not connect."""
        self._turned_away += 1


class _NewConnection(asyncio.Protocol):
    """A connection before the transport's protocol takes over."""

    def __init__(self, listener: TcpListener) -> None:
        self._listener = listener
        self._tls: TlsLayer | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # A cast: uvloop's transports have the methods of asyncio.Transport without being instances of it.
        transport = cast(asyncio.Transport, transport)
        listener = self._listener
        peer = transport.get_extra_info("peername")
        if not listener.admits(str(peer[0]) if peer else ""):
            listener.turned_away()
            transport.abort()
        elif not listener.is_encrypted:
            protocol = listener.make()
            transport.set_protocol(protocol)
            protocol.connection_made(transport)
        elif (context := listener.certificate()) is None or not listener.began(self, is_spare=accepted_of(transport).is_spare):
            transport.abort()
        else:
            self._begin(transport, context)

    def _begin(self, transport: asyncio.Transport, context: ssl.SSLContext) -> None:
        self._tls = tls = TlsLayer(context, self._listener.make, shutdown_s=_SHUTDOWN_S)
        transport.set_protocol(tls)
        tls.connection_made(transport)
        self._listener.spawn(self._shake_hands(tls), name="listener.handshake")

    def abort(self) -> None:
        """Cancel the handshake."""
        if self._tls is not None:
            self._tls.abort()

    async def _shake_hands(self, tls: TlsLayer) -> None:
        failed = True
        listener = self._listener
        try:
            await tls.handshake(listener.handshake_s)
            failed = False
        except (OSError, TimeoutError) as error:  # ssl.SSLError is an OSError
            _log.debug("listener.handshake_failed", extra={"reason": str(error)[:200]})
        finally:
            listener.ended(self, failed=failed)


class RefusedConnection(asyncio.Protocol):
    """A connection that ends at once. It stands in for a closed port where `stop_listening` cannot close one."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).abort()
