"""The commands that work on a node from outside."""
