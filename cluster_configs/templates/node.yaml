## A node of Majula: every setting.
##
## Lines that begin with ## are explanations. Lines that begin with one # are settings, each with its default or, if it
## has no default, with an example. To change a setting, uncomment it and the keys that enclose it. Unknown keys are errors.
## `majula config check FILE` shows the problems of a file and the addresses that it makes reachable.

## Name of the node. It must be unique in its mesh, and has 1 to 128 characters of `A-Za-z0-9._-`. `env:NAME`
## reads it from the environment. Without this key, the first start generates a name and stores it in
## `<data_dir>/node_id`, or in `./majula-data/node_id` if `data_dir` is not set either. Type: name. Default: host
## name and six random characters.
#node_id: "node1"

## Secret that all nodes of a mesh share. It must have at least 128 random bits. `file:PATH` reads it from the
## first line of a file that only its owner can read. `env:NAME` reads it from the environment and removes the
## variable. Type: secret.
#token: "file:mesh.token"

## Directory of the node's stored data. Only one node at a time can use it. Type: path. Default:
## `./majula-data/<node_id>`.
#data_dir: "./majula-data/node1"

## Directory of the node's sockets, private to its user (mode 0700). Type: path. Default: `<node_id>-<8 hex of
## data_dir>` in `$MAJULA_RUN_ROOT`, `$XDG_RUNTIME_DIR/majula` or `/tmp/majula-<uid>`.
#run_dir: "/run/majula/node1"

## Process layout of the node. With `separate`, each role has its own process. With `compact`, which suits small
## machines, the roles below each supervisor share one process. The node then needs less memory, and calls
## between nodes are faster. But the roles of a process restart together, all traffic uses one core, and the
## process that serves clients holds the node's keys. With `single`, all roles share one process below a
## watchdog. This layout needs the least memory, and is the only one on Windows and macOS. Type: `compact`,
## `separate`, `single`. Default: `separate` on Linux, else `single`.
#processes: "separate"

## The gateways of the node.
majula_servers:
##     TCP port of HTTP and WebSocket. Type: whole number, 1 to 65535.
  - port: 18080
##     IP address to listen on. An address other than loopback requires `auth: token`, and either `tls` or
##     `insecure: true`. Type: IP address.
#    bind: "127.0.0.1"
##     Authentication of clients. With `token`, a client must present a token. With `none`, every client may do
##     everything, so `none` is allowed only on loopback. Type: `none`, `token`.
    auth: "token"
##     Certificate for HTTPS, WSS and the native port's TCP address.
#    tls:
##       PEM file with the certificate chain. This node's certificate comes first. Type: path.
#      cert_file: "node.crt"
##       PEM file with the private key, without a passphrase. It needs the same permissions as the file of a
##       secret. Type: path.
#      key_file: "node.key"
##     Whether the gateway may listen beyond loopback without `tls`, for example behind a proxy that terminates
##     TLS. It still requires `auth: token`. Type: `true`, `false`.
#    insecure: false
##     Addresses and networks that may connect by TCP. They are checked before the TLS handshake. They also apply
##     to the visitors of the node's own proxy. An empty list allows all addresses. Type: list of address or
##     network.
#    ip_allow: []
##     Accepted values of the Host header, in addition to the bound address, localhost, 127.0.0.1 and [::1]. A
##     gateway that listens on all addresses accepts every IP address. Type: list of host name.
#    hosts: ["node.example.org"]
##     Origins whose pages may use this gateway (CORS). Origins of apps and browser extensions, such as
##     `capacitor://localhost`, are allowed too. Wildcards are not supported. Type: list of origin.
#    origins: ["https://app.example.org"]
##     The native port.
#    native:
##       Path of the Unix socket (at most 100 bytes), or `off`. Type: path or `off`. Default:
##       `<run_dir>/native-<port>.sock`.
#      unix: "/run/majula/native.sock"
##       TCP address to listen on as well, or `off`. The gateway's `auth`, `tls` and `ip_allow` apply there too.
##       Type: `host:port` or `off`.
#      tcp: "off"
##     Limits of this gateway. Missing keys are taken from the node's `limits`.
#    limits:
##       Largest payload of a message. Type: size, 1 KiB to 64 MiB.
#      message_bytes: 1 MiB

