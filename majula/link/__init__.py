"""Links between nodes: handshake, heartbeats, queues and forwarding. `majula.actors.link.actor` adds sockets and a clock.

Read in this order:

- `settings`: one channel of the configuration.
- `handshake`: two nodes authenticate each other; the state table.
- `heartbeat`: liveness, round trip and clock offset.
- `send_queue`, `pieces`: what waits for a peer, in lines that take turns; the connected peers.
- `dropped_marks`: what is kept of dropped publications, so that their receivers learn of the loss.
- `tcp_loss`: whether a TCP connection overruns a queue, or is limited by a lossy line.
- `protocol`: these as one connection that takes and returns bytes.
- `forwarding`: where a FORWARD frame goes, and which frames are refused. The hot path.
- `control_frames`: traces, and frames that are returned to their origin because a queue on the path was full.
- `connection`, `connections`: one connection and all connections of a link. `effects`: what they ask the actor to do.
- `resolution`: the choice between two connections to the same node.
- `reports`: the figures of a link for the router and telemetry.
- `claims`: which handshakes wait, and for what, if another machine has the same key.
- `local_frames`: frames from this node's own actors.
- `admission`: which connections a server channel accepts.
- `dialing`, `targets`: when a peer is dialed, and which peers. `replicas`: which addresses of a name that lists this node too.
- `name_watch`: whether the name of a server has left the address of a connection.
"""
