# One of three nodes that agree on the keys and values of the group `orders`: any one may fail.
node_id: a
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18181
    auth: none

log: {format: console}

channels:
  - type: server
    listen_addr: 127.0.0.1:29181
    tcp: {max_connections_per_sec: 50}  # several peers dial it at once

raft:
  - group: orders
    peers: [a, b, c]  # the same at all three
    dbpath: raft/a
