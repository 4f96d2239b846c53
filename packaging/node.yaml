# The node of the image. Its first start makes a name and stores it in the volume.
data_dir: /var/lib/majula/data

majula_servers:
  - port: 18080
    bind: 0.0.0.0
    auth: token
    insecure: true  # no TLS: publish the port on loopback only, or set `tls`
