"""A node's two ways to nodes behind NATs: its WebSocket to the signaling server, and its UDP socket. Part of `link:signaling`."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import socket
import time
from collections.abc import Callable, Iterator
from itertools import chain, count
from math import inf
from random import Random
from typing import Any
from zlib import crc32

import aiohttp
import psutil
from aiohttp.client_proto import ResponseHandler
from aiohttp.tracing import Trace

from majula import __version__, findings, roles
from majula.actors.io.dialing import describe, joined
from majula.actors.io.resolving import NotResolved, ServerName
from majula.actors.io.udp import BatchSocket
from majula.actors.io.waiting import until_first, until_set
from majula.actors.signaling.dialer import Opened, ServerDialer
from majula.actors.signaling.websocket import HandshakeRefused, SignalingSocket
from majula.actorsystem.actor import MajulaActor
from majula.errors import NotFound, ProtocolError, Unavailable
from majula.identity.trust import Trust
from majula.identity.verdicts import DUPLICATE_KEY, KEY_REMOVED
from majula.link.dialing import REBOOT_S, STABLE_S, Backoff, metered_pause_s, metered_search_pause_s
from majula.link.handshake import CAPABILITIES, HANDSHAKE_S
from majula.link.settings import METERED_S, SignalingClientSettings
from majula.messages.link import CONNECTING, Duplicated, Expelled, Registered, ServersReached
from majula.nat.netcheck import IPV4_HOSTS, NONCE_BYTES, Endpoint, Netcheck, Reachability, ServerAddresses, is_ipv6
from majula.nat.ways import usable
from majula.signaling.approaches import OWN_PATH, WEB_SOCKET
from majula.signaling.forward_proxy import ProxyVariables
from majula.signaling.operations import NetcheckAnswer
from majula.signaling.protocol import (
    SIGHTINGS,
    CopyRefused,
    Lookup,
    Nodes,
    Packets,
    Refusal,
    Report,
    Sighting,
    Welcome,
    decode,
    encode,
    packets,
)
from majula.system.sockets import Ancillary, bind_port, open_local, tell_destinations

_RECONNECT_S = 5.0  # at most: relayed links are down meanwhile
_CHECK_S = 20.0  # NATs forget a mapping after 30 s and more
_CHECK_WAITS_S = (0.25, 0.25, 0.5, 0.5)
_MAX_RTT_S = 4.0  # a longer one comes from a stall
_ROUTINE_CHECKS = 15  # in a row; they ask only those addresses of the server that have answered
_PING_S = 5.0
_METERED_PING_S = METERED_S + 10.0  # of silence: the server's ping comes first
_STALLED_S = 2.0  # of silence after a ping, beyond the round trip; then a second connection is dialed
_REDIAL_S = 1.0  # between the beginnings of two such dials
_PONG_S = 25.0  # longer than a stall that links outlast
_WRITE_S = 60.0  # a full queue takes 33 s at 64 kbit/s
_RESOLVE_S = 2.0
_SIGHTING_S = 5.0
_OWN_SERVER_S = 5.0  # for which the node's own server may be away, as at a start, before that is a problem
_MAPPED = "::ffff:"


class SignalingClient:
    """Stays registered at one of the node's servers, and checks the node's own addresses.

    Args:
        on_message: called with what the server sends.
        on_datagrams: called with what comes by UDP, except from the server.
        on_change: called when `problem` or `reachability` has changed.
    """

    def __init__(
        self,
        actor: MajulaActor,
        settings: SignalingClientSettings,
        trust: Trust,
        *,
        on_message: Callable[[Welcome | Packets | Nodes], None],
        on_datagrams: Callable[[list[bytes], Endpoint, Ancillary], None],
        on_change: Callable[[], None],
    ) -> None:
        self._actor = actor
        self._settings = settings
        self._trust = trust
        self._dialer = ServerDialer(actor, settings, tries_443=trust.mode == "authority")
        self._choice = self._dialer.choice
        self._on_message = on_message
        self._on_datagrams = on_datagrams
        self._on_change = on_change
        self.problem_code = CONNECTING
        """The code with which `problem` begins, if it has one."""
        self.problem = CONNECTING
        """Why the node is not registered; empty: it is."""
        self.address = settings.url
        """The address of the server, with the approach by which it was reached last."""
        self.has_tried = asyncio.Event()
        """Set when the first attempt has ended."""
        self.reachability = Reachability()
        self._sock: SignalingSocket | None = None
        self.server_id = ""
        """The id of the server that has proved itself last."""
        self._registered_from: tuple[Endpoint, ...] | None = None  # the node's own addresses at its last registration
        self._failing_since = inf
        self._variables = ProxyVariables()  # with which it has connected
        self._proxied: Welcome | None = None  # of a server that was reached through a proxy, which hides its address
        self._must_leave = asyncio.Event()
        self._has_woken = asyncio.Event()
        self._may_be_back = asyncio.Event()
        self._backoff = Backoff(Random(), max_s=min(settings.reconnect_s, _RECONNECT_S))  # noqa: S311 - jitter, no secret
        self._message_bytes = 0
        self._server = ServerAddresses()
        self._servers: set[Endpoint] = set()  # its endpoints
        self._report: Report | None = None  # as the server knows it
        self._check = Netcheck(())
        self._checking = asyncio.Lock()
        self._is_answered = asyncio.Event()
        self._is_check_due = asyncio.Event()
        self._sighting: Sighting | None = None  # the server's last one
        self._has_sighting = asyncio.Event()
        bound = self._bind()
        self._port = bound.getsockname()[1]
        self._has_ipv6 = bound.family == socket.AF_INET6
        self.udp = BatchSocket(actor.loop, bound, self._receive)
        actor.spawn(self._stay_at_own_server() if settings.is_own else self._stay_registered(), name="link.signaling")

    @property
    def url(self) -> str:
        """The URL of the server at which the node is registered, or was last."""
        return self._choice.current.settings.url

    @property
    def _name(self) -> ServerName:
        return self._dialer.name_of(self._choice.current)

    def close(self) -> None:
        self.udp.close()

    def set_servers(self, news: ServersReached) -> None:
        """Take the router's news of the mesh's servers."""
        self._dialer.set_servers(news)
        if self._sock is not None and news.servers and not self._choice.current.is_reached:
            self._sock.ping()  # the router knows of a loss seconds before the next routine ping

    def hurry(self) -> None:
        """A link has come up, so the network or a server is back."""
        if self.problem and not self.problem_code:  # a refusal would come again
            self._may_be_back.set()

    def relay(self, node: str, datagrams: list[bytes]) -> None:
        """Send datagrams through the server, or lose them."""
        if self._sock is not None:
            # A message arrives as a whole. KCP would take one long message for a pause of its peer, and widen its window.
            max_bytes = min(self._message_bytes, max(2_600, sum(map(len, datagrams)) // 8))
            for message in packets(node, datagrams, max_bytes):
                if not self._sock.send(message):
                    return

    def look_up(self, node: str) -> None:
        """Ask the server for a node. If that node is offline, `Nodes` will say so."""
        if self._sock is not None:
            self._sock.send(encode(Lookup(node)))

    async def confirm_host(self, node: str, key: bytes, host: str) -> str:
        """Ask whether the server sees this node at this host. Returns why not; empty: it does. Ask one question at a time."""
        sock = self._sock
        if sock is None or sock.peer is None:
            return "the signaling server is away"
        if SIGHTINGS not in sock.peer.capabilities:
            return "the signaling server is older than 0.4.0"
        self._sighting = None
        self._has_sighting.clear()
        sock.send(encode(Sighting(node, key, host)))
        await until_set(self._has_sighting, _SIGHTING_S)
        if self._sighting != Sighting(node, key, host, is_confirmed=True):
            return f"the signaling server does not confirm that {node} is at {host}"
        return ""

    def send(self, to: Endpoint, datagrams: list[bytes], ancillary: Ancillary | None = None) -> None:
        """Send datagrams by UDP."""
        if self._settings.is_own:  # the direct way to a public node is its channel
            return
        if self._has_ipv6:
            self.udp.send_all(datagrams, to if ":" in to[0] else (_MAPPED + to[0], to[1]), ancillary)
        elif ":" not in to[0]:
            self.udp.send_all(datagrams, to, ancillary)

    def why_relayed(self, peer: str) -> str:
        """Why the link between a member and its public node is relayed; empty: this is another link."""
        if self._settings.is_own:
            return f"{peer} does not reach the channel of this node"
        return f"the channel does not reach {peer}, and keeps trying" if peer == self.server_id else ""

    def findings(self) -> Iterator[findings.Finding]:
        if self.has_tried.is_set() and self.problem:
            yield findings.SIGNALING_UNREACHABLE(f"not registered at the signaling server: {self.problem}")
        elif not self.problem and not self._settings.is_own:
            yield from self._choice.findings(is_confined=self.address != self.url)
            if self._proxied is None:  # a proxy resolves the name itself
                yield from self._name.findings()

    def leave(self) -> None:
        """Give the registration up for a while, if there is one: another machine with this key needs it."""
        self._must_leave.set()

    def woke(self) -> None:
        """The machine has slept: the server and the NAT may have forgotten it."""
        self._backoff.woke()
        self._failing_since = self._actor.loop.time()
        self._has_woken.set()
        self.check_soon()

    def check_soon(self) -> None:
        """The node's addresses may have changed."""
        self._is_check_due.set()

    async def check(self, *, is_routine: bool = False) -> NetcheckAnswer:
        """Measure the node's addresses.

        Raises:
            Unavailable: the node is not registered.
            NotFound: it is the server.
        """
        if self._settings.is_own:
            raise NotFound("this node is the signaling server: run the check at a node that has `signaling_server`")
        await self.has_tried.wait()
        async with self._checking:
            local = await asyncio.to_thread(self._local_addresses)
            if self._proxied is not None and not (is_routine and self._check.answering):
                await self._find_proxied_server(self._proxied)
            servers = self._check.answering if is_routine and local == self.reachability.local else []
            check = self._check = Netcheck(servers or self._server.endpoints, must_answer=self._server.must_answer)
            self._is_answered.clear()
            if self._sock is not None:
                await self._ask_until_answered(check, min(self._sock.rtt_s, _MAX_RTT_S))
        if self._sock is None:
            raise Unavailable(f"the signaling server {self.url} cannot be used: {self.problem}", retry_after_s=1.0)
        measured = check.result(local)
        loss = round(check.loss, 2)
        rtt_ms = round(1e3 * (check.rtt_s or self._sock.rtt_s), 3)
        public = joined(measured.public) if measured.public else ""
        stamp = check.stamp_of(measured.public)
        report = Report(__version__, CAPABILITIES, public, measured.nat, loss, self._settings.wants_all, stamp)
        if report != self._report and self._sock.send(encode(report)):
            self._report = report
        if measured != self.reachability:
            self.reachability = measured
            self._on_change()
        shown = tuple(map(joined, local))
        return NetcheckAnswer(self.address, bool(public), public, shown, measured.nat, measured.direct_with, rtt_ms, loss)

    async def _ask_until_answered(self, check: Netcheck, rtt_s: float) -> None:
        for wait_s in _CHECK_WAITS_S:
            for server, request in check.requests(secrets.token_bytes(NONCE_BYTES), time.perf_counter()):
                self.send(server, [request])
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._is_answered.wait()
                return
        await until_set(self._is_answered, rtt_s)

    # --- UDP

    def _bind(self) -> socket.socket:
        has_ipv6 = not self._settings.is_loopback and socket.has_dualstack_ipv6()
        bound = socket.socket(socket.AF_INET6 if has_ipv6 else socket.AF_INET, socket.SOCK_DGRAM)
        if has_ipv6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        host = "127.0.0.1" if self._settings.is_loopback else ""
        try:
            # Above the ports that Linux hands out, and the same at each start.
            bind_port(bound, (host, self._settings.local_port or 61_000 + crc32(self._actor.node_id.encode()) % 4_000))
        except OSError as error:
            bind_port(bound, (host, 0))
            if self._settings.local_port:
                self._actor.event("signaling.port_refused", port=self._settings.local_port, reason=describe(error))
        tell_destinations(bound)
        return bound

    def _local_addresses(self) -> tuple[Endpoint, ...]:
        if self._settings.is_loopback:
            return (("127.0.0.1", self._port),)
        entries = chain.from_iterable(psutil.net_if_addrs().values())
        endpoints = [usable((entry.address, self._port)) for entry in entries]
        return tuple(endpoint for endpoint in endpoints if endpoint is not None)

    def _receive(self, datagrams: list[bytes], sender: Any, ancillary: Ancillary) -> None:
        source = (sender[0].removeprefix(_MAPPED), sender[1])
        if source not in self._servers:
            self._on_datagrams(datagrams, source, ancillary)
        else:
            for datagram in datagrams:
                self._check.receive(datagram, source, time.perf_counter())
            if self._check.is_complete:
                self._is_answered.set()

    # --- the WebSocket

    async def _stay_registered(self) -> None:
        loop = self._actor.loop
        backoff = self._backoff
        expected_until = -inf  # the server may only be restarting
        self._failing_since = loop.time()
        while True:
            began_at = loop.time()
            self._may_be_back.clear()
            refusal = await self._connect()
            code = "" if refusal is None else refusal.code
            if code == KEY_REMOVED:  # the relay may have closed before a peer could say so
                for role in filter(roles.has_streams, self._actor.roles()):
                    self._actor.send_role(role, Expelled("the signaling server"))
            open_s = 0.0 if self._sock is None else loop.time() - began_at
            self._sock = None
            await self._report_failure(code)
            if open_s >= STABLE_S:
                self._failing_since = loop.time()
                expected_until = self._failing_since + REBOOT_S
            is_expected = loop.time() < expected_until and refusal is None
            is_copy = code == DUPLICATE_KEY  # another machine with this node's key was there first
            pause_s = backoff.slow() if is_copy else backoff.failed(open_s=open_s, is_expected=is_expected)
            if self._settings.is_metered:
                pause_s = max(pause_s, self._metered_pause_s(was_refused=refusal is not None))
            await until_first(until_set(self._has_woken, pause_s), self._may_be_back.wait())
            self._has_woken.clear()

    def _metered_pause_s(self, *, was_refused: bool) -> float:
        failing_s = self._actor.loop.time() - self._failing_since
        return metered_pause_s(failing_s, was_refused=True) if was_refused else metered_search_pause_s(failing_s)

    async def _report_failure(self, code: str) -> None:
        is_network_known = False
        with contextlib.suppress(OSError):  # the process may lack descriptors
            is_network_known = await asyncio.to_thread(self._local_addresses) == self._registered_from
        problem = self._choice.problem(is_network_known=is_network_known)
        if code:
            problem = self._choice.current.problem  # a verdict on this node holds at all servers
        if problem != self.problem:
            self._actor.event("signaling.unreachable", url=self.url, reason=problem)
            self._set_problem(problem, code)

    async def _stay_at_own_server(self) -> None:
        """Stay registered at this node's own server. The server believes its Unix socket, so there is no handshake."""
        loop = self._actor.loop
        backoff = Backoff(Random(), max_s=1.0)  # noqa: S311 - jitter, no secret
        lost_at = loop.time()
        while True:
            try:
                async with aiohttp.ClientSession(connector=_LocalConnector(f"{self._actor.run_dir}/{WEB_SOCKET}")) as session:
                    async with asyncio.timeout(HANDSHAKE_S):
                        sock = SignalingSocket(await session.ws_connect(f"ws://localhost{OWN_PATH}", autoping=False))
                        welcome = await self._welcome(sock)
                    self._sock = sock
                    self._message_bytes = welcome.message_bytes
                    self._set_problem("")
                    await sock.run(self._read(sock), ping_s=_PING_S, pong_s=_PONG_S, write_s=_WRITE_S)
            except (OSError, aiohttp.ClientError, ProtocolError) as error:
                if self._sock is not None:
                    self._sock = None
                    lost_at = loop.time()
                elif loop.time() > lost_at + _OWN_SERVER_S:
                    self._set_problem(f"this node's own one does not answer at its Unix socket ({describe(error)})")
            await asyncio.sleep(backoff.failed())

    async def _connect(self) -> HandshakeRefused | None:
        """Register at one of the servers, and stay registered. Each failure is recorded at its server. Returns a refusal."""
        refusal = None
        before = self._sock
        try:
            await self._dialer.dial_any()
            if self._dialer.opened is None:
                return None
            while (opened := self._dialer.take()) is not None:
                before = self._sock
                async with opened.session:
                    await self._register(opened)
            problem = "the address or the proxy of this machine has changed"
        except HandshakeRefused as error:
            problem = describe(error)
            refusal = error
        except TimeoutError:
            problem = "it does not answer"
        except (OSError, aiohttp.ClientError, ProtocolError) as error:
            problem = describe(error)
        finally:
            if (unused := self._dialer.take()) is not None:
                await unused.session.close()
        self._choice.current.failed(problem, time.monotonic())
        # A copy of a machine must not register at the next server, which does not know the original.
        is_verdict = refusal is not None and refusal.code in (DUPLICATE_KEY, KEY_REMOVED)
        if self._sock is before and not is_verdict:
            self._choice.avoid_current()
        return refusal

    async def _until_replaced(self, sock: SignalingSocket) -> None:
        """Dial beside a silent connection, and return if the new one answers first.

        Then the old one has lost its address or its server, or waits in the backoff of TCP. Behind a full queue it answers first.
        """
        while self._dialer.opened is None:
            await sock.until_silent(_STALLED_S + min(sock.rtt_s, _MAX_RTT_S))
            await until_first(sock.until_pong(), self._keep_dialing())
        sock.reset_on_close()

    async def _keep_dialing(self) -> None:
        while True:
            next_at = time.monotonic() + _REDIAL_S
            await self._dialer.dial_any(head_start_s=_REDIAL_S, first=self._choice.current)
            if self._dialer.opened is not None:
                return
            await asyncio.sleep(next_at - time.monotonic())

    async def _register(self, opened: Opened) -> None:
        self._choice.current = opened.server
        self._variables = opened.variables
        settings = opened.server.settings
        websocket = opened.websocket
        server = websocket.get_extra_info("peername", ("",))[0]
        own = websocket.get_extra_info("sockname", ("",))[0]
        sock = SignalingSocket(websocket)
        async with asyncio.timeout(HANDSHAKE_S):
            hello = await sock.handshake(self._trust, is_node=True, server=settings.server, is_metered=settings.is_metered)
            self.server_id = hello.node_id
            welcome = await self._welcome(sock)
        self._registered_from = await asyncio.to_thread(self._local_addresses)
        self.address = str(opened.approach)
        self._proxied = None if opened.approach.proxy is None else welcome
        if opened.approach.proxy is None:
            self._name.proved(server)
            ipv4_hosts = await self._ipv4_hosts(welcome) if is_ipv6(server) else ()
            self._ask_at(ServerAddresses(server, (settings.udp_port, welcome.second_port), ipv4_hosts, welcome.has_ipv6))
        self._choice.registered(time.monotonic())
        self._sock = sock
        self._message_bytes = welcome.message_bytes
        self._report = None  # so that the next check reports to this connection, whatever it finds
        sock.send(encode(Report(__version__, CAPABILITIES, wants_all=settings.wants_all)))
        self._actor.event("signaling.registered", url=self.address)
        self._actor.send_role(roles.ROUTER, Registered(self.server_id))
        for role in self._actor.roles():
            if role.startswith(roles.LINKS) and role != self._actor.role:
                self._actor.send_role(role, Registered(self.server_id))
        self._must_leave.clear()
        self._set_problem("")
        self._on_message(welcome)
        await sock.run(
            self._read(sock),
            self._keep_checking(own),
            self._leave_when_told(),
            self._ping_after_sleep(sock),
            self._until_replaced(sock),
            self._dialer.until_other_server(),
            ping_s=_METERED_PING_S if settings.is_metered else min(settings.heartbeat_s, _PING_S),
            pong_s=_PONG_S,
            write_s=_WRITE_S,
            is_metered=settings.is_metered,
        )

    async def _welcome(self, sock: SignalingSocket) -> Welcome:
        if not isinstance(welcome := await self._next(sock), Welcome):
            raise ProtocolError("the server has sent no welcome")
        return welcome

    def _ask_at(self, server: ServerAddresses) -> None:
        self._server = server
        self._servers = set(server.endpoints)

    async def _find_proxied_server(self, welcome: Welcome) -> None:
        """Find the UDP addresses of a server that was reached by a proxy.

        Call it at each check, as names are resolved and UDP passes once the network opens.
        """
        name = self._name.host
        hosts = (*([name] if is_ipv6(name) else []), *await self._ipv4_hosts(welcome))
        ports = (self._choice.current.settings.udp_port, welcome.second_port)
        self._ask_at(ServerAddresses(hosts[0], ports, hosts[1:], welcome.has_ipv6) if hosts else ServerAddresses())

    async def _ipv4_hosts(self, welcome: Welcome) -> tuple[str, ...]:
        """The IPv4 addresses of a server that was reached by IPv6 or a proxy.

        Its name counts first: behind a NAT, its own address is private.
        """
        if self._settings.is_loopback:
            return ("127.0.0.1",)
        hosts = welcome.ipv4_hosts
        with contextlib.suppress(TimeoutError, NotResolved):
            async with asyncio.timeout(_RESOLVE_S):
                found = await self._name.resolve(self._name.host)
            hosts = tuple(sorted(one for one in found if not is_ipv6(one))) or hosts
        checked = filter(None, (usable((host, welcome.second_port)) for host in hosts))
        return tuple(host for host, _ in checked if not is_ipv6(host))[:IPV4_HOSTS]

    async def _read(self, sock: SignalingSocket) -> None:
        while isinstance(message := await self._next(sock), Packets | Nodes | CopyRefused | Sighting):
            if isinstance(message, CopyRefused):
                self._actor.send_role(
                    roles.ROUTER, Duplicated(self._actor.node_id, self.server_id, message.kept, message.refused)
                )
            elif isinstance(message, Sighting):
                self._sighting = message
                self._has_sighting.set()
            else:
                self._on_message(message)
        raise ProtocolError(f"the server has sent {type(message).__name__}")

    async def _next(self, sock: SignalingSocket) -> object:
        message = decode(await sock.receive())
        if not isinstance(message, Refusal):
            return message
        if message.code != DUPLICATE_KEY:
            raise ConnectionRefusedError(message.message)
        self._actor.send_role(roles.ROUTER, Duplicated(self._actor.node_id, self.server_id, message.kept, is_refused_here=True))
        raise HandshakeRefused(DUPLICATE_KEY, message.message)

    async def _leave_when_told(self) -> None:
        await self._must_leave.wait()
        raise HandshakeRefused(DUPLICATE_KEY, "another machine with the same key has the place in the mesh")

    async def _ping_after_sleep(self, sock: SignalingSocket) -> None:
        while await self._has_woken.wait():
            self._has_woken.clear()
            if not await sock.answers():
                raise TimeoutError

    async def _keep_checking(self, own: str) -> None:
        """Returns when the machine has lost the address from which the WebSocket was opened, or has another proxy.

        A metered node lets its NAT forget the UDP port. It asks the server only when its addresses change, or a link needs them.
        """
        for number in count():
            is_due = number == 0 or self._is_check_due.is_set()
            self._is_check_due.clear()
            if not self._settings.is_metered:
                await self.check(is_routine=not is_due and number % _ROUTINE_CHECKS != 0)
            elif is_due or await asyncio.to_thread(self._local_addresses) != self.reachability.local:
                await self.check()
            if (address := usable((own, self._port))) and address not in self.reachability.local:
                return
            variables, unreadable = await asyncio.to_thread(self._dialer.read_variables)
            if variables != self._variables and not unreadable:
                return
            await until_set(self._is_check_due, _CHECK_S)

    def _set_problem(self, problem: str, code: str = "") -> None:
        self.problem = problem
        self.problem_code = code
        self.has_tried.set()
        self._on_change()


class _LocalConnector(aiohttp.BaseConnector):
    """Connects to a local socket."""

    def __init__(self, path: str) -> None:
        super().__init__()
        self._path = path

    async def _create_connection(
        self,
        req: aiohttp.ClientRequest,
        traces: list[Trace],
        timeout: aiohttp.ClientTimeout,  # noqa: ASYNC109 - as aiohttp calls it
    ) -> ResponseHandler:
        handler = ResponseHandler(self._loop)
        await open_local(self._loop, handler, self._path)
        return handler
