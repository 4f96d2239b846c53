# One of three nodes that agree on the keys and values of the group `orders`: any one may fail.
node_id: b
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18182
    auth: none

log: {format: console}

channels:
  - type: server
    listen_addr: 127.0.0.1:29182
    tcp: {max_connections_per_sec: 50}  # several peers dial it at once
  - type: client
    remote_addr: 127.0.0.1:29181
    peer_id: a

raft:
  - group: orders
    peers: [a, b, c]  # the same at all three
    dbpath: raft/b
