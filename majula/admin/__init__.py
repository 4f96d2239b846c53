"""Commands that work on a node from outside: they set it up, start and stop it, and back it up. A running node loads none.

The command line hands them to `python -m majula.runner COMMAND`. Modules in reading order:

- `commands`: reads that command, and has the small ones. `tokens`: creates a token while the node is stopped.
- `joining`: certificates of a mesh. `uplink`: the proxy and the link by which a member reaches its public node.
- `local_cluster`: runs all nodes of a folder on this machine; `local_cluster_files`: their keys and secrets.
- `machine`: `majula up`, `join`, `restart` and `down`.
- `backup`: `majula backup` and `restore`.
"""
