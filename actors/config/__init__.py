"""The role `config`: the node's configuration, tokens and audit.

Read `actor` (changes of the configuration), then `tokens` (tokens and audit on disk), `temporary` (temporary tunnels),
`withdrawals` (rights that are gone), `raft_groups` (destroying one) and `disk` (what cannot be
stored now).
"""
