# One of three nodes, each linked to both others: any link may fail.
node_id: c
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18123
    auth: none

log: {format: console}

channels:
  - type: client
    remote_addr: 127.0.0.1:29121
    peer_id: a
  - type: client
    remote_addr: 127.0.0.1:29122
    peer_id: b