## Limits of all gateways. A gateway can override them.
#limits:
##   Largest payload of a message. Type: size, 1 KiB to 64 MiB.
#  message_bytes: 1 MiB
##   Maximum number of subscriptions of one client. Type: whole number, 1 to 1000000.
#  subscriptions_per_client: 10000
##   Maximum number of functions that one client provides. Type: whole number, 1 to 100000.
#  registrations_per_client: 1000
##   Maximum number of calls of one client that wait for a result. Type: whole number, 1 to 1000000.
#  pending_calls_per_client: 4096
##   Number of failed calls in a row after which a provider of this node is held back, so that calls go to other
##   providers. With 0, no provider is held back, not even a silent one. Type: whole number, 0 to 1000000.
#  provider_failures: 3
##   Maximum number of connections of one gateway, across all its listeners. Type: whole number, 1 to 1000000.
#  connections: 10000
##   Largest header of an HTTP request. Type: size, 1 KiB to 1 MiB.
#  header_bytes: 32 KiB
##   Timeout for receiving the whole header of a request. Type: duration, 0.1 to 600.
#  header_s: 5s
##   Longest pause while the body of a request is received. Type: duration, 0.1 to 600.
#  body_stall_s: 10s
##   Deepest nesting of JSON and msgpack values. Type: whole number, 4 to 512.
#  nesting_depth: 64
##   Maximum total size of the retained values of the node. This key is allowed only in the node's `limits`.
##   Type: size, 0 to 4 GiB.
#  retained_bytes: 64 MiB
##   Average number of messages, calls and results that one client may send per second. With 0, there is no
##   limit. Type: number, 0 to 10000000.
#  messages_per_s: 0
##   Average number of bytes that one client may send per second. With 0, there is no limit. Type: size, 0 to 64
##   GiB.
#  bytes_per_s: 0
##   Average number of subscriptions, registrations and operations that one client may request per second. A
##   burst may have twice as many. With 0, there is no limit. Type: number, 0 to 10000000.
#  controls_per_s: 10000
##   Average number of messages, calls and results that all clients together may send per second. Each gateway
##   gets an equal share. With 0, there is no limit. This key is allowed only in the node's `limits`. Type:
##   number, 0 to 10000000.
#  node_messages_per_s: 0
##   Average number of bytes that all clients together may send per second. Each gateway gets an equal share.
##   With 0, there is no limit. This key is allowed only in the node's `limits`. Type: size, 0 to 64 GiB.
#  node_bytes_per_s: 0
##   Maximum lag of a gateway's event loop. While the lag has been higher for a second, the gateway refuses new
##   clients and requests with status 503. With 0, there is no limit. Type: milliseconds, or duration with a
##   unit, 0 to 60000.
#  loop_lag_ms: 1000
##   The default is the mark below which the whole node keeps its memory. Any other value is also the maximum for
##   a gateway's process, above which it refuses new clients and requests with status 503. A higher value raises
##   the mark, up to three quarters of a container's limit. With 0, nothing is refused or ended because of
##   memory. Type: size, 0 to 1024 GiB. Default: three quarters of the memory.
#  memory_bytes: 2 GiB
##   Limits of the queue to a client that reads slowly.
#  slow_consumer:
##     Maximum number of bytes in the queue. Type: size, 64 KiB to 1 GiB. Default: 4 MiB; less on a machine with
##     at most 2 GiB of memory.
#    limit_bytes: 4 MiB
##     Maximum number of messages in the queue. Type: whole number, 1 to 10000000.
#    limit_messages: 65536
##     Longest time that a message may wait in the queue. Type: duration, 0.1 to 3600.
#    age_s: 10s
##     Action when the queue reaches a limit. With `drop_newest`, the gateway drops new messages, and reports
##     their number to the client when it reads again. With `disconnect`, it closes the connection. Type:
##     `disconnect`, `drop_newest`.
#    policy: "drop_newest"
##     Time after which a client that reads nothing is disconnected, under either policy. Type: duration, 1 to
##     86400.
#    stalled_s: 60s

## Whether retained values are kept in the data directory, so that they survive a restart. With `false`, the node
## deletes their file, and has them only in memory. Type: `true`, `false`.
#retained_on_disk: true

## Tokens of clients, in addition to those that `majula token create` makes.
#tokens:
##     Name of the token in lists and in the audit. It has 1 to 32 characters of `A-Za-z0-9_-`. Type: name.
#  - name: "app"
##     File or environment variable from which the node reads the secret. The secret must have at least 128
##     random bits in hexadecimal or base64, as from `openssl rand -hex 32`. A replaced file takes effect within
##     seconds. Type: `file:PATH` or `env:NAME`.
#    secret: "file:app.token"
##     Permissions of the token, as for `majula token create`. A scope with a leading `-` is a denial. Type: list
##     of scope.
#    scopes: ["publish:sensors.>", "call:math.*"]

