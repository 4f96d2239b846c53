"""The signaling server: it lists the nodes that are connected to it, relays their packets, and tells each its public address.

A link between two such nodes is one KCP connection with TLS. So the server sees only ciphertext, and the nodes rely on nothing
that it says about the other. `majula.nat` finds a direct way for that connection.

Read in this order:

- `protocol`: what a node and the server send each other over their WebSocket.
- `registry`: the server's list of nodes, and its relay.
- `approaches`: how a machine reaches the server from a narrow network; `forward_proxy`: the proxy that it may need.
- `choice`: at which server a node registers, if its mesh has several.
- `settings`, `operations`: its configuration, and what clients can ask for.
"""
