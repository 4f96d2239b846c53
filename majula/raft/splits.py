"""Several groups of one name, as a member sees them in the table `groups`: what it reports, and when it stops.

Each group gives out the same locks. A voter stops if another group lists its node as a voter too, because that group was there
first: it got the node's consent when the node had other files. The exceptions:

- The own group was restored from the other, or both from a common predecessor.
- No voter of the other group has rights for the group at this node.
- The other group has no leader, so it may be what is left of a dead one. That stops a group of one only, and only while it is in
  sight.
- Each group lists a node of the other. Only the one with fewer reachable voters stops, so that one is left.

A stop for a group with a leader is stored. It ends when a leader of that group does not list this node any more, when its voters
lose their rights, or when the operator deletes the file.

A group of `majula restore` also stops for its successor, whatever that lists, and before its founding for any other group. The
rules for rights and for a group without a leader apply. The operator ends such a stop by `raft.confirm`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from majula.raft.groups import Member
from majula.raft.problems import Problem, identity, listed
from majula.system.terminal import shell_word

SPLIT: Final = "split"
"""The file in the directory of a group that holds a `VoterClaim`."""

_decode = msgspec.msgpack.Decoder(Member).decode


class VoterClaim(msgspec.Struct, frozen=True):
    """Another group lists this node as a voter, or outranks that of this member."""

    own: int
    """The identity of this member's group."""
    other: int
    """The identity of the other group."""
    voters: tuple[str, ...]
    """The voters of the other group, without this node."""
    is_outranked: bool = False
    """The own group is of `majula restore`, and the other is its successor."""


class OtherGroup(msgspec.Struct, frozen=True):
    """Another group of the same name."""

    latest: Member
    """The group's leader, or else its member with the latest term. Others may announce former voters."""
    nodes: tuple[str, ...]
    """The group's reachable voters."""
    active: tuple[str, ...]
    """The reachable voters that have not stopped, and that have rights for the group at this node."""

    @property
    def is_serving(self) -> bool:
        return self.latest.is_leader and bool(self.active)


