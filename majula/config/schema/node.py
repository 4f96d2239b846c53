"""The schema of a node's file: every key with its meaning, bounds and default.

`decode` fills the structs from a file, the rest of the node works with them, and `make docs` prints them as documentation.
Fields have their unit in the name; a struct renames keys that come from Majula for Go without a unit. The default ``""`` means
that loading fills in a value that depends on others; the field's description says which.
"""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from majula.config.schema.files import SharedFolder, TransferOptions
from majula.config.schema.issuers import TokenIssuer
from majula.config.schema.nats import Nats
from majula.config.schema.proxy import ProxyOptions
from majula.config.schema.signaling import Public, SignalingClient
from majula.config.schema.stores import Store
from majula.config.schema.tokens import DeclaredToken
from majula.config.schema.tunnel import Tunnel
from majula.config.values import GIB, KIB, MIB, by_memory, meta, split_address
from majula.gateway.settings import CATCH_UP_S
from majula.identity.settings import NODE_S
from majula.link.settings import DEAD_AFTER_S
from majula.system import CAN_FORK_ROLES
from majula.wire.sizes import MAX_MESSAGE_BYTES

_NO_EFFECT = "This key has no effect. It is accepted, with a warning, so that earlier files still load."


class SlowConsumer(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Limits of the queue to a client that reads more slowly than its messages arrive."""

    limit_bytes: Annotated[
        int, meta("Maximum number of bytes in the queue.", "size", ge=64 * KIB, le=1 * GIB, shown=by_memory("4 MiB"))
    ] = 4 * MIB
    limit_messages: Annotated[int, meta("Maximum number of messages in the queue.", ge=1, le=10_000_000)] = 65_536
    age_s: Annotated[float, meta("Longest time that a message may wait in the queue.", "duration", ge=0.1, le=3600)] = 10.0
    policy: Annotated[
        Literal["drop_newest", "disconnect"],
        meta(
            "Action when the queue reaches a limit. With `drop_newest`, the gateway drops new messages, and reports their"
            " number to the client when it reads again. With `disconnect`, it closes the connection.",
            applies="at_once",
        ),
    ] = "drop_newest"
    stalled_s: Annotated[
        float,
        meta("Time after which a client that reads nothing is disconnected, under either policy.", "duration", ge=1, le=86_400),
    ] = 60.0


class Limits(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Limits of one client and of one gateway. A client that reaches a limit gets an error that names it."""

    message_bytes: Annotated[
        int, meta("Largest payload of a message.", "size", ge=1 * KIB, le=MAX_MESSAGE_BYTES, applies="to_new")
    ] = 1 * MIB
    subscriptions_per_client: Annotated[int, meta("Maximum number of subscriptions of one client.", ge=1, le=1_000_000)] = 10_000
    registrations_per_client: Annotated[int, meta("Maximum number of functions that one client provides.", ge=1, le=100_000)] = (
        1_000
    )
    pending_calls_per_client: Annotated[
        int, meta("Maximum number of calls of one client that wait for a result.", ge=1, le=1_000_000)
    ] = 4_096
    provider_failures: Annotated[
        int,
        meta(
            "Number of failed calls in a row after which a provider of this node is held back, so that calls go to other"
            " providers. With 0, no provider is held back, not even a silent one.",
            ge=0,
            le=1_000_000,
        ),
    ] = 3
    connections: Annotated[
        int, meta("Maximum number of connections of one gateway, across all its listeners.", ge=1, le=1_000_000)
    ] = 10_000
    header_bytes: Annotated[int, meta("Largest header of an HTTP request.", "size", ge=1 * KIB, le=1 * MIB, applies="to_new")] = (
        32 * KIB
    )
    header_s: Annotated[
        float, meta("Timeout for receiving the whole header of a request.", "duration", ge=0.1, le=600, applies="to_new")
    ] = 5.0
    body_stall_s: Annotated[
        float, meta("Longest pause while the body of a request is received.", "duration", ge=0.1, le=600, applies="to_new")
    ] = 10.0
    nesting_depth: Annotated[int, meta("Deepest nesting of JSON and msgpack values.", ge=4, le=512, applies="to_new")] = 64
    replay_messages: Annotated[int, meta(_NO_EFFECT, ge=1, le=1_000_000, inactive=True)] = 1_024
    replay_bytes: Annotated[int, meta(_NO_EFFECT, "size", ge=4 * KIB, le=1 * GIB, inactive=True)] = 4 * MIB
    retained_bytes: Annotated[
        int,
        meta(
            "Maximum total size of the retained values of the node. This key is allowed only in the node's `limits`.",
            "size",
            ge=0,
            le=4 * GIB,
        ),
    ] = 64 * MIB
    messages_per_s: Annotated[
        float,
        meta(
            "Average number of messages, calls and results that one client may send per second. With 0, there is no limit.",
            ge=0,
            le=10_000_000,
        ),
    ] = 0.0
    bytes_per_s: Annotated[
        int,
        meta(
            "Average number of bytes that one client may send per second. With 0, there is no limit.", "size", ge=0, le=64 * GIB
        ),
    ] = 0
    controls_per_s: Annotated[
        float,
        meta(
            "Average number of subscriptions, registrations and operations that one client may request per second. A burst may"
            " have twice as many. With 0, there is no limit.",
            ge=0,
            le=10_000_000,
        ),
    ] = 10_000.0
    node_messages_per_s: Annotated[
        float,
        meta(
            "Average number of messages, calls and results that all clients together may send per second. Each gateway gets an"
            " equal share. With 0, there is no limit. This key is allowed only in the node's `limits`.",
            ge=0,
            le=10_000_000,
        ),
    ] = 0.0
    node_bytes_per_s: Annotated[
        int,
        meta(
            "Average number of bytes that all clients together may send per second. Each gateway gets an equal share. With 0,"
            " there is no limit. This key is allowed only in the node's `limits`.",
            "size",
            ge=0,
            le=64 * GIB,
        ),
    ] = 0
    loop_lag_ms: Annotated[
        float,
        meta(
            "Maximum lag of a gateway's event loop. While the lag has been higher for a second, the gateway refuses new"
            " clients and requests with status 503. With 0, there is no limit.",
            "milliseconds",
            ge=0,
            le=60_000,
        ),
    ] = 1_000.0
    memory_bytes: Annotated[
        int,
        meta(
            "The default is the mark below which the whole node keeps its memory. Any other value is also the maximum for a"
            " gateway's process, above which it refuses new clients and requests with status 503. A higher value raises the mark,"
            " up to three quarters of a container's limit. With 0, nothing is refused or ended because of memory.",
            "size",
            ge=0,
            le=1_024 * GIB,
            shown="three quarters of the memory",
        ),
    ] = 2 * GIB
    slow_consumer: Annotated[SlowConsumer, meta("Limits of the queue to a client that reads slowly.", applies="to_new")] = (
        SlowConsumer()
    )


class Tls(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A certificate and its private key."""

    cert_file: Annotated[
        str, meta("PEM file with the certificate chain. This node's certificate comes first.", "path", applies="to_new")
    ]
    key_file: Annotated[
        str,
        meta(
            "PEM file with the private key, without a passphrase. It needs the same permissions as the file of a secret.",
            "path",
            applies="to_new",
        ),
    ]


class NativePort(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The native port of a gateway. It carries length-prefixed binary frames, and is the Python client's fastest transport."""

    unix: Annotated[
        str,
        meta("Path of the Unix socket (at most 100 bytes), or `off`.", "unix_listener", shown="`<run_dir>/native-<port>.sock`"),
    ] = ""
    tcp: Annotated[
        str,
        meta(
            "TCP address to listen on as well, or `off`. The gateway's `auth`, `tls` and `ip_allow` apply there too.",
            "tcp_listener",
        ),
    ] = "off"

    @property
    def unix_path(self) -> str | None:
        """The socket's path, or None if the socket is off."""
        return None if self.unix == "off" else self.unix

    @property
    def tcp_address(self) -> tuple[str, int] | None:
        """The host and port, or None if TCP is off."""
        return None if self.tcp == "off" else split_address(self.tcp)


class Gateway(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One gateway. Clients connect to it by HTTP, WebSocket and the native port."""

    port: Annotated[int, meta("TCP port of HTTP and WebSocket.", ge=1, le=65535)]
    bind: Annotated[
        str,
        meta(
            "IP address to listen on. An address other than loopback requires `auth: token`, and either `tls` or `insecure:"
            " true`.",
            "ip",
        ),
    ] = "127.0.0.1"
    auth: Annotated[
        Literal["none", "token"],
        meta(
            "Authentication of clients. With `token`, a client must present a token. With `none`, every client may do"
            " everything, so `none` is allowed only on loopback."
        ),
    ] = "none"
    tls: Annotated[Tls | None, meta("Certificate for HTTPS, WSS and the native port's TCP address.", shown="none")] = None
    insecure: Annotated[
        bool,
        meta(
            "Whether the gateway may listen beyond loopback without `tls`, for example behind a proxy that terminates TLS. It"
            " still requires `auth: token`."
        ),
    ] = False
    ip_allow: Annotated[
        tuple[Annotated[str, meta("", "network")], ...],
        meta(
            "Addresses and networks that may connect by TCP. They are checked before the TLS handshake. They also apply to"
            " the visitors of the node's own proxy. An empty list allows all addresses.",
            applies="to_new",
        ),
    ] = ()
    hosts: Annotated[
        tuple[Annotated[str, meta("", "host")], ...],
        meta(
            "Accepted values of the Host header, in addition to the bound address, localhost, 127.0.0.1 and [::1]. A gateway"
            " that listens on all addresses accepts every IP address.",
            applies="at_once",
        ),
    ] = ()
    origins: Annotated[
        tuple[Annotated[str, meta("", "origin")], ...],
        meta(
            "Origins whose pages may use this gateway (CORS). Origins of apps and browser extensions, such as"
            " `capacitor://localhost`, are allowed too. Wildcards are not supported.",
            applies="at_once",
        ),
    ] = ()
    native: Annotated[NativePort, meta("The native port.")] = NativePort()
    limits: Annotated[
        Limits, meta("Limits of this gateway. Missing keys are taken from the node's `limits`.", applies="at_once")
    ] = Limits()


class KcpOptions(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Settings of a channel over UDP."""

    frame_size: Annotated[
        int,
        meta(
            "Initial size of the pieces into which a link splits long frames. The link then adapts the size to the speed of"
            " the path.",
            "size",
            ge=256,
            le=1 * MIB,
        ),
    ] = 4096
    inactive_seconds: Annotated[
        float,
        meta(
            "Upper limit of `dead_after_s`. The key exists for configuration files of Majula for Go. With 0, there is no limit.",
            "duration",
            ge=0,
            le=86_400,
        ),
    ] = 0.0
    send_queue_size: Annotated[
        int, meta("Number of frames at which a send queue to one peer counts as congested.", ge=1, le=1_000_000)
    ] = 1000
    max_connections_per_sec: Annotated[
        int,
        meta(
            "Maximum number of connections that a server channel accepts per second. Addresses that rarely connect have"
            " priority.",
            ge=1,
            le=100_000,
        ),
    ] = 5
    ip_whitelist: Annotated[
        tuple[Annotated[str, meta("", "network")], ...],
        meta("Addresses and networks that may connect. An empty list allows all addresses.", applies="to_new"),
    ] = ()


class TcpOptions(KcpOptions, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Settings of a channel over TCP."""

    tls: Annotated[
        Tls | Literal["off"] | None,
        meta(
            "Certificate of this channel, or `off` to disable TLS. `off` is allowed only on loopback.",
            shown="a certificate made from the node's key",
        ),
    ] = None


class Channel(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One channel. It either accepts connections from other nodes (`server`) or connects to one node (`client`)."""

    type: Annotated[
        Literal["server", "client"],
        meta("Direction of the channel. A `server` channel listens, and a `client` channel connects."),
    ]
    protocol: Annotated[
        Literal["tcp", "kcp"], meta("Transport protocol, which is TCP or KCP over UDP. Both ends must use the same one.")
    ] = "tcp"
    name: Annotated[
        str,
        meta(
            "Name of the channel in `majula links`, logs and metrics. It must be unique in the node. The name `auto` is"
            " reserved.",
            "name",
            shown="`server-<port>` or `client-<host>-<port>`, with the prefix `kcp-` for KCP",
        ),
    ] = ""
    listen_addr: Annotated[str, meta("Address on which a server channel listens.", "address", shown="required for `server`")] = ""
    remote_addr: Annotated[str, meta("Address to which a client channel connects.", "address", shown="required for `client`")] = (
        ""
    )
    peer_id: Annotated[str, meta("Node id that a client channel expects at its address.", "name", shown="any")] = ""
    weight: Annotated[
        float,
        meta(
            "Factor for the routing cost of this channel's links. A link with weight 2 costs as much as two links with weight 1.",
            ge=0.01,
            le=1_000,
        ),
    ] = 1.0
    connections: Annotated[
        int, meta("Number of connections to each peer. All but the first carry bulk traffic.", ge=1, le=16, applies="to_new")
    ] = 1
    heartbeat_s: Annotated[
        float,
        meta(
            "Time between heartbeats. If the two ends of a link have different values, the longer time applies.",
            "duration",
            ge=0.01,
            le=60,
            shown="`mesh.heartbeat_s`",
        ),
    ] = 0.0
    dead_after_s: Annotated[
        float,
        meta(
            "Time of silence after which a link is closed. It must be at least two heartbeats. If the two ends have different"
            " values, the longer time applies. A shorter `inactive_seconds` overrides this key. If neither end sets either key,"
            " routes avoid a silent link after 1 s, and it is closed after 20 s. A `limits.message_bytes` above 1 MiB extends"
            " the time. At 64 MiB it adds 2 s, or 8 s if links share a gateway's process.",
            "duration",
            ge=0,
            le=600,
            shown="`mesh.dead_after_s`",
        ),
    ] = 0.0
    tcp: Annotated[TcpOptions, meta("Settings of `protocol: tcp`.")] = TcpOptions()
    kcp: Annotated[KcpOptions, meta("Settings of `protocol: kcp`.")] = KcpOptions()

    def silence_s(self, mesh: MeshOptions) -> float:
        """`dead_after_s` with its defaults."""
        return self.dead_after_s or mesh.dead_after_s or DEAD_AFTER_S

    @property
    def options(self) -> KcpOptions:
        """The settings of its protocol."""
        return self.tcp if self.protocol == "tcp" else self.kcp

    @property
    def transport(self) -> Literal["tcp", "udp"]:
        """The kind of its port."""
        return "tcp" if self.protocol == "tcp" else "udp"


class MeshPeer(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Another node whose key or addresses are configured."""

    id: Annotated[str, meta("Node id of the peer.", "name")]
    key: Annotated[
        str,
        meta(
            "Public key of the peer, as the 64 hexadecimal digits that `majula node identity` prints on that node. `file:PATH`"
            " reads them from a file. A node that presents this id with another key is refused.",
            "public_key",
            shown="none",
        ),
    ] = ""
    addresses: Annotated[
        tuple[Annotated[str, meta("", "address")], ...],
        meta("Addresses of the peer's TCP server channels. This node connects to them if `auto_connect` is not `none`."),
    ] = ()


class RemoteRule(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Permissions that clients of certain nodes have on this one."""

    nodes: Annotated[
        tuple[Annotated[str, meta("", "node_pattern")], ...],
        meta("Node ids to which the rule applies. A `*` matches any text, as in `garage-*`.", shown="all"),
    ] = ("*",)
    allow: Annotated[
        tuple[Annotated[str, meta("", "scope")], ...],
        meta(
            "Allowed scopes, written as `verb:pattern` like those of tokens. A rule grants `raft` and `elect` only if it names"
            " them.",
        ),
    ] = ("publish:*", "subscribe:*", "call:*", "register:*", "send:*", "observe:*")
    deny: Annotated[
        tuple[Annotated[str, meta("", "scope")], ...],
        meta(
            "Denied scopes. They override `allow`. They also block what the other nodes offer under these names, such as"
            " functions."
        ),
    ] = ()


class MeshOptions(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Authentication between nodes, automatic links, and permissions of other nodes' clients."""

    auth: Annotated[
        Literal["auto", "token", "pinned", "authority"],
        meta(
            "Method by which nodes authenticate each other. `token` uses the shared `token`, `pinned` uses the keys under"
            " `peers`, and `authority` uses certificates of the mesh's authority. `auto` chooses `authority` if this node has"
            " such a certificate. Otherwise it chooses `pinned` if a peer has a key, and `token` if no peer has one.",
            applies="restart",
        ),
    ] = "auto"
    peers: Annotated[tuple[MeshPeer, ...], meta("Other nodes with their keys or addresses. A node skips its own entry.")] = ()
    auto_connect: Annotated[
        Literal["none", "listed", "traffic", "all"],
        meta(
            "Nodes to which this node links automatically, in addition to its client channels. With `none`, it makes no such"
            " links. With `listed`, it links to the `peers`. With `traffic`, it also links through the signaling server to"
            " nodes with which its programs exchange traffic or hold elections. With `all`, it links to every node that the"
            " mesh or the signaling server knows. In any case, a node with the channel `public` links to the further servers."
        ),
    ] = "none"
    max_links: Annotated[int, meta("Maximum number of links that `auto_connect` makes.", ge=0, le=1_000)] = 16
    advertise: Annotated[
        tuple[Annotated[str, meta("", "address")], ...],
        meta("Public addresses of this node's TCP server channels. The node announces them to the mesh."),
    ] = ()
    remote_policy: Annotated[
        tuple[RemoteRule, ...],
        meta(
            "Permissions of the clients of other nodes. The first rule whose `nodes` match the client's node applies. If no"
            " rule matches, the client may do nothing. If the list is empty, the client has every permission except `admin`,"
            " `tunnel`, `proxy`, `serve` and `file`.",
        ),
    ] = ()
    heartbeat_s: Annotated[float, meta("Default `heartbeat_s` of all channels.", "duration", ge=0.01, le=60)] = 0.33
    dead_after_s: Annotated[
        float, meta("Default `dead_after_s` of all channels. With 0, the key counts as not set.", "duration", ge=0, le=600)
    ] = 0.0
    catch_up_s: Annotated[
        float,
        meta(
            "Longest outage after which another node still gets the publications that it has missed from this node. With 0,"
            " they are lost when its link ends. In either case, subscribers are told of any loss.",
            "duration",
            ge=0,
            le=3_600,
        ),
    ] = CATCH_UP_S
    metered: Annotated[
        bool,
        meta(
            "Whether this node saves data, as on a connection that is billed by volume. It then sends little more than the"
            " keepalives that a NAT needs, and its neighbours do not send it the routine reports of other nodes. In return, it"
            " takes a minute to notice a broken connection.",
            applies="restart",
        ),
    ] = False
    links_in: Annotated[
        Literal["tunnel", "process", "gateway"],
        meta(
            "Process in which the links run. With `tunnel`, all links share one process with the tunnels. A crash of one link"
            " restarts them all, and a link that keeps failing gets its own process. With `process`, each has its own process"
            " from the start, and tunnels are slower. With `gateway`, all links run in the process of the first gateway, which"
            " makes calls between nodes faster. But a crash then ends the gateway too, and the process that serves clients"
            " holds the node's keys.",
            applies="restart",
        ),
    ] = "tunnel"
    max_nodes: Annotated[
        int, meta("Maximum number of nodes that this node keeps track of. It refuses further ones.", ge=2, le=1_000_000)
    ] = 10_000
    certificate_s: Annotated[
        float,
        meta(
            "Lifetime of the certificates that this node issues if it is the mesh's authority. Nodes begin to renew a"
            " certificate when half of its lifetime has passed.",
            "duration",
            ge=4,
            le=31_536_000,
        ),
    ] = NODE_S


class RaftGroup(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One Raft group of which this node is a member."""

    group: Annotated[str, meta("Name of the group.", "name")]
    peers: Annotated[
        tuple[Annotated[str, meta("", "name")], ...],
        meta(
            "Node ids of the initial voting members, including this node unless it is a learner. Once the group exists,"
            " `majula raft members` changes its members."
        ),
    ]
    dbpath: Annotated[str, meta("Directory of the group's database.", "path", shown="`<data_dir>/raft/<group>`")] = ""
    learner: Annotated[bool, meta("Whether this node is a learner, which keeps a copy of the group's data but never votes.")] = (
        False
    )
    heartbeat_s: Annotated[float, meta("Time between two heartbeats of the leader.", "duration", ge=0.01, le=60)] = 0.3
    election_s: Annotated[
        float,
        meta(
            "Election timeout. A member starts an election when the leader has been silent for a random time between this"
            " value and twice this value. It must be at least two heartbeats.",
            "duration",
            ge=0.02,
            le=600,
        ),
    ] = 1.0
    limit_bytes: Annotated[int, meta("Maximum total size of the group's keys and values.", "size", ge=64 * KIB, le=64 * GIB)] = (
        256 * MIB
    )

    def default_dbpath(self, data_dir: str) -> str:
        """The directory of a group without `dbpath`."""
        return f"{data_dir}/raft/{self.group}"


class Log(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The log on standard error, one line per event."""

    format: Annotated[
        Literal["auto", "console", "json"],
        meta("Format of the log. `auto` chooses `console` on a terminal, and `json` otherwise."),
    ] = "auto"
    level: Annotated[Literal["debug", "info", "warning", "error"], meta("Lowest level to write.", applies="at_once")] = "info"
    levels: Annotated[
        dict[Annotated[str, meta("", "role")], Literal["debug", "info", "warning", "error"]],
        meta(
            "Lowest level to write for particular roles. A key names one role (`router`, `gateway:18080`) or all roles of a"
            " kind (`gateway`).",
            applies="at_once",
        ),
    ] = {}


class AccessLog(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The access log, which records the visitors of proxies and public tunnels with their addresses."""

    dir: Annotated[str, meta("Folder for `sites.log` and `tunnels.log`. The node creates it. No other node may use it.", "path")]
    limit_bytes: Annotated[
        int,
        meta(
            "Maximum size of a log file. A full file is renamed to `NAME.1`, and replaces the previous file of that name.",
            "size",
            ge=64 * KIB,
            le=64 * GIB,
        ),
    ] = 16 * MIB


class NodeConfig(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The configuration of a node. All keys are optional."""

    node_id: Annotated[
        str,
        meta(
            "Name of the node. It must be unique in its mesh, and has 1 to 128 characters of `A-Za-z0-9._-`. `env:NAME` reads"
            " it from the environment. Without this key, the first start generates a name and stores it in"
            " `<data_dir>/node_id`, or in `./majula-data/node_id` if `data_dir` is not set either.",
            "name",
            shown="host name and six random characters",
        ),
    ] = ""
    token: Annotated[
        str,
        meta(
            "Secret that all nodes of a mesh share. It must have at least 128 random bits. `file:PATH` reads it from the first"
            " line of a file that only its owner can read. `env:NAME` reads it from the environment and removes the variable.",
            "secret",
        ),
    ] = ""
    data_dir: Annotated[
        str,
        meta(
            "Directory of the node's stored data. Only one node at a time can use it.",
            "path",
            shown="`./majula-data/<node_id>`",
        ),
    ] = ""
    run_dir: Annotated[
        str,
        meta(
            "Directory of the node's sockets, private to its user (mode 0700).",
            "path",
            shown="`<node_id>-<8 hex of data_dir>` in `$MAJULA_RUN_ROOT`, `$XDG_RUNTIME_DIR/majula` or `/tmp/majula-<uid>`",
        ),
    ] = ""
    processes: Annotated[
        Literal["separate", "compact", "single"],
        meta(
            "Process layout of the node. With `separate`, each role has its own process. With `compact`, which suits small"
            " machines, the roles below each supervisor share one process. The node then needs less memory, and calls between"
            " nodes are faster. But the roles of a process restart together, all traffic uses one core, and the process that"
            " serves clients holds the node's keys. With `single`, all roles share one process below a watchdog. This layout"
            " needs the least memory, and is the only one on Windows and macOS.",
            shown="`separate` on Linux, else `single`",
        ),
    ] = "separate" if CAN_FORK_ROLES else "single"
    majula_servers: Annotated[tuple[Gateway, ...], meta("The gateways of the node.", shown="one entry, port 18080")] = ()
    limits: Annotated[Limits, meta("Limits of all gateways. A gateway can override them.", applies="at_once")] = Limits()
    retained_on_disk: Annotated[
        bool,
        meta(
            "Whether retained values are kept in the data directory, so that they survive a restart. With `false`, the node"
            " deletes their file, and has them only in memory.",
            applies="at_once",
        ),
    ] = True
    tokens: Annotated[
        tuple[DeclaredToken, ...],
        meta("Tokens of clients, in addition to those that `majula token create` makes.", applies="at_once"),
    ] = ()
    token_issuers: Annotated[
        tuple[TokenIssuer, ...], meta("Services that sign tokens (JWT) with which their users may connect.", applies="at_once")
    ] = ()
    log: Annotated[Log, meta("The log.")] = Log()
    access_log: Annotated[
        AccessLog | None, meta("The access log of proxies and public tunnels.", shown="none", applies="at_once")
    ] = None
    drain_s: Annotated[
        float,
        meta(
            "Time that calls and messages in flight get to finish when the node stops.",
            "duration",
            ge=0,
            le=3600,
            applies="at_once",
        ),
    ] = 10.0
    channels: Annotated[tuple[Channel, ...], meta("Connections to other nodes.", applies="at_once")] = ()
    mesh: Annotated[
        MeshOptions,
        meta("Authentication between nodes, automatic links, and permissions of other nodes' clients.", applies="at_once"),
    ] = MeshOptions()
    tunnel: Annotated[
        Tunnel, meta("Tunnels to services behind other nodes, and the services that this node exposes.", applies="at_once")
    ] = Tunnel()
    files: Annotated[
        tuple[SharedFolder, ...],
        meta("Folders that file transfers may use. If the list is empty, other nodes cannot access any file.", applies="at_once"),
    ] = ()
    transfer: Annotated[TransferOptions, meta("File transfers.", applies="to_new")] = TransferOptions()
    proxy: Annotated[ProxyOptions, meta("The reverse proxy.", applies="at_once")] = ProxyOptions()
    raft: Annotated[tuple[RaftGroup, ...], meta("Raft groups of which this node is a member.", applies="at_once")] = ()
    stores: Annotated[tuple[Store, ...], meta("Stores that this node offers.", applies="at_once")] = ()
    nats: Annotated[Nats | None, meta("The bridge to NATS.", shown="none", applies="at_once")] = None
    signaling_server: Annotated[SignalingClient, meta("Server that helps nodes behind NATs to connect.")] = SignalingClient()
    public: Annotated[
        Public | None,
        meta("Settings of a public node, which is also a signaling server and has a port at which machines join.", shown="none"),
    ] = None

    def __repr__(self) -> str:
        """Describe the configuration without the token: a traceback or a log may show this text."""
        return f"NodeConfig(node_id={self.node_id!r}, data_dir={self.data_dir!r}, run_dir={self.run_dir!r})"
