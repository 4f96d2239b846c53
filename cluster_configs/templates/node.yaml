## A node of Majula: every setting.
##
## Lines with ## explain. Lines with # are settings with their default, or an example if they have none. To change a
## setting, remove its # and that of the key above it. The node refuses other keys.
## `majula config check FILE` shows problems of a file and the addresses that it makes reachable.

## Name of the node, unique in its mesh: 1 to 128 characters of `A-Za-z0-9._-`. `env:NAME` reads it from the
## environment. Without it the first start generates a name and stores it in `<data_dir>/node_id`, or in
## `./majula-data/node_id` if `data_dir` is missing too. Name. Default: host name and six random characters.
#node_id: "node1"

## Secret that all nodes of a mesh share: at least 128 random bits. `file:PATH` reads it from the first line of a
## file that only its owner can read. `env:NAME` reads it from the environment and removes the variable. Secret.
#token: "file:mesh.token"

## Directory of the node's stored data. Only one node at a time can use it. Path. Default:
## `./majula-data/<node_id>`.
#data_dir: "./majula-data/node1"

## Directory of the node's sockets, private to its user (mode 0700). Path. Default: `<node_id>-<8 hex of
## data_dir>` in `$MAJULA_RUN_ROOT`, `$XDG_RUNTIME_DIR/majula` or `/tmp/majula-<uid>`.
#run_dir: "/run/majula/node1"

## `separate`: each role has its own process. `compact`, for small machines: the actors below each supervisor
## share one process. The node needs less memory, and calls between nodes are faster. But the actors of a process
## restart together, all traffic uses one core, and the process that serves clients holds the node's keys.
## `single`: all actors share one process, below a watchdog. It needs least memory, and Windows and macOS have no
## other layout. `compact`, `separate`, `single`. Default: `separate` on Linux, else `single`.
#processes: "separate"

## The gateways of the node.
majula_servers:
##     TCP port of HTTP and WebSocket. Whole number, 1 to 65535.
  - port: 18080
##     IP address to listen on. Any but loopback requires `auth: token`, and `tls` or `insecure: true`. IP
##     address.
#    bind: "127.0.0.1"
##     `token`: clients authenticate by a token. `none` (on loopback only): every client may do everything.
##     `none`, `token`.
    auth: "token"
##     Certificate for HTTPS, WSS and the native port's TCP address.
#    tls:
##       Certificate chain in PEM, this node's certificate first. Path.
#      cert_file: "node.crt"
##       Private key in PEM, without a passphrase. The file must be as private as that of a secret. Path.
#      key_file: "node.key"
##     Allow other addresses than loopback without `tls`, for example behind a proxy that encrypts. `auth` is
##     still required. `true`, `false`.
#    insecure: false
##     Addresses and networks that may connect by TCP, checked before TLS. Empty: all. List of address or
##     network.
#    ip_allow: []
##     Accepted values of the Host header beside the bound address, localhost, 127.0.0.1 and [::1]. A gateway
##     that listens on all addresses accepts every IP address. List of host name.
#    hosts: ["node.example.org"]
##     Origins whose pages may use this gateway (CORS), also of apps and extensions, such as
##     `capacitor://localhost`. There are no wildcards. List of origin.
#    origins: ["https://app.example.org"]
##     The native port.
#    native:
##       Path of its Unix socket (at most 100 bytes), or `off`. Path or `off`. Default:
##       `<run_dir>/native-<port>.sock`.
#      unix: "/run/majula/native.sock"
##       TCP address to listen on as well, or `off`. The gateway's `auth`, `tls` and `ip_allow` apply there too.
##       `host:port` or `off`.
#      tcp: "off"
##     Limits of this gateway. Missing keys are taken from the node's `limits`.
#    limits:
##       Largest payload of a message. Size, 1 KiB to 64 MiB.
#      message_bytes: 1 MiB

