"""Declare the operations on tunnels."""

from __future__ import annotations

import re
from typing import Annotated, Literal

import msgspec

from majula import roles
from majula.errors import ConfigError, Conflict, DiskFull, InvalidRequest, LimitReached, NotFound
from majula.operations import ClientName, ConfigChangeAnswer, FunctionName, Operation
from majula.tunnel.settings import Protocol

AddressText = Annotated[str, msgspec.Meta(min_length=1, max_length=300)]
"""An address, `host:port`; the package `config` validates it."""


def split_protocol(target: str, protocol: Protocol) -> tuple[str, Protocol]:
    """Address and protocol of a target, which may end with `/udp` or `/tcp`, as firewalls and Docker write it.

    Raises:
        InvalidRequest: it ends with something else, or contradicts `protocol`.
    """
    address, slash, given = target.partition("/")
    if not given.isalpha():
        return target, protocol  # `http://db:80` is no address, and is refused as that
    if given.lower() == "udp":
        return address, "udp"
    if given.lower() == "tcp" and protocol == "tcp":
        return address, "tcp"
    raise InvalidRequest(f"{target!r} does not fit protocol {protocol!r}: leave out {slash}{given}")


class TunnelsRequest(msgspec.Struct, frozen=True):
    """A request for `tunnels.list`. It has no parameters."""


class TunnelLine(msgspec.Struct, frozen=True):
    """One tunnel of the node.

    listen: where programs connect to it. node: the node that connects to the service. target: address of the service.
    connections: how many are open. opened: connections since the tunnel actor has started. sent_bytes, received_bytes: bytes
    since then, to and from the service. error: why `node` is unreachable, else why the last failed connection failed. protocol:
    `tcp`, or `udp`, where each client counts as a connection until it was silent for a minute. at: another node that listens,
    which also counts the clients of a UDP service; empty: this one. state: `listening`, or `waiting` for its port or for the node
    `at`; then `error` gives the reason.
    """

    name: str
    listen: str
    node: str
    target: str
    connections: int = 0
    opened: int = 0
    sent_bytes: int = 0
    received_bytes: int = 0
    error: str = ""
    protocol: Protocol = "tcp"
    at: str = ""
    state: Literal["listening", "waiting"] = "listening"


class TunnelsAnswer(msgspec.Struct, frozen=True):
    """The tunnels in the order of the file, then temporary ones."""

    tunnels: tuple[TunnelLine, ...]


class TunnelAddRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.add`. listen: `host:port` at this node, or a port of 127.0.0.1. target: the node that
    connects to the service, and the address of the service as that node sees it: `garage:5432` or `garage:10.0.0.7:5432`. name: a
    new one; empty: made from the target. proxy_protocol: tell the service the address of each program, by PROXY protocol version
    2. protocol: the protocol of the service; `garage:53/udp` says the same. at: another node that listens, for a service behind
    this one; empty: this one.

    check: warn if the service is not exposed, or its node is away; null: only at the paths of the REST API.
    dry_run: show the result without changing anything.
    """

    listen: AddressText
    target: AddressText
    name: ClientName = ""
    proxy_protocol: bool = False
    dry_run: bool = False
    protocol: Protocol = "tcp"
    at: ClientName = ""
    check: bool | None = None

    @property
    def new_name(self) -> str:
        """The name of the tunnel: `garage-5432` or `garage-53-udp`, if none is given."""
        target, protocol = split_protocol(self.target, self.protocol)
        target = f"{target}/udp" if protocol == "udp" else target
        return self.name or re.sub(r"[^A-Za-z0-9._-]+", "-", target).strip("-")[:128]


class TunnelRemoveRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.remove`. name: the name of the tunnel, also of a temporary one. Its connections stay
    while the node has other tunnels or exposes something.

    dry_run: show the result without changing anything.
    """

    name: FunctionName
    dry_run: bool = False


class ExposeRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.expose`. target: what tunnels may reach through this node, by TCP and by UDP: a port
    of 127.0.0.1, an address such as `10.0.0.7:5432`, or a network and a range of ports, `10.0.0.0/8:8000-8100`. to: nodes whose
    tunnels may reach it, instead of those before; `*` matches any text. remove: withdraw it from these nodes; by default from
    all.

    dry_run: show the result without changing anything.
    """

    target: AddressText
    to: tuple[FunctionName, ...] = ("*",)
    remove: bool = False
    dry_run: bool = False


class TunnelOpenRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.open`. to: the node that connects to the service. target: address of the service as
    that node sees it, or a port of its 127.0.0.1. listen: a port of 127.0.0.1 at this node, or `host:port` where its
    `tunnel.listen` allows that; port 0 or empty: a free one. for_s: the port closes after this time, unless the same client
    repeats the request; 0 closes it now; null: it stays open until it is removed or the node stops. name: the name of the tunnel;
    empty: `temporary-` and the port. proxy_protocol: tell the service the address of each program, by PROXY protocol version 2.
    starts: false: the port stays closed until `tunnels.start`. protocol: the protocol of the service; a target `53/udp` says the
    same.

    check: warn if the service is not exposed, or its node is away; null: only at the paths of the REST API.
    """

    to: FunctionName
    target: AddressText
    listen: Annotated[str, msgspec.Meta(max_length=300)] = ""
    for_s: Annotated[float, msgspec.Meta(ge=0, le=3_600)] | None = 30.0
    name: ClientName = ""
    proxy_protocol: bool = False
    starts: bool = True
    protocol: Protocol = "tcp"
    check: bool | None = None


class TunnelOpenAnswer(msgspec.Struct, frozen=True):
    """The temporary tunnel. listen: where the tunnel listens, `host:port`. name: the name of the tunnel, for `tunnels.remove`.

    warning: what `check` has found.
    """

    listen: str
    name: str = ""
    warning: str = ""


class TunnelStartRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.start`.

    name: the name of a tunnel that was registered by `tunnels.open` with `starts: false`, or the address where it will listen.
    check: warn if the service is not exposed, or its node is away; null: only at the paths of the REST API.
    """

    name: AddressText
    check: bool | None = None


class TunnelCheckRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.check`. name: the name of the tunnel."""

    name: FunctionName


