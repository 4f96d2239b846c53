# Reaches the other site through west1.
node_id: west2
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18154
    auth: none

log: {format: console}

channels:
  - type: client
    remote_addr: 127.0.0.1:29153
    peer_id: west1
