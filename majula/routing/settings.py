"""Settings of the router: who this node is, and which nodes it may dial."""

from __future__ import annotations

from typing import Literal

import msgspec

from majula.identity.settings import IdentitySettings

AutoConnect = Literal["none", "listed", "traffic", "all"]

PUBLIC_CHANNEL = "public"
"""The channel on which a public node listens, and by which a member dials it."""

AUTHORITY_CHANNEL = "authority"
"""The channel by which a further public node dials the authority."""


class KnownPeer(msgspec.Struct, frozen=True):
    """A node that is named in the configuration."""

    id: str
    addresses: tuple[str, ...] = ()
    """Where it takes links, `host:port`; empty: learned from other nodes."""


class RouterSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of the router; each has a default.

    A node without channels has no mesh, and its router handles clients only.
    """

    node_id: str = ""
    boot_epoch: int = 0
    """Which start of this node."""
    version: str = ""
    """The version of this node's program."""
    identity: IdentitySettings | None = None
    """The node's identity and whom it trusts; None: no channels, no mesh."""
    auto_connect: AutoConnect = "none"
    """Which nodes it dials by itself: none, those in `peers`, also those that it sends to, or all that it learns of."""
    peers: tuple[KnownPeer, ...] = ()
    """Nodes that the configuration names."""
    has_signaling: bool = False
    relay: str = ""
    """The machine of the signaling server: its node id, or else its host."""
    public_node: str = ""
    """The signaling server, if the channel `public` leads to it too; empty: there is none."""
    uses_servers: bool = False
    """Whether this node has the channel `public`, and so links to the further servers of its mesh."""
    is_metered: bool = False
    """Whether this node pays for each byte."""
    max_links: int = 64
    """How many nodes it dials by itself."""
    advertise: tuple[str, ...] = ()
    """Addresses `host:port` at which this node takes links; announced to the mesh."""
    max_nodes: int = 10_000
    """Nodes of the mesh that are kept. A larger number costs memory only."""
    origin_bytes: int = 64 << 20
    """Most bytes kept of the tables of one other node."""
    total_bytes: int = 512 << 20
    """Most bytes kept of the tables of all other nodes.

    10,000 nodes with 100 subscriptions and 20 functions each need 240 MB, in logs up to twice as long.
    """
