"""A node with little memory under clients that stall: `python -m benchmarks memory`.

- `command`  the options, and the order of the scenes.
- `scene`    one event at a new node, and what is measured before, during and after it.
- `limited`  the node of `majula up` under a memory limit, and its peer.
- `events`   the process of the clients that stall; `sockets` are their connections.
- `healthy`  the programs that work beside an event.
- `table`    the record of a run, its musts and its tables.
"""
