"""Checks of a configuration that concern more than one value.

- `rules`: problems and warnings. `policy_warnings`: where `mesh.remote_policy` does less or more than it seems to.
- `file_names`: names that a system cannot store, or keep apart.
- `tls_files`: certificates that a node accepts although it cannot use them yet.
- `reach`: who can reach which listener.
- `check`: all of these, for `majula config check`.
"""
