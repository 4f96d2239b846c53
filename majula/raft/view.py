"""What a gateway knows of the Raft groups, and which one it uses if several have one name.

Nothing keeps two sets of nodes from founding a group of the same name. A gateway stays with the first one that it knows, also
while that is away. It goes over only to a group that was restored from the same lineage, when that leads and the former cannot.
It never goes back. It forgets a group that has stopped for another (see `splits`): at once if it has not used it, else when its
members are gone. It also forgets one that an operator has destroyed at so many voters that no majority is left.

A group of `majula restore` is the exception. A gateway does not go over to it while a voter of the known group is in sight, and
leaves it for its successor, also for one that it had left.

A member of version 1 announces no identity, nor does one without a copy. Such a member is recognized by its peers.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping

import msgspec

from majula.raft.groups import NOBODY, TOMBSTONE, Leader, Member, decode_tombstone
from majula.raft.messages import MAX_PREDECESSORS
from majula.raft.operations import GroupLine
from majula.raft.problems import identity
from majula.raft.status import bottleneck_warning
from majula.system.terminal import shell_word
from majula.tables.mesh import split_mesh_key

# Groups without reachable members that are remembered. The oldest is forgotten.
_FORGOTTEN = 1_024

_decode = msgspec.msgpack.Decoder(Member).decode


class Groups:
    """All groups that can be reached from a gateway.

    Args:
        node_id: the id of this node.
    """

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id
        # Also groups without reachable members, so that they are not taken for unknown ones.
        self._views: dict[str, GroupView] = {}
        self._admits: Callable[[str, str], bool] = lambda node, group: True

    def admit(self, admits: Callable[[str, str], bool]) -> list[str]:
        """From now on, use a member only if its node and group pass this test, or if the member here lists it as a voter.
        Returns the names of the changed groups."""
        self._admits = admits
        changed = [group for group in self._views if self._sort_out(group)]
        for group in changed:
            self._views[group].update()
        return changed

    def apply(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> set[str]:
        """The table `groups` has changed. Returns the names of the changed groups."""
        changed: set[str] = set()
        for key in removed:
            node, group = self._split(key)
            if group.endswith(TOMBSTONE):
                self.view(group.removesuffix(TOMBSTONE)).tombstones.pop(node, None)
                continue
            self.view(group).refused.pop(node, None)
            if self.view(group).announced.pop(node, None) is not None:
                changed.add(group)
        for key, value in entries.items():
            if key.endswith(TOMBSTONE):
                node, group = self._split(key.removesuffix(TOMBSTONE))
                view = self._views[group] = self.view(group)
                view.tombstones[node] = decode_tombstone(value).identities
                changed.add(group)
                continue
            member = _decode(value)
            view = self._views[member.group] = self.view(member.group)
            view.refused.pop(member.node, None)
            view.announced[member.node or self._node_id] = member
            changed.add(member.group)
        for group in changed:
            self._sort_out(group)
            self._views[group].update()
        if len(self._views) > _FORGOTTEN:
            away = [name for name, view in self._views.items() if not view.announced and not view.refused]
            for name in away[:-_FORGOTTEN]:
                del self._views[name]
        return changed

    def _split(self, key: str) -> tuple[str, str]:
        return split_mesh_key(key) if "\n" in key else (self._node_id, key)

    def _sort_out(self, group: str) -> bool:
        """Move members between `announced` and `refused`. Returns whether any has moved."""
        view = self._views[group]
        members = view.announced | view.refused
        before = view.refused
        view.refused = {}
        for node, member in members.items():
            if node != self._node_id and not self._admits(node, group) and not self.is_member(group, node):
                view.refused[node] = member
        if view.refused.keys() == before.keys():
            return False
        view.announced = {node: member for node, member in members.items() if node not in view.refused}
        if view.voters and view.refused.keys() >= set(view.voters):
            view.give_up()
        return True

    def view(self, group: str) -> GroupView:
        """What is known under this name, perhaps nothing."""
        return self._views.get(group) or GroupView(self._node_id)

    def leader(self, group: str) -> Leader:
        """The latest leadership; NOBODY: there is none, or the group is unknown."""
        return self.view(group).leader

    def nearest(self, group: str) -> Leader:
        """A member that can answer from its copy: that of this node, else the leader, else any; NOBODY: there is none."""
        if self.view(group).is_split_here:
            return (0, self._node_id)
        members = self.members(group)
        # Without one that works, another can still say what its problem is.
        usable = sorted(node for node, member in members.items() if not member.problem) or sorted(members)
        _, leader = self.leader(group)
        for node in (self._node_id, leader):
            if node in usable:
                return (0, node)
        return (0, usable[0]) if usable else NOBODY

    def members(self, group: str) -> Mapping[str, Member]:
        """The reachable members by node."""
        return self.view(group).members

    def names(self) -> list[str]:
        """All groups with a reachable member, in order."""
        return sorted(name for name, view in self._views.items() if view.announced)

    def is_known(self, group: str) -> bool:
        """Whether there is such a group, even if none of its members can be reached at the moment."""
        view = self.view(group)
        return bool(view.announced or view.refused or view.voters)

    def is_member(self, group: str, node: str) -> bool:
        """Whether this node's own member lists `node` as a voting member of the group."""
        own = self.view(group).announced.get(self._node_id)
        return own is not None and node in own.peers

    def has_majority(self, group: str) -> bool:
        """Whether enough voting members can be reached for an election."""
        voters = self.view(group).voters
        members = self.members(group)
        return 2 * sum(1 for voter in voters if voter in members) > len(voters)

    def has_full_disks(self, group: str) -> bool:
        """Whether the other disks are too few for a write."""
        voters = self.view(group).voters
        members = self.members(group)
        full = sum(voter in members and members[voter].disk_is_full for voter in voters)
        return full > 0 and 2 * (len(voters) - full) <= len(voters)

    def describe(self, group: str) -> GroupLine:
        """The line of this group in `raft.list`."""
        members = self.members(group)
        voters = self.view(group).voters
        learners = tuple(sorted(node for node, member in members.items() if member.is_learner))
        missing = tuple(node for node in voters if node not in members)
        bottlenecks = sorted({machine for member in members.values() for machine in member.bottlenecks})
        warning = bottleneck_warning(group, bottlenecks)
        return GroupLine(group, self.leader(group)[1], voters, learners, missing, self.view(group).problems(), warning)


