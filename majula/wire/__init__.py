"""The wire formats: frames between clients, gateways and nodes.

Read `headers` (the frame types), `frames` (their bytes), `values` (payloads) and `jsontext` (strict checks of JSON). `mesh` has
the frames between nodes, `streams` and `datagrams` those that travel inside them. `websocket` and `http_head` find messages and
requests in the bytes of a socket. `reserved` has the function names of stores and NATS, `sizes` the limits of a message.
`models`, `serializers` and `arrays` have the forms of Pydantic's and numpy's values, `scalars` those of subclasses of `str` and
numbers. `saved_text` decodes what a user has saved in a file. `calls` has the marks on calls and faults. `signed_tokens` has the
form of a JWT, `users` that of its user in a name. `addresses` writes hosts and ports. `docs/protocol.md` describes the whole
protocol, with test vectors. `mistakes` explains why the parameters of a request were refused, and `options` omits the
unused ones.

`probes`, `deadlines` and `draining` have the frames for silent gateways, late calls and stopping tunnels. `backup` is the file
of a Raft group's backup, and `outcomes` says whether a failed write may have happened.
"""
