"""The one node that a user has on this machine. Modules in reading order:

- `commands`: `majula up`, `join`, `restart` and `down`.
- `own_node`: how they change the node; `machine_file`: what they write into its file.
- `background`: a node that outlives its command; `service`: one that systemd, launchd or the Task Scheduler starts.
- `restart`: how a running node is replaced, in a process of `detached`.
- `address_change`: a new address of the public node.
- `further_server`: a member that is public too. `new_mesh`: a member that changes its mesh.
- `first_layout`: the layout of a new node on a small or old machine.
"""
