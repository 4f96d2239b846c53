# Node b of compose.yaml. It dials node a.
node_id: b
token: env:MESH_TOKEN
data_dir: /var/lib/majula/data

majula_servers:
  - port: 18080
    bind: 0.0.0.0
    auth: token
    insecure: true  # no TLS: publish the port on loopback only, or set `tls`
    hosts: [b]

channels:
  - type: client
    remote_addr: a:29001
    peer_id: a