## Limits of all gateways. A gateway can have its own.
#limits:
##   Largest payload of a message. Size, 1 KiB to 64 MiB.
#  message_bytes: 1 MiB
##   Most subscriptions of one client. Whole number, 1 to 1000000.
#  subscriptions_per_client: 10000
##   Most functions that one client provides. Whole number, 1 to 100000.
#  registrations_per_client: 1000
##   Most calls of one client that wait for a result. Whole number, 1 to 1000000.
#  pending_calls_per_client: 4096
##   Most connections of one gateway, at all its listeners. Whole number, 1 to 1000000.
#  connections: 10000
##   Largest header of an HTTP request. Size, 1 KiB to 1 MiB.
#  header_bytes: 32 KiB
##   Time to receive the whole header of a request. Duration, 0.1 to 600.
#  header_s: 5s
##   Longest pause while the body of a request is received. Duration, 0.1 to 600.
#  body_stall_s: 10s
##   Deepest nesting of JSON and msgpack values. Whole number, 4 to 512.
#  nesting_depth: 64
##   Messages that one flow keeps for replay. Beyond it the sender gets `overloaded`. Whole number, 1 to 1000000.
##   Not active yet.
#  replay_messages: 1024
##   Bytes that one flow keeps for replay. Size, 4 KiB to 1 GiB. Not active yet.
#  replay_bytes: 4 MiB
##   Most bytes of retained values in the whole node. Only in the node's `limits`. Size, 0 to 4 GiB.
#  retained_bytes: 64 MiB
##   Messages, calls and results that one client may send per second, on average. 0: no limit. Number, 0 to
##   10000000.
#  messages_per_s: 0
##   Bytes that one client may send per second, on average. 0: no limit. Size, 0 to 64 GiB.
#  bytes_per_s: 0
##   Subscriptions, registrations and operations of one client per second, on average, with bursts of twice as
##   many. 0: no limit. Number, 0 to 10000000.
#  controls_per_s: 10000
##   As `messages_per_s`, for all clients together. Only in the node's `limits`; each gateway gets an equal
##   share. 0: no limit. Number, 0 to 10000000.
#  node_messages_per_s: 0
##   As `bytes_per_s`, for all clients together. Only in the node's `limits`; each gateway gets an equal share.
##   0: no limit. Size, 0 to 64 GiB.
#  node_bytes_per_s: 0
##   A gateway refuses new clients and requests (503) while its event loop has lagged by more than this for a
##   second. 0: never. Milliseconds, or duration with a unit, 0 to 60000.
#  loop_lag_ms: 1000
##   A gateway refuses new clients and requests (503) while its process uses more memory than this, or than three
##   quarters of the container's limit. 0: never. Size, 0 to 1024 GiB. Default: 2 GiB; less on a machine with at
##   most 2 GiB of memory.
#  memory_bytes: 2 GiB
##   Limits of the queue to a client that reads slowly.
#  slow_consumer:
##     Most bytes in the queue. Size, 64 KiB to 1 GiB. Default: 4 MiB; less on a machine with at most 2 GiB of
##     memory.
#    limit_bytes: 4 MiB
##     Most messages in the queue. Whole number, 1 to 10000000.
#    limit_messages: 65536
##     Longest time that a message may wait in the queue. Duration, 0.1 to 3600.
#    age_s: 10s
##     At a limit: drop new messages, count them and report the number to the client when it reads again; or
##     close the connection. `disconnect`, `drop_newest`.
#    policy: "drop_newest"
##     Disconnect a client that reads nothing for this time, under either policy. Duration, 1 to 86400.
#    stalled_s: 60s

## Tokens of clients, beside those of `majula token create`.
#tokens:
##     Its name in lists and in the audit: 1 to 32 characters of `A-Za-z0-9_-`. Name.
#  - name: "app"
##     Where the node reads the secret. It has at least 128 random bits in hexadecimal or base64, as from
##     `openssl rand -hex 32`. A replaced file takes effect within seconds. `file:PATH` or `env:NAME`.
#    secret: "file:app.token"
##     What its sessions may do, as for `majula token create`. A leading `-` denies. List of scope.
#    scopes: ["publish:sensors.>", "call:math.*"]

