## A signaling server of Majula: every setting.
##
## Lines that begin with ## are explanations. Lines that begin with one # are settings, each with its default or, if it
## has no default, with an example. To change a setting, uncomment it and the keys that enclose it. Unknown keys are errors.
## `majula config check FILE` shows the problems of a file and the addresses that it makes reachable.

## Node id of the server. No node may have the same id. Type: name.
#node_id: "signaling"

## Directory in which the server keeps its key. Type: path. Default: `majula-data/<node_id>`.
#data_dir: "./majula-data/signaling"

## Directory of the server's sockets. Type: path. Default: as for a node.
#run_dir: "/run/majula/signaling"

## The `token` that the nodes share. `file:PATH` and `env:NAME` read it from a file or from the environment.
## Type: secret. Default: none.
#token: "file:mesh.token"

## Which nodes may register.
#mesh:
##   Method by which nodes authenticate. It has the same meaning as `mesh.auth` in a node's file. Type:
##   `authority`, `auto`, `pinned`, `token`.
#  auth: "auto"
##   Nodes and their public keys, for `auth: pinned`.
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

## Notes of the operator.
#server:
##   Name of the server. Type: text.
#  name: "Majula Signaling Server"
##   Version, chosen by the operator. Type: text.
#  version: "1.0.0"
##   Description of the server. Type: text.
#  description: "Signaling server, for finding nodes and coordinating connections"

## Listening address and ports.
network:
##   TCP port of `/ws` and `/api/health`. The server also uses this number for its second UDP port. Type: whole
##   number, 1 to 65535.
  http_port: 8080
##   UDP port at which nodes ask for their public address. Type: whole number, 1 to 65535.
  udp_port: 8081
##   IP address to listen on. `0.0.0.0` means all IPv4 addresses, and `::` means all IPv4 and IPv6 addresses.
##   Type: IP address.
  host: "127.0.0.1"

## Connections of nodes.
#websocket:
##   Read timeout. The server closes a connection that has been silent for `ping_interval` plus this time. Type:
##   duration, 1 to 3600.
#  read_timeout: 60s
##   Timeout for writing a message to a node. Type: duration, 0.1 to 3600.
#  write_timeout: 10s
##   Time between pings. Type: duration, 1 to 3600.
#  ping_interval: 30s
##   Time in which a node must answer a ping. Type: duration, 1 to 3600.
#  pong_wait: 60s
##   Maximum total size of the relayed packets in one message. A single packet always fits, even if this value is
##   smaller. Type: size, 512 to 1 MiB.
#  max_message_size: 4 KiB
##   Number of bytes that one node may send to the server per second. Type: size, 16 KiB to 1024 GiB.
#  relay_bytes_per_s: 2000000

## Registered nodes.
#node_management:
##   Time between removals of offline nodes. Type: duration, 1 to 86400.
#  cleanup_interval: 300s
##   Time for which an offline node keeps its id. Type: duration, 1 to 86400.
#  offline_timeout: 600s
##   Maximum number of nodes that can register. Type: whole number, 1 to 1000000.
#  max_nodes: 1000

## The log.
#logging:
##   Lowest level to write. Type: `debug`, `error`, `info`, `warning`.
#  level: "info"
##   Format of the log. `text` is the same as `console`. Type: `console`, `json`, `text`.
#  format: "json"
##   Destination of the log. Type: `file`, `stderr`, `stdout`.
#  output: "stdout"
##   Path of the log file. It is used with `output: file`. Type: path.
#  file_path: ""

## Rate limits.
#security:
##   This key has no effect. It is accepted so that configuration files of Majula for Go still load. Type:
##   `true`, `false`.
#  enable_cors: true
##   This key has no effect. It is accepted so that configuration files of Majula for Go still load. Type: list
##   of text.
#  allowed_origins: ["*"]
##   Whether attempts to register are limited. Type: `true`, `false`.
#  enable_rate_limit: true
##   Maximum number of attempts to register that one IP address may make per minute. Type: whole number, 1 to
##   1000000.
#  max_requests_per_minute: 100

## The port for metrics and health.
#monitoring:
##   Whether `/metrics` and the list of nodes can be read without a token. Type: `true`, `false`.
#  enable_metrics: true
##   TCP port on 127.0.0.1 for `/metrics`, `/majula/health`, `/majula/ready` and `/majula/v1/signaling/nodes`.
##   Type: whole number, 1 to 65535.
#  metrics_port: 9090
##   This key has no effect. It is accepted so that configuration files of Majula for Go still load. Type:
##   duration, 1 to 3600.
#  health_check_interval: 30s

## This key has no effect. It is accepted so that configuration files of Majula for Go still load.
#advanced:
##   This key has no effect. It is accepted so that configuration files of Majula for Go still load. Type:
##   `true`, `false`.
#  enable_debug: false
##   This key has no effect. It is accepted so that configuration files of Majula for Go still load. Type:
##   `true`, `false`.
#  enable_profiling: false
##   This key has no effect. It is accepted so that configuration files of Majula for Go still load. Type: whole
##   number, 1 to 65535.
#  profile_port: 6060
