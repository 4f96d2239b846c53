"""Input and output that several actors share. This package has no role of its own.

`streams` carries byte streams to the same role of other nodes. `udp` has UDP sockets, `dialing` addresses and failures as text.
`last_seen` keeps on disk when other nodes were reachable. `loopback` has TCP sockets that only the node's user can use.
`nats` keeps a connection to NATS, by `nats_client`. `late_write` repeats a write
until a full or stalled disk takes it. `approaching` reaches a signaling server, also by port 443 and through the proxy of
`proxy_file`. `resolving` looks names up, and remembers the address of a server. `node_requests` asks other nodes.
`waiting` waits for events and tasks. `disk_thread` uses a file beside the loop. `access_file` writes the log of visitors.
`retained_saver` keeps the retained values on disk. `memory_watch` keeps a role with many connections within the node's memory.
`own_client` makes an actor a client of its own node. `clock_reports` tells `identity` the clocks of peers.
"""
