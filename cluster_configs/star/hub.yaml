# The middle of the star: all traffic between leaves passes it.
node_id: hub
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18141
    auth: none

log: {format: console}

channels:
  - type: server
    listen_addr: 127.0.0.1:29141
    tcp: {max_connections_per_sec: 50}  # several peers dial it at once
