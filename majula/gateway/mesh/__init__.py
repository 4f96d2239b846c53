"""The traffic between a gateway and other nodes. The modules are listed in reading order.

- `peers`: the other gateways, of this node and of others, and the queues for them.
- `egress`: frames to other nodes.
- `window`: the limit of the bytes in flight to a gateway.
- `returned`: frames that a congested link has sent back.
- `ingress`: frames from other nodes.
- `topic_egress`: publications to other nodes.
- `topic_ingress`: publications from other nodes.
- `counts`: the counts by which a node notices lost publications.
- `kept`: sent frames that may have to be retransmitted.
- `repair`: which sent frames a change of the path may have lost.
- `resending`: retransmission after a path has moved.
- `reordering`: the order of publications after a path has moved.
- `pacing`: the rate at which late publications are delivered.
- `outages`: the nodes that are cut off.
- `early`: publications for nodes that a starting gateway does not know yet.
- `updates`: changes of the tables about other nodes.
- `requests`: operations between nodes.
- `deadlines`: calls and requests that arrive too late.
- `remote_clock`: the clock of another node, from which the age of its calls is known.
"""
