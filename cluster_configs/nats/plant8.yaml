# A site behind a leaf node, which shares the queue of the office.
node_id: plant8

majula_servers:
  - port: 18213
    auth: none

log: {format: console}

nats:
  servers: ["nats://127.0.0.1:24224"]
  site: plant8
  domain: hub   # the stream is at the hub, not in the JetStream of the leaf

stores:
  - {name: jobs, engine: nats, max_bytes: 16 MiB}
