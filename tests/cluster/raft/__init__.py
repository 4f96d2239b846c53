"""Raft groups."""
