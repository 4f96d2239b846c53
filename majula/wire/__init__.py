"""The wire formats: frames between clients, gateways and nodes, and JSON packages.

Read `headers` (the frame types), `frames` (their bytes), `values` (payloads). `packages` translates JSON packages to frames, with
`package` and `private` for their contents and `jsontext` for strict checks of JSON. `publications` translates many publications
at once. `mesh` has the frames between nodes. `websocket` and `http_head` find messages and requests in the bytes of a socket.
`docs/protocol.md` describes the whole protocol, with test vectors.
"""
