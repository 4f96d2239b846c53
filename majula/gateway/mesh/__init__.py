"""The traffic between a gateway and other nodes. Modules in reading order:

- `peers`: the other gateways, of this node and of others, and the queues of frames for them.
- `egress`: frames to other nodes; `window`: how many may be under way; `returned`: those that found a full link on their path.
- `ingress`: frames from other nodes.
- `topic_egress`, `topic_ingress`: the publications among those frames; `counts`: how a lost one is noticed.
- `kept`, `resending`, `reordering`, `pacing`: what keeps frames whole and in order when their path moves.
- `outages`: the nodes that are cut off; `early`: publications for nodes that a starting gateway does not know yet.
- `updates`: applies the tables about other nodes to all of these.
- `requests`: operations between nodes.
- `deadlines`: calls and requests that come too late; `remote_clock`: how their age is known.
"""
