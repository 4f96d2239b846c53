"""The role `link:<channel>`: connections to other nodes. Its rules are in `majula.link`.

Read `actor` first. It listens through `acceptor` and dials through `connector`. Below them are `sockets` (TCP), `kcp` (the same
over UDP) and `tls` (on top of both).
`portions` decides how much is written at once, and `replicas` watches whether a channel's name lists replicas of this node.
"""
