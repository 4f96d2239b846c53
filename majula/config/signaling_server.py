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
from majula.config.schema import Gateway, Log, MeshOptions, MeshPeer, NodeConfig
from majula.config.values import MIB, is_loopback, meta
from majula.identity.settings import IdentitySettings
from majula.signaling.settings import SignalingSettings


class Server(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How the server describes itself."""

    name: Annotated[str, meta("Name.")] = "Majula Signaling Server"
    version: Annotated[str, meta("Version, chosen by the operator.")] = "1.0.0"
    description: Annotated[str, meta("Description.")] = "Signaling server, for finding nodes and coordinating connections"


class Network(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Listening address and ports."""

    http_port: Annotated[int, meta("TCP port of HTTP and WebSocket.", ge=1, le=65535)] = 8080
    udp_port: Annotated[int, meta("UDP port.", ge=1, le=65535)] = 8081
    host: Annotated[str, meta("IP address to listen on.", "ip")] = "0.0.0.0"  # noqa: S104 - its clients are on other machines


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

    read_timeout_s: Annotated[float, meta("Silence after which a connection is closed.", "duration", ge=1, le=3600)] = 60.0
    write_timeout_s: Annotated[float, meta("Longest time to write a message to a node.", "duration", ge=0.1, le=3600)] = 10.0
    ping_interval_s: Annotated[float, meta("Time between pings.", "duration", ge=1, le=3600)] = 30.0
    pong_wait_s: Annotated[float, meta("Time in which a node must answer a ping.", "duration", ge=1, le=3600)] = 60.0
    max_message_bytes: Annotated[int, meta("Largest message from a node.", "size", ge=512, le=1 * MIB)] = 4096
    relay_bytes_per_s: Annotated[int, meta("Bytes a second that one node may send.", "size", ge=16_384, le=1 << 40)] = 2_000_000


class NodeManagement(
    Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    rename={"cleanup_interval_s": "cleanup_interval", "offline_timeout_s": "offline_timeout"},
):
    """Registered nodes."""

    cleanup_interval_s: Annotated[float, meta("Time between removals of lost nodes.", "duration", ge=1, le=86_400)] = 300.0
    offline_timeout_s: Annotated[float, meta("Silence after which a node is lost.", "duration", ge=1, le=86_400)] = 600.0
    max_nodes: Annotated[int, meta("Most nodes that can register.", ge=1, le=1_000_000)] = 1000


class Logging(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The log."""

    level: Annotated[Literal["debug", "info", "warning", "error"], meta("Lowest level to write.")] = "info"
    format: Annotated[Literal["json", "console", "text"], meta("Format of a line; `text` means `console`.")] = "json"
    output: Annotated[Literal["stdout", "stderr", "file"], meta("Destination.")] = "stdout"
    file_path: Annotated[str, meta("The file of `output: file`.", "optional_path")] = ""


class Security(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Access from browsers, and rate limits."""

    enable_cors: Annotated[bool, meta("Whether web pages of other origins may use the server.")] = True
    allowed_origins: Annotated[tuple[Annotated[str, meta("", "any_origin")], ...], meta("These origins; `*`: all.")] = ("*",)
    enable_rate_limit: Annotated[bool, meta("Whether the rate of requests is limited.")] = True
    max_requests_per_minute: Annotated[int, meta("Requests of one address per minute.", ge=1, le=1_000_000)] = 100


class Monitoring(
    Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename={"health_check_interval_s": "health_check_interval"}
):
    """Metrics and health checks."""

    enable_metrics: Annotated[bool, meta("Whether to serve metrics.")] = True
    metrics_port: Annotated[int, meta("TCP port of the metrics.", ge=1, le=65535)] = 9090
    health_check_interval_s: Annotated[float, meta("Time between health checks.", "duration", ge=1, le=3600)] = 30.0


class Advanced(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """For developers of the server."""

    enable_debug: Annotated[bool, meta("Whether to log debugging information.")] = False
    enable_profiling: Annotated[bool, meta("Whether to serve profiles.")] = False
    profile_port: Annotated[int, meta("TCP port of the profiles.", ge=1, le=65535)] = 6060


class Admitted(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Which nodes may register."""

    auth: Annotated[Literal["auto", "token", "pinned", "authority"], meta("As in the files of the nodes.")] = "auto"
    peers: Annotated[tuple[MeshPeer, ...], meta("The nodes with their keys, for `pinned`.")] = ()


class SignalingServerConfig(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One signaling server. All keys are optional."""

    node_id: Annotated[str, meta("Name of the server; no node may have it.", "name")] = "signaling"
    data_dir: Annotated[str, meta("Directory of its key.", "path", shown="`majula-data/<node_id>`")] = ""
    run_dir: Annotated[str, meta("Directory of its sockets.", "path", shown="as for a node")] = ""
    token: Annotated[str, meta("The token of the nodes, `file:PATH` or `env:NAME`.", "secret", shown="none")] = ""
    mesh: Annotated[Admitted, meta("Which nodes may register.")] = Admitted()
    server: Annotated[Server, meta("How the server describes itself.")] = Server()
    network: Annotated[Network, meta("Listening address and ports.")] = Network()
    websocket: Annotated[WebSocket, meta("Connections of nodes.")] = WebSocket()
    node_management: Annotated[NodeManagement, meta("Registered nodes.")] = NodeManagement()
    logging: Annotated[Logging, meta("The log.")] = Logging()
    security: Annotated[Security, meta("Access from browsers, and rate limits.")] = Security()
    monitoring: Annotated[Monitoring, meta("Metrics and health checks.")] = Monitoring()
    advanced: Annotated[Advanced, meta("For developers of the server.")] = Advanced()


class ServerNode(NodeConfig, frozen=True, kw_only=True):
    """The configuration of the node that is a signaling server."""

    signaling: SignalingServerConfig


def node_of(server: SignalingServerConfig) -> ServerNode:
    """Its gateway is on loopback."""
    return ServerNode(
        node_id=server.node_id,
        data_dir=server.data_dir,
        run_dir=server.run_dir,
        token=server.token,
        mesh=MeshOptions(auth=server.mesh.auth, peers=server.mesh.peers),
        majula_servers=(Gateway(port=server.monitoring.metrics_port, auth="none"),),
        log=Log(level=server.logging.level),
        signaling=replace(server, token="", mesh=Admitted()),
    )


def server_settings(server: SignalingServerConfig, identity: IdentitySettings) -> SignalingSettings:
    """The settings of its actor."""
    websocket, nodes = server.websocket, server.node_management
    return SignalingSettings(
        identity=identity,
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
    ports: dict[int, str] = {config.network.http_port: "network.http_port"}
    found = [("monitoring", "metrics_port", config.monitoring.metrics_port)] if config.monitoring.enable_metrics else []
    found += [("advanced", "profile_port", config.advanced.profile_port)] if config.advanced.enable_profiling else []
    for section, name, port in found:
        if port in ports:
            problems.add(places.mark(section, name), f"{section}.{name} and {ports[port]} are both {port}")
        ports.setdefault(port, f"{section}.{name}")
    if config.logging.output == "file" and not config.logging.file_path:
        problems.add(places.mark("logging", "output"), "output 'file' requires logging.file_path")


def warn_server(config: SignalingServerConfig, places: Places, found: Problems) -> None:
    """Add warnings: settings that work but are risky."""
    security, host = config.security, config.network.host
    if security.enable_cors and "*" in security.allowed_origins:
        found.add(
            places.mark("security", "allowed_origins"),
            "every web site can use this server from its visitors' browsers: list your own origins",
        )
    if not is_loopback(host):
        found.add(places.mark("network", "host"), f"other machines can reach the server on {host}, and it has no TLS")


def server_reach(config: SignalingServerConfig) -> tuple[str, ...]:
    """One line for each listener."""
    host, ports = config.network.host, config.network
    where = "this machine only" if is_loopback(host) else "other machines"
    found = [f"http://{host}:{ports.http_port} and udp {host}:{ports.udp_port}: {where}, not encrypted (not active yet)"]
    if config.monitoring.enable_metrics:
        found.append(f"metrics on port {config.monitoring.metrics_port} (not active yet)")
    if config.advanced.enable_profiling:
        found.append(f"profiles on port {config.advanced.profile_port} (not active yet)")
    return tuple(found)
