"""Settings of a link actor: one channel, and the identity of this node."""

from __future__ import annotations

from math import inf
from typing import Literal

import msgspec

from majula.identity.settings import IdentitySettings

AUTO = "auto"
"""Name of the channel that dials nodes learned from other nodes; its role is `link:auto`."""

SIGNALING = "signaling"
"""Name of the channel through the signaling server."""

DEAD_AFTER_S = 1.0
"""The silence after which a peer is overdue, unless the configuration gives one."""

METERED_S = 50.0
"""The longest pause on a TCP connection of a metered node. A NAT is assumed to keep its mapping for a minute."""
_METERED_UDP_S = 20.0  # those of UDP for 30 s


class KnownServer(msgspec.Struct, frozen=True):
    """What a node knows of its signaling server; empty: nothing. pins: the keys of `mesh.peers`, which may list the server."""

    node_id: str = ""
    key: bytes = b""
    pins: tuple[tuple[str, bytes], ...] = ()


class SignalingClientSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`signaling_server` of the node's file. is_loopback: the server is on this machine. wants_all: `auto_connect` is `all`.
    is_own: this public node is the server, and only accepts links. data_dir: has the file of the proxy."""

    url: str
    udp_port: int
    local_port: int = 0
    reconnect_s: float = 30.0
    heartbeat_s: float = 30.0
    is_loopback: bool = False
    wants_all: bool = False
    ca_file: str = ""
    server: KnownServer = KnownServer()
    is_own: bool = False
    data_dir: str = ""
    is_metered: bool = False


class LinkSettings(msgspec.Struct, frozen=True, kw_only=True):
    """One channel.

    name: the channel's name; the role is `link:<name>`.
    type: `server` accepts links, `client` dials one peer, `auto` dials those that the router names. `signaling` does
        the first and the last, through the server in `signaling`.
    protocol: `kcp` is over UDP.
    sockets: names of the listening sockets that the main process holds; a server channel has one, or one for each family.
    address: `host:port` that a client channel dials; of a server channel: where it listens, for display only.
    peer_id: node that a client channel expects there; empty: any.
    own_hosts: of a client channel: the addresses at which this node itself listens on that port, by that protocol.
    weight: factor for the cost of a path over this channel.
    connections: number of connections to one peer; those beyond the first carry the bulk lane.
    heartbeat_s: seconds between two heartbeats. dead_after_s: seconds of silence after which a peer is overdue.
    is_strict: the configuration gives that time, so the link ends then instead of stalling.
    is_metered: this node pays for each byte.
    inactive_seconds: an upper limit of `dead_after_s`; 0: no limit.
    frame_size: the pieces into which long frames are cut on a slow path. A fast path gets longer ones.
    send_queue_size: frames that may wait for one peer before it counts as congested.
    queue_bytes: bytes that may wait before the peer counts as congested. `send_queue` says how much is accepted beyond.
    max_connections_per_sec: connections that a server channel accepts per second, before TLS.
    ip_whitelist: addresses and networks that may connect; empty: all.
    tls: `off` only where both ends are on loopback.
    cert_file, key_file: the TLS certificate and key of a server channel; empty: made from the node's key.
    advertise: addresses `host:port` at which this node accepts links, sent to peers.
    identity: keys and trust of this node.
    boot_epoch: number of this start of the node.
    """

    node_id: str
    boot_epoch: int
    name: str
    type: Literal["server", "client", "auto", "signaling"]
    identity: IdentitySettings
    protocol: Literal["tcp", "kcp"] = "tcp"
    sockets: tuple[str, ...] = ()
    address: str = ""
    peer_id: str = ""
    own_hosts: tuple[str, ...] = ()
    weight: float = 1.0
    connections: int = 1
    heartbeat_s: float = 0.33
    dead_after_s: float = DEAD_AFTER_S
    is_strict: bool = False
    is_metered: bool = False
    inactive_seconds: float = 0.0
    frame_size: int = 4096
    send_queue_size: int = 1_000
    queue_bytes: int = 4 << 20
    max_connections_per_sec: int = 5
    ip_whitelist: tuple[str, ...] = ()
    tls: Literal["on", "off"] = "on"
    cert_file: str = ""
    key_file: str = ""
    advertise: tuple[str, ...] = ()
    reports_traffic: bool = False  # to the router, for `auto_connect: traffic` and for port searches
    allows_port_search: bool = False
    signaling: SignalingClientSettings | None = None

    @property
    def silence_s(self) -> float:
        """Seconds of silence after which a peer is overdue."""
        return min(self.dead_after_s, self.inactive_seconds or inf)

    @property
    def metered_s(self) -> float:
        """Seconds between the heartbeats of a quiet link; 0: this node is not metered. A direct way has probes of its own."""
        if not self.is_metered:
            return 0.0
        return _METERED_UDP_S if self.protocol == "kcp" and self.type != "signaling" else METERED_S
