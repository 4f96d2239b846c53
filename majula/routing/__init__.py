"""Routing: which client is where on this node, and how other nodes are reached.

*Clients of this node.* Each client id has one session, at whichever gateway. Read in this order:

- `sessions`: the value of the tables `sessions` and `clients`, and the rule which of two sessions gets an id.
- `clients`: the router's part: claims, grants, conflicts.
- `id_claims`: a gateway's part. It asks the router, and decides by its own table while the router is away.
- `presence`: reports each client that connects or disconnects, exactly once.
- `readers`: HTTP event streams that read the messages of a client beside it.

*The mesh.* This is link-state routing, as in OSPF or IS-IS. Each node floods signed announcements of its links, and every
node computes the shortest paths itself. The same flooding replicates the tables that nodes share. In OSPF's terms, an
announcement is an LSA, and `anti_entropy` is the database exchange between neighbours. Read in this order:

- `settings`: the router's configuration. `forwarding`: the forwarding table for gateways and links. `effects`: what the
  core asks its actor to do.
- `announcements`: what a node floods, signed. `link_state`: its links and its load in these announcements.
- `origins`: the database of all nodes' announcements; it decides which ones are accepted. `refusals`: reports refused
  announcements, and limits the work that they cause.
- `anti_entropy`: synchronizes the databases of two neighbours. `flooding`: spreads changes to all neighbours, and requests
  what is missing.
- `neighbours`: the connections to neighbours. `dialing`: which nodes to dial. `partners`: the links that elections need.
- `servers`: the links to further public nodes, and the warning that one is away.
- `paths`: the shortest paths. `reach`: the forwarding table made of them, and which nodes are reachable.
- `majorities`: the machines on which the majority of a Raft group depends.
- `replicas`: the tables of one node as a replicated log, and who has acknowledged them. `mesh_tables`: the tables of all
  other nodes. `syncing`: when the gateways know the subscriptions of a node that has become reachable.
- `announcer`: what this node announces, and when.
- `router_messages`: messages between any two routers. `probes`: `ping` and `trace`.
- `claimants`: tells a restarted node from a second machine with its key. `duplicates`: the findings about such machines.
- `intake`: the way of a received announcement through these parts. `startup`: the first seconds of a router.
- `node`: the core that connects all these, one event at a time. `backlog`: spreads a burst of events over turns of the loop.
- `listing`, `health`, `last_seen`, `why`: what operators see. `operations`: what clients can ask.
"""
