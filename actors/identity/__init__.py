"""The role `identity`: the keys of other nodes, the mesh's authority, and the certificate of this node."""
