## A signaling server of Majula: every setting.
##
## Lines with ## explain. Lines with # are settings with their default, or an example if they have none. To change a
## setting, remove its # and that of the key above it. The node refuses other keys.
## `majula config check FILE` shows problems of a file and the addresses that it makes reachable.

## Name of the server; no node may have it. Name.
#node_id: "signaling"

## Directory of its key. Path. Default: `majula-data/<node_id>`.
#data_dir: "./majula-data/signaling"

## Directory of its sockets. Path. Default: as for a node.
#run_dir: "/run/majula/signaling"

## The token of the nodes, `file:PATH` or `env:NAME`. Secret. Default: none.
#token: "file:mesh.token"

## Which nodes may register.
#mesh:
##   As in the files of the nodes. `authority`, `auto`, `pinned`, `token`.
#  auth: "auto"
##   The nodes with their keys, for `pinned`.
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

## Notes of the operator.
#server:
##   Name. Text.
#  name: "Majula Signaling Server"
##   Version, chosen by the operator. Text.
#  version: "1.0.0"
##   Description. Text.
#  description: "Signaling server, for finding nodes and coordinating connections"

## Listening address and ports.
network:
##   TCP port of `/ws` and `/api/health`, and the second UDP port. Whole number, 1 to 65535.
  http_port: 8080
##   UDP port at which nodes ask for their public address. Whole number, 1 to 65535.
  udp_port: 8081
##   IP address to listen on; `0.0.0.0`: all of IPv4; `::`: of both families. IP address.
  host: "127.0.0.1"

## Connections of nodes.
#websocket:
##   Silence after a ping that ends a connection. Duration, 1 to 3600.
#  read_timeout: 60s
##   Longest time to write a message to a node. Duration, 0.1 to 3600.
#  write_timeout: 10s
##   Time between pings. Duration, 1 to 3600.
#  ping_interval: 30s
##   Time in which a node must answer a ping. Duration, 1 to 3600.
#  pong_wait: 60s
##   Packets in one message; one always fits. Size, 512 to 1 MiB.
#  max_message_size: 4 KiB
##   Bytes a second that one node may send. Size, 16 KiB to 1024 GiB.
#  relay_bytes_per_s: 2000000

## Registered nodes.
#node_management:
##   Time between removals of offline nodes. Duration, 1 to 86400.
#  cleanup_interval: 300s
##   Time for which an offline node keeps its id. Duration, 1 to 86400.
#  offline_timeout: 600s
##   Most nodes that can register. Whole number, 1 to 1000000.
#  max_nodes: 1000

## The log.
#logging:
##   Lowest level to write. `debug`, `error`, `info`, `warning`.
#  level: "info"
##   Format of a line; `text` means `console`. `console`, `json`, `text`.
#  format: "json"
##   Destination. `file`, `stderr`, `stdout`.
#  output: "stdout"
##   The file of `output: file`. Path.
#  file_path: ""

## Rate limits.
#security:
##   Accepted for files of Majula for Go; it has no effect. `true`, `false`.
#  enable_cors: true
##   Accepted for files of Majula for Go; it has no effect. List of text.
#  allowed_origins: ["*"]
##   Whether attempts to register are limited. `true`, `false`.
#  enable_rate_limit: true
##   Attempts of one address per minute. Whole number, 1 to 1000000.
#  max_requests_per_minute: 100

## The port for metrics and health.
#monitoring:
##   `false`: `/metrics` and the list of nodes need a token. `true`, `false`.
#  enable_metrics: true
##   TCP port on 127.0.0.1 for `/metrics`, `/majula/health`, `/majula/ready` and `/majula/v1/signaling/nodes`.
##   Whole number, 1 to 65535.
#  metrics_port: 9090
##   Accepted for files of Majula for Go; it has no effect. Duration, 1 to 3600.
#  health_check_interval: 30s

## Accepted for files of Majula for Go; it has no effect.
#advanced:
##   Accepted for files of Majula for Go; it has no effect. `true`, `false`.
#  enable_debug: false
##   Accepted for files of Majula for Go; it has no effect. `true`, `false`.
#  enable_profiling: false
##   Accepted for files of Majula for Go; it has no effect. Whole number, 1 to 65535.
#  profile_port: 6060
