"""How fast, how small, how quickly ready: one command a question, a table and JSON as the answer.

    python -m benchmarks QUESTION

Read in this order:

- `machine`     CPU seconds, memory, who else is busy. All figures of CPU and memory come from here.
- `scope`       everything that a benchmark starts lives in one scope, and ends with it, also on Ctrl-C.
- `node`        a Majula node in such a scope.
- `targets`     what Majula has to reach, and how a figure compares with it.
- `report`      tables as text, records as JSON files.
- `peers/`      Majula beside other message systems, the same work through each.
- `actors`      the actor system beside stock Thespian.
- `mesh`        the same between linked servers; `linked_nodes` starts those of ours.
- `link`        two links without gateways and clients around them, between `link_players`.
- `kcp`         such links by KCP and by TCP, over a wire that delays and loses packets.
- `failover`    how soon traffic takes another way; through a `relay` that falls silent.
- `calls`       bursts of results, and streamed results beside a topic.
- `arrays`      large arrays to another node, beside gRPC and an earlier commit; each side is an `arrays_player`.
- `slow`        whether one slow subscriber slows the others; `slownode` whether a linked node does.
- `tunnel`      a tunnel beside `ssh -L`.
- `tunnelpath`  calls and Raft beside `bulk` on slow paths, tunnels and copies on a long one; between `far_nodes`.
- `lossy`       downloads through a tunnel on a lossy line, before and after each cure of the guide; a miss exits with 1.
- `transfer`    file transfer beside `scp` and `rsync`.
- `plain_http`  a publication and a call by `wrk`, beside a bare aiohttp handler.
- `proxy`       a proxy beside plain nginx; `balance` whether its traffic follows the load of services, each in a `cgroup`.
- `upload`      an upload to a proxy by HTTP/2 beside HTTP/1.1 on a distant line, and the memory of stalled ones.
- `raft`        a Raft group beside etcd and PySyncObj, with `raft_clients`; `raftfailover` kills its leader.
- `election`    how soon the next program is on duty, beside a lease of etcd; it kills `election_holder`.
- `store`       a store on SQLite beside one nats-server that syncs, and fetches from a small and a large backlog.
- `history`     a part of `store`: the messages of one topic in a small and a large log, and the build of their index.
- `job_start`   a part of `store`: from an append to the start of its job, on a slow disk; a miss exits with 1.
- `jobs`        a part of `store`: a deploy, a restart and a crash, while each `jobs_worker` writes to a `jobs_ledger`.
- `routine/`    the errors and pauses that programs see while nodes restart, workers are replaced and settings change.
- `fleet`       whether fifty real members recover from a restart of their server, and from starved processors.
- `jetstream`   a store on JetStream beside plain nats-py, and the pause after its leader's death.
- `signaling`   a thousand simulated nodes on one signaling server.
- `nats`        the bridge between two sites beside plain nats-py, and a node that calls 2,000 sites.
- `console`     the web console with a thousand clients and 500 nodes.
- `javascript`  the JavaScript client beside nats.js, over WebSocket; `javascript_player.mjs` is each side of a case.
- `payloads`    what objects, models and text cost beside their bare codecs; each side is a `payloads_player`.
- `blocking`    a publication of the blocking client beside paho-mqtt; a miss exits with 1.
- `retained`    the CPU of a retained value beside Mosquitto, and the bytes that a node writes for changing ones.
- `users`       5,000 users with signed tokens connect, and return after a restart; `users_player.mjs` plays them.
- `crowd/`      5,000 clients under bursts, arrivals and a restart, beside nats-server, and 2,000 followers; a miss exits with 1.
- `before`      an earlier commit beside this checkout and the peers, in one run; each `turn` measures some of its `rows`.
- `idlelink`    the bytes that an idle link sends; `readings/` those of a device beside Mosquitto, and of a second server.
- `sleep`       how soon links return after a suspend; run it as `python -m benchmarks.sleep`.
- `compact`     what `processes: compact` and `single` save on an idle linked node, and their speed.
- `growth`      whether a node grows under a mixed `load`; `idle` what an unused node costs.
- `memory/`     whether a node with 512 MiB or 1 GiB survives stalled clients, and gives the memory back; a miss exits with 1.
- `tests/`      the tests of these modules, and those that run `routine`, `jobs`, `history`, `crowd` and `memory`.
"""
