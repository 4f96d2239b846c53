"""Backups of a whole node. Modules in reading order:

- `archive`: the format.
- `create`: `majula backup`; `databases`: its copies of stores and Raft groups.
- `archive_contents`: unpacks and verifies an archive.
- `restore`: `majula restore`; `next_steps`: the advice that it prints; `archive_check`: its option `--check`.
"""
