"""Tunnels, and `majula ssh`."""
