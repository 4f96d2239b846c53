"""Followers of logs in a gateway."""
