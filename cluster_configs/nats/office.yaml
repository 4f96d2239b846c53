# A site that hears all sensors, and commands and calls all plants. It has no link to them.
node_id: office

majula_servers:
  - port: 18212
    auth: none

log: {format: console}

nats:
  servers: ["nats://127.0.0.1:24221", "nats://127.0.0.1:24222", "nats://127.0.0.1:24223"]
  site: office
  user: office
  password: env:OFFICE_PASSWORD
  export: ["cmd.>"]
  import: ["sensors.>"]

stores:
  - {name: jobs, engine: nats, max_bytes: 16 MiB}
