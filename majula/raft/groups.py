"""Where the members of each Raft group run, and which one leads.

Each actor of a group publishes one entry, its *member*. There are four tables, with one entry for each group and node:

    members       a local part for each actor of a group, by the group's name
    node.groups   made from all local parts, for the other nodes
    mesh.groups   the members at other nodes, by `NODE\\nGROUP`
    groups        all merged by the RPC broker; entries of other nodes have the same keys as in `mesh.groups`

`view` is what a gateway makes of them, `splits` what a member does. An entry changes only with a leadership or the voters, so the
tables stay quiet.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from majula import roles
from majula.errors import NotNow
from majula.messages.base import DECODE_ERRORS, Role
from majula.tables.gathering import Changes
from majula.tables.mesh import split_mesh_key

MEMBERS = "members"
GROUPS = "groups"
NODE_GROUPS = "node.groups"
MESH_GROUPS = "mesh.groups"


PROVIDER = "raft"
"""Client id of the functions `put`, `get` and `delete`, by which programs of the Go API use groups."""

_MEMBER_BYTES = 16 * 1024


class NotLeader(NotNow):
    """This member does not lead the group; nothing was changed. Only gateways see this error.

    `leader` in the detail is the node that leads, if this member knows it, and `term` the number of its leadership.
    """

    code = "not_leader"


Leader = tuple[int, str]
"""Term and node of a leadership."""

NOBODY: Leader = (-1, "")


class Member(msgspec.Struct, frozen=True, array_like=True):
    """The member of a group at one node: the value of all four tables.

    Args:
        group: its name.
        term: the latest leadership that this member knows.
        is_leader: it leads in this term, and has committed an entry of it.
        is_learner: it does not vote.
        peers: nodes that vote, as far as this member knows.
        problem: what keeps this member from working, in one sentence; empty: nothing.
        node: of the member; empty: this one.
        disk_is_full: it cannot store anything.
        identity: of its group's founding; 0: there was none yet, or the member is of a version that announces none.
        predecessors: the identities from whose backups the group was restored, the latest first.
        is_split: it has stopped, because another group of this name lists its node as a voter.
    """

    group: str
    term: int = 0
    is_leader: bool = False
    is_learner: bool = False
    peers: tuple[str, ...] = ()
    problem: str = ""
    node: str = ""
    disk_is_full: bool = False
    identity: int = 0
    predecessors: tuple[int, ...] = ()
    is_split: bool = False


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Member).decode


def member_entry(member: Member) -> tuple[str, bytes]:
    """Key and value in the local part of a group's actor."""
    return member.group, _encode(member)


class GroupMerge:
    """Merges the local parts `members` and the table `mesh.groups` into `groups` and `node.groups` (a `tables.MeshMerge`)."""

    def __init__(self) -> None:
        self.unreadable = 0
        """Entries that are malformed. They are ignored."""
        self._members: dict[str, bytes] = {}
        self._mesh: set[str] = set()

    def apply(self, owner: Role, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        group = owner.removeprefix(roles.RAFT_GROUPS)
        changes: Changes = {}
        if group in removed and self._members.pop(group, None) is not None:
            changes[group] = None
        value = entries.get(group)
        if value is not None:
            if _read(value, group) is None:
                self.unreadable += 1
                return changes
            changes[group] = self._members[group] = value
        return changes

    def owner_lost(self, owner: Role) -> Changes:
        group = owner.removeprefix(roles.RAFT_GROUPS)
        return {group: None} if self._members.pop(group, None) is not None else {}

    def apply_mesh(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        changes: Changes = {}
        for key, value in entries.items():
            node, group = split_mesh_key(key)
            member = _read(value, group)
            if member is None:
                self.unreadable += 1
                removed = (*removed, key)
                continue
            self._mesh.add(key)
            changes[key] = _encode(msgspec.structs.replace(member, node=node))
        for key in removed:
            if key in self._mesh:
                self._mesh.discard(key)
                changes[key] = None
        return changes

    def for_mesh(self, key: str) -> bytes | None:
        return self._members.get(key)


def _read(value: bytes, group: str) -> Member | None:
    """A member from a table; None: it is malformed."""
    if len(value) > _MEMBER_BYTES:
        return None
    try:
        member = _decode(value)
    except DECODE_ERRORS:
        return None
    return member if member.group == group and not member.node else None
