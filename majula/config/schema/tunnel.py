"""The section `tunnel` of a node's file: its keys, and the rules between them."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from majula.config.values import GIB, KIB, MIB, by_memory, meta
from majula.tunnel.settings import NO_PATH_S


class TunnelRule(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A port that forwards to a service behind another node. With `at`, another node's port forwards to a service here."""

    name: Annotated[str, meta("Name of the rule in logs. It must be unique in the node.", "name")]
    listen: Annotated[
        str, meta("Address on which the node listens. Anyone who can connect to it can reach the service.", "address")
    ]
    node: Annotated[str, meta("Id of the node that connects to the service.", "name")]
    target: Annotated[str, meta("Address of the service, as that node sees it. Its `tunnel.expose` must allow it.", "address")]
    protocol: Annotated[Literal["tcp", "udp"], meta("Transport protocol of the service.")] = "tcp"
    proxy_protocol: Annotated[
        bool,
        meta(
            "Whether each connection begins with a header of PROXY protocol version 2, which carries the client's address. The"
            " service must expect that header."
        ),
    ] = False
    at: Annotated[
        str,
        meta(
            "Id of another node that listens instead of this one, which makes a reverse tunnel to a service of this node."
            " `node` must then be this node. The other node's `mesh.remote_policy` must allow the scope `tunnel:ID`, where ID"
            " is the id of this node.",
            "optional_name",
            shown="this node",
        ),
    ] = ""

    @property
    def place(self) -> str:
        """Where it listens: TCP and UDP have ports of their own."""
        return f"{self.listen}/{self.protocol}"


class TunnelExpose(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Services that tunnels may reach through this node, by TCP and by UDP. They never reach the node's own ports.

    An entry for the port of a gateway with tokens lets only this node's proxies lead there.
    """

    address: Annotated[
        str,
        meta(
            "Address or network of the services. `0.0.0.0/0` does not expose loopback, link-local and metadata addresses. They"
            " need an entry within their own range, such as `127.0.0.1`.",
            "network",
        ),
    ]
    ports: Annotated[tuple[Annotated[str, meta("", "ports")], ...], meta("Ports, each a number or a range such as `8000-8100`.")]
    nodes: Annotated[
        tuple[Annotated[str, meta("", "node_pattern")], ...],
        meta("Node ids whose tunnels may reach these services. A `*` matches any text, as in `garage-*`.", shown="all"),
    ] = ("*",)


class TunnelListen(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Addresses of this node at which clients with the scope `tunnel` may open temporary tunnels."""

    address: Annotated[
        str,
        meta(
            "Address or network on which ports may be opened. To allow listening on all addresses of the machine, give"
            " `0.0.0.0` or `0.0.0.0/0`.",
            "network",
        ),
    ]
    ports: Annotated[
        tuple[Annotated[str, meta("", "ports")], ...],
        meta("Ports, each a number or a range such as `8000-8100`.", shown="`1024-65535`"),
    ] = ("1024-65535",)


class Tunnel(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Ports of this node that reach services behind other nodes, and services that it exposes to them."""

    rules: Annotated[tuple[TunnelRule, ...], meta("Ports of this node that reach services behind other nodes.")] = ()
    expose: Annotated[
        tuple[TunnelExpose, ...],
        meta("Services that tunnels may reach through this node. If the list is empty, nothing is exposed."),
    ] = ()
    listen: Annotated[
        tuple[TunnelListen, ...],
        meta(
            "Addresses on which temporary tunnels may listen. The `rules` of this file may listen anywhere.",
            shown="loopback, ports from 1024",
        ),
    ] = (TunnelListen(address="127.0.0.0/8"), TunnelListen(address="::1"))
    no_path_s: Annotated[
        float,
        meta(
            "Time that a connection waits while there is no path to the other node. At the default value, connections that are"
            " not open yet and running requests of a proxy wait only 30 s.",
            "duration",
            ge=1,
            le=86_400,
        ),
    ] = NO_PATH_S
    window_bytes: Annotated[
        int,
        meta(
            "Maximum window of a connection, which limits the bytes in flight in each direction. The window begins at 1 MiB,"
            " and adapts to the path.",
            "size",
            ge=64 * KIB,
            le=64 * MIB,
            shown=by_memory("16 MiB"),
        ),
    ] = 16 * MIB
    total_bytes: Annotated[
        int,
        meta(
            "Maximum number of bytes in flight on all connections together.",
            "size",
            ge=1 * MIB,
            le=64 * GIB,
            shown=by_memory("256 MiB"),
        ),
    ] = 256 * MIB
    connections: Annotated[int, meta("Maximum number of concurrent connections.", ge=1, le=1_000_000)] = 10_000
    connect_s: Annotated[float, meta("Timeout for connecting to a service.", "duration", ge=0.1, le=600)] = 10.0