## Services that sign tokens (JWT) with which their users may connect.
#token_issuers:
##     Name of the issuer, which is the first level of its users' client ids. It has 1 to 32 characters of
##     `A-Za-z0-9_-`. If `issuer` is not set, the claim `iss` of a token must equal this name. Several entries
##     may share a name, so that a key can be rotated. Type: name.
#  - name: "shop"
##     The only algorithm that this entry accepts. Type: `ES256`, `EdDSA`, `HS256`, `RS256`.
#    algorithm: "HS256"
##     Key that verifies the tokens. For `HS256`, it is the shared secret, of at least 32 bytes. For the other
##     algorithms, it is a public key or certificate in PEM, or a JWK set. `file:PATH` and `env:NAME` read it
##     from a file or from the environment. The file of a secret must have one line, and be readable only by its
##     owner. Type: secret.
#    key: "file:shop.secret"
##     Upper limit of a user's permissions, as scopes with the verbs `publish`, `subscribe`, `call`, `register`
##     and `send`. The level `{sub}` stands for the user. A scope with a leading `-` is a denial. Type: list of
##     scope.
#    scopes: ["subscribe:user.{sub}.>", "call:cart.*"]
##     The URL of an identity provider, exactly as in the claim `iss`. The claim `scope` of its tokens is
##     ignored. Type: text. Default: none.
#    issuer: "https://login.example.org/"
##     The value that the claim `aud` of a token must have. Type: text.
#    audience: "majula"
##     Maximum lifetime of a token. Type: duration, 1 to 31536000.
#    max_lifetime_s: 86400s
##     Maximum number of sessions, event streams and open HTTP requests of one user at one gateway. Type: whole
##     number, 1 to 1000000.
#    connections: 32
##     Maximum number of calls of one session that run at a time. Further calls wait. A stream counts as two
##     calls. Type: whole number, 4 to 1000000.
#    pending_calls: 256
##     Number of messages, calls and results that one user may send per second at one gateway. With 0, there is
##     no limit. Type: number, 0 to 10000000.
#    messages_per_s: 0
##     Number of bytes that one user may send per second at one gateway. With 0, there is no limit. Type: size, 0
##     to 64 GiB.
#    bytes_per_s: 0

## The log.
#log:
##   Format of the log. `auto` chooses `console` on a terminal, and `json` otherwise. Type: `auto`, `console`,
##   `json`.
#  format: "auto"
##   Lowest level to write. Type: `debug`, `error`, `info`, `warning`.
#  level: "info"
##   Lowest level to write for particular roles. A key names one role (`router`, `gateway:18080`) or all roles of
##   a kind (`gateway`). Type: mapping from role to `debug`, `error`, `info`, `warning`.
#  levels: {}

## The access log of proxies and public tunnels.
#access_log:
##   Folder for `sites.log` and `tunnels.log`. The node creates it. No other node may use it. Type: path.
#  dir: "./visitors"
##   Maximum size of a log file. A full file is renamed to `NAME.1`, and replaces the previous file of that name.
##   Type: size, 64 KiB to 64 GiB.
#  limit_bytes: 16 MiB

## Time that calls and messages in flight get to finish when the node stops. Type: duration, 0 to 3600.
#drain_s: 10s

