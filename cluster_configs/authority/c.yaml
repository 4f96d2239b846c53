# Nodes show a certificate of the mesh's authority, which is node a. `majula cluster up` makes them at the first start.
node_id: c

majula_servers:
  - port: 18173
    auth: none

log: {format: console}

channels:
  - type: client
    remote_addr: 127.0.0.1:29171
    peer_id: a
  - type: client
    remote_addr: 127.0.0.1:29172
    peer_id: b

mesh: {auth: authority}
