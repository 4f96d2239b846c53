"""Where the members of each Raft group run, and which one leads.

Each actor of a group publishes one entry, its *member*. There are four tables, with one entry for each group and node:

    members       a local part for each actor of a group, by the group's name
    node.groups   made from all local parts, for the other nodes
    mesh.groups   the members at other nodes, by `NODE\\nGROUP`
    groups        all merged by the RPC broker; entries of other nodes have the same keys as in `mesh.groups`

`view` is what a gateway makes of them. An entry changes only with a leadership, the voters or a fault, so the tables stay quiet.
A member gets only the entries of its own name, for `splits`: with the whole table, a failover would cost the square of the number
of groups.

After `raft.destroy`, the broker of that node adds a `Tombstone` to the last three tables, under the group's name with `TOMBSTONE`
behind it. It lives in the broker's memory. A node of an older version ignores it as malformed.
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
VOTERS = "voters"
"""The table from the RPC broker to the election actor: for each group, the other nodes with a member that votes."""

PROVIDER = "raft"
"""Client id of the functions `put`, `get` and `delete`, by which programs of the Go API use groups."""

TOMBSTONE = "\tdestroyed"
"""The end of the key of a `Tombstone`. No group has a control character in its name."""

_MEMBER_BYTES = 16 * 1024
# Of one node, and identities in one of them. The oldest is forgotten.
_TOMBSTONES = 32


class NotLeader(NotNow):
    """This member does not lead the group; nothing was changed. Only gateways see this error.

    `leader` in the detail is the node that leads, if this member knows it, and `term` the number of its leadership.
    """

    code = "not_leader"


Leader = tuple[int, str]
"""Term and node of a leadership."""

NOBODY: Leader = (-1, "")


class Member(msgspec.Struct, frozen=True, array_like=True):
    """The member of a group at one node: the value of all four tables."""

    group: str
    """The name of the group."""
    term: int = 0
    """The latest leadership that this member knows."""
    is_leader: bool = False
    """Whether the member leads in this term, and has committed an entry of it."""
    is_learner: bool = False
    """Whether the member is a learner, which does not vote."""
    peers: tuple[str, ...] = ()
    """The nodes that vote, as far as this member knows."""
    problem: str = ""
    """What keeps this member from working, in one sentence; empty: nothing."""
    node: str = ""
    """The member's node; empty: this one."""
    disk_is_full: bool = False
    """Whether the member's disk is full, so that it cannot store anything."""
    identity: int = 0
    """The random number of its group's founding; 0: there was none yet, or the member is of a version that announces none."""
    predecessors: tuple[int, ...] = ()
    """The identities from whose backups the group was restored, the latest first."""
    is_split: bool = False
    """Whether the member has stopped, because another group of this name lists its node as a voter, or outranks its own."""
    unverified: int = 0
    """The predecessor that may live on, as in `Members`; it is announced before the founding too."""
    restored_at: int = 0
    """The first revision after `majula restore`, as in `Members`."""
    bottlenecks: tuple[str, ...] = ()
    """The machines through which alone a majority of the voters is connected."""

    def outranks(self, other: Member) -> bool:
        """Whether `other` is a `majula restore` of an archive that this member's group continues."""
        if not other.unverified or self.identity in (0, other.identity):
            return False
        if self.unverified == other.unverified:  # both were restored with a machine, and the first one has lived on
            return self.restored_at < other.restored_at
        return other.unverified in (self.identity, *self.predecessors)


class Tombstone(msgspec.Struct, frozen=True):
    """An operator has destroyed a group at one node."""

    identities: tuple[int, ...]
    """The identities of the copies that were put aside, the latest first. 0 among them: the node has had no member since."""


decode_tombstone = msgspec.msgpack.Decoder(Tombstone).decode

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
        self._tombstones: dict[str, tuple[int, ...]] = {}
        self._mesh: set[str] = set()
        self._others: dict[str, dict[str, bytes]] = {}
        self._changed: set[str] = set()

    def destroy(self, group: str, identities: Iterable[int]) -> Changes:
        """The group was destroyed at this node, which had copies with these identities."""
        key = group + TOMBSTONE
        latest_first = dict.fromkeys((0, *identities, *self._tombstones.pop(key, ())))
        self._tombstones[key] = tuple(latest_first)[:_TOMBSTONES]
        changes: Changes = {key: self.for_mesh(key)}
        if len(self._tombstones) > _TOMBSTONES:
            oldest = next(iter(self._tombstones))
            del self._tombstones[oldest]
            changes[oldest] = None
        return changes

    def _revive(self, member: Member) -> Changes:
        """The node has a member again, so its tombstone is true only of other identities."""
        key = member.group + TOMBSTONE
        before = self._tombstones.get(key, ())
        after = tuple(identity for identity in before if identity not in (0, member.identity))
        if after == before:
            return {}
        self._tombstones[key] = after
        return {key: self.for_mesh(key)}

    def apply(self, owner: Role, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        group = owner.removeprefix(roles.RAFT_GROUPS)
        changes: Changes = {}
        if group in removed and self._members.pop(group, None) is not None:
            changes[group] = None
        value = entries.get(group)
        if value is not None:
            member = _read(value, group)
            if member is None:
                self.unreadable += 1
                return changes
            changes[group] = self._members[group] = value
            changes |= self._revive(member)
        return changes

    def owner_lost(self, owner: Role) -> Changes:
        group = owner.removeprefix(roles.RAFT_GROUPS)
        return {group: None} if self._members.pop(group, None) is not None else {}

    def apply_mesh(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        changes: Changes = {}
        for key, value in entries.items():
            node, group = split_mesh_key(key)
            if group.endswith(TOMBSTONE) and _is_tombstone(value):
                self._mesh.add(key)
                changes[key] = value
                continue
            member = _read(value, group)
            if member is None or group.endswith(TOMBSTONE):
                self.unreadable += 1
                removed = (*removed, key)
                continue
            self._mesh.add(key)
            changes[key] = self._others.setdefault(group, {})[node] = _encode(msgspec.structs.replace(member, node=node))
            self._changed.add(group)
        for key in removed:
            if key in self._mesh:
                self._mesh.discard(key)
                changes[key] = None
                self._remove_other(*split_mesh_key(key))
        return changes

    def _remove_other(self, node: str, group: str) -> None:
        if self._others.get(group, {}).pop(node, None) is not None:
            self._changed.add(group)
            if not self._others[group]:
                del self._others[group]

    def others(self, group: str) -> dict[str, bytes]:
        """The entries of this name at other nodes, by node."""
        return self._others.get(group, {})

    def voters_entry(self, group: str) -> bytes | None:
        """The value of this name in the table `voters`; None: no other node votes."""
        voters = sorted(node for node, value in self.others(group).items() if not _decode(value).is_learner)
        return _encode(voters) if voters else None

    def take_changed(self) -> set[str]:
        """The names whose `others` have changed since the last call."""
        changed = self._changed
        self._changed = set()
        return changed

    def for_mesh(self, key: str) -> bytes | None:
        if key in self._tombstones:
            return _encode(Tombstone(self._tombstones[key]))
        return self._members.get(key)


def _is_tombstone(value: bytes) -> bool:
    try:
        return len(value) <= _MEMBER_BYTES and len(decode_tombstone(value).identities) <= _TOMBSTONES
    except DECODE_ERRORS:
        return False


def _read(value: bytes, group: str) -> Member | None:
    """A member from a table; None: it is malformed."""
    if len(value) > _MEMBER_BYTES:
        return None
    try:
        member = _decode(value)
    except DECODE_ERRORS:
        return None
    return member if member.group == group and not member.node else None
