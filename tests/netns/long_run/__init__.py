"""All features in use on four machines, while these are killed, stalled, cut off, moved and restored, and their
disks fill and clocks jump.

    python -m tests.netns.long_run --minutes 20 --seed 7

| machine | is | has |
|---|---|---|
| `vps` | public | the authority, the proxy, nats-server and the bridge; a vote in the Raft group |
| `home` | behind a NAT, with a slow uplink | the services, the stores, a shared folder; a vote |
| `laptop` | behind a NAT, and changes its address; a node of one process | the third vote at first |
| `spare` | behind a NAT; a compact node | the third vote, whenever that of `laptop` was replaced |

Read in this order:

- `plan`      draws the faults from a seed.
- `fleet`     sets the machines up by the commands of the guides.
- `features`  one use of each feature, and its other end. `program` repeats them on a machine, and prints `records`.
- `services`  the plain servers behind the tunnels and the proxy.
- `faults`    does each harm, and heals it.
- `ledger`    checks that nothing confirmed is lost.
- `outages`   checks that `majula status` or `majula nodes` names the cause of each long failure, by `diagnosis`.
- `memory`    checks that memory and descriptors level off under the faults.
- `counts`    checks that equal rounds of work after the faults leave nothing behind. `census` counts within each process.
- `run`       puts all of it together, and fails at any role that ends by an exception. `summary` describes the result.
"""
