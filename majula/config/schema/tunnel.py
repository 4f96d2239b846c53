"""The section `tunnel` of a node's file: its keys, and the rules between them."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from majula.config.values import GIB, KIB, MIB, by_memory, meta
from majula.tunnel.settings import NO_PATH_S


class TunnelRule(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A port that reaches a service behind another node, or with `at` one of this node."""

    name: Annotated[str, meta("Name of the rule in logs. Unique in the node.", "name")]
    listen: Annotated[str, meta("Address on which the node listens. Whoever reaches it reaches the service.", "address")]
    node: Annotated[str, meta("Node id of the node that connects to the service.", "name")]
    target: Annotated[str, meta("Address of the service, as that node sees it. Its `tunnel.expose` must allow it.", "address")]
    protocol: Annotated[Literal["tcp", "udp"], meta("What the service speaks.")] = "tcp"
    proxy_protocol: Annotated[
        bool,
        meta("Begin each connection with the address of the program, as PROXY protocol version 2. The service must expect it."),
    ] = False
    at: Annotated[
        str,
        meta(
            "Node id of another node that listens, so that it reaches a service of this one: `node` is this node then. The"
            " `mesh.remote_policy` of that node must allow the scope `tunnel:` with the id of this one.",
            "optional_name",
            shown="this node",
        ),
    ] = ""

    @property
    def place(self) -> str:
        """Where it listens: TCP and UDP have ports of their own."""
        return f"{self.listen}/{self.protocol}"


class TunnelExpose(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Services that tunnels may reach through this node, by TCP and by UDP. The node's own ports are always refused."""

    address: Annotated[
        str,
        meta(
            "Address or network. Loopback, link-local and metadata addresses need an entry within their range, such as"
            " `127.0.0.1`: `0.0.0.0/0` does not expose them.",
            "network",
        ),
    ]
    ports: Annotated[tuple[Annotated[str, meta("", "ports")], ...], meta("Ports, each a number or a range such as `8000-8100`.")]
    nodes: Annotated[
        tuple[Annotated[str, meta("", "node_pattern")], ...],
        meta("Node ids whose tunnels may reach it; `*` matches any text, as in `garage-*`.", shown="all"),
    ] = ("*",)


class TunnelListen(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Addresses of this node at which clients with the scope `tunnel` may open ports for a time."""

    address: Annotated[
        str,
        meta("Address or network. A port at all addresses of the machine, `0.0.0.0`, needs `0.0.0.0` or `0.0.0.0/0`.", "network"),
    ]
    ports: Annotated[
        tuple[Annotated[str, meta("", "ports")], ...],
        meta("Ports, each a number or a range such as `8000-8100`.", shown="`1024-65535`"),
    ] = ("1024-65535",)


class Tunnel(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Ports of this node that reach services behind other nodes, and services that it exposes to them."""

    rules: Annotated[tuple[TunnelRule, ...], meta("Ports of this node that reach services behind other nodes.")] = ()
    expose: Annotated[
        tuple[TunnelExpose, ...], meta("Services that tunnels may reach through this node. Without entries, none.")
    ] = ()
    listen: Annotated[
        tuple[TunnelListen, ...],
        meta(
            "Where temporary tunnels may listen. Rules of this file may listen anywhere.",
            shown="loopback, ports from 1024",
        ),
    ] = (TunnelListen(address="127.0.0.0/8"), TunnelListen(address="::1"))
    no_path_s: Annotated[
        float,
        meta(
            "Time that a connection waits while there is no path to the other node. With the default, one that is not open yet"
            " and a running request of a proxy wait only 30 s.",
            "duration",
            ge=1,
            le=86_400,
        ),
    ] = NO_PATH_S
    window_bytes: Annotated[
        int,
        meta(
            "Most bytes under way in each direction of a connection. Its window begins at 1 MiB and follows the path.",
            "size",
            ge=64 * KIB,
            le=64 * MIB,
            shown=by_memory("16 MiB"),
        ),
    ] = 16 * MIB
    total_bytes: Annotated[
        int, meta("Likewise, of all connections together.", "size", ge=1 * MIB, le=64 * GIB, shown=by_memory("256 MiB"))
    ] = 256 * MIB
    connections: Annotated[int, meta("Most connections at the same time.", ge=1, le=1_000_000)] = 10_000
    connect_s: Annotated[float, meta("Longest time until a service accepts a connection.", "duration", ge=0.1, le=600)] = 10.0
