"""The bridge to NATS: topics and calls between meshes, and with plain NATS clients.

The bridge is a client of its node and a client of NATS. So a mesh knows nothing of other sites, however many there are.

Read in this order:

- `subjects`: which topics are subjects, and which subjects are reserved.
- `headers`: the header block of a received message.
- `envelopes`: payloads, headers, deadlines and errors as NATS carries them.
- `order`: the numbers by which an importer finds late and lost messages.
- `settings`, `operations`: its configuration, and what clients can ask for.
"""
