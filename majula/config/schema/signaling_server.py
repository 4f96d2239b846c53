"""The schema of a signaling server's file, with the keys and defaults of Majula for Go.

The server is a node without channels and with one more role. `node_of` derives its configuration.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Annotated, Literal

from msgspec import Struct
from msgspec.structs import replace

from majula.config.decode import Places
from majula.config.document import Problems
from majula.config.families import listening_hosts
from majula.config.moving import former_listeners
from majula.config.schema.node import Gateway, Log, MeshOptions, MeshPeer, NodeConfig
from majula.config.schema.signaling import Public
from majula.config.values import MIB, meta
from majula.identity.settings import IdentitySettings
from majula.signaling.settings import SignalingSettings
from majula.system import CAN_FORK_ROLES, lacks_pidfd

DEFAULT_SERVER_FILE = """\
# The built-in configuration of a signaling server: on this machine only.
network: {host: 127.0.0.1}
"""

_NO_EFFECT = "This key has no effect. It is accepted so that configuration files of Majula for Go still load."
_IGNORED = {
    ("security", "enable_cors"): "web pages cannot connect",
    ("security", "allowed_origins"): "web pages cannot connect",
    ("monitoring", "health_check_interval"): "supervisors check the server all the time",
    ("advanced",): "use logging.level and `majula debug`",
}


class Server(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Notes of the operator. Only `majula config show` shows them."""

    name: Annotated[str, meta("Name of the server.")] = "Majula Signaling Server"
    version: Annotated[str, meta("Version, chosen by the operator.")] = "1.0.0"
    description: Annotated[str, meta("Description of the server.")] = (
        "Signaling server, for finding nodes and coordinating connections"
    )


