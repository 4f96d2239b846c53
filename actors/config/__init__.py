"""The role `config`: the node's configuration, tokens and audit.

Modules in reading order:

- `actor` builds the parts and passes messages to them.
- The configuration: `handlers` (its operations), `transactions` (the steps of a change), `rollout` (new settings reach the
  roles), `disk` (what cannot be stored now), `losses` (files that the owner gives up), `raft_groups` (destroying one),
  `stores` (what a change must know of them), `store_claims` (their names in the mesh), `store_removal` (removing one).
- Access: `tokens` (tokens and audit on disk), `revocations` (what ends with a token or a node), `withdrawals` (tells the roles).
- `temporary`: temporary tunnels. `service_check`: whether the service of a new tunnel is exposed.
"""
