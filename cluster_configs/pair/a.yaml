# Takes links; the other node of the pair dials it.
node_id: a
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18111
    auth: none

log: {format: console}

channels:
  - type: server
    listen_addr: 127.0.0.1:29111
    tcp: {max_connections_per_sec: 50}  # several peers dial it at once
