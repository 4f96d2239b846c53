"""The signaling server: WebSockets of nodes at `/ws`, `/api/health`, two UDP ports, and the joining port of a public node.
A public node serves the same to its nginx, at a Unix socket. The rules are in `majula.signaling`."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import socket
import time
from collections.abc import Collection, Iterable
from functools import partial
from ipaddress import ip_address
from math import inf
from typing import Any, cast

import psutil
from aiohttp import web
from thespian.actors import ActorAddress

from majula import roles
from majula.actors.io.dialing import joined
from majula.actors.io.udp import UdpSocket
from majula.actors.signaling.joining import PATHS, JoiningPort
from majula.actors.signaling.websocket import SignalingSocket
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import serves
from majula.actorsystem.sockets import RETRY_S, late_sockets, take_sockets
from majula.errors import Conflict, MajulaError, PermissionDenied
from majula.identity.files import load_identity
from majula.identity.verdicts import DUPLICATE_KEY
from majula.inbound.meter import Meter, Turns, meter_of
from majula.link.admission import ConnectionAdmission, counted_as
from majula.link.handshake import HANDSHAKE_S, PROOF_BYTES
from majula.messages.base import Message
from majula.messages.link import Duplicated, TrustApplied, TrustChanged
from majula.messages.operations import Caller
from majula.nat import netcheck
from majula.nat.ways import usable
from majula.operations import rfc3339
from majula.routing.duplicates import host_of, refusal_text
from majula.signaling.approaches import OWN_PATH, PREFIX, VISITOR_HEADER, WEB_SOCKET
from majula.signaling.operations import NODES, RegisteredAnswer, RegisteredLine, RegisteredRequest
from majula.signaling.protocol import COPIES, FALLBACK, METERED, CopyRefused, Refusal, Welcome, encode
from majula.signaling.registry import Registration, Registry
from majula.signaling.settings import SignalingSettings
from majula.system.sockets import Ancillary, Server, bind_local, remove_stale, serve_local, tell_destinations
from majula.wire.mesh import HelloLink

_CONNECTIONS_PER_S = 1_000  # about what one core can verify
_BACKLOG = 1_024
_ANNOUNCE_S = 0.2
_FAREWELL_S = 1.0
_HOSTS_S = 10.0  # for which the addresses of this machine count as known
_LAST_WORD_S = 0.3  # in which the peers of a removed node tell it through the relay why they end their links

_log = logging.getLogger(__name__)


class _CopyError(Conflict):
    """Another machine with the same key is registered, at the host `kept`."""

    def __init__(self, server: str, kept: str) -> None:
        super().__init__(refusal_text(server, kept))
        self.refusal = Refusal(self.message, DUPLICATE_KEY, kept)


class _Connection(web.RequestHandler):
    """One connection. It has 15 s to become the WebSocket of a registered node. is_local: it has come by the Unix socket."""

    def __init__(self, server: web.Server, admission: ConnectionAdmission, *, is_local: bool) -> None:
        super().__init__(server, loop=asyncio.get_running_loop(), access_log=None, auto_decompress=False)  # type: ignore[arg-type]  # as documented
        self._admission = admission
        self._deadline: asyncio.TimerHandle | None = None
        self._is_admitted = False
        self.peer: netcheck.Endpoint = ("", 0)
        self.is_local = is_local

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.meter = meter_of(transport)
        self._deadline = asyncio.get_running_loop().call_later(HANDSHAKE_S, self.abort)
        if not self.is_local and not self.admit((transport.get_extra_info("peername") or self.peer)[:2]):
            self.abort()

    def admit(self, peer: netcheck.Endpoint) -> bool:
        """Count it as a connection of this address, once. False: that makes too many."""
        if not self._is_admitted:
            self.peer = peer
            self.meter.network = counted_as(peer[0])
            self._is_admitted = not self._admission.admit(peer[0], asyncio.get_running_loop().time())
        return self._is_admitted

    def connection_lost(self, exc: BaseException | None) -> None:
        self.handshake_ended()
        super().connection_lost(exc)

    def log_exception(self, *args: Any, **kw: Any) -> None:
        """Log at debug level only: strangers send all kinds of things to a public port."""
        _log.debug("signaling.bad_request", extra={"address": self.peer[0]})

    def handshake_ended(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None
            if self._is_admitted:
                self._admission.handshake_ended(self.peer[0])

    def abort(self) -> None:
        if self.transport is not None:
            self.transport.abort()


class SignalingActor(MajulaActor):
    """Role `signaling`."""

    config_type = SignalingSettings
    ends_its_host = True

    async def on_start(self, config: SignalingSettings) -> None:
        self._settings = config
        self._trust = (await asyncio.to_thread(load_identity, config.identity, secrets.token_bytes)).trust
        self._registry = Registry(config, secrets.token_bytes(32))
        self._ipv4_hosts: tuple[str, ...] = ()
        self._hosts_read_at = -inf
        self._reading_hosts = asyncio.Lock()
        self._connections: dict[Registration, _Connection] = {}
        self._sockets: dict[Registration, SignalingSocket] = {}
        self._admission = ConnectionAdmission(per_s=_CONNECTIONS_PER_S, networks=(), now=self.loop.time())
        self._joining = JoiningPort(self, lambda ip: self._registry.may_attempt(ip, self.loop.time()))
        self._http = web.Server(self._answer)
        self._turns = Turns(self.loop)
        self._udp: list[UdpSocket] = []
        self._servers: list[Server] = []
        taken = await take_sockets(self.run_dir, config.sockets)
        await self._accept_on(taken.values())
        self.spawn(self._wait_for_sockets(taken.closed), name="signaling.wait_for_sockets")
        if config.has_joining_port:
            self.spawn(self._accept_locally(), name="signaling.unix_socket")
        self._forget_at = 0.0
        self.arm(self.loop.time())

    async def _wait_for_sockets(self, closed: Collection[str]) -> None:
        async for taken in late_sockets(self.run_dir, closed):
            await self._accept_on(taken.values())

    def _new_connection(self, *, is_local: bool = False) -> Meter:
        return Meter(self._turns, _Connection(self._http, self._admission, is_local=is_local))

    async def _accept_locally(self) -> None:
        """Serve the Unix socket. Only the node's user can enter the run directory, so what comes from there is believed."""
        path = f"{self.run_dir}/{WEB_SOCKET}"
        while True:
            with contextlib.suppress(OSError):  # a full disk; the node's own link reports it
                remove_stale(path)
                make = partial(self._new_connection, is_local=True)
                self._servers.append(await serve_local(self.loop, make, bind_local(path, _BACKLOG), _BACKLOG))
                return
            await asyncio.sleep(RETRY_S)

    async def _accept_on(self, sockets: Iterable[socket.socket]) -> None:
        for bound in sockets:
            if bound.type == socket.SOCK_DGRAM:
                self._udp.append(self._tell_addresses(bound))
            else:
                self._servers.append(await self.loop.create_server(self._new_connection, sock=bound, backlog=_BACKLOG))

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        if isinstance(message, TrustChanged):
            self.spawn(self._apply_trust(message, sender), name="signaling.trust")

    def on_timer(self, now: float) -> None:
        self._registry.announce()
        if now >= self._forget_at:
            self._forget_at = now + self._settings.cleanup_interval_s
            self._registry.forget_offline(now)
        self.arm(self.loop.time() + _ANNOUNCE_S)

    async def _apply_trust(self, change: TrustChanged, sender: ActorAddress) -> None:
        self._trust.apply(change)
        if any(self._trust.refusal(node.node, node.key) for node in self._connections):
            await asyncio.sleep(_LAST_WORD_S)
        for node in [*self._registry.online.values(), *self._registry.offline.values()]:
            if self._trust.refusal(node.node, node.key):
                self._registry.remove(node, self.loop.time())
                if node in self._connections:
                    self._connections[node].abort()
        self.send(sender, TrustApplied(change.number))

    async def on_stop(self) -> None:
        for server in self._servers:
            server.close()
        for bound in self._udp:
            bound.close()
        for connection in self._connections.values():
            connection.abort()

    def statistics(self) -> dict[str, int | float | str]:
        registry = self._registry
        turned_away = sum(self._admission.refused.values())
        return {
            "online": len(registry.online),
            "offline": len(registry.offline),
            "turned_away_total": turned_away,
            "over_budget_total": self._turns.over_budget,
            **registry.counts,
        }

    @serves(NODES)
    def list_nodes(self, request: RegisteredRequest, caller: Caller) -> RegisteredAnswer:
        nodes = self._registry.online | self._registry.offline
        names = sorted(nodes)[request.offset : request.offset + request.limit]
        return RegisteredAnswer(tuple(self._line(nodes[name]) for name in names), len(nodes), self._trust.keys.public.hex())

    def _line(self, found: Registration) -> RegisteredLine:
        return RegisteredLine(
            node=found.node,
            state="offline" if found.send is None else "online",
            since=rfc3339(time.time() - (self.loop.time() - found.since)),
            address=found.address,
            public=found.report.public,
            nat=found.report.nat,
            rtt_ms=round(1e3 * found.rtt_s, 3),
            loss=found.report.loss,
            relayed_bytes=found.relayed_bytes,
            version=found.report.version,
            offers=found.report.offers,
        )

    def _tell_addresses(self, bound: socket.socket) -> UdpSocket:
        def receive(request: bytes, sender: Any, ancillary: Ancillary) -> None:
            stamp = self._registry.stamp(sender[0], self.loop.time())
            if answer := netcheck.answer(request, sender[:2], stamp):
                udp.send(answer, sender, ancillary)

        tell_destinations(bound)
        udp = UdpSocket(self.loop, bound, receive)
        return udp

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        response = await self._handle(request)
        if cast(_Connection, request.protocol).meter.count_request():
            response.force_close()
        return response

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        registry = self._registry
        connection = cast(_Connection, request.protocol)
        visitor = request.headers.get(VISITOR_HEADER, "") if connection.is_local else ""
        if visitor and not connection.admit((visitor, 0)):
            return web.Response(status=429, text="too many connections\n")
        if connection.is_local and not visitor and request.path == OWN_PATH:
            return await self._serve_own(request, connection)
        path = request.path.removeprefix(PREFIX)
        if path == "/api/health":
            online = len(registry.online)
            total = len(registry.online) + len(registry.offline)
            return web.json_response(
                {"status": "ok", "total_nodes": total, "online_nodes": online, "timestamp": int(time.time())}
            )
        if path in PATHS and self._settings.has_joining_port:
            return await self._joining.handle(request, PATHS[path], connection.peer[0])
        if path != "/ws":
            return web.Response(status=404, text="this is a signaling server of Majula: /ws, /api/health\n")
        if "Origin" in request.headers:
            return web.Response(status=403, text="only nodes connect here, no web pages\n")
        if not registry.may_attempt(connection.peer[0], self.loop.time()):
            self._refused(connection, "its address makes more attempts than max_requests_per_minute")
            return web.Response(status=429, text="too many attempts\n")
        websocket = await self._upgrade(request)
        try:
            await self._serve(SignalingSocket(websocket), connection)
        except OSError as error:
            self._refused(connection, str(error))
        except MajulaError as error:
            self._refused(connection, error.message)
            refusal = error.refusal if isinstance(error, _CopyError) else Refusal(error.message)
            with contextlib.suppress(OSError):  # it has gone already
                await asyncio.wait_for(websocket.send_bytes(encode(refusal)), _FAREWELL_S)
        except Exception:
            _log.exception("signaling.connection_failed", extra={"address": joined(connection.peer)})  # it ends only this one
        self.loop.call_later(_FAREWELL_S, connection.abort)
        return websocket

    async def _upgrade(self, request: web.BaseRequest) -> web.WebSocketResponse:
        websocket = web.WebSocketResponse(
            timeout=_FAREWELL_S,
            receive_timeout=self._settings.ping_interval_s + self._settings.read_timeout_s,
            autoping=False,
            compress=False,
            max_msg_size=PROOF_BYTES + 2 * self._registry.message_bytes,
        )
        await websocket.prepare(request)
        return websocket

    async def _serve_own(self, request: web.BaseRequest, connection: _Connection) -> web.StreamResponse:
        """Relay for this node's `link:signaling`, which takes the links of members that do not reach its channel."""
        websocket = await self._upgrade(request)
        sock = SignalingSocket(websocket)
        connection.meter.trust()
        connection.handshake_ended()
        own = Registration(self.node_id, self._trust.keys.public, "", sock.send, self.loop.time())
        sock.send(encode(await self._welcome()))
        self._registry.register_own(own)
        self._connections[own] = connection
        try:
            with contextlib.suppress(OSError):  # the link has ended, and connects again
                await self._relay(sock, own)
        finally:
            del self._connections[own]
            if self._registry.own is own:
                self._registry.own = None
        connection.abort()
        return websocket

    async def _serve(self, sock: SignalingSocket, connection: _Connection) -> None:
        registry = self._registry
        hello = await sock.handshake(self._trust, is_node=False)
        connection.meter.trust()
        welcome = await self._welcome()
        await self._refuse_copy(hello, connection)
        if refused := self._trust.refusal(hello.node_id, hello.key):  # since its proof was checked
            raise PermissionDenied(refused.message)
        node = Registration(
            hello.node_id, hello.key, joined(connection.peer), sock.send, self.loop.time(), issued_at=sock.peer_issued_at
        )
        node.may_reach_own = FALLBACK in hello.capabilities
        if replaced := registry.register(node):
            self._connections[replaced].abort()
        self._connections[node] = connection
        self._sockets[node] = sock
        connection.handshake_ended()
        sock.send(encode(welcome))
        self.event("signaling.online", id=node.node, address=node.address)
        reason = "it has sent something invalid"
        try:
            await self._relay(sock, node)
        except OSError as error:
            reason = str(error) or "it was silent, or did not read"
        finally:
            del self._connections[node], self._sockets[node]
            if registry.disconnected(node, self.loop.time()):
                self.event("signaling.offline", id=node.node, reason=reason)

    async def _refuse_copy(self, hello: HelloLink, connection: _Connection) -> None:
        """Returns when no machine with this key is registered, or the registered one is silent."""
        silent = None
        while (holder := self._registry.holder_of(hello.node_id, hello.key)) is not None and holder is not silent:
            sock = self._sockets[holder]
            if await sock.answers():
                kept = host_of(holder.address)
                refused = connection.peer[0]
                if sock.peer is not None and COPIES in sock.peer.capabilities:
                    sock.send(encode(CopyRefused(kept, refused)))
                self.send_role(roles.ROUTER, Duplicated(hello.node_id, self.node_id, kept, refused))
                raise _CopyError(self.node_id, kept)
            if connection.transport is None:
                raise ConnectionResetError("the connection was closed")
            silent = holder  # another claimant may have taken its place meanwhile

    async def _welcome(self) -> Welcome:
        settings = self._settings
        async with self._reading_hosts:
            if self.loop.time() >= self._hosts_read_at + _HOSTS_S:
                self._ipv4_hosts = await asyncio.to_thread(_ipv4_hosts, settings.hosts[-1])
                self._hosts_read_at = self.loop.time()
        return Welcome(self._registry.message_bytes, settings.http_port, self._ipv4_hosts, netcheck.is_ipv6(settings.host))

    async def _relay(self, sock: SignalingSocket, node: Registration) -> None:
        settings = self._settings
        reading = self._read(sock, node)
        is_metered = sock.peer is not None and METERED in sock.peer.capabilities
        ping_s = settings.metered_ping_s if is_metered else settings.ping_interval_s
        await sock.run(reading, ping_s=ping_s, pong_s=settings.pong_wait_s, write_s=settings.write_timeout_s)

    async def _read(self, sock: SignalingSocket, node: Registration) -> None:
        while True:
            node.rtt_s = sock.rtt_s
            if pause_s := self._registry.receive(node, await sock.receive(), self.loop.time()):
                await asyncio.sleep(pause_s)

    def _refused(self, connection: _Connection, reason: str) -> None:
        self._registry.counts["refused_total"] += 1
        if count := self._admission.refusals_to_report(connection.peer[0], self.loop.time()):
            self.event("signaling.refused", address=joined(connection.peer), reason=reason, repeated=count - 1)


def _ipv4_hosts(listening: str) -> tuple[str, ...]:
    """The IPv4 addresses of a socket that is bound to this one. Private ones count only on a machine without a public one."""
    if netcheck.is_ipv6(listening):
        return ()
    if not ip_address(listening).is_unspecified:
        return (listening,)
    own: list[str] = []
    for entries in psutil.net_if_addrs().values():
        own += [entry.address for entry in entries if entry.family == socket.AF_INET and usable((entry.address, 1))]
    public = [host for host in own if ip_address(host).is_global]
    return tuple(public or own)[: netcheck.IPV4_HOSTS]
