"""The core of a gateway: sessions of clients, and the routing of frames between clients, gateways and nodes.

Read in this order:

- `settings`: the settings of a gateway. `session`: one client. `outbox`: its queue.
- `switch`: the gateway itself, which consists of the parts below. `chores`: how parts say that they have work.
- `ingress`, `egress`: frames from and to the clients and gateways of this node. The package `mesh`: from and to other nodes.
- `overflow`: results and calls that wait beside an outbox. `overflow_budget`: the limit that all of them share.
- `routes`: the subscribers of a publication, by its header, and the delivery to them. `fanout`: that to a crowd.
- `turn_budget`: how the work for many sessions is spread over the turns of the loop. `sweeps`: checks of deadlines.
- `session_changes`: subscriptions, functions, values to retain. `retained_publishers`: the waits for those values.
  `followers`: subscriptions with `retained`.
  `held_topics`: what they hold from earlier connections. `due_topics`: what they still have to get.
  `bit_sets`: how both stay small. `retained_frames`: the frames that they get.
- The packages `rpc`, `private`, `raft` and `logs`: calls, private messages, requests to Raft groups, and followers of logs.
- `local_requests`: operations, answered here or by an actor. `operations`: those for clients that have only HTTP.
- `accounts`: tokens and users. `permissions`: what a session may do. `rates`: how much it may send. `capacity`, `load`: when
  the gateway accepts no more clients. `renewal`: a new token for an open session.
- `session_tokens`: the sessions of each user, and the end of sessions with their tokens.
  `session_holdings`: the end of sessions for lack of memory.
- `description`: what the gateway says about itself, in WELCOME, `node.info` and the status.
- `client_reports`: figures of the clients for telemetry. `mapped_paths`: HTTP requests that go on to a service.
- `captures`: what a gateway does for the stores that capture publications.
- `event_gaps`: the notice to subscribers that events of the node were lost.
- `traffic_log`: calls and publications in the log, at the level `debug`. `refused_webhooks`: their events.
- `transport`: the interface between a gateway and its transports (HTTP, native port). `exchange`: request and answer over a
  session.
- `probes`: the answer to a client that asks about its silent connection.
"""
