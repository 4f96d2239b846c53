"""Which changes of the voting members a leader accepts: chapter 4 of Ongaro's thesis.

One node is added or removed at a time, so that each majority of the old list overlaps each of the new one. A list counts from the
moment in which it is in a member's log. A leader first commits an entry of its own term: a former leader may have begun another
change, and two changes of the same list have majorities that do not overlap.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from majula.errors import Conflict, LimitReached, Unavailable
from majula.raft.member import Member
from majula.raft.messages import MAX_MEMBERS, VERSION, Members
from majula.raft.progress import Progress

_RETRY_S = 0.25


def with_member(leader: Member, living: Mapping[str, Progress], node: str, *, caught_up_at: int) -> Members:
    """The list in which a learner votes.

    Args:
        living: the members and learners that answer, and whose disks work.
        caught_up_at: the entry that the learner must have.
    Raises:
        Unavailable: it has not caught up yet. Conflict, LimitReached: the change is refused.
    """
    last = leader.roster.last
    learner = living.get(node)
    if len(last.ids) >= MAX_MEMBERS:
        raise LimitReached(f"a group has at most {MAX_MEMBERS} members", limit="members")
    if learner is None:
        raise Unavailable(f"{node} does not answer as a learner of this group", retry_after_s=_RETRY_S, node=node)
    members = _checked(leader, living, replace(last, ids={**last.ids, node: learner.id}))
    if learner.match < caught_up_at:
        raise Unavailable(f"{node} is still catching up as a learner", retry_after_s=_RETRY_S, node=node)
    return members


def without_member(leader: Member, living: Mapping[str, Progress], node: str) -> Members:
    """The list without a member.

    Raises:
        Conflict: the change is refused.
    """
    last = leader.roster.last
    if len(last.ids) == 1:
        raise Conflict(f"{node} is the last member of this group: add another one first", node=node)
    return _checked(leader, living, replace(last, ids={other: id for other, id in last.ids.items() if other != node}))


def older_nodes(leader: Member, answering: Mapping[str, Progress], members: Members) -> list[str]:
    """The members and learners that are of an older version, or may be. The log remembers when all members were up to date."""
    found = {node for node, progress in answering.items() if progress.version < VERSION}
    if members.version < VERSION:
        found |= members.ids.keys() - answering.keys() - {leader.me}
    return sorted(found)


def _checked(leader: Member, living: Mapping[str, Progress], members: Members) -> Members:
    # An older member takes the size of a majority from its file, and an older learner follows only the nodes listed there.
    if older := older_nodes(leader, living, members):
        raise Conflict(f"members change only when all nodes of the group are updated: update {', '.join(older)}", older=older)
    dead = sorted(node for node, id in members.ids.items() if node != leader.me and (node not in living or living[node].id != id))
    if 2 * len(dead) >= len(members.ids):
        raise Conflict(f"this would leave no living majority: first bring back or remove {', '.join(dead)}", missing=dead)
    return members
