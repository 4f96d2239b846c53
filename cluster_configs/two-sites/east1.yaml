# One site has two nodes; this one takes the link from the other site.
node_id: east1
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18151
    auth: none

log: {format: console}

channels:
  - type: server
    listen_addr: 127.0.0.1:29151
    tcp: {max_connections_per_sec: 50}  # several peers dial it at once
  - type: server  # for the other site alone: what leads there has its own weight
    listen_addr: 127.0.0.1:29155
    name: to-west
    weight: 4.0
