"""The traffic between a gateway and other nodes. Modules in reading order:

- `peers`: the other gateways, of this node and of others, and the queues of frames for them.
- `egress`: frames to other nodes; `window`: how many may be under way; `returned`: those that found a full link on their path.
- `ingress`: frames from other nodes.
- `resending`, `reordering`: what keeps frames whole and in order when their path moves.
- `requests`: operations between nodes.
"""