## Services whose signed tokens admit their users.
#token_issuers:
##     The first level of its users' client ids: 1 to 32 characters of `A-Za-z0-9_-`. Without `issuer`, also the
##     claim `iss` of its tokens. Entries may share a name, so that a key can be changed. Name.
#  - name: "shop"
##     The only algorithm that this entry accepts. `ES256`, `EdDSA`, `HS256`, `RS256`.
#    algorithm: "HS256"
##     For `HS256` the shared secret, of at least 32 bytes; else a public key or certificate in PEM, or a JWK
##     set. Also `file:PATH` or `env:NAME`. The file of a secret has one line, and only its owner can read it.
##     Secret.
#    key: "file:shop.secret"
##     The most that a user may do, with the verbs `publish`, `subscribe`, `call`, `register` and `send`. The
##     level `{sub}` stands for the user, and a leading `-` denies. List of scope.
#    scopes: ["subscribe:user.{sub}.>", "call:cart.*"]
##     The URL of an identity provider, exactly as in the claim `iss`. The claim `scope` of its tokens is
##     ignored. Text. Default: none.
#    issuer: "https://login.example.org/"
##     The claim `aud` of its tokens. Text.
#    audience: "majula"
##     Longest life of a token. Duration, 1 to 31536000.
#    max_lifetime_s: 86400s
##     Most sessions, event streams and open HTTP requests of one user at one gateway. Whole number, 1 to
##     1000000.
#    connections: 32
##     Most calls of one session that run at a time; further ones wait. A stream counts twice. Whole number, 4 to
##     1000000.
#    pending_calls: 256
##     Messages, calls and results that one user may send per second at one gateway. 0: no limit. Number, 0 to
##     10000000.
#    messages_per_s: 0
##     Bytes that one user may send per second at one gateway. 0: no limit. Size, 0 to 64 GiB.
#    bytes_per_s: 0

## The log.
#log:
##   `auto` is `console` on a terminal, else `json`. `auto`, `console`, `json`.
#  format: "auto"
##   Lowest level to write. `debug`, `error`, `info`, `warning`.
#  level: "info"
##   Lowest level by role: a single one (`router`, `gateway:18080`) or all of a kind (`gateway`). Mapping from
##   role to `debug`, `error`, `info`, `warning`.
#  levels: {}

## The log of visitors.
#access_log:
##   Folder of `sites.log` and `tunnels.log`, for this node alone. The node creates it. Path.
#  dir: "./visitors"
##   Largest size of a file. A full one replaces its predecessor, `NAME.1`. Size, 64 KiB to 64 GiB.
#  limit_bytes: 16 MiB

## When the node stops: time for calls and messages under way to finish. Duration, 0 to 3600.
#drain_s: 10s

