"""The core of a gateway: sessions of clients, and the routing of frames between clients, gateways and nodes.

Read in this order:

- `settings`: the settings of a gateway. `session`: one client. `outbox`: its queue. `peers`: the other gateways.
- `switch`: the gateway itself, which consists of the parts below. `chores`: how parts say that they have work.
- `ingress`, `mesh_ingress`: frames from clients and gateways of this node, from other nodes.
- `egress`, `mesh_egress`: frames to clients and gateways of this node, to other nodes.
- `overflow`: results and calls that wait beside an outbox. `overflows`: their budget. `window`: how fast they go to another node.
- `mesh_returned`: frames to other nodes that found no room on their path.
- `routes`: the subscribers of a publication, by its header, and the delivery to them.
- `calls`: RPC. `plans`: calls under way, and headers that repeat. `builtin`: the functions of the node itself.
- `failed_calls`: which calls count as failed, and under which code.
- `messages`: private messages. `client_search`: where their receivers are. `inboxes` and `sending`: for clients without flows.
- `session_changes`: subscriptions, functions, values to retain. `followers`: subscriptions with `retained`.
- `local_requests`: operations, answered here or by an actor. `mesh_requests`: the same between nodes. `operations`: operations
for clients that have only HTTP.
- `group_requests`: requests of clients to Raft groups. `incoming_group_requests`: those of other nodes to the members here.
`group_members`, `group_errors`: what both share.
- `accounts`: tokens and users. `permissions`: what a session may do. `rates`: how much it may send. `load`: when the gateway
accepts no more clients. `renewal`: a new token for an open session.
- `client_reports`: figures of the clients for telemetry. `mapped_paths`: HTTP requests that go on to a service.
- `transport`: the interface between a gateway and its transports (HTTP, native port). `exchange`: request and answer over a
session.
"""
