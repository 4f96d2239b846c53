"""The WebSocket transport of a gateway, below `/majula/ws`.

Read `handshake` (the upgrade, and which of three dialects it asks for), `connection` (one client: its socket, session and pings),
`dialects` (JSON packages of the Go API, the same in batches, native frames). `masking` unmasks payloads in C.
"""