## Connections to other nodes.
#channels:
##     `server` listens, `client` connects. `client`, `server`.
#  - type: "server"
##     TCP, or KCP over UDP. Both ends need the same. `kcp`, `tcp`.
#    protocol: "tcp"
##     Name of the channel in `majula links`, logs and metrics. Unique in the node; `auto` is reserved. Name.
##     Default: `server-<port>` or `client-<host>-<port>`, with `kcp-` before it over UDP.
#    name: "server-29090"
##     Address on which a server channel listens. `host:port`. Default: required for `server`.
#    listen_addr: "127.0.0.1:29090"
##     Factor for the cost of paths over this channel: with 2, one link costs as much as two with 1. Number, 0.01
##     to 1000.
#    weight: 1
##     Connections to each peer. All but the first carry bulk traffic. Whole number, 1 to 16.
#    connections: 1
##     Time between heartbeats. If the two ends of a link differ in it, or in `dead_after_s`, the longer time
##     applies. Duration, 0.01 to 60. Default: `mesh.heartbeat_s`.
#    heartbeat_s: 0.33s
##     Silence after which a peer is lost: at least two heartbeats. A shorter `inactive_seconds` overrides it. If
##     neither end sets either, a silent link is avoided after 1 s and ends after 20 s. A `limits.message_bytes`
##     over 1 MiB adds to it: 2 s at 64 MiB, or 8 s if links share a gateway's process. Duration, 0 to 600.
##     Default: `mesh.dead_after_s`.
#    dead_after_s: 0
##     Settings of `protocol: tcp`.
#    tcp:
##       First pieces of long frames. Size, 256 to 1 MiB.
#      frame_size: 4 KiB
##       Upper limit of `dead_after_s`, for files of Majula for Go; 0: no limit. Duration, 0 to 86400.
#      inactive_seconds: 0
##       Frames in the queue to one peer above which the link is congested. Whole number, 1 to 1000000.
#      send_queue_size: 1000
##       Connections that a server channel accepts per second. Addresses that rarely connect have priority. Whole
##       number, 1 to 100000.
#      max_connections_per_sec: 5
##       Addresses and networks that may connect. Empty: all. List of address or network.
#      ip_whitelist: []
##       Certificate of this channel, or `off` (on loopback only).
#      tls:
##         Certificate chain in PEM, this node's certificate first. Path.
#        cert_file: "node.crt"
##         Private key in PEM, without a passphrase. The file must be as private as that of a secret. Path.
#        key_file: "node.key"
##     `server` listens, `client` connects. `client`, `server`.
#  - type: "client"
##     TCP, or KCP over UDP. Both ends need the same. `kcp`, `tcp`.
#    protocol: "kcp"
##     Address to which a client channel connects. `host:port`. Default: required for `client`.
#    remote_addr: "192.0.2.1:30090"
##     Node id that a client channel expects at its address. Name. Default: any.
#    peer_id: "node2"
##     Settings of `protocol: kcp`.
#    kcp:
##       First pieces of long frames. Size, 256 to 1 MiB.
#      frame_size: 4 KiB
##       Upper limit of `dead_after_s`, for files of Majula for Go; 0: no limit. Duration, 0 to 86400.
#      inactive_seconds: 0
##       Frames in the queue to one peer above which the link is congested. Whole number, 1 to 1000000.
#      send_queue_size: 1000
##       Connections that a server channel accepts per second. Addresses that rarely connect have priority. Whole
##       number, 1 to 100000.
#      max_connections_per_sec: 5
##       Addresses and networks that may connect. Empty: all. List of address or network.
#      ip_whitelist: []

