# An end of the line.
node_id: a
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18131
    auth: none

log: {format: console}

channels:
  - type: server
    listen_addr: 127.0.0.1:29131
    tcp: {max_connections_per_sec: 50}  # several peers dial it at once
