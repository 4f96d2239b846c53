"""What programs and people use from outside: the native port, HTTP, WebSocket, the clients and the command line.

The clients are `sdk`, `sync` and `cli`. The transports `native`, `http` and `websocket` share `listener`, `acceptor`, `rendering`
and the JSON `packages`. `console_address` makes the address of the web console.

`streams` reads a streamed result, for the Python client and for HTTP. `tls` makes every context that verifies a server.
`folders` and `local_sockets` find the nodes of this machine, and `node_status` reads their status.
`unseen_nodes` says why a node that runs was not found.

This folder is the package `majula.api`. A second import name would make second classes of every message.
"""

if __name__ != "majula.api":
    raise ImportError("import majula.api: the folder has one import root")