## Relations to other nodes: authentication, automatic links, permissions.
#mesh:
##   How nodes authenticate: by the shared `token`, by the keys under `peers` (`pinned`), or by a certificate of
##   the mesh's authority. `auto` is `authority` if this node has such a certificate, else `pinned` if a peer has
##   a key, else `token`. `authority`, `auto`, `pinned`, `token`.
#  auth: "auto"
##   Nodes, with their keys or addresses. A node skips its own entry.
#  peers:
##       Its node id. Name.
#    - id: "node2"
##       Its public key: the 64 hexadecimal digits that `majula node identity` prints on that node, or
##       `file:PATH` for a file with them. A node with this id and another key is refused. 64 hexadecimal digits,
##       or `file:PATH`. Default: none.
#      key: "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"
##       Addresses of its TCP server channels. `auto_connect: listed` and `all` connect to them. List of
##       `host:port`.
#      addresses: ["192.0.2.2:29090"]
##   Links beside those of client channels: `none`; `listed`: to the `peers`; `traffic`: also to nodes with which
##   programs exchange traffic or hold elections, through the signaling server; `all`: to all nodes of the mesh
##   and the signaling server. `all`, `listed`, `none`, `traffic`.
#  auto_connect: "none"
##   Most links by `auto_connect`. Whole number, 0 to 1000.
#  max_links: 16
##   Public addresses of this node's TCP server channels. The node announces them to the mesh. List of
##   `host:port`.
#  advertise: []
##   Permissions of clients of other nodes. The first rule with a matching entry in `nodes` applies; without one,
##   such a client may do nothing. Without rules, they may do everything but `admin`, `tunnel`, `proxy`, `serve`
##   and `file`.
#  remote_policy:
##       Node ids to which the rule applies; `*` matches any text, as in `garage-*`. List of node id with `*`.
#    - nodes: ["*"]
##       Allowed scopes, `verb:pattern` as in tokens. A rule grants `raft` and `elect` only if it names them.
##       List of scope.
#      allow: ["publish:*", "subscribe:*", "call:*", "register:*", "send:*", "observe:*"]
##       Denied scopes. They override `allow`, and also stop what the nodes offer under these names. List of
##       scope.
#      deny: []
##   Default of `heartbeat_s` of channels. Duration, 0.01 to 60.
#  heartbeat_s: 0.33s
##   Default of `dead_after_s` of channels; 0: not set. Duration, 0 to 600.
#  dead_after_s: 0
##   Longest outage after which another node still gets the publications of this one that it has missed. With 0,
##   they are lost when its link ends. Subscribers are told of a loss in either case. Duration, 0 to 3600.
#  catch_up_s: 120s
##   This node pays for each byte. It sends little more than keeps its connections through a NAT, and its
##   neighbours spare it the routine reports of other nodes. A cut of its line is then noticed after a minute.
##   `true`, `false`.
#  metered: false
##   `tunnel`: all links share one process with the tunnels. A crash of one restarts all, and one that keeps
##   failing gets its own process. `process`: each has its own from the start, and tunnels are slower. `gateway`:
##   they all run in the process of the first gateway, which makes calls between nodes faster. But then a crash
##   ends the gateway too, and the process that serves clients holds the node's keys. `gateway`, `process`,
##   `tunnel`.
#  links_in: "tunnel"
##   Largest number of known nodes. More are refused. Whole number, 2 to 1000000.
#  max_nodes: 10000
##   At the authority: lifetime of the certificates that it issues. Nodes renew them from half of it on.
##   Duration, 4 to 31536000.
#  certificate_s: 7776000s

## Ports of this node that reach services behind other nodes, and what this node exposes.
#tunnel:
##   Ports of this node that reach services behind other nodes.
#  rules:
##       Name of the rule in logs. Unique in the node. Name.
#    - name: "database"
##       Address on which the node listens. Whoever reaches it reaches the service. `host:port`.
#      listen: "127.0.0.1:5432"
##       Node id of the node that connects to the service. Name.
#      node: "node2"
##       Address of the service, as that node sees it. Its `tunnel.expose` must allow it. `host:port`.
#      target: "127.0.0.1:5432"
##       What the service speaks. `tcp`, `udp`.
#      protocol: "tcp"
##       Begin each connection with the address of the program, as PROXY protocol version 2. The service must
##       expect it. `true`, `false`.
#      proxy_protocol: false
##       Node id of another node that listens, so that it reaches a service of this one: `node` is this node
##       then. The `mesh.remote_policy` of that node must allow the scope `tunnel:` with the id of this one.
##       Name. Default: this node.
#      at: ""
##   Services that tunnels may reach through this node. Without entries, none.
#  expose:
##       Address or network. Loopback, link-local and metadata addresses need an entry within their range, such
##       as `127.0.0.1`: `0.0.0.0/0` does not expose them. Address or network.
#    - address: "127.0.0.1"
##       Ports, each a number or a range such as `8000-8100`. List of port or `FIRST-LAST`.
#      ports: ["5432"]
##       Node ids whose tunnels may reach it; `*` matches any text, as in `garage-*`. List of node id with `*`.
##       Default: all.
#      nodes: ["node2"]
##   Where temporary tunnels may listen. Rules of this file may listen anywhere.
#  listen:
##       Address or network. A port at all addresses of the machine, `0.0.0.0`, needs `0.0.0.0` or `0.0.0.0/0`.
##       Address or network.
#    - address: "127.0.0.0/8"
##       Ports, each a number or a range such as `8000-8100`. List of port or `FIRST-LAST`. Default:
##       `1024-65535`.
#      ports: ["1024-65535"]
##       Address or network. A port at all addresses of the machine, `0.0.0.0`, needs `0.0.0.0` or `0.0.0.0/0`.
##       Address or network.
#    - address: "::1"
##       Ports, each a number or a range such as `8000-8100`. List of port or `FIRST-LAST`. Default:
##       `1024-65535`.
#      ports: ["1024-65535"]
##   Time that a connection waits while there is no path to the other node. With the default, one that is not
##   open yet and a running request of a proxy wait only 30 s. Duration, 1 to 86400.
#  no_path_s: 900s
##   Most bytes under way in each direction of a connection. Its window begins at 1 MiB and follows the path.
##   Size, 64 KiB to 64 MiB. Default: 16 MiB; less on a machine with at most 2 GiB of memory.
#  window_bytes: 16 MiB
##   Likewise, of all connections together. Size, 1 MiB to 64 GiB. Default: 256 MiB; less on a machine with at
##   most 2 GiB of memory.
#  total_bytes: 256 MiB
##   Most connections at the same time. Whole number, 1 to 1000000.
#  connections: 10000
##   Longest time until a service accepts a connection. Duration, 0.1 to 600.
#  connect_s: 10s

