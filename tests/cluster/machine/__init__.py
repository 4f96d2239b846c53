"""The node of `majula up` and `join`: its start, restart, update and change of address."""
