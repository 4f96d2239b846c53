# Node a of compose.yaml. It accepts links.
node_id: a
token: env:MESH_TOKEN
data_dir: /var/lib/majula/data

majula_servers:
  - port: 18080
    bind: 0.0.0.0
    auth: token
    insecure: true  # no TLS: publish the port on loopback only, or set `tls`
    hosts: [a]

channels:
  - type: server
    listen_addr: 0.0.0.0:29001