## Folders that file transfers may use. Empty: other nodes reach no file.
#files:
##     The folder. Relative paths of transfers start at the first one that their node may use. Path.
#  - path: "/srv/files"
##     Whether files may be copied into it. `true`, `false`.
#    write: true
##     Most bytes of all files in it; 0: as many as the disk takes. Size, 0 to 1.07374e+09 GiB.
#    limit_bytes: 0
##     Nodes that may use it; `*` matches any text. List of node id with `*`.
#    nodes: ["*"]
##     Whether symbolic links that point out of the copy may be copied into it. Other programs may follow them.
##     `true`, `false`.
#    outward_links: false
##     Whether files with several hard links may be read. Such a file may have its other name outside the folder.
##     `true`, `false`.
#    hard_links: false

## File transfers.
#transfer:
##   Time without progress after which a transfer fails and its partial files are removed. Duration, 1 to
##   31536000.
#  give_up_s: 86400s

## The reverse proxy.
#proxy:
##   `false`: nginx does not run, and no certificate is renewed. The other keys are kept. `true`, `false`.
#  enabled: true
##   IP address and port on which nginx listens for HTTP; `[::]:80`: all of IPv4 and IPv6. `host:port`. Default:
##   none.
#  http: "127.0.0.1:8080"
##   Likewise, for HTTPS. `host:port`. Default: none.
#  https: "127.0.0.1:8443"
##   Certificates for HTTPS.
#  certificates:
##       The certificate with its chain, PEM. Path.
#    - cert_file: "./shop.crt"
##       Its key, PEM. Path.
#      key_file: "./shop.key"
##   Automatic HTTPS.
#  acme:
##     Contact address of the account at the authority. Text.
#    email: "you@example.org"
##     URL of the authority's ACME directory. Text.
#    directory: "https://acme-v02.api.letsencrypt.org/directory"
##     You agree to the authority's terms of service. It must be `true`. `true`, `false`.
#    agree_tos: true
##     Authorities that the directory's own certificate is verified with, PEM. Path. Default: the public ones.
#    ca_file: "./acme-ca.crt"
##   Web root of certbot or lego. Its `.well-known/acme-challenge/` is served by HTTP. Path. Default: none.
#  challenge_dir: "./acme"
##   Authorities that `https` targets are verified with, PEM. Path. Default: those of the system.
#  ca_file: "./ca.crt"
##   The port in URLs, if a router forwards another one to `http`. Whole number, 0 to 65535. Default: that of
##   `http`.
#  public_http_port: 0
##   Likewise, for `https`. HTTP redirects there. Whole number, 0 to 65535. Default: that of `https`.
#  public_https_port: 0
##   Addresses and networks of load balancers, whose `X-Forwarded-For` and `X-Forwarded-Proto` count. List of
##   address or network.
#  trusted_networks: []
##   Another web server has the certificates, and passes visitors on to `http`. URLs then begin with `https`.
##   `true`, `false`.
#  https_in_front: false
##   Buffer of an upload by HTTP/2, which moves at most this in a round trip. Size, 64 KiB to 64 MiB.
#  upload_buffer_bytes: 640 KiB
##   Most such buffers of one address; 8 times as many in all. Further uploads are slower. Whole number, 1 to
##   65535. Default: 16; less on a machine with at most 2 GiB of memory.
#  visitor_uploads: 16

