"""Raft groups: keys and values that several nodes agree on.

    client -> gateway -> raft_group:NAME at the leader -> core: entry -> a majority has it on disk -> state -> answer

*What the members agree on.* This is Raft, as in the paper "In Search of an Understandable Consensus Algorithm". Section numbers
in comments are those of the paper, or of Ongaro's thesis. Read in this order:

- `messages`: entries of the log, and the messages between members. `effects`: what the core asks its actor to do.
- `log`: the entries in memory. `members`: which members count. `member`: what all parts of one member's core share.
- `elections`: votes. `follower`: takes the leader's entries.
- `leader`: sends entries and commits them. `progress`: how far each member is. `reads`: reads without entries in the log.
- `spares`: followers that get their entries a moment later.
- `founding`: the first start of a group. `membership`: changes of its members.
- `syncs`: slow disks. `problems`: why a member has no leader.
- `core`: connects all these, one event at a time.

*What follows from it.*

- `commands`, `rows`, `state`: writes, and the keys and values that they make. `store`, `sqlite`, `pieces`: the file.
- `expiry`: the timers of keys with a TTL. `scans`: former rows for scans of several pages. `forgotten`: keys of old changes.
- `snapshots`: the state for members that the log no longer reaches. `comparison`: members compare their states.
- `operations`: the declared operations. `requests`, `values`: their answers. `watching`: requests that wait for changes.
- `member_operations`: those that change members. `status`: problems and warnings. `freshness`: the age of a copy.
- `groups`: where the members of each group run, and which one leads. `settings`: of the actor of a group.
- `view`: which group of a name a gateway uses. `splits`: what a member does about another group of its name.
- `restore`: a new group from a backup. `successors`: what one of `majula restore` waits for.
- `copies`: files that no member uses. `fullness`: the finding for a group at its limit.
- `lanes`: which of a leader's messages are bulk.

`tests/simulation/raft.py` runs whole groups with loss, crashes and lost disks.
"""
