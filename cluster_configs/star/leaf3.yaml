# A leaf: it knows the hub alone and reaches every other leaf through it.
node_id: leaf3
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18144
    auth: none

log: {format: console}

channels:
  - type: client
    remote_addr: 127.0.0.1:29141
    peer_id: hub