class Network(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Listening address and ports."""

    http_port: Annotated[
        int,
        meta("TCP port of `/ws` and `/api/health`. The server also uses this number for its second UDP port.", ge=1, le=65535),
    ] = 8080
    udp_port: Annotated[int, meta("UDP port at which nodes ask for their public address.", ge=1, le=65535)] = 8081
    host: Annotated[
        str,
        meta("IP address to listen on. `0.0.0.0` means all IPv4 addresses, and `::` means all IPv4 and IPv6 addresses.", "ip"),
    ] = "0.0.0.0"  # noqa: S104 - for other machines


class WebSocket(
    Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    rename={
        "read_timeout_s": "read_timeout",
        "write_timeout_s": "write_timeout",
        "ping_interval_s": "ping_interval",
        "pong_wait_s": "pong_wait",
        "max_message_bytes": "max_message_size",
    },
):
    """Connections of nodes."""

    read_timeout_s: Annotated[
        float,
        meta(
            "Read timeout. The server closes a connection that has been silent for `ping_interval` plus this time.",
            "duration",
            ge=1,
            le=3600,
        ),
    ] = 60.0
    write_timeout_s: Annotated[float, meta("Timeout for writing a message to a node.", "duration", ge=0.1, le=3600)] = 10.0
    ping_interval_s: Annotated[float, meta("Time between pings.", "duration", ge=1, le=3600)] = 30.0
    pong_wait_s: Annotated[float, meta("Time in which a node must answer a ping.", "duration", ge=1, le=3600)] = 60.0
    max_message_bytes: Annotated[
        int,
        meta(
            "Maximum total size of the relayed packets in one message. A single packet always fits, even if this value is"
            " smaller.",
            "size",
            ge=512,
            le=1 * MIB,
        ),
    ] = 4096
    relay_bytes_per_s: Annotated[
        int, meta("Number of bytes that one node may send to the server per second.", "size", ge=16_384, le=1 << 40)
    ] = 2_000_000


class NodeManagement(
    Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    rename={"cleanup_interval_s": "cleanup_interval", "offline_timeout_s": "offline_timeout"},
):
    """Registered nodes."""

    cleanup_interval_s: Annotated[float, meta("Time between removals of offline nodes.", "duration", ge=1, le=86_400)] = 300.0
    offline_timeout_s: Annotated[float, meta("Time for which an offline node keeps its id.", "duration", ge=1, le=86_400)] = 600.0
    max_nodes: Annotated[int, meta("Maximum number of nodes that can register.", ge=1, le=1_000_000)] = 1000


class Logging(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The log."""

    level: Annotated[Literal["debug", "info", "warning", "error"], meta("Lowest level to write.", applies="at_once")] = "info"
    format: Annotated[Literal["json", "console", "text"], meta("Format of the log. `text` is the same as `console`.")] = "json"
    output: Annotated[Literal["stdout", "stderr", "file"], meta("Destination of the log.")] = "stdout"
    file_path: Annotated[str, meta("Path of the log file. It is used with `output: file`.", "optional_path")] = ""


class Security(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Rate limits."""

    enable_cors: Annotated[bool, meta(_NO_EFFECT)] = True
    allowed_origins: Annotated[tuple[Annotated[str, meta("", "any_origin")], ...], meta(_NO_EFFECT)] = ("*",)
    enable_rate_limit: Annotated[bool, meta("Whether attempts to register are limited.")] = True
    max_requests_per_minute: Annotated[
        int, meta("Maximum number of attempts to register that one IP address may make per minute.", ge=1, le=1_000_000)
    ] = 100


class Monitoring(
    Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename={"health_check_interval_s": "health_check_interval"}
):
    """The port for metrics and health."""

    enable_metrics: Annotated[bool, meta("Whether `/metrics` and the list of nodes can be read without a token.")] = True
    metrics_port: Annotated[
        int,
        meta(
            "TCP port on 127.0.0.1 for `/metrics`, `/majula/health`, `/majula/ready` and `/majula/v1/signaling/nodes`.",
            ge=1,
            le=65535,
        ),
    ] = 9090
    health_check_interval_s: Annotated[float, meta(_NO_EFFECT, "duration", ge=1, le=3600)] = 30.0


class Advanced(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Debugging and profiling keys, which are accepted but have no effect."""

    enable_debug: Annotated[bool, meta(_NO_EFFECT)] = False
    enable_profiling: Annotated[bool, meta(_NO_EFFECT)] = False
    profile_port: Annotated[int, meta(_NO_EFFECT, ge=1, le=65535)] = 6060


class Admitted(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Which nodes may register."""

    auth: Annotated[
        Literal["auto", "token", "pinned", "authority"],
        meta("Method by which nodes authenticate. It has the same meaning as `mesh.auth` in a node's file."),
    ] = "auto"
    peers: Annotated[tuple[MeshPeer, ...], meta("Nodes and their public keys, for `auth: pinned`.", applies="at_once")] = ()


class SignalingServerConfig(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One signaling server. All keys are optional."""

    node_id: Annotated[str, meta("Node id of the server. No node may have the same id.", "name")] = "signaling"
    data_dir: Annotated[str, meta("Directory in which the server keeps its key.", "path", shown="`majula-data/<node_id>`")] = ""
    run_dir: Annotated[str, meta("Directory of the server's sockets.", "path", shown="as for a node")] = ""
    token: Annotated[
        str,
        meta(
            "The `token` that the nodes share. `file:PATH` and `env:NAME` read it from a file or from the environment.",
            "secret",
            shown="none",
        ),
    ] = ""
    mesh: Annotated[Admitted, meta("Which nodes may register.")] = Admitted()
    server: Annotated[Server, meta("Notes of the operator.")] = Server()
    network: Annotated[Network, meta("Listening address and ports.")] = Network()
    websocket: Annotated[WebSocket, meta("Connections of nodes.")] = WebSocket()
    node_management: Annotated[NodeManagement, meta("Registered nodes.")] = NodeManagement()
    logging: Annotated[Logging, meta("The log.")] = Logging()
    security: Annotated[Security, meta("Rate limits.")] = Security()
    monitoring: Annotated[Monitoring, meta("The port for metrics and health.")] = Monitoring()
    advanced: Annotated[Advanced, meta(_NO_EFFECT)] = Advanced()


class ServerNode(NodeConfig, frozen=True, kw_only=True):
    """The configuration of the node that is a signaling server."""

    signaling: SignalingServerConfig


def node_of(server: SignalingServerConfig) -> ServerNode:
    """The configuration of the node that runs this signaling server. Its gateway is on loopback."""
    return ServerNode(
        node_id=server.node_id,
        data_dir=server.data_dir,
        run_dir=server.run_dir,
        processes="separate" if CAN_FORK_ROLES and not lacks_pidfd() else "single",  # the server's file has no such key
        token=server.token,
        mesh=MeshOptions(auth=server.mesh.auth, peers=server.mesh.peers),
        majula_servers=(
            Gateway(port=server.monitoring.metrics_port, auth="none" if server.monitoring.enable_metrics else "token"),
        ),
        log=Log(level=server.logging.level, format="json" if server.logging.format == "json" else "console"),
        signaling=replace(server, token="", mesh=Admitted()),
    )


def as_written(config: NodeConfig) -> NodeConfig | SignalingServerConfig:
    """A configuration with the keys of its file: the reverse of `node_of`."""
    if not isinstance(config, ServerNode):
        return config
    return replace(
        config.signaling,
        data_dir=config.data_dir,
        run_dir=config.run_dir,
        token=config.token,
        mesh=Admitted(auth=config.mesh.auth, peers=config.mesh.peers),
        logging=replace(config.signaling.logging, level=config.log.level),
    )


def server_of(config: NodeConfig) -> SignalingServerConfig | None:
    """The signaling server that a node runs, or None if it runs no server. That of a public node has the default limits."""
    if isinstance(config, ServerNode):
        return config.signaling
    if (public := config.public) is None:
        return None
    return SignalingServerConfig(network=Network(host=public.listen_host, http_port=public.port, udp_port=public.port + 1))


def server_settings(
    server: SignalingServerConfig, identity: IdentitySettings, *, public: Public | None = None
) -> SignalingSettings:
    """The settings of its actor. public: the section of a public node."""
    websocket = server.websocket
    nodes = server.node_management
    return SignalingSettings(
        identity=identity,
        has_joining_port=public is not None,
        former=former_listeners(public),
        host=listening_hosts(server.network.host)[0],
        http_port=server.network.http_port,
        udp_port=server.network.udp_port,
        read_timeout_s=websocket.read_timeout_s,
        write_timeout_s=websocket.write_timeout_s,
        ping_interval_s=websocket.ping_interval_s,
        pong_wait_s=websocket.pong_wait_s,
        message_bytes=websocket.max_message_bytes,
        relay_bytes_per_s=websocket.relay_bytes_per_s,
        cleanup_interval_s=nodes.cleanup_interval_s,
        offline_timeout_s=nodes.offline_timeout_s,
        max_nodes=nodes.max_nodes,
        attempts_per_minute=server.security.max_requests_per_minute if server.security.enable_rate_limit else 0,
    )


def is_server_file(keys: Collection[str]) -> bool:
    """Whether more of a file's keys are of a signaling server than of a node."""
    server, node = (len(set(kind.__struct_encode_fields__).intersection(keys)) for kind in (SignalingServerConfig, NodeConfig))
    return server > node


def check_server(config: SignalingServerConfig, places: Places, problems: Problems) -> None:
    """Rules that concern several sections."""
    if (port := config.network.http_port) == config.monitoring.metrics_port:
        problems.add(places.mark("monitoring", "metrics_port"), f"monitoring.metrics_port and network.http_port are both {port}")
    if config.logging.output == "file" and not config.logging.file_path:
        problems.add(places.mark("logging", "output"), "output 'file' requires logging.file_path")


def warn_server(config: SignalingServerConfig, places: Places, found: Problems) -> None:
    """Add warnings: settings without effect, or with a surprising one."""
    for path, reason in _IGNORED.items():
        if places.is_given(*path):
            found.add(places.mark(*path), f"{'.'.join(path)} has no effect: {reason}")
    if config.logging.file_path and config.logging.output != "file":
        found.add(places.mark("logging", "file_path"), "logging.file_path has no effect without output: file")
    if config.network.udp_port == config.network.http_port:
        found.add(places.mark("network", "udp_port"), "udp_port is http_port: nodes need two ports to find their kind of NAT")
