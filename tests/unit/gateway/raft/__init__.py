"""Requests to Raft groups in a gateway."""
