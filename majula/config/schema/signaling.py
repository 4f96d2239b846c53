"""The sections `signaling_server` and `public` of a node's file: a node uses a signaling server, or is one."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from typing import Annotated

from msgspec import Struct

from majula.config.values import PUBLIC_PORT, meta, split_address


class SignalingClient(
    Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    rename={"reconnect_interval_s": "reconnect_interval", "heartbeat_interval_s": "heartbeat_interval"},
):
    """The signaling server, which helps nodes behind NATs to connect."""

    enabled: Annotated[bool, meta("Whether this node registers at the server.")] = False
    url: Annotated[str, meta("WebSocket address of the server.", "websocket_url", applies="at_once")] = "ws://localhost:8080/ws"
    udp_port: Annotated[int, meta("UDP port of the server.", ge=1, le=65535, applies="at_once")] = 8081
    ca_file: Annotated[
        str,
        meta("PEM file with the CA certificates that verify a `wss://` server.", "optional_path", shown="those of the system"),
    ] = ""
    key: Annotated[
        str,
        meta(
            "Public key with which the server must authenticate. `majula signaling nodes --json` prints it as `key`.",
            "optional_key",
            shown="any",
        ),
    ] = ""
    peer_id: Annotated[
        str,
        meta(
            "Node id that the server must have. The node verifies it by `key` if that is set, and otherwise as it verifies the"
            " peer of a link.",
            "optional_name",
            shown="any",
        ),
    ] = ""
    local_port: Annotated[
        int,
        meta(
            "UDP port of this node for direct links. Set it if you want to forward the port on a router.",
            ge=0,
            le=65535,
            shown="derived from the node id",
        ),
    ] = 0
    port_search: Annotated[
        bool,
        meta(
            "Whether a relayed link with traffic searches for a port through a symmetric NAT. Both ends must allow it.",
            applies="at_once",
        ),
    ] = True
    reconnect_interval_s: Annotated[
        float,
        meta("Longest pause between attempts to connect. A value above 5 s is treated as 5 s.", "duration", ge=0.1, le=3600),
    ] = 30.0
    heartbeat_interval_s: Annotated[
        float, meta("Time between pings to the server. A value above 5 s is treated as 5 s.", "duration", ge=0.1, le=3600)
    ] = 30.0


class Public(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A public node is also a signaling server. At the mesh's authority, its port also serves joins and certificate renewals."""

    address: Annotated[
        str,
        meta(
            f"Address at which other machines reach this node, as `HOST[:PORT]`. The default port is {PUBLIC_PORT}. The node"
            " listens on PORT for TCP, and on PORT and PORT+1 for UDP. Once the mesh has members, change the address with"
            " `majula up --public`.",
            "public_address",
            applies="at_once",
        ),
    ]
    former: Annotated[
        tuple[Annotated[str, meta("", "public_address")], ...],
        meta(
            "Earlier public addresses. Their ports stay open for the members and invites that still use them.", applies="at_once"
        ),
    ] = ()
    bind: Annotated[
        str,
        meta(
            "IP address to listen on.",
            "ip",
            shown="HOST if it is loopback, `0.0.0.0` if it is another IPv4 address, otherwise `::` (IPv4 and IPv6)",
        ),
    ] = ""

    @property
    def port(self) -> int:
        return split_address(self.address)[1]

    @property
    def served(self) -> tuple[Public, ...]:
        """A section for each address, the present one first."""
        return tuple(Public(address=address, bind=self.bind) for address in (self.address, *self.former))

    @property
    def listen_host(self) -> str:
        """`bind`, or its default. That is not HOST: the public address of a rented server is often that of a NAT before it."""
        if self.bind:
            return self.bind
        host = split_address(self.address)[0]
        with suppress(ValueError):  # a name
            if ip_address(host).is_loopback:
                return host
            if ":" not in host:
                return "0.0.0.0"  # noqa: S104 - for other machines
        return "127.0.0.1" if host.lower() == "localhost" else "::"
