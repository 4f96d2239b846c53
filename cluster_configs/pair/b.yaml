# Dials the other node of the pair.
node_id: b
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18112
    auth: none

log: {format: console}

channels:
  - type: client
    remote_addr: 127.0.0.1:29111
    peer_id: a