## Raft groups of which this node is a member.
#raft:
##     Name of the group. Name.
#  - group: "group-1"
##     Node ids of all voting members, including this node unless it is a learner. They found the group;
##     afterwards `majula raft members` changes them. List of name.
#    peers: ["node1", "node2", "node3"]
##     Directory of the group's database. Path. Default: `<data_dir>/raft/<group>`.
#    dbpath: "./raft-group-1"
##     This node has a copy of the group, but never votes. `true`, `false`.
#    learner: false
##     Time between two heartbeats of the leader. Duration, 0.01 to 60.
#    heartbeat_s: 0.3s
##     Silence of the leader after which a member starts an election: a random time between this and twice as
##     long. At least two heartbeats. Duration, 0.02 to 600.
#    election_s: 1s
##     Most bytes of keys and values of the group. Size, 64 KiB to 64 GiB.
#    limit_bytes: 256 MiB

## Stores that this node offers.
#stores:
##     1 to 59 characters of `A-Za-z0-9_-`. Its dead letters go to the queue `NAME-dead`. Name.
#  - name: "outbox"
##     `queue`: one consumer, and a message is deleted when it is done. `log`: many consumers, and replay. `log`,
##     `queue`.
#    kind: "queue"
##     `sqlite`: the file `<data_dir>/stores/NAME.sqlite3`. `nats`: a stream of JetStream, at the servers of
##     `nats`. `nats`, `sqlite`.
#    engine: "sqlite"
##     Most bytes of its messages. A full queue refuses more; a log drops its oldest. Size, 1 KiB to 1.04858e+06
##     GiB.
#    max_bytes: 1 GiB
##     Older messages are deleted, also if they are not done; 0: never. Duration, 0 to 1000000000.
#    max_age_s: 0
##     A message that is not settled within this time is delivered again. Duration, 0.1 to 86400.
#    ack_s: 30s
##     Failed deliveries before a message is a dead letter; 0: no limit, as in `NAME-dead`. Whole number, 0 to
##     1048576.
#    attempts: 5
##     With `engine: nats`: servers that keep the stream. Whole number, 1 to 5.
#    replicas: 3
##     Topics and patterns whose publications are appended, without confirmation. They must not overlap. List of
##     text.
#    capture: []
##     With `engine: sqlite`: the store of the mesh to which all messages are passed on. If this node has the
##     section `nats`, it is a store in JetStream. Name. Default: none.
#    forward: "events"
##     Only the programs of this node reach it and its dead letters, so every node may have one of this name.
##     `true`, `false`.
#    local: false
##     In a queue with `engine: sqlite`: up to 50 jobs that recur at set times.
#    schedules:
##         1 to 64 characters of `A-Za-z0-9_-`. The ids of its jobs begin with it. Name.
#      - name: "report"
##         Minute, hour, day, month and weekday, as in a crontab; or a word such as `@daily`. Text.
#        cron: "0 3 * * *"
##         The time zone of `cron`, such as `Europe/Oslo`. Text.
#        timezone: "UTC"
##         The topic of its jobs. Topic.
#        topic: "reports.send"
##         The payload of its jobs, of at most 2 KiB. Any value. Default: `null`.
#        payload: null
##         With `forward` to JetStream, `true`: the nodes of a site that have this queue add one job together, if
##         they forward it within two minutes of the first. `false`: each node adds its own, and does not warn of
##         that. `true`, `false`. Default: each node adds its own.
#        shared: false

