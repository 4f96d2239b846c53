"""Requests to Raft groups in a gateway.

- `requests`: those of its own clients. `incoming`: those of other nodes to the members here.
- `members`, `errors`: what both share.
"""
