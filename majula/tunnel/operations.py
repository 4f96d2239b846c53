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

    listen: The address at which programs connect to the tunnel.
    node: The node that connects to the service.
    target: The address of the service.
    connections: The number of open connections.
    opened: The number of connections since the start of the tunnel actor.
    sent_bytes: The bytes that were sent to the service since that start.
    received_bytes: The bytes that were received from the service since that start.
    error: The reason why `node` is unreachable, or else the reason of the last failed connection.
    protocol: The protocol, `tcp` or `udp`. With UDP, each client counts as a connection until it has been silent for a minute.
    at: The node that listens, if that is another one. That node also counts the clients of a UDP service. The field is empty if
        this node listens.
    state: The state of the tunnel. It is `listening`, or it is `waiting` for its port or for the node `at`. While it waits,
        `error` gives the reason.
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
    """A request for the operation `tunnels.add`.

    listen: The address at which this node listens, as `host:port` or as a port of 127.0.0.1.
    target: The node that connects to the service, and the address of the service as that node sees it. Examples are `garage:5432`
        and `garage:10.0.0.7:5432`.
    name: A name that no other tunnel has. By default, it is made from the target.
    proxy_protocol: Tell the service the address of each program, by PROXY protocol version 2.
    protocol: The protocol of the service. A target such as `garage:53/udp` also sets it.
    at: Another node that listens, for a service behind this node. By default, this node listens.
    check: Warn if the service is not exposed, or if its node is unreachable. By default, only the REST API checks.
    dry_run: Show the result, and change nothing.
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
    """A request for the operation `tunnels.remove`.

    name: The name of the tunnel, which may be a temporary one. Its connections stay open while the node has other tunnels or
        exposes a service.
    dry_run: Show the result, and change nothing.
    """

    name: FunctionName
    dry_run: bool = False


class ExposeRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.expose`.

    target: The service that tunnels may reach through this node, by TCP and by UDP. It is a port of 127.0.0.1, an address such as
        `10.0.0.7:5432`, or a network with a range of ports, such as `10.0.0.0/8:8000-8100`.
    to: The nodes whose tunnels may reach the service. They replace the nodes that were allowed before. `*` matches any text.
    remove: Withdraw the service from the nodes of `to`. Without `to`, it is withdrawn from all nodes.
    dry_run: Show the result, and change nothing.
    """

    target: AddressText
    to: tuple[FunctionName, ...] = ("*",)
    remove: bool = False
    dry_run: bool = False


class TunnelOpenRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.open`.

    to: The node that connects to the service.
    target: The address of the service as that node sees it, or a port of its 127.0.0.1.
    listen: A port of 127.0.0.1 at this node, or `host:port` if the node's `tunnel.listen` allows that. By default, or with port
        0, the node chooses a free port.
    for_s: The seconds after which the port closes, unless the same client repeats the request. With 0, it closes now. With null,
        it stays open until the tunnel is removed or the node stops.
    name: The name of the tunnel. By default, `temporary-` followed by the port.
    proxy_protocol: Tell the service the address of each program, by PROXY protocol version 2.
    starts: Open the port now. If it is false, the port stays closed until `tunnels.start`.
    protocol: The protocol of the service. A target such as `53/udp` also sets it.
    check: Warn if the service is not exposed, or if its node is unreachable. By default, only the REST API checks.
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
    """The temporary tunnel.

    listen: The address at which the tunnel listens, as `host:port`.
    name: The name of the tunnel, for `tunnels.remove`.
    warning: The problem that `check` has found.
    """

    listen: str
    name: str = ""
    warning: str = ""


class TunnelStartRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.start`.

    name: The name of a tunnel that `tunnels.open` has registered with `starts` set to false, or the address at which it will
        listen.
    check: Warn if the service is not exposed, or if its node is unreachable. By default, only the REST API checks.
    """

    name: AddressText
    check: bool | None = None


class TunnelCheckRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.check`.

    name: The name of the tunnel.
    """

    name: FunctionName


class TunnelCheckAnswer(msgspec.Struct, frozen=True):
    """The result of connecting to a tunnel's service.

    error: The reason why the service cannot be reached. It is empty if the service can be reached. For UDP, that means only that
        nobody has refused a datagram.
    """

    error: str = ""
    protocol: Protocol = "tcp"


class OriginsRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tunnels.origins`.

    port: The port of a TCP service.
    source_port: List only the connection that the service sees coming from this port. By default, all connections are listed.
    """

    port: Annotated[int, msgspec.Meta(ge=1, le=65_535)]
    source_port: Annotated[int, msgspec.Meta(ge=0, le=65_535)] = 0


class Origin(msgspec.Struct, frozen=True, order=True):
    """The origin of a connection to a service.

    node: The node whose tunnel has a connection to the service.
    target: The target that `node` asked for.
    address: The IP address that was dialled.
    """

    node: str
    target: str
    address: str


class OriginsAnswer(msgspec.Struct, frozen=True):
    """The origins of the open connections to a port.

    origins: The origins. Each is listed once, however many connections it has.
    node: The answering node, which has dialled these connections. It is empty if it has no tunnels.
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
    summary="Connect to the service of a tunnel once, and report the result.",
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