class TunnelCheckAnswer(msgspec.Struct, frozen=True):
    """The result of connecting to a tunnel's service. error: the reason why the service cannot be reached; empty: it can. With
    `protocol: udp` that only means that nobody has refused a datagram."""

    error: str = ""
    protocol: Protocol = "tcp"


class OriginsRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.origins`.

    port: the port of a TCP service. source_port: only the connection that the service sees coming from this port; 0: all.
    """

    port: Annotated[int, msgspec.Meta(ge=1, le=65_535)]
    source_port: Annotated[int, msgspec.Meta(ge=0, le=65_535)] = 0


class Origin(msgspec.Struct, frozen=True, order=True):
    """The origin of a connection to a service.

    node: the node whose tunnel has a connection to the service. target: what it asked for. address: the IP address that was
    dialled.
    """

    node: str
    target: str
    address: str


class OriginsAnswer(msgspec.Struct, frozen=True):
    """The origins of the open connections to a port.

    origins: each once, however many connections it has. node: the node that has dialled them; empty: it has no tunnels.
    """

    origins: tuple[Origin, ...]
    node: str = ""


LIST = Operation(
    name="tunnels.list",
    summary="List the tunnels of a node, with their connections and last errors.",
    request=TunnelsRequest,
    answer=TunnelsAnswer,
    method="GET",
    sdk="tunnels",
    cli="tunnels list",
    role=roles.TUNNEL,
    idle=TunnelsAnswer(()),
)

ADD = Operation(
    name="tunnels.add",
    summary="Let a port of this node reach a service behind another node, as a change of the configuration.",
    request=TunnelAddRequest,
    example='{"name": "demo", "listen": "18001", "target": "b:18000"}',
    answer=ConfigChangeAnswer,
    path="/tunnels",
    errors=(Conflict, ConfigError, DiskFull),
    sdk="add_tunnel",
    cli="tunnels add",
    role=roles.CONFIG,
)

REMOVE = Operation(
    name="tunnels.remove",
    summary="Remove a tunnel, as a change of the configuration.",
    request=TunnelRemoveRequest,
    example='{"name": "demo"}',
    answer=ConfigChangeAnswer,
    path="/tunnels/{name}",
    method="DELETE",
    errors=(NotFound, Conflict, ConfigError, DiskFull),
    sdk="remove_tunnel",
    cli="tunnels remove",
    role=roles.CONFIG,
)

CHECK = Operation(
    name="tunnels.check",
    summary="Connect to the service of a tunnel once, and say what came of it.",
    request=TunnelCheckRequest,
    example='{"name": "demo"}',
    answer=TunnelCheckAnswer,
    scope="admin",
    idempotent=True,
    path="/tunnels/{name}/check",
    errors=(NotFound,),
    sdk="check_tunnel",
    cli="tunnels check",
    role=roles.TUNNEL,
)

ORIGINS = Operation(
    name="tunnels.origins",
    summary="List the nodes for which this one has open connections to a port.",
    request=OriginsRequest,
    example='{"port": 18000}',
    answer=OriginsAnswer,
    scope="admin",
    method="GET",
    role=roles.TUNNEL,
    idle=OriginsAnswer(()),
)

EXPOSE = Operation(
    name="tunnels.expose",
    summary="Let tunnels of other nodes reach a service through this one, as a change of the configuration.",
    request=ExposeRequest,
    example='{"target": "18000", "to": ["a"]}',
    answer=ConfigChangeAnswer,
    idempotent=True,
    errors=(NotFound, Conflict, ConfigError, DiskFull),
    sdk="expose",
    cli="expose",
    role=roles.CONFIG,
)

OPEN = Operation(
    name="tunnels.open",
    summary="Let a port of this node reach a service behind another node for a time, without a change of the configuration.",
    request=TunnelOpenRequest,
    example='{"name": "brief", "listen": "18003", "to": "b", "target": "18000", "for_s": 600}',
    answer=TunnelOpenAnswer,
    scope="tunnel",
    scope_field="to",
    go_path="/frp",
    idempotent=True,
    errors=(Conflict, LimitReached),
    sdk="open_tunnel",
    role=roles.CONFIG,
    watches_session=True,
    outlasts_request=True,
)

START = Operation(
    name="tunnels.start",
    summary="Open the port of a registered tunnel. The scope for the tunnel's node suffices.",
    request=TunnelStartRequest,
    example='{"name": "brief"}',
    answer=TunnelOpenAnswer,
    scope="tunnel",
    scope_field="=*",  # the request does not say where the tunnel leads
    idempotent=True,
    errors=(Conflict, NotFound),
    role=roles.CONFIG,
    outlasts_request=True,
    role_checks_scope=True,
)

OPERATIONS = (LIST, ADD, REMOVE, CHECK, ORIGINS, EXPOSE, OPEN, START)
