"""A gateway under a crowd of WebSocket clients, beside nats-server: `python -m benchmarks crowd`.

- `command`  the options, and the order of the scenes.
- `scenes`   what happens to the crowd, and what is measured meanwhile.
- `servers`  two linked nodes, or a cluster of two nats-servers.
- `player`   the process of the plain clients; `player.mjs` is that of the JavaScript clients.
- `counts`   what each client has got, and what it is owed.
- `table`    the record of a run, its musts and its tables.
"""
