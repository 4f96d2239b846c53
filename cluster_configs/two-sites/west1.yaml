# The other site; this node holds the link over the distance.
node_id: west1
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18153
    auth: none

log: {format: console}

channels:
  - type: server
    listen_addr: 127.0.0.1:29153
    tcp: {max_connections_per_sec: 50}  # several peers dial it at once
  - type: client
    remote_addr: 127.0.0.1:29155
    peer_id: east1
    name: to-east
    weight: 4.0  # a path over the distance costs more than one within a site
    connections: 2  # bulk has one of its own
