# An end of the line.
node_id: e
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18135
    auth: none

log: {format: console}

channels:
  - type: client
    remote_addr: 127.0.0.1:29134
    peer_id: d
