"""UDP tunnels: datagrams between the clients of this node's rules, services, and other nodes. Part of the tunnel actor.

`majula.tunnel.udp_flows` has the rules of flows, `udp_services` the sockets to services. A datagram for which there is no room
is lost.
"""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections.abc import Callable
from itertools import count
from typing import Any

from majula.actors.io.streams import LinkedStreams
from majula.actors.io.udp import UdpSocket
from majula.actors.tunnel.tcp import ActiveTunnel
from majula.actors.tunnel.udp_services import ServiceFlow, UdpServices
from majula.actorsystem.actor import MajulaActor
from majula.errors import ProtocolError
from majula.system.sockets import Ancillary, tell_destinations
from majula.tunnel.expose import why_unreachable
from majula.tunnel.request import TunnelRequest
from majula.tunnel.settings import Rule, TunnelSettings
from majula.tunnel.udp_flows import Flow, Flows
from majula.wire.datagrams import TEXT_CHARACTERS, Datagram, Unreachable, read_datagrams
from majula.wire.frames import encode_frame
from majula.wire.mesh import INTERACTIVE

_IDLE_CHECK_S = 5.0

OnFailed = Callable[[TunnelRequest, str, str, ActiveTunnel | None], None]
OnClient = Callable[[Rule, str], None]


class ClientFlow(Flow, eq=False, kw_only=True):
    """The datagrams of a client of this node's rule. Its key is the address of the client."""

    number: int
    """Identifies the flow in frames."""
    rule: Rule
    tunnel: ActiveTunnel
    port: UdpSocket
    came_to: Ancillary
    """The address of this machine to which the client sends."""
    read_bytes: int = 0
    """The bytes read from the client."""
    written_bytes: int = 0
    """The bytes written to the client."""


class UdpTunnels:
    """All UDP flows of a tunnel actor.

    Args:
        streams: the way to other nodes.
        on_failed: a service cannot be reached, as for a TCP connection.
        on_client: gets the rule and the IP address of each new client.
    """

    def __init__(
        self, actor: MajulaActor, settings: TunnelSettings, streams: LinkedStreams, on_failed: OnFailed, on_client: OnClient
    ) -> None:
        self._actor = actor
        self._streams = streams
        self._on_failed = on_failed
        self._on_client = on_client
        self._clients: Flows[ClientFlow] = Flows()
        self.services = UdpServices(actor, settings, self._answered, self._refused)
        # Begins anywhere: the other node may still have flows of an earlier start of this actor.
        self._numbers = count(secrets.randbits(62))
        self._by_number: dict[int, ClientFlow] = {}
        self._lost = self._malformed = 0
        actor.spawn(self._end_idle_flows(), name="tunnel.idle_flows")

    def listen(self, tunnel: ActiveTunnel, sock: socket.socket) -> UdpSocket:
        """Serve the socket of a rule until it is closed."""
        tell_destinations(sock)
        port = UdpSocket(self._actor.loop, sock, lambda data, client, to: self._from_client(tunnel, port, data, client, to))
        return port

    def statistics(self) -> dict[str, int]:
        return {
            "udp_clients": len(self._clients),
            "udp_services": len(self.services),
            "datagrams_lost_total": self._lost + self.services.lost,
            "malformed_datagrams_total": self._malformed,
        }

    # --- the node that listens

    def _from_client(self, tunnel: ActiveTunnel, port: UdpSocket, data: bytes, client: Any, came_to: Ancillary) -> None:
        rule = tunnel.rule
        now = self._streams.now
        flow = self._clients.find(rule.socket, client)
        if flow is None or flow.tunnel is not tunnel or flow.rule != rule:
            if flow is not None:
                self._end_client(flow)
            flow = ClientFlow(
                group=rule.socket,
                key=client,
                number=next(self._numbers),
                rule=rule,
                tunnel=tunnel,
                port=port,
                came_to=came_to,
            )
            self._by_number[flow.number] = flow
            tunnel.began(flow)
            self._on_client(rule, client[0])
            replaced = self._clients.add(flow, now)
            if replaced is not None:
                self._end_client(replaced)
        self._clients.used(flow, now)
        flow.came_to = came_to
        flow.read_bytes += len(data)
        if rule.node == self._actor.node_id:
            self.services.send(rule.node, flow.number, TunnelRequest(rule.target, rule.name), data)
        elif not self._streams.has_role(rule.node):
            self._lost += 1
            if self._streams.knows_paths:
                has_path = self._streams.has_path(rule.node)
                reason = why_unreachable(rule.node, rule.target, own_node=self._actor.node_id, has_path=has_path)
                self._on_failed(TunnelRequest(rule.target, rule.name), rule.node, reason, tunnel)
        else:
            self._send(flow, rule.node, Datagram(flow.number, rule.target, rule.name), data)

    def _to_client(self, node: str, number: int, data: bytes) -> None:
        flow = self._by_number.get(number)
        if flow is None or flow.rule.node != node or not flow.port.send(data, flow.key, flow.came_to):
            self._lost += 1
            return
        self._clients.used(flow, self._streams.now)
        flow.written_bytes += len(data)
        flow.tunnel.streak.end()

    def _unreachable(self, node: str, header: Unreachable) -> None:
        flow = self._by_number.get(header.flow)
        if flow is not None and flow.rule.node == node:
            self._on_failed(TunnelRequest(flow.rule.target, flow.rule.name), node, header.reason, flow.tunnel)

    def _end_client(self, flow: ClientFlow) -> None:
        self._clients.remove(flow)
        del self._by_number[flow.number]
        flow.tunnel.ended(flow)

    # --- services

    def _answered(self, flow: ServiceFlow, data: bytes) -> None:
        if flow.node == self._actor.node_id:
            self._to_client(flow.node, flow.number, data)
        else:
            self._send(flow, flow.node, Datagram(flow.number), data)

    def _refused(self, flow: ServiceFlow, reason: str) -> None:
        header = Unreachable(flow.number, reason[:TEXT_CHARACTERS])
        if flow.node == self._actor.node_id:
            self._unreachable(flow.node, header)
        else:
            self._on_failed(flow.request, flow.node, reason, None)
            self._streams.send(flow.node, INTERACTIVE, encode_frame(header))

    # --- frames

    def _send(self, flow: Flow, node: str, header: Datagram, data: bytes) -> None:
        if not self._streams.send(node, flow.lane(len(data), self._streams.now), encode_frame(header, data)):
            self._lost += 1

    def receive(self, node: str, chunk: bytes, at: int, end: int) -> None:
        """The body of a FORWARD from the tunnel actor of a node: `chunk[at:end]`."""
        try:
            frames = read_datagrams(chunk, at, end)
        except ProtocolError:
            self._malformed += 1
            return
        for header, data in frames:
            if isinstance(header, Unreachable):
                self._unreachable(node, header)
            elif header.target:
                self.services.send(node, header.flow, TunnelRequest(header.target, header.rule), data)
            else:
                self._to_client(node, header.flow, data)

    async def _end_idle_flows(self) -> None:
        while True:
            await asyncio.sleep(_IDLE_CHECK_S)
            now = self._streams.now
            for client in self._clients.remove_idle(now):
                self._end_client(client)
            self.services.end_idle(now)
