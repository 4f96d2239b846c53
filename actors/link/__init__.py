"""The role `link:<channel>`: connections to other nodes. Its rules are in `majula.link`.

Read `actor` first. It listens through `acceptor`, and sends to the other roles of its node through `outboxes`. `dials` runs its
attempts to reach peers, and `connector` connects each to one address. Below them are `sockets` (TCP), `kcp` (the same over UDP)
and `tls` (on top of both). `handshakes` gives each new socket its protocol.
`portions` decides how much is written at once, and `replicas` watches whether a channel's name lists replicas of this node.
"""
