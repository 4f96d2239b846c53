"""The settings of a gateway: its listeners, transports and limits."""

from __future__ import annotations

from typing import Literal

import msgspec

from majula.auth.issuers import Issuer
from majula.auth.remote_policy import RemoteRule

LISTEN_BACKLOG = 16_384
"""Connections that may wait at a listener, if the system allows so many. All clients return at once after a restart, and one that
finds the backlog full tries again only after a second."""
CATCH_UP_S = 120.0
"""The default of `mesh.catch_up_s`. A home router reboots within this time."""


class GatewayLimits(msgspec.Struct):
    """Bounds of one gateway. All can be set per `majula_servers` entry under `limits`.

    All parts of a switch share one of these; `Switch.apply_settings` changes it.
    """

    message_bytes: int = 1 << 20
    """Largest payload of one message or call."""
    subscriptions: int = 10_000
    """Most subscriptions of one client."""
    registrations: int = 1_000
    """Most functions that one client offers."""
    pending_calls: int = 4_096
    """Most open calls of one client as caller, and again as provider."""
    provider_failures: int = 3
    """Failed calls in a row after which a provider is held back. With 0, no provider is."""
    connections: int = 10_000
    """Most connections to all listeners of this gateway, and most sessions. `capacity` has the exceptions."""
    header_s: float = 5.0
    """Seconds for the whole HTTP header, or for HELLO. Then the connection is closed."""
    header_bytes: int = 32_768
    body_s: float = 10.0
    """Seconds without progress of a request body or frame. Then the connection is closed."""
    nesting: int = 64
    """Depth of JSON and msgpack."""
    queue_bytes: int = 4 << 20
    """Most bytes in the queue of one client. `queue_messages` and `queue_age_s` limit the same queue."""
    queue_messages: int = 65_536
    queue_age_s: float = 10.0
    slow_policy: str = "drop_newest"
    """`drop_newest`: drop, count and report by SLOW. `disconnect`: disconnect the client at the first message without room."""
    silent_s: float = 60.0
    """Under either policy a client is disconnected if it has read nothing for so long although frames wait."""
    messages_per_s: float = 0.0
    """Most messages a second of one client, on average. For this rate and all others, 0 means unlimited."""
    bytes_per_s: float = 0.0
    controls_per_s: float = 10_000.0
    """Control frames of a client: all but messages, calls and answers. A SUBSCRIBE costs the gateway 20 us and its cached routes,
    so 10,000 are a fifth of a core. A program that reconnects sends at most 11,000; twice this rate is allowed at once."""
    gateway_messages_per_s: float = 0.0
    """Most messages a second of all clients of this gateway: its share of the node's rate."""
    gateway_bytes_per_s: float = 0.0
    loop_lag_ms: float = 1_000.0
    """The lag of the event loop that, if exceeded for a second, stops new clients from being accepted; 0: no limit."""
    memory_bytes: int = 2 << 30
    """The memory of the gateway's process above which no new clients are accepted; 0: no limit. The node's mark follows from it
    too; see `majula.system.memory.mark_bytes`."""


class GatewaySettings(msgspec.Struct, frozen=True):
    """One gateway.

    port: the number that names it; its role is `gateway:<port>`.
    transports: their dotted paths, `module:Class`. The runner passes them, so that actors never import `api`.
    http_socket, native_socket, native_tcp_socket: names of the listening sockets that the runner holds; empty: none.
    hosts, origins: accepted Host values and cross-site origins, beside the gateway's own.
    gateways: roles of all gateways of this node, this one included.
    version: Majula's version, for `node.info`.
    auth: `none` or `token`.
    cert_file, key_file: the TLS certificate and key for HTTP and the native port by TCP; empty: none.
    is_metrics_port: the HTTP port serves only metrics and health.
    ip_allow: addresses and networks that may connect by TCP; empty: all.
    boot_epoch: which start of the node this is. Other nodes distinguish the lives of this gateway by it.
    remote_policy: the first rule whose `nodes` match a node applies to its clients. Without a match they may do nothing; without
    any rules everything but `admin`, `tunnel`, `proxy`, `serve` and `file`.
    unused_roles: roles that operations name, but which this configuration does not need.
    is_metered: the node pays for each byte to other nodes.
    stores: the names of this node's stores. local_stores: those of them that only its own programs reach.
    captures: the patterns of each store that captures, by its name.
    proxy_ca_file: the authorities for `https` services of mapped paths; empty: those of the system.
    token_issuers: whose signed tokens it accepts.
    other_connections: `limits.connections` of the other gateways in its process, with which it shares the descriptors.
    unstored: from the supervisor; not empty: a predecessor has heard that the node is ready.
    catch_up_s: the longest outage after which another node still gets the publications that it has missed.
    has_links: the node is configured to link with other nodes.
    other_queue_bytes, other_queue_messages: these limits of the node's other gateways, which a catch-up must fit too.
    visitor_socket: the name of the listening socket for the node's nginx. It is empty if the gateway has none.
    takes_visitors: the node's proxies may lead to this gateway.
    is_insecure: clients of other machines may come without TLS.
    """

    port: int
    bind: str = "127.0.0.1"
    transports: tuple[str, ...] = ()
    http_socket: str = ""
    native_socket: str = ""
    native_tcp_socket: str = ""
    hosts: tuple[str, ...] = ()
    origins: tuple[str, ...] = ()
    gateways: tuple[str, ...] = ()
    limits: GatewayLimits = msgspec.field(default_factory=GatewayLimits)
    version: str = ""
    auth: Literal["none", "token"] = "none"
    cert_file: str = ""
    key_file: str = ""
    is_metrics_port: bool = False
    ip_allow: tuple[str, ...] = ()
    boot_epoch: int = 0
    remote_policy: tuple[RemoteRule, ...] = ()
    unused_roles: tuple[str, ...] = ()
    stores: tuple[str, ...] = ()
    proxy_ca_file: str = ""
    token_issuers: tuple[Issuer, ...] = ()
    is_metered: bool = False
    local_stores: tuple[str, ...] = ()
    other_connections: tuple[int, ...] = ()
    unstored: bytes = b""
    catch_up_s: float = CATCH_UP_S
    has_links: bool = False
    other_queue_bytes: tuple[int, ...] = ()
    other_queue_messages: tuple[int, ...] = ()
    visitor_socket: str = ""
    takes_visitors: bool = False
    is_insecure: bool = False
    captures: dict[str, tuple[str, ...]] = {}

    @property
    def sockets(self) -> list[str]:
        """The names of all its listening sockets."""
        names = (self.http_socket, self.native_socket, self.native_tcp_socket, self.visitor_socket)
        return [name for name in names if name]