## The bridge to NATS.
#nats:
##   `nats://HOST[:PORT]`, or `tls://HOST[:PORT]` to require TLS. The node dials only these, in random order.
##   List of text.
#  servers: ["tls://nats.example.org:4222"]
##   Name of this mesh in NATS, the same at all its nodes: one level of a subject. Name.
#  site: "plant7"
##   Topics and patterns that are published to NATS. They must not overlap. List of text.
#  export: ["sensors.plant7.>"]
##   Subjects and patterns that are published in this mesh. They must not overlap. List of text.
#  import: ["cmd.plant7.>"]
##   Functions and patterns that NATS may call, at `call.SITE.FUNCTION`. List of text.
#  functions: ["door.*"]
##   JetStream domain of the stores' streams, such as the hub's behind a leaf node. Text. Default: that of the
##   server.
#  domain: "hub"
##   User at the servers. Text. Default: none.
#  user: "plant7"
##   Its password; also `file:PATH` or `env:NAME`, as for `token`. Secret. Default: none.
#  password: "file:nats.password"
##   A `.creds` file with JWT and seed, instead of `user`. Path. Default: none.
#  credentials_file: ""
##   `auto`: TLS is required, except on loopback without `ca_file` and `cert_file`. `off`: only for `tls://`.
##   `auto`, `off`.
#  tls: "auto"
##   Authorities that the servers are verified with, PEM. Path. Default: those of the system.
#  ca_file: ""
##   Certificate of this node, for servers that ask for one, PEM. Path. Default: none.
#  cert_file: ""
##   Its key, PEM. Path. Default: none.
#  key_file: ""

## Server that helps nodes behind NATs to connect.
#signaling_server:
##   Whether this node registers at the server. `true`, `false`.
#  enabled: false
##   WebSocket address of the server. WebSocket address.
#  url: "ws://localhost:8080/ws"
##   UDP port of the server. Whole number, 1 to 65535.
#  udp_port: 8081
##   Certificates in PEM that a `wss://` server is checked against. Path. Default: those of the system.
#  ca_file: ""
##   Public key that the server must prove: `key` of `majula signaling nodes --json`. Text. Default: any.
#  key: ""
##   Node id that the server must prove: by `key`, or else as the peer of a link does. Name. Default: any.
#  peer_id: ""
##   UDP port of this node for direct links. Set it to forward it on a router. Whole number, 0 to 65535. Default:
##   made from the node id.
#  local_port: 0
##   Whether a relayed link with traffic searches for a port through a symmetric NAT. Both ends must allow it.
##   `true`, `false`.
#  port_search: true
##   Longest pause between attempts to connect. More than 5 s counts as 5 s. Duration, 0.1 to 3600.
#  reconnect_interval: 30s
##   Time between pings to the server. More than 5 s counts as 5 s. Duration, 0.1 to 3600.
#  heartbeat_interval: 30s

## Makes this node a signaling server with a joining port.
#public:
##   `HOST[:PORT]` at which other machines reach this node; the default port is 18443. The node listens on TCP
##   PORT, and on UDP PORT and PORT+1. Once there are members, `majula up --public` changes it. Text.
#  address: "node.example.org:18443"
##   Earlier addresses, whose ports stay open for members and invites that have them. List of text.
#  former: []
##   IP address to listen on. IP address. Default: `::`, both families; `0.0.0.0` if HOST is of IPv4; HOST if
##   loopback.
#  bind: "127.0.0.1"