## Connections to other nodes.
#channels:
##     Direction of the channel. A `server` channel listens, and a `client` channel connects. Type: `client`,
##     `server`.
#  - type: "server"
##     Transport protocol, which is TCP or KCP over UDP. Both ends must use the same one. Type: `kcp`, `tcp`.
#    protocol: "tcp"
##     Name of the channel in `majula links`, logs and metrics. It must be unique in the node. The name `auto` is
##     reserved. Type: name. Default: `server-<port>` or `client-<host>-<port>`, with the prefix `kcp-` for KCP.
#    name: "server-29090"
##     Address on which a server channel listens. Type: `host:port`. Default: required for `server`.
#    listen_addr: "127.0.0.1:29090"
##     Factor for the routing cost of this channel's links. A link with weight 2 costs as much as two links with
##     weight 1. Type: number, 0.01 to 1000.
#    weight: 1
##     Number of connections to each peer. All but the first carry bulk traffic. Type: whole number, 1 to 16.
#    connections: 1
##     Time between heartbeats. If the two ends of a link have different values, the longer time applies. Type:
##     duration, 0.01 to 60. Default: `mesh.heartbeat_s`.
#    heartbeat_s: 0.33s
##     Time of silence after which a link is closed. It must be at least two heartbeats. If the two ends have
##     different values, the longer time applies. A shorter `inactive_seconds` overrides this key. If neither end
##     sets either key, routes avoid a silent link after 1 s, and it is closed after 20 s. A
##     `limits.message_bytes` above 1 MiB extends the time. At 64 MiB it adds 2 s, or 8 s if links share a
##     gateway's process. Type: duration, 0 to 600. Default: `mesh.dead_after_s`.
#    dead_after_s: 0
##     Settings of `protocol: tcp`.
#    tcp:
##       Initial size of the pieces into which a link splits long frames. The link then adapts the size to the
##       speed of the path. Type: size, 256 to 1 MiB.
#      frame_size: 4 KiB
##       Upper limit of `dead_after_s`. The key exists for configuration files of Majula for Go. With 0, there is
##       no limit. Type: duration, 0 to 86400.
#      inactive_seconds: 0
##       Number of frames at which a send queue to one peer counts as congested. Type: whole number, 1 to
##       1000000.
#      send_queue_size: 1000
##       Maximum number of connections that a server channel accepts per second. Addresses that rarely connect
##       have priority. Type: whole number, 1 to 100000.
#      max_connections_per_sec: 5
##       Addresses and networks that may connect. An empty list allows all addresses. Type: list of address or
##       network.
#      ip_whitelist: []
##       Certificate of this channel, or `off` to disable TLS. `off` is allowed only on loopback.
#      tls:
##         PEM file with the certificate chain. This node's certificate comes first. Type: path.
#        cert_file: "node.crt"
##         PEM file with the private key, without a passphrase. It needs the same permissions as the file of a
##         secret. Type: path.
#        key_file: "node.key"
##     Direction of the channel. A `server` channel listens, and a `client` channel connects. Type: `client`,
##     `server`.
#  - type: "client"
##     Transport protocol, which is TCP or KCP over UDP. Both ends must use the same one. Type: `kcp`, `tcp`.
#    protocol: "kcp"
##     Address to which a client channel connects. Type: `host:port`. Default: required for `client`.
#    remote_addr: "192.0.2.1:30090"
##     Node id that a client channel expects at its address. Type: name. Default: any.
#    peer_id: "node2"
##     Settings of `protocol: kcp`.
#    kcp:
##       Initial size of the pieces into which a link splits long frames. The link then adapts the size to the
##       speed of the path. Type: size, 256 to 1 MiB.
#      frame_size: 4 KiB
##       Upper limit of `dead_after_s`. The key exists for configuration files of Majula for Go. With 0, there is
##       no limit. Type: duration, 0 to 86400.
#      inactive_seconds: 0
##       Number of frames at which a send queue to one peer counts as congested. Type: whole number, 1 to
##       1000000.
#      send_queue_size: 1000
##       Maximum number of connections that a server channel accepts per second. Addresses that rarely connect
##       have priority. Type: whole number, 1 to 100000.
#      max_connections_per_sec: 5
##       Addresses and networks that may connect. An empty list allows all addresses. Type: list of address or
##       network.
#      ip_whitelist: []

