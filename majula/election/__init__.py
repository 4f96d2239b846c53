"""Election groups: of the programs that have joined a group, one is on duty.

Each candidate is a row in a table that all nodes share, and each node applies the same rules to these rows, for its own
candidates only. A group may be backed by a Raft group; then duty is a key there, and nodes pass it on directly.

Read in this order:

- `operations`: what clients can ask for.
- `rows`: what nodes know of each other's candidates, and the form of tokens.
- `candidates`: what a node keeps of its own ones, and of each group.
- `core`: who is on duty. `effects`: what it asks its actor to do.
- `admission`: which rows of other nodes count. `announcements`: when the others get the rows of this node.
- `lease`: duty as a key of a Raft group. `renewals`: many such keys in one write.
- `releases`: that key when the duty is over. `handover`: who gets it next.
- `hidden`: candidates that `mesh.remote_policy` keeps out. `vacancy`: why nobody is on duty.
- `candidate_nodes`: which nodes the router keeps connected.
"""
