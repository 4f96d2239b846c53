"""The signaling server, and the nodes that use it."""