## Authentication between nodes, automatic links, and permissions of other nodes' clients.
#mesh:
##   Method by which nodes authenticate each other. `token` uses the shared `token`, `pinned` uses the keys under
##   `peers`, and `authority` uses certificates of the mesh's authority. `auto` chooses `authority` if this node
##   has such a certificate. Otherwise it chooses `pinned` if a peer has a key, and `token` if no peer has one.
##   Type: `authority`, `auto`, `pinned`, `token`.
#  auth: "auto"
##   Other nodes with their keys or addresses. A node skips its own entry.
#  peers:
##       Node id of the peer. Type: name.
#    - id: "node2"
##       Public key of the peer, as the 64 hexadecimal digits that `majula node identity` prints on that node.
##       `file:PATH` reads them from a file. A node that presents this id with another key is refused. Type: 64
##       hexadecimal digits, or `file:PATH`. Default: none.
#      key: "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"
##       Addresses of the peer's TCP server channels. This node connects to them if `auto_connect` is not `none`.
##       Type: list of `host:port`.
#      addresses: ["192.0.2.2:29090"]
##   Nodes to which this node links automatically, in addition to its client channels. With `none`, it makes no
##   such links. With `listed`, it links to the `peers`. With `traffic`, it also links through the signaling
##   server to nodes with which its programs exchange traffic or hold elections. With `all`, it links to every
##   node that the mesh or the signaling server knows. In any case, a node with the channel `public` links to the
##   further servers. Type: `all`, `listed`, `none`, `traffic`.
#  auto_connect: "none"
##   Maximum number of links that `auto_connect` makes. Type: whole number, 0 to 1000.
#  max_links: 16
##   Public addresses of this node's TCP server channels. The node announces them to the mesh. Type: list of
##   `host:port`.
#  advertise: []
##   Permissions of the clients of other nodes. The first rule whose `nodes` match the client's node applies. If
##   no rule matches, the client may do nothing. If the list is empty, the client has every permission except
##   `admin`, `tunnel`, `proxy`, `serve` and `file`.
#  remote_policy:
##       Node ids to which the rule applies. A `*` matches any text, as in `garage-*`. Type: list of node id with
##       `*`. Default: all.
#    - nodes: ["*"]
##       Allowed scopes, written as `verb:pattern` like those of tokens. A rule grants `raft` and `elect` only if
##       it names them. Type: list of scope.
#      allow: ["publish:*", "subscribe:*", "call:*", "register:*", "send:*", "observe:*"]
##       Denied scopes. They override `allow`. They also block what the other nodes offer under these names, such
##       as functions. Type: list of scope.
#      deny: []
##   Default `heartbeat_s` of all channels. Type: duration, 0.01 to 60.
#  heartbeat_s: 0.33s
##   Default `dead_after_s` of all channels. With 0, the key counts as not set. Type: duration, 0 to 600.
#  dead_after_s: 0
##   Longest outage after which another node still gets the publications that it has missed from this node. With
##   0, they are lost when its link ends. In either case, subscribers are told of any loss. Type: duration, 0 to
##   3600.
#  catch_up_s: 120s
##   Whether this node saves data, as on a connection that is billed by volume. It then sends little more than
##   the keepalives that a NAT needs, and its neighbours do not send it the routine reports of other nodes. In
##   return, it takes a minute to notice a broken connection. Type: `true`, `false`.
#  metered: false
##   Process in which the links run. With `tunnel`, all links share one process with the tunnels. A crash of one
##   link restarts them all, and a link that keeps failing gets its own process. With `process`, each has its own
##   process from the start, and tunnels are slower. With `gateway`, all links run in the process of the first
##   gateway, which makes calls between nodes faster. But a crash then ends the gateway too, and the process that
##   serves clients holds the node's keys. Type: `gateway`, `process`, `tunnel`.
#  links_in: "tunnel"
##   Maximum number of nodes that this node keeps track of. It refuses further ones. Type: whole number, 2 to
##   1000000.
#  max_nodes: 10000
##   Lifetime of the certificates that this node issues if it is the mesh's authority. Nodes begin to renew a
##   certificate when half of its lifetime has passed. Type: duration, 4 to 31536000.
#  certificate_s: 7776000s

## Tunnels to services behind other nodes, and the services that this node exposes.
#tunnel:
##   Ports of this node that reach services behind other nodes.
#  rules:
##       Name of the rule in logs. It must be unique in the node. Type: name.
#    - name: "database"
##       Address on which the node listens. Anyone who can connect to it can reach the service. Type:
##       `host:port`.
#      listen: "127.0.0.1:5432"
##       Id of the node that connects to the service. Type: name.
#      node: "node2"
##       Address of the service, as that node sees it. Its `tunnel.expose` must allow it. Type: `host:port`.
#      target: "127.0.0.1:5432"
##       Transport protocol of the service. Type: `tcp`, `udp`.
#      protocol: "tcp"
##       Whether each connection begins with a header of PROXY protocol version 2, which carries the client's
##       address. The service must expect that header. Type: `true`, `false`.
#      proxy_protocol: false
##       Id of another node that listens instead of this one, which makes a reverse tunnel to a service of this
##       node. `node` must then be this node. The other node's `mesh.remote_policy` must allow the scope
##       `tunnel:ID`, where ID is the id of this node. Type: name. Default: this node.
#      at: ""
##   Services that tunnels may reach through this node. If the list is empty, nothing is exposed.
#  expose:
##       Address or network of the services. `0.0.0.0/0` does not expose loopback, link-local and metadata
##       addresses. They need an entry within their own range, such as `127.0.0.1`. Type: address or network.
#    - address: "127.0.0.1"
##       Ports, each a number or a range such as `8000-8100`. Type: list of port or `FIRST-LAST`.
#      ports: ["5432"]
##       Node ids whose tunnels may reach these services. A `*` matches any text, as in `garage-*`. Type: list of
##       node id with `*`. Default: all.
#      nodes: ["node2"]
##   Addresses on which temporary tunnels may listen. The `rules` of this file may listen anywhere.
#  listen:
##       Address or network on which ports may be opened. To allow listening on all addresses of the machine,
##       give `0.0.0.0` or `0.0.0.0/0`. Type: address or network.
#    - address: "127.0.0.0/8"
##       Ports, each a number or a range such as `8000-8100`. Type: list of port or `FIRST-LAST`. Default:
##       `1024-65535`.
#      ports: ["1024-65535"]
##       Address or network on which ports may be opened. To allow listening on all addresses of the machine,
##       give `0.0.0.0` or `0.0.0.0/0`. Type: address or network.
#    - address: "::1"
##       Ports, each a number or a range such as `8000-8100`. Type: list of port or `FIRST-LAST`. Default:
##       `1024-65535`.
#      ports: ["1024-65535"]
##   Time that a connection waits while there is no path to the other node. At the default value, connections
##   that are not open yet and running requests of a proxy wait only 30 s. Type: duration, 1 to 86400.
#  no_path_s: 900s
##   Maximum window of a connection, which limits the bytes in flight in each direction. The window begins at 1
##   MiB, and adapts to the path. Type: size, 64 KiB to 64 MiB. Default: 16 MiB; less on a machine with at most 2
##   GiB of memory.
#  window_bytes: 16 MiB
##   Maximum number of bytes in flight on all connections together. Type: size, 1 MiB to 64 GiB. Default: 256
##   MiB; less on a machine with at most 2 GiB of memory.
#  total_bytes: 256 MiB
##   Maximum number of concurrent connections. Type: whole number, 1 to 1000000.
#  connections: 10000
##   Timeout for connecting to a service. Type: duration, 0.1 to 600.
#  connect_s: 10s

