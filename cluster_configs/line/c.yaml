# A node in the middle of the line: it passes on what is not for it, sealed.
node_id: c
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18133
    auth: none

log: {format: console}

channels:
  - type: server
    listen_addr: 127.0.0.1:29133
    tcp: {max_connections_per_sec: 50}  # several peers dial it at once
  - type: client
    remote_addr: 127.0.0.1:29132
    peer_id: b
