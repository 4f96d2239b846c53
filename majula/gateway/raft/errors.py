"""Why a request to a Raft group has failed, in the words that its sender gets."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from majula import roles
from majula.errors import DeadlineExceeded, DiskFull, MajulaError, NotFound, Unavailable, from_code
from majula.raft.groups import NotLeader
from majula.raft.view import Groups

_NAMED: Final = 16
"""Groups or reasons in one error."""


def from_member(code: str, message: str, detail: dict[str, object]) -> MajulaError:
    """The error with which a member has answered. `from_code` does not know `NotLeader`, which no client gets."""
    if code != NotLeader.code:
        return from_code(code, message, detail)
    error = NotLeader(message)
    error.detail = detail
    return error


def member_ended(group: str) -> NotLeader:
    return NotLeader(f"{roles.RAFT_GROUPS}{group} has ended")


def too_late(group: str) -> DeadlineExceeded:
    return DeadlineExceeded(f"the group {group!r} did not answer in time", group=group)


def malformed_answer(group: str, node: str) -> Unavailable:
    return Unavailable(f"the answer of node {node!r} is malformed", group=group)


def unknown_group(groups: Groups, group: str) -> NotFound:
    names = groups.names()[:_NAMED]
    known = f"the groups are {', '.join(names)}" if names else "no reachable node has any"
    return NotFound(f"there is no Raft group {group!r}; {known}", group=group, groups=names)


def disk_full(groups: Groups, group: str) -> DiskFull:
    full = sorted(node for node, member in groups.members(group).items() if member.disk_is_full)
    return DiskFull(f"the group {group!r} cannot store anything: the disks of {', '.join(full)} are full", group=group)


def no_leader(groups: Groups, group: str) -> Unavailable:
    if not groups.is_known(group):
        return Unavailable(f"this node has just started and knows no group {group!r} yet", retry_after_s=1.0, group=group)
    missing = list(groups.describe(group).missing)
    reasons = list(_reasons(groups, group, missing))
    why = "; ".join(reasons[:_NAMED]) or "an election is under way"
    return Unavailable(f"the group {group!r} has no leader: {why}", retry_after_s=1.0, group=group, missing=missing)


def _reasons(groups: Groups, group: str, missing: list[str]) -> Iterator[str]:
    view = groups.view(group)
    if problem := view.problem():
        yield problem
    if view.refused:
        yield view.refusal()
    for node in missing:
        if node not in view.announced and node not in view.refused:  # else one of the two above names it
            yield f"{node} cannot be reached"
    nodes_by_problem: dict[str, list[str]] = {}
    for node, member in sorted(view.members.items()):
        if member.problem:
            nodes_by_problem.setdefault(member.problem, []).append(node)
    for problem, nodes in nodes_by_problem.items():
        yield f"{', '.join(nodes)}: {problem}"