## Folders that file transfers may use. If the list is empty, other nodes cannot access any file.
#files:
##     Path of the folder. A relative path in a transfer starts at the first folder that the other node may use.
##     Type: path.
#  - path: "/srv/files"
##     Whether files may be copied into it. Type: `true`, `false`.
#    write: true
##     Maximum total size of the files in the folder. With 0, only the disk limits it. Type: size, 0 to
##     1073741824 GiB.
#    limit_bytes: 0
##     Node ids that may use the folder. A `*` matches any text. Type: list of node id with `*`. Default: all.
#    nodes: ["*"]
##     Whether a copy into the folder may contain symbolic links that point outside the copied tree. Other
##     programs may follow such links. Type: `true`, `false`.
#    outward_links: false
##     Whether files with several hard links may be read. Another name of such a file may lie outside the folder.
##     Type: `true`, `false`.
#    hard_links: false

## File transfers.
#transfer:
##   Time without progress after which a transfer fails and its partial files are removed. Type: duration, 1 to
##   31536000.
#  give_up_s: 86400s

## The reverse proxy.
#proxy:
##   Whether the proxy runs. With `false`, nginx does not run and no certificate is renewed, but the other keys
##   are kept. Type: `true`, `false`.
#  enabled: true
##   IP address and port on which nginx listens for HTTP. `[::]:80` listens on all IPv4 and IPv6 addresses. Type:
##   `host:port`. Default: none.
#  http: "127.0.0.1:8080"
##   IP address and port on which nginx listens for HTTPS. Type: `host:port`. Default: none.
#  https: "127.0.0.1:8443"
##   Certificates for HTTPS.
#  certificates:
##       PEM file with the certificate and its chain. Type: path.
#    - cert_file: "./shop.crt"
##       PEM file with the private key. Type: path.
#      key_file: "./shop.key"
##   Automatic HTTPS.
#  acme:
##     Contact address of the account at the certificate authority. Type: text.
#    email: "you@example.org"
##     URL of the certificate authority's ACME directory. Type: text.
#    directory: "https://acme-v02.api.letsencrypt.org/directory"
##     Whether you agree to the certificate authority's terms of service. It must be `true`. Type: `true`,
##     `false`.
#    agree_tos: true
##     PEM file with the CA certificates that verify the ACME server. Type: path. Default: the public ones.
#    ca_file: "./acme-ca.crt"
##   Web root of certbot or lego. Its `.well-known/acme-challenge/` is served by HTTP. Type: path. Default: none.
#  challenge_dir: "./acme"
##   PEM file with the CA certificates that verify `https` targets. Type: path. Default: those of the system.
#  ca_file: "./ca.crt"
##   Port in public HTTP URLs. Set it if a router forwards a different port to `http`. Type: whole number, 0 to
##   65535. Default: that of `http`.
#  public_http_port: 0
##   Port in public HTTPS URLs and in redirects from HTTP. Set it if a router forwards a different port to
##   `https`. Type: whole number, 0 to 65535. Default: that of `https`.
#  public_https_port: 0
##   Addresses and networks of load balancers. The proxy trusts their `X-Forwarded-For` and `X-Forwarded-Proto`
##   headers. Type: list of address or network.
#  trusted_networks: []
##   Whether another web server terminates TLS and forwards requests to `http`. Public URLs then begin with
##   `https`. Type: `true`, `false`.
#  https_in_front: false
##   Size of the buffer for one upload over HTTP/2. An upload moves at most this much per round trip. Type: size,
##   64 KiB to 64 MiB.
#  upload_buffer_bytes: 640 KiB
##   Maximum number of upload buffers that one IP address may hold. All visitors together may hold eight times as
##   many. Further uploads get a small buffer, and are slower. Type: whole number, 1 to 65535. Default: 16; less
##   on a machine with at most 2 GiB of memory.
#  visitor_uploads: 16

