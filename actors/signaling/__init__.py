"""The roles `signaling` and `link:signaling`: links between nodes behind NATs.

`server` is the signaling server. `link` is the link actor of a node that uses one, and `client` its connection to the server.
`dialer` opens that connection, and `websocket` is either end of it. `remembered` finds peers while the server is away. `path` is
the state of one link, and `port_search` finds it a way through a symmetric NAT.
`joining` is the port at which machines ask for a certificate.
"""
