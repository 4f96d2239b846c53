# Nodes show a certificate of the mesh's authority, which is node a. `majula cluster up` makes them at the first start.
node_id: a

majula_servers:
  - port: 18171
    auth: none

log: {format: console}

channels:
  - type: server
    listen_addr: 127.0.0.1:29171
    tcp: {max_connections_per_sec: 50}  # several peers dial it at once

mesh: {auth: authority}
