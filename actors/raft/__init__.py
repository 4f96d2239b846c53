"""The role `raft_group:<name>`: one member of a Raft group. Its rules are in `majula.raft`.

Read `actor` (requests of clients), then `member`, which joins the core to `disk` and `transport`.
`successors` is used after a restore.
"""
