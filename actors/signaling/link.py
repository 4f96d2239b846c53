"""The link actor for nodes that nobody can dial. Its connections are KCP, and their datagrams pass the signaling server until
`majula.nat` has found a direct way. KCP repairs what a change of the way loses, so the link does not notice it.

To KCP, the address of a peer is `NODE:signaling` on both ways. The name is only the server's word: the handshake proves it.

While the server is away, a connection begins at a remembered address of the peer (`remembered`). To KCP that stays its address,
whichever way it takes later.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import groupby
from math import inf
from pathlib import Path

from thespian.actors import ActorAddress

from majula import roles
from majula.actors.io.dialing import DIAL_S, describe, joined
from majula.actors.link.actor import LinkActor
from majula.actors.link.kcp import KcpEndpoint
from majula.actors.link.sockets import LinkSocket
from majula.actors.signaling.client import SignalingClient
from majula.actors.signaling.path import FoundPort, PeerPath
from majula.actors.signaling.port_search import PortSearches
from majula.actors.signaling.remembered import AddressFile, RememberedPeers
from majula.actorsystem.serving import Bound, serves
from majula.findings import Finding
from majula.identity.keys import is_node_id
from majula.kcp.segments import HELLO
from majula.link.handshake import HANDSHAKE_S
from majula.link.settings import SIGNALING, LinkSettings
from majula.messages import link
from majula.messages.base import Address, Message, Role
from majula.messages.operations import Caller
from majula.nat.locating import LOCATE, LOCATED, answer, with_hash, without_hash
from majula.nat.netcheck import Endpoint
from majula.nat.ways import KEY_BYTES, PROBE, PROBE_ANSWER, Ways
from majula.signaling.operations import NETCHECK, NetcheckAnswer, NetcheckRequest
from majula.signaling.protocol import Nodes, Packets, Welcome
from majula.system.clock import PreciseLoopClock
from majula.system.sockets import Ancillary, with_ttl
from majula.wire.frames import encode_frame
from majula.wire.mesh import Addresses, PortSearch

_LISTED = 10_000  # names that are taken from the server


class SignalingLinkActor(LinkActor):
    """Role `link:signaling`."""

    async def _open_channel(self, config: LinkSettings, now: float) -> None:
        assert config.signaling is not None
        self._signaling = config.signaling
        self._precise_time = PreciseLoopClock(self.loop.time)
        self._paths: dict[bytes, PeerPath] = {}  # by the first four bytes of their datagrams
        self._listed: set[str] = set()
        self._endpoint = KcpEndpoint(self, self._counts)
        admission = await self._prepare_accepting(config, now)
        assert self._acceptor.certificate is not None
        self._endpoint.accept(admission, self._acceptor.certificate)
        data_dir = Path(config.identity.data_dir)
        self._addresses = await asyncio.to_thread(AddressFile, data_dir)
        self._client = SignalingClient(
            self,
            config.signaling,
            self._trust,
            on_message=self._from_server,
            on_datagrams=self._from_peer,
            on_change=self._client_changed,
        )
        self._endpoint.fit_to(self._client.udp)
        self._remembered = RememberedPeers(
            self,
            self._addresses,
            self._client,
            self._trust,
            allows_loopback=config.signaling.is_loopback,
            links=lambda: {path.peer: (path.key, path.ways.confirmed) for path in self._paths.values()},
            on_change=self._located,
        )
        self._port_searches = PortSearches(
            self,
            self._client,
            self._precise_time,
            send_frame=self._send_frame,
            on_datagrams=self._from_found_port,
            on_end=lambda path: self._step(path, self._precise_time()),
        )

    def on_settings(self, config: LinkSettings) -> None:
        super().on_settings(config)
        for path in list(self._paths.values()):
            self._step(path, self._precise_time())

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        super().on_role(role, address, incarnation)
        if role == roles.ROUTER and address is not None:
            self._flush()  # the router hears of the connections first
            if server := self._client.server_id:
                self.send(address, link.Registered(server))
            self.send(address, link.Listed(tuple(self._listed), True))
            self._remembered.router_started()
            for path in self._paths.values():
                if path.reported is not None:
                    self.send(address, path.reported)

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        if isinstance(message, link.Unregister):
            self._client.leave()
            return
        if isinstance(message, link.ServersReached):
            self._client.set_servers(message)
            return
        if isinstance(message, link.SentTo):
            for path in self._paths.values():
                if path.peer in message.nodes:
                    self._port_searches.sent_to(path)
            return
        super().receiveMessage(message, sender)
        if isinstance(message, link.Dial):
            self._remembered.hurry(message.peer)
        elif isinstance(message, link.TrustChanged):
            self._remembered.update()
        elif isinstance(message, link.Covered) and message.is_covered:
            self._client.hurry()

    def on_deadline(self, deadline: float) -> None:
        super().on_deadline(deadline)
        # The paths use the precise clock, which may be behind the `now` of `on_timer`.
        for path in list(self._paths.values()):
            self._step(path, max(deadline, self._precise_time()))

    def on_wake(self, slept_s: float) -> None:
        super().on_wake(slept_s)
        self._client.woke()
        self._remembered.woke()

    async def on_stop(self) -> None:
        await super().on_stop()
        self._endpoint.end_all()
        for path in self._paths.values():
            self._port_searches.link_ended(path)
        self._client.close()
        await self._addresses.write()

    def statistics(self) -> dict[str, int | float | str]:
        relayed = sorted(path.peer for path in self._paths.values() if path.ways.confirmed is None)
        return super().statistics() | {"relayed_peers": len(relayed), "relayed_peer_names": " ".join(relayed[:16])}

    def findings(self) -> Iterator[Finding]:
        return self._client.findings()

    @serves(NETCHECK, bound=Bound(4, "checks are under way already"))
    async def netcheck(self, request: NetcheckRequest, caller: Caller) -> NetcheckAnswer:
        return await self._client.check()

    # --- connections

    async def _connect(self, sock: LinkSocket) -> str:
        assert self._connector.tls_context is not None
        peer = sock.expects
        if located := await self._remembered.locate(peer):
            key, endpoint = located
            address = sock.address = joined(endpoint)
            send = partial(self._send_direct, endpoint, key=key)
            way = f"at {address}"
        else:
            await self._client.has_tried.wait()
            if problem := self._client.problem:
                return f"the signaling server {self._client.url} cannot be used: {problem}{self._remembered.describe(peer)}"
            self._client.look_up(peer)
            address = _address(peer)
            send = partial(self._send_to, peer)
            way = "through the signaling server"
        try:
            async with asyncio.timeout(HANDSHAKE_S) as whole:
                await self._endpoint.dial(sock, address, context=self._connector.tls_context, send=send)
        except TimeoutError:
            return f"no answer {way} within {HANDSHAKE_S if whole.expired() else DIAL_S:g} s"
        except OSError as error:
            return describe(error)
        return ""

    def socket_opened(self, sock: LinkSocket) -> None:
        if not _began_at(sock):
            sock.expects = sock.expects or sock.address.rpartition(":")[0]
        super().socket_opened(sock)

    def data_received(self, sock: LinkSocket, data: bytes) -> None:
        connection = sock.connection
        assert connection is not None and sock.conversation is not None
        had_ended = connection.protocol.ended is not None
        super().data_received(sock, data)
        ended = connection.protocol.ended
        now = self._precise_time()
        if ended is not None:
            is_wrong = not had_ended and ended.code in ("wrong_peer", "other_key") and not _began_at(sock)
            if is_wrong and self._connections.throttle.occurred((SIGNALING, ended.code), now):
                self.event("signaling.wrong_node", url=self._client.url, reason=ended.message)
            return
        number = sock.conversation.number.to_bytes(4, "little")
        is_new = connection.peer is not None and number not in self._paths  # a held handshake opens without new data
        if is_new:
            ways = Ways(
                sock.conversation.number,
                secrets.token_bytes(KEY_BYTES),
                self._client.reachability,
                silence_s=self.settings.silence_s,
                allows_loopback=self._signaling.is_loopback,
                now=now,
            )
            if endpoint := _began_at(sock):
                ways.begin_direct(endpoint, connection.protocol.handshake.rtt_s, now)
            assert connection.peer is not None
            address = sock.address if endpoint else _address(connection.peer.node_id)
            self._paths[number] = PeerPath(address, sock.conversation, connection, ways)
            if self.settings.is_metered:
                self._client.check_soon()
        path = self._paths.get(number)
        if path is not None and path.connection is connection and (connection.protocol.addresses or is_new):
            self._step(path, now)

    def socket_closed(self, sock: LinkSocket, reason: str) -> None:
        for path in [path for path in self._paths.values() if path.connection is sock.connection]:
            del self._paths[path.number]
            self._port_searches.link_ended(path)
        self._remembered.update()
        super().socket_closed(sock, reason)

    def _report_channel(self, now: float) -> None:
        problem = self._client.problem and self._client.problem + self._remembered.describe()
        channel = link.Channel(
            SIGNALING,
            "waiting" if problem else "listening",
            self._client.url,
            problem,
            protocol="kcp",
            reason_code=self._client.problem_code,
        )
        self._report_listening(channel)
        for target, state in self._targets.changed(now):
            target.reported = (state.state, state.reason)
            if state.reason and state.state in ("waiting", "refused") and not target.dialer.has_lost_to_another:
                self.send_role(roles.ROUTER, link.DialFailed(target.expects, state.reason))

    # --- datagrams

    def _send_to(self, peer: str, datagrams: list[bytes]) -> None:
        path = self._paths.get(datagrams[0][:4])
        if path is None or path.peer != peer:
            self._client.relay(peer, datagrams)
            return
        self._follow_heartbeat(path)  # this may end the rest of the way
        if path.ways.direct is not None:
            self._send_by_udp(path, path.ways.direct, datagrams)
        if path.ways.needs_relay:
            self._client.relay(peer, datagrams)

    def _send_by_udp(self, path: PeerPath, target: Endpoint, datagrams: list[bytes]) -> None:
        if path.found is not None and path.found.target == target:
            path.found.udp.send_all(datagrams, target)
        else:
            self._client.send(target, datagrams)

    def _send_direct(
        self, endpoint: Endpoint, datagrams: list[bytes], *, key: bytes = b"", ancillary: Ancillary | None = None
    ) -> None:
        """Send datagrams of a connection that has begun at this address. key: the peer's key, if this node dials."""
        path = self._paths.get(datagrams[0][:4])
        if path is not None and path.address == joined(endpoint):
            self._send_to(path.peer, datagrams)
        else:
            self._client.send(endpoint, [with_hash(one, key) if one[4] == HELLO else one for one in datagrams], ancillary)

    def _from_server(self, message: Welcome | Packets | Nodes) -> None:
        if isinstance(message, Packets):
            path = self._paths.get(message.datagrams[0][:4]) if message.datagrams else None
            address = _address(message.node)
            if path is not None and path.peer == message.node:
                address = path.address
                if path.ways.confirmed:
                    path.ways.peer_used_relay(self._precise_time())
                    self._arm_at(path.ways.next_deadline())
            if is_node_id(message.node):
                self._endpoint.receive(address, message.datagrams, partial(self._send_to, message.node))
            return
        if isinstance(message, Welcome):
            self._list(set(self._listed), are_online=False)
            self._targets.hurry()
        else:
            nodes = set(filter(is_node_id, message.nodes))
            self._list(nodes, are_online=message.are_online)
            if message.are_online:
                self._targets.hurry(nodes)
            else:
                self._stop_dialing(nodes)
        self._after_event(self._time())

    def _list(self, nodes: set[str], *, are_online: bool) -> None:
        changed = tuple(nodes - self._listed)[: _LISTED - len(self._listed)] if are_online else tuple(nodes & self._listed)
        if changed and self._signaling.wants_all:
            self._listed.symmetric_difference_update(changed)
            self.send_role(roles.ROUTER, link.Listed(changed, are_online))

    def _stop_dialing(self, offline: set[str]) -> None:
        """End the dials to offline nodes. Open connections stay: they may be direct, or the node may be back in time."""
        for (address, _), transport in list(self._endpoint.transports.items()):
            node = address.rpartition(":")[0]
            if node in offline and not transport.established.done():
                transport.end(ConnectionError(f"{node} is not connected to the signaling server {self._client.url}"))

    def _from_peer(self, datagrams: list[bytes], sender: Endpoint, ancillary: Ancillary) -> None:
        for number, batch in groupby(datagrams, lambda datagram: datagram[:4]):
            if path := self._paths.get(number):
                self._from_path(path, batch, sender, lambda reply: self._client.send(sender, [reply], ancillary))
            else:
                self._from_unlinked(batch, sender, ancillary)

    def _from_unlinked(self, datagrams: Iterable[bytes], sender: Endpoint, ancillary: Ancillary) -> None:
        """Handle datagrams of an address without a link.

        Only a sender that knows this node's key can find it, or begin a connection.
        """
        segments = []
        for datagram in datagrams:
            command = datagram[4] if len(datagram) > 4 else None
            if command == LOCATED:
                self._remembered.receive(datagram, sender)
            elif command == LOCATE:
                if not self._connections.is_draining and (located := answer(datagram, self._keys.public)):
                    self._client.send(sender, [located], ancillary)
            elif command != HELLO:
                segments.append(datagram)  # KCP answers if it knows no such connection, so peers learn of a restart at once
            elif hello := without_hash(datagram, self._keys.public):
                segments.append(hello)
        self._endpoint.receive(joined(sender), segments, partial(self._send_direct, sender, ancillary=ancillary))

    def _from_found_port(self, path: PeerPath, datagrams: list[bytes], found: FoundPort) -> None:
        of_link = [datagram for datagram in datagrams if datagram.startswith(path.number)]
        if of_link:
            self._from_path(path, of_link, found.target, lambda reply: found.udp.send(reply, found.target))

    def _from_path(
        self, path: PeerPath, datagrams: Iterable[bytes], sender: Endpoint, send_reply: Callable[[bytes], object]
    ) -> None:
        segments = []
        for datagram in datagrams:
            if len(datagram) > 4 and datagram[4] in (PROBE, PROBE_ANSWER):
                if reply := path.ways.receive(datagram, sender, self._precise_time()):
                    send_reply(reply)
                self._step(path, self._precise_time())
            else:
                segments.append(datagram)
        if path.ways.is_peer(sender):
            path.ways.heard(sender, self._precise_time())
            self._endpoint.receive(path.address, segments, partial(self._send_to, path.peer))

    # --- ways

    def _client_changed(self) -> None:
        now = self._precise_time()
        for path in self._paths.values():
            path.ways.own_changed(self._client.reachability, now)
            self._step(path, now)
        self._remembered.update()
        self._after_event(now)

    def _located(self, peers: set[str]) -> None:
        self._targets.hurry(peers)
        self._after_event(self._time())

    def _step(self, path: PeerPath, now: float) -> None:
        """Send what the ways of a connection have to send, and follow their changes."""
        ways = path.ways
        protocol = path.connection.protocol
        if protocol.ended is not None:
            return
        self._follow_heartbeat(path)
        ways.allow_port_search(self.settings.allows_port_search, now)
        while protocol.addresses:
            received = protocol.addresses.popleft()
            if isinstance(received, PortSearch):
                self._port_searches.receive_frame(path, received)
            else:
                ways.receive_frame(received, now)
        for target, opener in ways.take_openers(now):
            self._client.send(target, [opener], with_ttl(target[0], ways.opener_ttl))
        if frame := ways.take_frame(now):
            self._send_frame(path, frame)
            if self._client.reachability.nat == "blocked":  # the network may have opened
                self._client.check_soon()
        if ways.way == "both" and self._client.problem:
            ways.try_remembered(self._remembered.endpoints(path.peer), now)
        for target, probe in ways.take_probes(now):
            self._send_by_udp(path, target, [probe])
        self._port_searches.follow(path)
        if path.used != ways.confirmed:
            path.follow_way()
            # Now, not at KCP's next timeout: the peer may have heard nothing for two thirds of `dead_after_s`.
            if path.used is None and (repeated := path.conversation.datagrams_to_send(time.perf_counter())):
                self._send_to(path.peer, repeated)
            if path.used is None or self._client.reachability.nat == "blocked":  # so says a check during a stall
                self._client.check_soon()
        self._report_way(path)
        self._arm_at(ways.next_deadline())

    def _send_frame(self, path: PeerPath, frame: Addresses | PortSearch) -> None:
        path.connection.protocol.send_queue.try_put_control(encode_frame(frame), is_routine=True)
        self._to_flush.add(path.connection)
        self._schedule_flush()

    def _arm_all(self) -> None:
        super()._arm_all()
        self._arm_at(min((path.ways.next_deadline() for path in self._paths.values()), default=inf))

    def _follow_heartbeat(self, path: PeerPath) -> None:
        heartbeat = path.connection.protocol.heartbeat
        _, silence_s = heartbeat.agreed
        path.ways.is_metered = heartbeat.is_metered
        if path.ways.follow(silence_s, self._precise_time(), is_quiet=heartbeat.is_quiet and path.conversation.sender.is_done):
            self._arm_at(path.ways.next_deadline())

    def _report_way(self, path: PeerPath) -> None:
        direct = path.ways.confirmed
        by_ways = path.ways.why_relayed(self.node_id, path.peer) + self._port_searches.describe(path)
        reason = self._client.why_relayed(path.peer) or by_ways
        way = "direct" if direct else "relayed"
        address = joined(direct) if direct else self._client.address
        before = path.reported
        path.reported = link.WayChanged(path.peer, path.connection.number, way, address, reason)
        if path.reported != before:
            self.send_role(roles.ROUTER, path.reported)
        if before is None or before.address != address:
            self.event("link.way_changed", peer=path.peer, way=way, address=address)
            self._remembered.update()


def _address(node: str) -> str:
    return f"{node}:{SIGNALING}"


def _began_at(sock: LinkSocket) -> Endpoint | None:
    """The direct address at which a connection has begun; None: through the server."""
    host, _, port = sock.address.rpartition(":")
    return (host.strip("[]"), int(port)) if port.isdigit() else None
