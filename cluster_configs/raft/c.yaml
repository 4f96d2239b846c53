# One of three nodes that agree on the keys and values of the group `orders`: any one may fail.
node_id: c
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18183
    auth: none

log: {format: console}

channels:
  - type: client
    remote_addr: 127.0.0.1:29181
    peer_id: a
  - type: client
    remote_addr: 127.0.0.1:29182
    peer_id: b

raft:
  - group: orders
    peers: [a, b, c]  # the same at all three
    dbpath: raft/c