## Raft groups of which this node is a member.
#raft:
##     Name of the group. Type: name.
#  - group: "group-1"
##     Node ids of the initial voting members, including this node unless it is a learner. Once the group exists,
##     `majula raft members` changes its members. Type: list of name.
#    peers: ["node1", "node2", "node3"]
##     Directory of the group's database. Type: path. Default: `<data_dir>/raft/<group>`.
#    dbpath: "./raft-group-1"
##     Whether this node is a learner, which keeps a copy of the group's data but never votes. Type: `true`,
##     `false`.
#    learner: false
##     Time between two heartbeats of the leader. Type: duration, 0.01 to 60.
#    heartbeat_s: 0.3s
##     Election timeout. A member starts an election when the leader has been silent for a random time between
##     this value and twice this value. It must be at least two heartbeats. Type: duration, 0.02 to 600.
#    election_s: 1s
##     Maximum total size of the group's keys and values. Type: size, 64 KiB to 64 GiB.
#    limit_bytes: 256 MiB

## Stores that this node offers.
#stores:
##     Name of the store, with 1 to 59 characters of `A-Za-z0-9_-`. Its dead letters go to the queue `NAME-dead`.
##     Type: name.
#  - name: "outbox"
##     Kind of the store. A `queue` gives each message to one consumer, and deletes it when it is done. A `log`
##     can have many consumers, and can replay its messages. Type: `log`, `queue`.
#    kind: "queue"
##     Storage engine. `sqlite` keeps the messages in the file `<data_dir>/stores/NAME.sqlite3`. `nats` keeps
##     them in a JetStream stream, at the servers of the section `nats`. Type: `nats`, `sqlite`.
#    engine: "sqlite"
##     Maximum total size of the messages. A full queue refuses new messages. A full log drops its oldest ones.
##     Type: size, 1 KiB to 1048576 GiB.
#    max_bytes: 1 GiB
##     Maximum age of a message. Older messages are deleted, even if they are not done. With 0, there is no
##     limit. Type: duration, 0 to 1000000000.
#    max_age_s: 0
##     Acknowledgement timeout. A message that its consumer does not settle within this time is delivered again.
##     Type: duration, 0.1 to 86400.
#    ack_s: 30s
##     Number of failed deliveries after which a message becomes a dead letter. With 0, there is no limit.
##     `NAME-dead` never has a limit. Type: whole number, 0 to 1048576.
#    attempts: 5
##     Number of NATS servers that keep the stream. It applies only to `engine: nats`. Type: whole number, 1 to
##     5.
#    replicas: 3
##     Topics and patterns whose publications are appended to the store. The publisher gets no confirmation of
##     that. The entries must not overlap. Type: list of text.
#    capture: []
##     Another store of the mesh, to which all messages are forwarded. It requires `engine: sqlite`. If this node
##     has the section `nats`, the target is a store in JetStream. Type: name. Default: none.
#    forward: "events"
##     Whether only the programs of this node can reach the store and its dead letters. Every node may then have
##     a store of this name. Type: `true`, `false`.
#    local: false
##     Jobs that recur at set times. Only a queue with `engine: sqlite` can have them, up to 50.
#    schedules:
##         Name of the schedule, with 1 to 64 characters of `A-Za-z0-9_-`. The ids of its jobs begin with it.
##         Type: name.
#      - name: "report"
##         Times at which the job is added. Give minute, hour, day, month and weekday as in a crontab, or a word
##         such as `@daily`. Type: text.
#        cron: "0 3 * * *"
##         The time zone of `cron`, such as `Europe/Oslo`. Type: text.
#        timezone: "UTC"
##         The topic of its jobs. Type: topic.
#        topic: "reports.send"
##         The payload of its jobs, of at most 2 KiB. Type: any value. Default: `null`.
#        payload: null
##         Whether the nodes of a site share one job for each due time. `true` requires `forward` to JetStream,
##         which drops the copies that arrive within two minutes of the first. With `false`, each node adds its
##         own job, and does not warn about that. Type: `true`, `false`. Default: each node adds its own.
#        shared: false

