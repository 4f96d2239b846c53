"""One connection of a link: its protocol, its addresses, and its place among the others.

The link to a peer begins and ends with its *first* connection, and the router knows only that one. *Further* connections to the
same peer carry the bulk lane.
"""

from __future__ import annotations

from msgspec import structs

from majula.link.dialing import Dialer
from majula.link.forwarding import Source
from majula.link.heartbeat import LASTING_S
from majula.link.protocol import LinkProtocol
from majula.link.send_queue import Peer
from majula.rates import RecentMinimum
from majula.wire.mesh import HelloLink


class Connection:
    """One connection, from the beginning of its handshake to its end.

    Args:
        address: the remote address, as `host:port`.
        dialer: the dialer that has opened it, or None if it was accepted.
        slot: the dialer's slot for it.
        is_encrypted: whether it uses TLS.
        local_ip: the address of this end, or an empty string if that is not known.
    """

    __slots__ = (
        "address",
        "dialer",
        "is_encrypted",
        "is_half_open",
        "least_loss",
        "local_ip",
        "loss",
        "number",
        "peer",
        "protocol",
        "slot",
        "source",
        "stalled_at",
    )

    def __init__(
        self,
        protocol: LinkProtocol,
        *,
        address: str,
        dialer: Dialer | None = None,
        slot: int = 0,
        is_encrypted: bool = False,
        local_ip: str = "",
    ) -> None:
        self.protocol = protocol
        self.address = address
        self.local_ip = local_ip
        self.dialer = dialer
        self.slot = slot
        self.is_encrypted = is_encrypted
        self.is_half_open = dialer is None
        """Whether the connection was accepted, and its handshake has not ended yet."""
        self.loss: float | None = None
        """The share of lost packets, or None if the transport does not count them."""
        self.least_loss = RecentMinimum(LASTING_S)
        self.stalled_at: float | None = None
        """When the peer fell silent. It is None unless the router was told of a stall."""
        self.peer: Peer | None = None
        """The peer. It is None during the handshake, and again after the end."""
        self.source: Source | None = None
        """The forwarder's routes for the frames of `peer`. All connections to that peer share them."""
        self.number = 0
        """The number by which the router knows a first connection. It is 0 during the handshake, and for a further connection."""

    @property
    def is_dialed(self) -> bool:
        """Whether this node has dialed the connection."""
        return self.dialer is not None

    @property
    def is_proven(self) -> bool:
        """Whether the peer's proof was accepted. The peer sends nothing but its handshake before that."""
        return self.protocol.handshake.accepted is not None

    @property
    def ip(self) -> str:
        """The IP address of the remote end."""
        host, _, _ = self.address.rpartition(":")
        return host.strip("[]")

    def peer_hello(self) -> HelloLink:
        """Return the peer's HELLO, which must have arrived, with the `link` and `connection` of the side that has dialed.

        That side decides to which link a connection belongs. The listener sends its HELLO before it knows.
        """
        handshake = self.protocol.handshake
        assert handshake.peer is not None
        if not self.is_dialed:
            return handshake.peer
        return structs.replace(handshake.peer, link=handshake.own_hello.link, connection=handshake.own_hello.connection)