class GroupView:
    """The groups of one name. After a change of `announced`, call `update`."""

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id
        self.announced: dict[str, Member] = {}
        """The reachable members of this name, by node, except those in `refused`."""
        self.refused: dict[str, Member] = {}
        """The members that `mesh.remote_policy` keeps out, by node."""
        self.tombstones: dict[str, tuple[int, ...]] = {}
        """The identities in each node's `Tombstone`."""
        self.members: dict[str, Member] = {}
        """Those of `announced` that belong to the group that the gateway uses."""
        self.leader = NOBODY
        self.voters: tuple[str, ...] = ()
        """The voters of that group, as last known."""
        self.switches = 0
        """How often the gateway has gone over to another group."""
        self.is_used = False
        """The gateway has sent a request to the group."""
        self._known: Member | None = None  # a member of the group, as it was when the gateway chose it
        self._left: deque[int] = deque(maxlen=MAX_PREDECESSORS)  # identities of the groups that it has gone over from
        self._voters_term = -1  # of the member from which `voters` was taken
        self._has_stopped = False  # the chosen group, as it was seen last

    @property
    def is_split_here(self) -> bool:
        """Whether the member at this node has stopped. The gateway then does not use the other members of its group either."""
        own = self.members.get(self._node_id)
        return own is not None and own.is_split

    def update(self) -> None:
        """Choose the group, and find its leader and its voters."""
        self._forget_stopped()
        if self._is_destroyed(self._known.identity if self._known else 0, self.voters):
            self.give_up()
        own = self.announced.get(self._node_id)
        if own is not None and not self.is_used and not self.switches and self._node_id not in (*self.voters, *self.members):
            self._choose(None)  # at a start, the entries of other nodes may come before the own one
        if self._known is None and self.announced:
            self._choose(self._first_choice())
        self._follow()
        known = self._known
        if known is None or self.leader != NOBODY or self._can_elect():
            return
        for stranger in self._strangers().values():
            if stranger.is_leader and self._succeeds(stranger, known):
                if not stranger.outranks(known):  # the operator may still confirm that one
                    self._left.append(known.identity)
                self.switches += 1
                self._choose(stranger)
                self._follow()
                return

    def give_up(self) -> None:
        """Let the next `update` choose anew: the voters of the chosen group are refused, or gone for good."""
        self.switches += 1
        self._choose(None)

    def refusal(self) -> str:
        """Names the refused members."""
        return f"mesh.remote_policy of node {self._node_id} denies the group to {', '.join(sorted(self.refused))}"

    def learn(self, leader: Leader) -> None:
        """A member has named the leader that it follows. It knows it earlier than the table."""
        if leader > self.leader and leader[1] in self.members and self._may_lead(leader[1]):
            self.leader = leader

    def problems(self) -> dict[str, str]:
        """What keeps each node's member from working, or else that it is of another group."""
        problems = dict.fromkeys(self._strangers(), self.problem())
        problems |= {node: member.problem for node, member in self.announced.items() if member.problem}
        return dict(sorted(problems.items()))

    def problem(self) -> str:
        """Names the other groups of this name and the way out; empty: there are none."""
        groups: dict[int, list[str]] = {}
        strangers = self._strangers()
        for node, member in strangers.items():
            if not (member.unverified and member.is_split):
                groups.setdefault(member.identity, []).append(node)
        if not groups:  # a restored member that has stopped says itself which group is the wrong one
            return next((member.problem for member in strangers.values()), "")
        others = " and ".join(_named(number, nodes) for number, nodes in groups.items())
        name = shell_word(next(iter(self.announced.values())).group)
        way_out = f"`majula raft destroy {name} --node NODE` for each member of the wrong one"
        if self._known is None:
            return f"several groups have this name, and {self._node_id} does not use {others}: run {way_out}"
        return (
            f"two groups have this name: {self._node_id} uses {_named(self._known.identity, self.voters)}, not {others}. Run"
            f" {way_out}; if the group was founded anew on purpose, remove its former members and restart node {self._node_id}"
        )

    # --- which group

    def _forget_stopped(self) -> None:
        if self._known is None:
            return
        founded = [member for member in self.announced.values() if member.identity and member.identity == self._known.identity]
        if founded:
            self._has_stopped = self._known.identity in _stopped_groups(founded)
        if self._has_stopped and not self.is_used:
            self._choose(None)
        elif self._has_stopped and not founded:
            self.give_up()

    def _choose(self, member: Member | None) -> None:
        self._known = member
        self._has_stopped = member is not None and member.is_split
        self.leader = NOBODY
        self.voters = tuple(sorted(member.peers)) if member else ()
        self._voters_term = -1

    def _first_choice(self) -> Member | None:
        """A member of the group to choose at first; None: no group is founded yet, or several unrelated ones are."""
        own = self.announced.get(self._node_id)
        if own is not None and own.identity:
            return own
        founded = [member for member in self.announced.values() if member.identity or member.is_leader]
        if own is not None and not own.unverified:
            founded = [member for member in founded if _overlap(member.peers, own.peers)]
        if not founded:
            return None
        founded = _prefer(founded, lambda member: not self._is_destroyed(member.identity, member.peers))
        founded = _prefer(founded, lambda member: not member.is_learner)  # a learner may be left over from a former group
        outranked = {member.identity for member in founded if any(other.outranks(member) for other in founded)}
        founded = _prefer(founded, lambda member: member.identity not in outranked)
        stopped = _stopped_groups(founded)
        founded = _prefer(founded, lambda member: member.identity not in stopped)
        choice = max(founded, key=lambda member: (member.is_leader, -len(member.predecessors)))
        return choice if all(_are_related(choice, member) for member in founded) else None

    def _is_destroyed(self, identity: int, voters: Collection[str]) -> bool:
        gone = [node for node in voters if _overlap(self.tombstones.get(node, ()), (0, identity))]
        return bool(gone) and 2 * len(gone) >= len(voters)

    def _belongs(self, member: Member) -> bool:
        if self._known is None:
            return not member.identity and not member.is_leader
        if (member.identity or member.is_split) and self._known.identity:
            return member.identity == self._known.identity
        if member.identity or member.is_leader:  # the voters do not change while a member is of version 1
            return set(member.peers) == set(self.voters)
        return _overlap(member.peers, self.voters)

    def _strangers(self) -> dict[str, Member]:
        return {node: member for node, member in sorted(self.announced.items()) if node not in self.members}

    def _succeeds(self, member: Member, known: Member) -> bool:
        if member.outranks(known):
            return True
        if known.outranks(member) and any(one.identity and not one.is_learner for one in self.members.values()):
            return False
        if not member.predecessors or member.identity in (*self._left, *known.predecessors):
            return False
        return not known.identity or _are_related(member, known)

    def _can_elect(self) -> bool:
        """Whether the group is merely between two leaders."""
        working = [node for node, member in self.members.items() if node in self.voters and member.term and not member.problem]
        return 2 * len(working) > len(self.voters)

    # --- its leader and voters

    def _follow(self) -> None:
        """Find the members, the leader and the voters of the chosen group."""
        self._learn_identity()
        self.members = {node: member for node, member in self.announced.items() if self._belongs(member)}
        announced_leader = self._announced_leader()
        if not self._knows_later_leader(announced_leader):
            self.leader = announced_leader
        if self._known is None:
            self._guess_voters()
        else:
            self._follow_voters(announced_leader)

    def _learn_identity(self) -> None:
        """Learn the identity of a group that was chosen by a member of version 1, from the first voter that is updated."""
        if self._known is None or self._known.identity:
            return
        for node, member in self.announced.items():
            if node in self.voters and member.identity and self._belongs(member):
                self._known = member
                break
        if self._known.predecessors:  # it was not just updated, but restored on the same nodes
            self.switches += 1

    def _announced_leader(self) -> Leader:
        """The leader by the table. One that was cut off may believe for a moment that it still leads: the later term counts."""
        claims = [(member.term, node) for node, member in self.members.items() if member.is_leader and self._may_lead(node)]
        return max(claims, default=NOBODY)

    def _knows_later_leader(self, announced_leader: Leader) -> bool:
        """Whether `learn` was told of a leader whose entry in the table is still of an earlier term."""
        term, node = self.leader
        return self.leader > announced_leader and node in self.members and self.members[node].term < term

    def _guess_voters(self) -> None:
        """While no group is chosen, count each node as a voter that any member lists."""
        listed: set[str] = set()
        for member in self.members.values():
            listed.update(member.peers)
        if listed:
            self.voters = tuple(sorted(listed))

    def _follow_voters(self, announced_leader: Leader) -> None:
        """Take the voters from the leader, because removed and lagging members announce former ones."""
        term, node = announced_leader
        if announced_leader == NOBODY:
            term, node = self._member_of_later_term()
        if node:
            self._voters_term = term
            self.voters = tuple(sorted(self.members[node].peers))

    def _member_of_later_term(self) -> tuple[int, str]:
        """Term and node of the member that is furthest ahead of the term from which `voters` is; NOBODY: none is ahead."""
        terms = [(member.term, node) for node, member in self.members.items() if member.identity]
        latest = max(terms, default=NOBODY)
        return latest if latest[0] > self._voters_term else NOBODY

    def _may_lead(self, node: str) -> bool:
        """Whether a node's claim to lead is credible.

        Any node can claim to lead a group. A working voter knows better: it lists the leader, or one of its peers does.
        """
        if self.is_split_here:
            return False
        own = self.members.get(self._node_id)
        if own is None or node in own.peers or node == self.leader[1]:  # a leader that removes itself leads until that is done
            return True
        if any(node in self.members[peer].peers for peer in own.peers if peer in self.members):
            return True
        return bool(self.members[node].identity) and (own.is_learner or bool(own.problem))


def _prefer(members: list[Member], is_preferred: Callable[[Member], bool]) -> list[Member]:
    """The preferred members, or all if none is."""
    return [member for member in members if is_preferred(member)] or members


def _stopped_groups(members: list[Member]) -> set[int]:
    """The identities of the groups in which a member has stopped for another group, and none leads."""
    split = {member.identity for member in members if member.is_split}
    led = {member.identity for member in members if member.is_leader}
    return split - led


def _are_related(one: Member, other: Member) -> bool:
    if one.identity and other.identity:
        return _overlap((one.identity, *one.predecessors), (other.identity, *other.predecessors))
    return _overlap(one.peers, other.peers)


def _overlap(one: Collection[object], other: Collection[object]) -> bool:
    return not set(one).isdisjoint(other)


def _named(number: int, nodes: Collection[str]) -> str:
    return f"that of {', '.join(nodes)}" + (f" ({identity(number)})" if number else "")