## The bridge to NATS.
#nats:
##   URLs of the servers, each as `nats://HOST[:PORT]`, or as `tls://HOST[:PORT]` to require TLS. The node
##   connects only to these servers, and tries them in random order. Type: list of text.
#  servers: ["tls://nats.example.org:4222"]
##   Name of this mesh in NATS. It must be a single token of a subject, and the same at all nodes of the mesh.
##   Type: name.
#  site: "plant7"
##   Topics and patterns that are published to NATS. They must not overlap. Type: list of text.
#  export: ["sensors.plant7.>"]
##   Subjects and patterns that are published in this mesh. They must not overlap. Type: list of text.
#  import: ["cmd.plant7.>"]
##   Functions and patterns that NATS may call, at `call.SITE.FUNCTION`. Type: list of text.
#  functions: ["door.*"]
##   JetStream domain of the stores' streams. Behind a leaf node, this can be the domain of the hub. Type: text.
##   Default: that of the server.
#  domain: "hub"
##   User name with which the node logs in to the servers. Type: text. Default: none.
#  user: "plant7"
##   Password of `user`. `file:PATH` and `env:NAME` work as for `token`. Type: secret. Default: none.
#  password: "file:nats.password"
##   A `.creds` file with a JWT and a seed. It is used instead of `user`. Type: path. Default: none.
#  credentials_file: ""
##   Policy for TLS. With `auto`, TLS is required, unless the server is on loopback and neither `ca_file` nor
##   `cert_file` is set. With `off`, TLS is required only for `tls://` URLs. Type: `auto`, `off`.
#  tls: "auto"
##   PEM file with the CA certificates that verify the servers. Type: path. Default: those of the system.
#  ca_file: ""
##   PEM file with this node's client certificate, for servers that ask for one. Type: path. Default: none.
#  cert_file: ""
##   PEM file with the private key of `cert_file`. Type: path. Default: none.
#  key_file: ""

## Server that helps nodes behind NATs to connect.
#signaling_server:
##   Whether this node registers at the server. Type: `true`, `false`.
#  enabled: false
##   WebSocket address of the server. Type: WebSocket address.
#  url: "ws://localhost:8080/ws"
##   UDP port of the server. Type: whole number, 1 to 65535.
#  udp_port: 8081
##   PEM file with the CA certificates that verify a `wss://` server. Type: path. Default: those of the system.
#  ca_file: ""
##   Public key with which the server must authenticate. `majula signaling nodes --json` prints it as `key`.
##   Type: text. Default: any.
#  key: ""
##   Node id that the server must have. The node verifies it by `key` if that is set, and otherwise as it
##   verifies the peer of a link. Type: name. Default: any.
#  peer_id: ""
##   UDP port of this node for direct links. Set it if you want to forward the port on a router. Type: whole
##   number, 0 to 65535. Default: derived from the node id.
#  local_port: 0
##   Whether a relayed link with traffic searches for a port through a symmetric NAT. Both ends must allow it.
##   Type: `true`, `false`.
#  port_search: true
##   Longest pause between attempts to connect. A value above 5 s is treated as 5 s. Type: duration, 0.1 to 3600.
#  reconnect_interval: 30s
##   Time between pings to the server. A value above 5 s is treated as 5 s. Type: duration, 0.1 to 3600.
#  heartbeat_interval: 30s

## Settings of a public node, which is also a signaling server and has a port at which machines join.
#public:
##   Address at which other machines reach this node, as `HOST[:PORT]`. The default port is 18443. The node
##   listens on PORT for TCP, and on PORT and PORT+1 for UDP. Once the mesh has members, change the address with
##   `majula up --public`. Type: text.
#  address: "node.example.org:18443"
##   Earlier public addresses. Their ports stay open for the members and invites that still use them. Type: list
##   of text.
#  former: []
##   IP address to listen on. Type: IP address. Default: HOST if it is loopback, `0.0.0.0` if it is another IPv4
##   address, otherwise `::` (IPv4 and IPv6).
#  bind: "127.0.0.1"
