"""JSON packages, the messages of the Go API and of JSON clients, and their translation to frames and back.

Read `package` (one package), then `packages` (the translation for one connection) and `writer` (its direction to the client).
`publications` translates many publications at once, `private` private messages, `results` those of calls. `recent` caches the
texts of payloads. `frp`, `mappings`, `transfer`, `raft`, `election` and `signaling` turn the Go API's methods into operations.
`envelopes` has the fields that each method accepts, and `followed` writes the news of a log.
"""
