# A node in the middle of the line: it passes on what is not for it, sealed.
node_id: b
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18132
    auth: none

log: {format: console}

channels:
  - type: server
    listen_addr: 127.0.0.1:29132
    tcp: {max_connections_per_sec: 50}  # several peers dial it at once
  - type: client
    remote_addr: 127.0.0.1:29131
    peer_id: a
