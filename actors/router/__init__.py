"""The role `router`: the clients of this node, and the paths to other nodes. Its rules are in `majula.routing`.

Read `actor` first. `members` has the nodes that this one trusts or has seen, and `inspection` answers the operations that
show the mesh.
"""

# A running node starts its router by the name `majula.actors.router.RouterActor`, also after an update of the files.
from majula.actors.router.actor import RouterActor

__all__ = ["RouterActor"]
