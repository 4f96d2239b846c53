"""The role `identity`: the keys of other nodes, the mesh's authority, and the certificate of this node.

Read `actor` first. Its parts are `trust` (what the other roles are told), `renewal` (of this node's certificate), `removals`
(of keys), `rights` (what the roles hold for a name), `addresses` (a new address of the public node), `servers` (further
public nodes), and `probe` (whether a public node is at an address).
"""
