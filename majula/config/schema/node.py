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


class SlowConsumer(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Limits of the queue to a client that reads more slowly than its messages arrive."""

    limit_bytes: Annotated[int, meta("Most bytes in the queue.", "size", ge=64 * KIB, le=1 * GIB, shown=by_memory("4 MiB"))] = (
        4 * MIB
    )
    limit_messages: Annotated[int, meta("Most messages in the queue.", ge=1, le=10_000_000)] = 65_536
    age_s: Annotated[float, meta("Longest time that a message may wait in the queue.", "duration", ge=0.1, le=3600)] = 10.0
    policy: Annotated[
        Literal["drop_newest", "disconnect"],
        meta(
            "At a limit: drop new messages, count them and report the number to the client when it reads again; or close the"
            " connection.",
            applies="at_once",
        ),
    ] = "drop_newest"
    stalled_s: Annotated[
        float,
        meta("Disconnect a client that reads nothing for this time, under either policy.", "duration", ge=1, le=86_400),
    ] = 60.0


class Limits(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Limits of one client and of one gateway. A client that reaches a limit gets an error that names it."""

    message_bytes: Annotated[
        int, meta("Largest payload of a message.", "size", ge=1 * KIB, le=MAX_MESSAGE_BYTES, applies="to_new")
    ] = 1 * MIB
    subscriptions_per_client: Annotated[int, meta("Most subscriptions of one client.", ge=1, le=1_000_000)] = 10_000
    registrations_per_client: Annotated[int, meta("Most functions that one client provides.", ge=1, le=100_000)] = 1_000
    pending_calls_per_client: Annotated[int, meta("Most calls of one client that wait for a result.", ge=1, le=1_000_000)] = 4_096
    connections: Annotated[int, meta("Most connections of one gateway, at all its listeners.", ge=1, le=1_000_000)] = 10_000
    header_bytes: Annotated[int, meta("Largest header of an HTTP request.", "size", ge=1 * KIB, le=1 * MIB, applies="to_new")] = (
        32 * KIB
    )
    header_s: Annotated[
        float, meta("Time to receive the whole header of a request.", "duration", ge=0.1, le=600, applies="to_new")
    ] = 5.0
    body_stall_s: Annotated[
        float, meta("Longest pause while the body of a request is received.", "duration", ge=0.1, le=600, applies="to_new")
    ] = 10.0
    nesting_depth: Annotated[int, meta("Deepest nesting of JSON and msgpack values.", ge=4, le=512, applies="to_new")] = 64
    replay_messages: Annotated[
        int,
        meta(
            "Messages that one flow keeps for replay. Beyond it the sender gets `overloaded`.",
            ge=1,
            le=1_000_000,
            inactive=True,
            applies="restart",
        ),
    ] = 1_024
    replay_bytes: Annotated[
        int, meta("Bytes that one flow keeps for replay.", "size", ge=4 * KIB, le=1 * GIB, inactive=True, applies="restart")
    ] = 4 * MIB
    retained_bytes: Annotated[
        int, meta("Most bytes of retained values in the whole node. Only in the node's `limits`.", "size", ge=0, le=4 * GIB)
    ] = 64 * MIB
    messages_per_s: Annotated[
        float,
        meta("Messages, calls and results that one client may send per second, on average. 0: no limit.", ge=0, le=10_000_000),
    ] = 0.0
    bytes_per_s: Annotated[
        int, meta("Bytes that one client may send per second, on average. 0: no limit.", "size", ge=0, le=64 * GIB)
    ] = 0
    controls_per_s: Annotated[
        float,
        meta(
            "Subscriptions, registrations and operations of one client per second, on average, with bursts of twice as many."
            " 0: no limit.",
            ge=0,
            le=10_000_000,
        ),
    ] = 10_000.0
    node_messages_per_s: Annotated[
        float,
        meta(
            "As `messages_per_s`, for all clients together. Only in the node's `limits`; each gateway gets an equal share."
            " 0: no limit.",
            ge=0,
            le=10_000_000,
        ),
    ] = 0.0
    node_bytes_per_s: Annotated[
        int,
        meta(
            "As `bytes_per_s`, for all clients together. Only in the node's `limits`; each gateway gets an equal share."
            " 0: no limit.",
            "size",
            ge=0,
            le=64 * GIB,
        ),
    ] = 0
    loop_lag_ms: Annotated[
        float,
        meta(
            "A gateway refuses new clients and requests (503) while its event loop has lagged by more than this for a second."
            " 0: never.",
            "milliseconds",
            ge=0,
            le=60_000,
        ),
    ] = 1_000.0
    memory_bytes: Annotated[
        int,
        meta(
            "A gateway refuses new clients and requests (503) while its process uses more memory than this, or than three"
            " quarters of the container's limit. 0: never.",
            "size",
            ge=0,
            le=1_024 * GIB,
            shown=by_memory("2 GiB"),
        ),
    ] = 2 * GIB
    slow_consumer: Annotated[SlowConsumer, meta("Limits of the queue to a client that reads slowly.", applies="to_new")] = (
        SlowConsumer()
    )


class Tls(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A certificate and its private key."""

    cert_file: Annotated[str, meta("Certificate chain in PEM, this node's certificate first.", "path", applies="to_new")]
    key_file: Annotated[
        str,
        meta(
            "Private key in PEM, without a passphrase. The file must be as private as that of a secret.",
            "path",
            applies="to_new",
        ),
    ]


class NativePort(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The native port of a gateway: length-prefixed binary frames, the fastest transport of the Python client."""

    unix: Annotated[
        str,
        meta("Path of its Unix socket (at most 100 bytes), or `off`.", "unix_listener", shown="`<run_dir>/native-<port>.sock`"),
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
        """The socket's path; None: off."""
        return None if self.unix == "off" else self.unix

    @property
    def tcp_address(self) -> tuple[str, int] | None:
        """Host and port; None: off."""
        return None if self.tcp == "off" else split_address(self.tcp)


class Gateway(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One gateway: clients connect to it by HTTP, WebSocket and the native port."""

    port: Annotated[int, meta("TCP port of HTTP and WebSocket.", ge=1, le=65535)]
    bind: Annotated[
        str,
        meta("IP address to listen on. Any but loopback requires `auth: token`, and `tls` or `insecure: true`.", "ip"),
    ] = "127.0.0.1"
    auth: Annotated[
        Literal["none", "token"],
        meta("`token`: clients authenticate by a token. `none` (on loopback only): every client may do everything."),
    ] = "none"
    tls: Annotated[Tls | None, meta("Certificate for HTTPS, WSS and the native port's TCP address.", shown="none")] = None
    insecure: Annotated[
        bool,
        meta(
            "Allow other addresses than loopback without `tls`, for example behind a proxy that encrypts. `auth` is still"
            " required."
        ),
    ] = False
    ip_allow: Annotated[
        tuple[Annotated[str, meta("", "network")], ...],
        meta("Addresses and networks that may connect by TCP, checked before TLS. Empty: all.", applies="to_new"),
    ] = ()
    hosts: Annotated[
        tuple[Annotated[str, meta("", "host")], ...],
        meta(
            "Accepted values of the Host header beside the bound address, localhost, 127.0.0.1 and [::1]. A gateway that listens"
            " on all addresses accepts every IP address.",
            applies="at_once",
        ),
    ] = ()
    origins: Annotated[
        tuple[Annotated[str, meta("", "origin")], ...],
        meta(
            "Origins whose pages may use this gateway (CORS), also of apps and extensions, such as `capacitor://localhost`."
            " There are no wildcards.",
            applies="at_once",
        ),
    ] = ()
    native: Annotated[NativePort, meta("The native port.")] = NativePort()
    limits: Annotated[
        Limits, meta("Limits of this gateway. Missing keys are taken from the node's `limits`.", applies="at_once")
    ] = Limits()


class KcpOptions(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Settings of a channel over UDP."""

    frame_size: Annotated[int, meta("First pieces of long frames.", "size", ge=256, le=1 * MIB)] = 4096
    inactive_seconds: Annotated[
        float, meta("Upper limit of `dead_after_s`, for files of Majula for Go; 0: no limit.", "duration", ge=0, le=86_400)
    ] = 0.0
    send_queue_size: Annotated[
        int, meta("Frames in the queue to one peer above which the link is congested.", ge=1, le=1_000_000)
    ] = 1000
    max_connections_per_sec: Annotated[
        int,
        meta(
            "Connections that a server channel accepts per second. Addresses that rarely connect have priority.", ge=1, le=100_000
        ),
    ] = 5
    ip_whitelist: Annotated[
        tuple[Annotated[str, meta("", "network")], ...],
        meta("Addresses and networks that may connect. Empty: all.", applies="to_new"),
    ] = ()


class TcpOptions(KcpOptions, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Settings of a channel over TCP."""

    tls: Annotated[
        Tls | Literal["off"] | None,
        meta("Certificate of this channel, or `off` (on loopback only).", shown="a certificate made from the node's key"),
    ] = None


class Channel(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A way to other nodes: it accepts their connections (`server`) or connects to one of them (`client`)."""

    type: Annotated[Literal["server", "client"], meta("`server` listens, `client` connects.")]
    protocol: Annotated[Literal["tcp", "kcp"], meta("TCP, or KCP over UDP. Both ends need the same.")] = "tcp"
    name: Annotated[
        str,
        meta(
            "Name of the channel in `majula links`, logs and metrics. Unique in the node; `auto` is reserved.",
            "name",
            shown="`server-<port>` or `client-<host>-<port>`, with `kcp-` before it over UDP",
        ),
    ] = ""
    listen_addr: Annotated[str, meta("Address on which a server channel listens.", "address", shown="required for `server`")] = ""
    remote_addr: Annotated[str, meta("Address to which a client channel connects.", "address", shown="required for `client`")] = (
        ""
    )
    peer_id: Annotated[str, meta("Node id that a client channel expects at its address.", "name", shown="any")] = ""
    weight: Annotated[
        float,
        meta("Factor for the cost of paths over this channel: with 2, one link costs as much as two with 1.", ge=0.01, le=1_000),
    ] = 1.0
    connections: Annotated[
        int, meta("Connections to each peer. All but the first carry bulk traffic.", ge=1, le=16, applies="to_new")
    ] = 1
    heartbeat_s: Annotated[
        float,
        meta(
            "Time between heartbeats. If the two ends of a link differ in it, or in `dead_after_s`, the longer time applies.",
            "duration",
            ge=0.01,
            le=60,
            shown="`mesh.heartbeat_s`",
        ),
    ] = 0.0
    dead_after_s: Annotated[
        float,
        meta(
            "Silence after which a peer is lost: at least two heartbeats. A shorter `inactive_seconds` overrides it."
            " If neither end sets either, a silent link is avoided after 1 s and ends after 20 s."
            " A `limits.message_bytes` over 1 MiB adds to it: 2 s at 64 MiB, or 8 s if links share a gateway's process.",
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

    id: Annotated[str, meta("Its node id.", "name")]
    key: Annotated[
        str,
        meta(
            "Its public key: the 64 hexadecimal digits that `majula node identity` prints on that node, or `file:PATH` for a file"
            " with them. A node with this id and another key is refused.",
            "public_key",
            shown="none",
        ),
    ] = ""
    addresses: Annotated[
        tuple[Annotated[str, meta("", "address")], ...],
        meta("Addresses of its TCP server channels. `auto_connect: listed` and `all` connect to them."),
    ] = ()


class RemoteRule(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Permissions that clients of certain nodes have on this one."""

    nodes: Annotated[
        tuple[Annotated[str, meta("", "node_pattern")], ...],
        meta("Node ids to which the rule applies; `*` matches any text, as in `garage-*`."),
    ] = ("*",)
    allow: Annotated[
        tuple[Annotated[str, meta("", "scope")], ...],
        meta("Allowed scopes, `verb:pattern` as in tokens. A rule grants `raft` and `elect` only if it names them."),
    ] = ("publish:*", "subscribe:*", "call:*", "register:*", "send:*", "observe:*")
    deny: Annotated[
        tuple[Annotated[str, meta("", "scope")], ...],
        meta("Denied scopes. They override `allow`, and also stop what the nodes offer under these names."),
    ] = ()


class MeshOptions(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Relations to other nodes: authentication, automatic links, and permissions of their clients."""

    auth: Annotated[
        Literal["auto", "token", "pinned", "authority"],
        meta(
            "How nodes authenticate: by the shared `token`, by the keys under `peers` (`pinned`), or by a certificate of the"
            " mesh's authority. `auto` is `authority` if this node has such a certificate, else `pinned` if a peer has a key,"
            " else `token`.",
            applies="restart",
        ),
    ] = "auto"
    peers: Annotated[tuple[MeshPeer, ...], meta("Nodes, with their keys or addresses. A node skips its own entry.")] = ()
    auto_connect: Annotated[
        Literal["none", "listed", "traffic", "all"],
        meta(
            "Links beside those of client channels: `none`; `listed`: to the `peers`; `traffic`: also to nodes with which"
            " programs exchange traffic or hold elections, through the signaling server; `all`: to all nodes of the mesh and the"
            " signaling server."
        ),
    ] = "none"
    max_links: Annotated[int, meta("Most links by `auto_connect`.", ge=0, le=1_000)] = 16
    advertise: Annotated[
        tuple[Annotated[str, meta("", "address")], ...],
        meta("Public addresses of this node's TCP server channels. The node announces them to the mesh."),
    ] = ()
    remote_policy: Annotated[
        tuple[RemoteRule, ...],
        meta(
            "Permissions of clients of other nodes. The first rule with a matching entry in `nodes` applies; without one, such"
            " a client may do nothing. Without rules, they may do everything but `admin`, `tunnel`, `proxy`, `serve` and"
            " `file`.",
        ),
    ] = ()
    heartbeat_s: Annotated[float, meta("Default of `heartbeat_s` of channels.", "duration", ge=0.01, le=60)] = 0.33
    dead_after_s: Annotated[float, meta("Default of `dead_after_s` of channels; 0: not set.", "duration", ge=0, le=600)] = 0.0
    catch_up_s: Annotated[
        float,
        meta(
            "Longest outage after which another node still gets the publications of this one that it has missed. With 0, they"
            " are lost when its link ends. Subscribers are told of a loss in either case.",
            "duration",
            ge=0,
            le=3_600,
        ),
    ] = CATCH_UP_S
    metered: Annotated[
        bool,
        meta(
            "This node pays for each byte. It sends little more than keeps its connections through a NAT, and its neighbours"
            " spare it the routine reports of other nodes. A cut of its line is then noticed after a minute.",
            applies="restart",
        ),
    ] = False
    links_in: Annotated[
        Literal["tunnel", "process", "gateway"],
        meta(
            "`tunnel`: all links share one process with the tunnels. A crash of one restarts all, and one that keeps failing gets"
            " its own process. `process`: each has its own from the start, and tunnels are slower. `gateway`: they all run in the"
            " process of the first gateway, which makes calls between nodes faster. But then a crash ends the gateway too, and"
            " the process that serves clients holds the node's keys.",
            applies="restart",
        ),
    ] = "tunnel"
    max_nodes: Annotated[int, meta("Largest number of known nodes. More are refused.", ge=2, le=1_000_000)] = 10_000
    certificate_s: Annotated[
        float,
        meta(
            "At the authority: lifetime of the certificates that it issues. Nodes renew them from half of it on.",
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
            "Node ids of all voting members, including this node unless it is a learner. They found the group; afterwards"
            " `majula raft members` changes them."
        ),
    ]
    dbpath: Annotated[str, meta("Directory of the group's database.", "path", shown="`<data_dir>/raft/<group>`")] = ""
    learner: Annotated[bool, meta("This node has a copy of the group, but never votes.")] = False
    heartbeat_s: Annotated[float, meta("Time between two heartbeats of the leader.", "duration", ge=0.01, le=60)] = 0.3
    election_s: Annotated[
        float,
        meta(
            "Silence of the leader after which a member starts an election: a random time between this and twice as long. At"
            " least two heartbeats.",
            "duration",
            ge=0.02,
            le=600,
        ),
    ] = 1.0
    limit_bytes: Annotated[int, meta("Most bytes of keys and values of the group.", "size", ge=64 * KIB, le=64 * GIB)] = 256 * MIB

    def default_dbpath(self, data_dir: str) -> str:
        """The directory of a group without `dbpath`."""
        return f"{data_dir}/raft/{self.group}"


class Log(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The log on standard error, one line per event."""

    format: Annotated[Literal["auto", "console", "json"], meta("`auto` is `console` on a terminal, else `json`.")] = "auto"
    level: Annotated[Literal["debug", "info", "warning", "error"], meta("Lowest level to write.", applies="at_once")] = "info"
    levels: Annotated[
        dict[Annotated[str, meta("", "role")], Literal["debug", "info", "warning", "error"]],
        meta("Lowest level by role: a single one (`router`, `gateway:18080`) or all of a kind (`gateway`).", applies="at_once"),
    ] = {}


class AccessLog(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The visitors of proxies and public tunnels, with their addresses."""

    dir: Annotated[str, meta("Folder of `sites.log` and `tunnels.log`, for this node alone. The node creates it.", "path")]
    limit_bytes: Annotated[
        int, meta("Largest size of a file. A full one replaces its predecessor, `NAME.1`.", "size", ge=64 * KIB, le=64 * GIB)
    ] = 16 * MIB


class NodeConfig(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The configuration of a node. All keys are optional."""

    node_id: Annotated[
        str,
        meta(
            "Name of the node, unique in its mesh: 1 to 128 characters of `A-Za-z0-9._-`. `env:NAME` reads it from the"
            " environment. Without it the first start generates a name and stores it in `<data_dir>/node_id`, or in"
            " `./majula-data/node_id` if `data_dir` is missing too.",
            "name",
            shown="host name and six random characters",
        ),
    ] = ""
    token: Annotated[
        str,
        meta(
            "Secret that all nodes of a mesh share: at least 128 random bits. `file:PATH` reads it from the first line of a file"
            " that only its owner can read. `env:NAME` reads it from the environment and removes the variable.",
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
            "`separate`: each role has its own process. `compact`, for small machines: the actors below each supervisor share one"
            " process. The node needs less memory, and calls between nodes are faster. But the actors of a process restart"
            " together, all traffic uses one core, and the process that serves clients holds the node's keys."
            " `single`: all actors share one process, below a watchdog. It needs least memory, and Windows and macOS have no"
            " other layout.",
            shown="`separate` on Linux, else `single`",
        ),
    ] = "separate" if CAN_FORK_ROLES else "single"
    majula_servers: Annotated[tuple[Gateway, ...], meta("The gateways of the node.", shown="one entry, port 18080")] = ()
    limits: Annotated[Limits, meta("Limits of all gateways. A gateway can have its own.", applies="at_once")] = Limits()
    tokens: Annotated[
        tuple[DeclaredToken, ...], meta("Tokens of clients, beside those of `majula token create`.", applies="at_once")
    ] = ()
    token_issuers: Annotated[
        tuple[TokenIssuer, ...], meta("Services whose signed tokens admit their users.", applies="at_once")
    ] = ()
    log: Annotated[Log, meta("The log.")] = Log()
    access_log: Annotated[AccessLog | None, meta("The log of visitors.", shown="none", applies="at_once")] = None
    drain_s: Annotated[
        float,
        meta(
            "When the node stops: time for calls and messages under way to finish.", "duration", ge=0, le=3600, applies="at_once"
        ),
    ] = 10.0
    channels: Annotated[tuple[Channel, ...], meta("Connections to other nodes.", applies="at_once")] = ()
    mesh: Annotated[
        MeshOptions, meta("Relations to other nodes: authentication, automatic links, permissions.", applies="at_once")
    ] = MeshOptions()
    tunnel: Annotated[
        Tunnel, meta("Ports of this node that reach services behind other nodes, and what this node exposes.", applies="at_once")
    ] = Tunnel()
    files: Annotated[
        tuple[SharedFolder, ...],
        meta("Folders that file transfers may use. Empty: other nodes reach no file.", applies="at_once"),
    ] = ()
    transfer: Annotated[TransferOptions, meta("File transfers.", applies="to_new")] = TransferOptions()
    proxy: Annotated[ProxyOptions, meta("The reverse proxy.", applies="at_once")] = ProxyOptions()
    raft: Annotated[tuple[RaftGroup, ...], meta("Raft groups of which this node is a member.", applies="at_once")] = ()
    stores: Annotated[tuple[Store, ...], meta("Stores that this node offers.", applies="at_once")] = ()
    nats: Annotated[Nats | None, meta("The bridge to NATS.", shown="none", applies="at_once")] = None
    signaling_server: Annotated[SignalingClient, meta("Server that helps nodes behind NATs to connect.")] = SignalingClient()
    public: Annotated[Public | None, meta("Makes this node a signaling server with a joining port.", shown="none")] = None

    def __repr__(self) -> str:
        """Describe the configuration without the token: a traceback or a log may show this text."""
        return f"NodeConfig(node_id={self.node_id!r}, data_dir={self.data_dir!r}, run_dir={self.run_dir!r})"
