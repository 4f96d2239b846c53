"""All features in use on four machines, while these are killed, stalled, cut off, moved and restored, and their
disks fill and clocks jump.

    python -m tests.netns.long_run --minutes 20 --seed 7

| machine | is | has |
|---|---|---|
| `vps` | public | the authority, the proxy, nats-server and the bridge; a vote in the Raft group |
| `home` | behind a NAT, with a slow uplink | the services, the stores, a shared folder; a vote |
| `laptop` | behind a NAT, and changes its address; a node of one process | the third vote at first |
| `spare` | behind a NAT; a compact node | the third vote, whenever that of `laptop` was replaced |

The run fails if:

- a feature fails for more than 10 s, and the status has no code that both the injected fault may cause and that feature depends
  on. It has 5 s to recover after that code has gone, and after each stall of its own machine or its far end. One absent voter
  explains no failure of Raft, except at the authority after its long cut: it refuses a leader whose certificate has expired
  meanwhile;
- a confirmed write is lost, a result is wrong, a delayed job comes early, or two duties overlap;
- the status, asked during such a failure, has a finding that no injected fault may cause. Codes that follow from almost any
  fault, such as `tunnel_failing`, pass then (`_CONSEQUENCES` in `diagnosis.py`). After each fault the status must become clean;
- more than 2 % of the attempts fail while nothing is injected;
- a role ends by an exception, a process by another signal than SIGKILL, or a log has a traceback;
- a count never falls, and rises in three of four equal rounds of work after the faults; a suspect gets twelve rounds. It counts
  the entries of each table, the objects of each class, descriptors and threads. The heap may gain 16 KiB in a round of about
  4,000 operations. Histories are shortened for this, so that they fill.

Two kinds of leak can pass. The heap of a process with links swings by 100 KiB from round to round, which hides a smaller leak
outside Python's objects. And the only fault in a round is a cut, so what other faults leave behind meets only a check of
resident memory: 3 MiB in a third of a process's life.

Certificates are renewed each minute, and each renewal makes a node announce its links anew. That hides an announcement that a
router misses, so a second run has no renewals:

    python -m tests.netns.long_run --minutes 4 --faults long_cut --certificate-s 86400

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
