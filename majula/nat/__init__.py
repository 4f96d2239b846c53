"""Direct ways between nodes behind NATs, by UDP hole punching.

- `netcheck`: a node learns its public address and its kind of NAT from the signaling server.
- `ways`: two linked nodes probe each other's addresses, and choose between the best one and the relay.
- `port_search`: they guess a port if one NAT changes it for each destination.
- `remembered`, `locating`: the last direct addresses of peers, and how a node finds the peers there while the server is away.

Their datagrams share one socket with those of KCP. As there, the fifth byte is the command.
"""
