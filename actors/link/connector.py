"""The dialing side of a channel: it resolves an address and connects to it. Part of the link actor.

`majula.link.targets` decides which peer is dialed, and when.
"""

from __future__ import annotations

import socket
import ssl
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from majula.actors.io.resolving import Resolve, ServerName, look_up, needs_dns
from majula.actors.link.kcp import connect_kcp
from majula.actors.link.replicas import ReplicaWatch
from majula.actors.link.sockets import LinkSocket, SocketOwner, connect_tcp, dial, split
from majula.actors.link.tls import client_context
from majula.actorsystem.actor import MajulaActor
from majula.link.dialing import SPARE
from majula.link.settings import LinkSettings
from majula.routing.duplicates import host_of
from majula.routing.settings import AUTHORITY_CHANNEL, PUBLIC_CHANNEL


class Connector:
    """Opens connections to other nodes. In a channel that only listens, it stays idle.

    Args:
        owner: gets the established connections.
        socket_kind: `SOCK_STREAM` for TCP, `SOCK_DGRAM` for KCP.
        counts: the counters of the link, to which KCP adds its own.
    """

    def __init__(
        self,
        actor: MajulaActor,
        settings: LinkSettings,
        *,
        owner: SocketOwner,
        socket_kind: socket.SocketKind,
        counts: Counter[str],
    ) -> None:
        self._actor = actor
        self._settings = settings
        self._owner = owner
        self._socket_kind = socket_kind
        self._counts = counts
        self._resolve: Resolve = look_up

        self._server_name: ServerName | None = None  # the host that a client channel dials
        self._further_servers: dict[str, ServerName] = {}  # the hosts of those that the channel `auto` dials, by node

        self.tls_context: ssl.SSLContext | None = None
        if settings.tls == "on":
            self.tls_context = client_context()

    def apply_settings(self, settings: LinkSettings) -> None:
        """Use these settings for further attempts."""
        self._settings = settings

    async def load_server_name(self, dial_replicas: Callable[[list[str]], None]) -> None:
        """Prepare a client channel. If its host name lists replicas of this node, `dial_replicas` will get their addresses."""
        settings = self._settings
        host, _ = split(settings.address)
        data_dir = Path(settings.identity.data_dir)
        self._server_name = await ServerName.load(self._actor, data_dir, settings.name, host, is_metered=settings.is_metered)
        self._resolve = self._server_name.resolve

        looks_for_replicas = needs_dns(host) and not settings.peer_id and not settings.is_metered
        if looks_for_replicas:
            watch = ReplicaWatch(self._actor, self._server_name, own_hosts=lambda: self._settings.own_hosts, dial=dial_replicas)
            self._resolve = watch.resolve

    def set_server(self, node: str, address: str) -> None:
        """This node is a further server at this address; empty: it is none."""
        former = self._further_servers.get(node)
        if former is not None and former.host == host_of(address):
            return  # a restarted router repeats itself, and an open connection must stay watched
        if former is not None:
            self._further_servers.pop(node).close()
        if address:
            settings = self._settings
            data_dir = Path(settings.identity.data_dir)
            name = ServerName(self._actor, data_dir, f"{settings.name}@{node}", host_of(address), is_metered=settings.is_metered)
            self._further_servers[node] = name

    def name_of(self, peer: str) -> ServerName | None:
        """The host by which this peer is dialed, if the peer is a further server or that of a client channel."""
        return self._further_servers.get(peer, self._server_name)

    def proved(self, sock: LinkSocket, name: ServerName) -> None:
        """The peer of this socket has proved itself. name: the result of `name_of` for that peer."""
        name.remember(sock.unproven_ip)
        if sock.slot not in (0, SPARE):
            return  # the first connection decides which machine the link is with
        is_by_name = host_of(sock.address) == name.host  # `mesh.peers` may list another address of a further server
        name.watch(sock.unproven_ip if is_by_name and self._dials_one_server(sock) else "")

    def _dials_one_server(self, sock: LinkSocket) -> bool:
        """Whether the name stands for one machine. That of another channel may list replicas, or a load balancer."""
        settings = self._settings
        if sock.expects or settings.name == AUTHORITY_CHANNEL:
            return True
        return settings.name == PUBLIC_CHANNEL and not settings.own_hosts

    async def connect(self, sock: LinkSocket) -> str:
        """Connect a socket to its address. Returns the reason of a failure, or an empty string after a success."""
        connect = partial(connect_kcp, self._owner, self._counts) if self._settings.protocol == "kcp" else connect_tcp
        further = self._further_servers.get(sock.expects)
        failure = await dial(
            self._owner,
            sock,
            sock.address,
            context=self.tls_context,
            kind=self._socket_kind,
            connect=connect,
            resolve=self._resolve if further is None else further.resolve,
            follows_name=self._follows_names and further is None,
            is_public_node=further is not None or self._settings.name in (PUBLIC_CHANNEL, AUTHORITY_CHANNEL),
        )
        if failure and (name := self.name_of(sock.expects)) is not None:
            return name.explain(failure)
        return failure

    def follows_dns(self, addresses: Iterable[str]) -> bool:
        """Whether a peer with these addresses is dialed as soon as DNS has a new IP address for it."""
        return self._follows_names and any(needs_dns(host_of(address)) for address in addresses)

    @property
    def _follows_names(self) -> bool:
        return self._settings.type == "auto" and not self._settings.is_metered
