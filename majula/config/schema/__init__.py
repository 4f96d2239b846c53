"""Every key of a configuration file, with its meaning, bounds and default.

- `node`: the file of a node. Its larger sections: `files`, `issuers`, `nats`, `proxy`, `signaling`, `stores`, `tokens`, `tunnel`.
- `signaling_server`: the file of a signaling server.
- `keys`: when a change of each key takes effect.
"""