class Splits:
    """What one member knows of the other groups of its name. After a change, call `judge`."""

    def __init__(self, node_id: str, group: str) -> None:
        self._node_id = node_id
        self._group = group
        self.announced: dict[str, Member] = {}
        """The members of this name at other nodes."""
        self.others: list[OtherGroup] = []
        """The groups in sight."""
        self.apart: frozenset[str] = frozenset()
        """The nodes whose members are of no use to this group: they belong to another one, or have stopped."""
        self.claim: VoterClaim | None = None
        """Why this member has stopped; None: it has not."""
        self.lasting: VoterClaim | None = None
        """`claim`, if it outlasts a restart."""

    def see(self, entries: Mapping[str, bytes]) -> None:
        """These are all members of this name at other nodes now."""
        self.announced = {node: _decode(value) for node, value in entries.items()}

    def judge(self, own: Member, *, has_rights: Callable[[str], bool], is_denied: Callable[[str], bool]) -> None:
        """Find the other groups, and whether this member stops.

        Args:
            has_rights, is_denied: whether `mesh.remote_policy` allows a node the group, or denies it. Neither may be so.
        """
        if not own.identity and not own.unverified:
            return
        founded = {node: member for node, member in self.announced.items() if member.identity}
        with_files = {node: member for node, member in self.announced.items() if member.identity or member.unverified}
        self.apart = frozenset(node for node, member in with_files.items() if member.identity != own.identity or member.is_split)
        groups: dict[int, dict[str, Member]] = {}
        for node, member in sorted(founded.items()):
            if not member.is_learner and (has_rights(node) or not is_denied(node)):
                groups.setdefault(member.identity, {})[node] = member
        own_size = 1 + len(groups.pop(own.identity, {}))
        self.others = [_other_group(members, has_rights) for members in groups.values()]

        if self.lasting is not None and not self._lasts(self.lasting, own, has_rights):
            self.lasting = None
        passing = None
        for other in self.others:
            if self._yields_to(other, own, own_size):
                voters = tuple(node for node in other.latest.peers if node != self._node_id)
                passing = VoterClaim(own.identity, other.latest.identity, voters, _is_outranked(own, other))
                if other.is_serving:
                    self.lasting = passing
        self.claim = self.lasting or passing

    def _yields_to(self, other: OtherGroup, own: Member, own_size: int) -> bool:
        latest = other.latest
        if own.is_learner or not other.active or own.outranks(latest):
            return False
        if _is_outranked(own, other):
            return other.is_serving or len(own.peers) == 1
        if self._node_id not in latest.peers:
            return False
        is_related = not {own.identity, *own.predecessors}.isdisjoint((latest.identity, *latest.predecessors))
        if is_related and own.identity not in latest.predecessors:
            return False
        if not other.is_serving:
            return len(own.peers) == 1
        if set(own.peers).isdisjoint(other.nodes):
            return True
        return (len(other.nodes), latest.identity) > (own_size, own.identity)

    def _lasts(self, claim: VoterClaim, own: Member, has_rights: Callable[[str], bool]) -> bool:
        if claim.own != own.identity or not any(map(has_rights, claim.voters)):
            return False
        if claim.is_outranked:
            return True
        for other in self.others:
            latest = other.latest
            if other.is_serving and claim.other in (latest.identity, *latest.predecessors):
                return self._node_id in latest.peers
        return True

    def confirm(self) -> None:
        """The operator says that the successor is gone. A group that is in sight shows that it is not."""
        if self.lasting is not None and self.lasting.is_outranked and not any(other.active for other in self.others):
            self.lasting = None

    def problem(self, path: str) -> Problem | None:
        """Why this member has stopped, and both ways out. path: its directory."""
        claim = self.claim
        if claim is None:
            return None
        group = shell_word(self._group)
        node = shell_word(self._node_id)
        voters = listed(claim.voters)
        if claim.is_outranked:
            return Problem("split", self._outranked_text(claim, path))
        cause = (
            f"two groups have the name {self._group}: that of {voters} ({identity(claim.other)}) lists {self._node_id} as a"
            f" voter, so {self._node_id} serves nothing of its own one ({identity(claim.own)}). To keep the other group, run"
            f" `majula raft destroy {group} --node {node}`"
        )
        if self.lasting is None:
            return Problem(
                "split",
                f"{cause}, and then follow `majula raft status {group}` at a member of it. To keep this one, run"
                f" `majula raft destroy {group} --node NODE` for the members of the other, or stop them",
            )
        return Problem(
            "split",
            f"{cause}, and then `majula raft members add {group} {node}` at a member of it. To keep this one, take the other"
            f" down, delete the file {path}/{SPLIT}, and restart {self._node_id}",
        )

    def _outranked_text(self, claim: VoterClaim, path: str) -> str:
        group = shell_word(self._group)
        node = shell_word(self._node_id)
        restored = f"{self._group} was restored with its machine, and {self._node_id} serves nothing of that copy"
        if claim.own:
            restored += f", whose writes since the restore are only in {path}"
        other = f"{listed(claim.voters)} ({identity(claim.other)})"
        keep_own = f"run `majula raft destroy {group} --node NODE` for each of its members, and `majula raft confirm {group}`"
        if self.lasting is None:
            return (
                f"{restored}: a group of its name at {other} has no leader, and may have later writes. Start its members, or"
                f" follow `majula raft status {group} --node NODE` for one of them. Only if it is left over from before the"
                f" backup, {keep_own} at {self._node_id}"
            )
        return (
            f"{restored}: a group of its name lives on at {other}. Run `majula raft destroy {group} --node {node}`, which puts"
            f" the copy aside, and then `majula raft members add {group} {node}` at a member of the living group. Only to give up"
            f" all writes of that group, {keep_own} at {self._node_id}"
        )

    def describe(self, other: OtherGroup, own: Member) -> str:
        """Names both groups and the way out."""
        group = shell_word(self._group)
        effect = "serves clients" if other.latest.is_leader else "has no leader"
        text = (
            f"two groups have the name {self._group}: this one of {listed(own.peers)} ({identity(own.identity)}), and another at"
            f" {listed(other.nodes)} ({identity(other.latest.identity)}), which {effect}. Run"
            f" `majula raft destroy {group} --node NODE` for each member of the wrong one"
        )
        if not set(own.peers).isdisjoint(other.nodes) or self._node_id in other.latest.peers:
            text += f", and then `majula raft members add {group} NODE` at the right one for each voter that it misses"
        return text


def _is_outranked(own: Member, other: OtherGroup) -> bool:
    return not own.identity or other.latest.outranks(own)


def _other_group(members: Mapping[str, Member], has_rights: Callable[[str], bool]) -> OtherGroup:
    active = [node for node, member in members.items() if has_rights(node) and not member.is_split]
    # A node without rights must not speak for a group that has others.
    latest = max((members[node] for node in active or members), key=lambda member: (member.is_leader, member.term))
    return OtherGroup(latest, tuple(members), tuple(active))
