"""The peers that a link dials, and its attempts to reach them. Part of the link actor.

`majula.link.targets` decides when an attempt is due, and `connector` connects to one address.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator

from majula.actors.link.connector import Connector
from majula.actors.link.sockets import LinkSocket, SocketOwner, split
from majula.actorsystem.actor import MajulaActor
from majula.findings import Finding
from majula.link.connection import Connection
from majula.link.connections import Connections
from majula.link.settings import LinkSettings
from majula.link.targets import Target, Targets
from majula.messages import link


class Dials:
    """Adds and removes the targets of a link, and runs a task for each attempt.

    Args:
        owner: gets the established connections.
        connect: connects a socket. It returns the reason of a failure, or an empty string.
        on_change: is called with the time after a task has changed the targets or their state.
    """

    def __init__(
        self,
        actor: MajulaActor,
        settings: LinkSettings,
        *,
        owner: SocketOwner,
        targets: Targets,
        connections: Connections,
        connector: Connector,
        connect: Callable[[LinkSocket], Awaitable[str]],
        on_change: Callable[[float], None],
    ) -> None:
        self._actor = actor
        self._settings = settings
        self._owner = owner
        self._targets = targets
        self._connections = connections
        self._connector = connector
        self._connect = connect
        self._on_change = on_change

    def apply_settings(self, settings: LinkSettings) -> None:
        """Use these settings for further attempts."""
        self._settings = settings
        self._connector.apply_settings(settings)
        self._targets.resize(settings.connections)

    def findings(self) -> Iterator[Finding]:
        """Yield the findings about the host names of the connected servers."""
        for connection in self._connections.open.values():
            node_id = connection.peer.node_id if connection.peer is not None else ""
            server_name = self._connector.name_of(node_id)
            if server_name is not None:
                yield from server_name.findings()

    # --- targets

    async def add_configured_peer(self, settings: LinkSettings) -> None:
        """Begin to dial the address of a client channel."""
        await self._connector.load_server_name(self._dial_replicas)
        self._targets.dial(settings.peer_id, (settings.address,))

    def add_peer(self, request: link.Dial) -> None:
        """Begin to dial a peer that the router has named, or use other addresses for it."""
        server_address = request.addresses[-1] if request.is_server else ""
        self._connector.set_server(request.peer, server_address)
        self._targets.dial(request.peer, request.addresses, is_eager=self._connector.follows_dns(request.addresses))

    def remove_peer(self, peer: str, now: float) -> None:
        """Stop dialing a peer that the router has named, and end the connections that this link has dialed to it."""
        self._connector.set_server(peer, "")
        self._drop_target(peer, now)

    def _dial_replicas(self, ips: list[str]) -> None:
        """Dial each of these IP addresses in place of the channel's host name."""
        now = self._actor.loop.time()
        _, port = split(self._settings.address)
        surplus_targets = self._targets.dial_replicas(ips, port)
        for peer in surplus_targets:
            self._drop_target(peer, now)
        self._on_change(now)

    def _drop_target(self, peer: str, now: float) -> None:
        dialer = self._targets.undial(peer)
        if dialer is None:
            return
        dialed_connections = [connection for connection in self._connections.all if connection.dialer is dialer]
        for connection in dialed_connections:
            self._connections.end(connection, "removed", f"{self._actor.node_id} needs this link no longer", now)

    # --- attempts

    def start_due(self, now: float) -> None:
        """Start the attempts that are due."""
        for target, slot in self._targets.due(now):
            self._actor.spawn(self._dial(target, slot), name="link.dial")

    async def _dial(self, target: Target, slot: int) -> None:
        """Try the addresses of a peer in order. The slot tells which of the connections to this peer is opened."""
        failure = "no address"
        for address in target.addresses:
            sock = LinkSocket(self._owner, address=address, dialer=target.dialer, slot=slot, expects=target.expects)
            failure = await self._connect(sock)
            if not failure:
                return

        now = self._actor.loop.time()
        target.dialer.failed(slot, "unreachable", failure, now)
        if slot == 0 and target.is_wanted:
            self._report_unreachable(target, failure, now)
        self._on_change(now)

    def _report_unreachable(self, target: Target, reason: str, now: float) -> None:
        addresses = ", ".join(target.addresses)
        is_report_due = self._connections.throttle.occurred((addresses, "unreachable"), now)
        if is_report_due:
            self._actor.event(
                "link.unreachable", peer=target.expects, channel=self._settings.name, address=addresses, reason=reason
            )

    def remember_proven_address(self, sock: LinkSocket, connection: Connection) -> None:
        """Remember the IP address at which a server has proved its identity."""
        hello = connection.protocol.handshake.peer
        server_name = self._connector.name_of(sock.expects)
        if hello is None or server_name is None:
            return
        self._connector.proved(sock, server_name)
        self._targets.proved(sock.dialer, hello.node_id, sock.unproven_ip)
        sock.unproven_ip = ""
