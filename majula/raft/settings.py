"""Settings of the actor of one group, and which nodes they admit."""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from majula.auth.remote_policy import RemotePolicy, RemoteRule


class RaftGroupSettings(msgspec.Struct, frozen=True, kw_only=True):
    """One group of which this node is a member.

    node_id, boot_epoch: this node and its present start. group: the group's name; the role is `raft_group:<name>`.
    peers: node ids of the voting members.
    path: directory of its database.
    data_dir: the node's data directory, for its inventory; empty: none is kept.
    is_learner: this node gets all entries, but never votes.
    heartbeat_s: the time between two heartbeats of a leader.
    election_s: silence of the leader after which a member starts an election: between this and twice as long.
    limit_bytes: most bytes of keys and values.
    remote_policy: the rules of `mesh.remote_policy`, which also say which other nodes may have a copy.
    has_links: the node can link to others.
    """

    node_id: str
    boot_epoch: int
    group: str
    peers: tuple[str, ...]
    path: str
    data_dir: str = ""
    is_learner: bool = False
    heartbeat_s: float = 0.3
    election_s: float = 1.0
    limit_bytes: int = 256 << 20
    remote_policy: tuple[RemoteRule, ...] = ()
    has_links: bool = False


def may_have_copy(node: str, group: str, voters: Collection[str], policy: RemotePolicy) -> bool:
    """Whether members talk to this node. A learner gets all values, so it needs the right to read them."""
    return node in voters or policy.rights(node).grants.allows("raft", group)
