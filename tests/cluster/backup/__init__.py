"""Backups of a node, and nodes that start from one."""
