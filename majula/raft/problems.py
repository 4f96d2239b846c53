"""Why a member without a leader does not work, and what the operator can do. It follows from the answers to its `Hello`."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Literal

from msgspec import Struct

from majula.raft.member import Member
from majula.raft.messages import HelloAnswer
from majula.system.terminal import shell_word

Kind = Literal[
    "founding",
    "mismatch",
    "restored_beside",
    "majority_lost",
    "no_majority",
    "diverged",
    "split",
    "unconfirmed",
    "disk_stalled",
    "disk_full",
    "file",
    "no_copy",
]


class Problem(Struct, frozen=True):
    """What keeps a member from working."""

    kind: Kind
    """The code by which programs tell problems apart."""
    text: str
    """The cause and the next step, for people."""


def problem_without_leader(member: Member, answers: Mapping[str, HelloAnswer], *, name: str, path: str) -> Problem | None:
    """Why a member has no leader; None: an election or the founding is under way.

    Args:
        answers: the recent answers to its `Hello`, by node.
        name, path: the group's name, and its directory at this node.
    """
    if problem := _other_group(member, answers, name, path):
        return problem
    if member.is_bound:  # the log of another group is no copy of this one
        answers = {node: answer for node, answer in answers.items() if answer.group in (0, member.group)}
    return (
        _other_peers(member, answers, name)
        or _lost_majority(member, answers, name)
        or _all_lost(member, answers, name, path)
        or _absent_members(member, answers, name)
    )


def identity(group: int) -> str:
    """The random number of a founding, as people and programs see it; empty: there was none."""
    return f"{group:016x}" if group else ""


def start_empty(path: str) -> str:
    """How a member gets a new copy from the others."""
    return f"stop this node, move {path} away, and start the node again"


def _other_group(member: Member, answers: Mapping[str, HelloAnswer], name: str, path: str) -> Problem | None:
    others = {node: answer for node, answer in answers.items() if answer.group not in (0, member.group)}
    if not others:
        return None
    if member.is_restored:
        return Problem(
            "restored_beside",
            f"{path} was restored from a backup, but the group still exists at {listed(others)}. To keep that group,"
            f" {start_empty(path)}; to use the backup, stop those nodes and move their directories away",
        )
    if not member.is_bound or _can_outlive(member, answers, others):
        return None
    node, answer = min(others.items())
    return Problem(
        "mismatch",
        f"{node} is a member of a group that was restored or founded anew ({identity(answer.group)}), and {member.me} of another"
        f" one ({identity(member.group)}). To join that of {node}, {start_empty(path)}. To keep this one, run"
        f" `majula raft destroy {shell_word(name)} --node NODE` for the members of the other, and restore the group from {path}",
    )


def _can_outlive(member: Member, answers: Mapping[str, HelloAnswer], others: Collection[str]) -> bool:
    """Whether the own group can go on without these members of another. If so, nobody is told to give up a copy of it."""
    if member.is_learner:
        return any(answer.group == member.group for answer in answers.values())
    return len(set(member.peers).difference(others)) >= member.quorum


def _other_peers(member: Member, answers: Mapping[str, HelloAnswer], name: str) -> Problem | None:
    if member.is_founded or member.is_learner:
        return None
    for node, answer in sorted(answers.items()):
        if not answer.peers or set(answer.peers) == set(member.peers):
            continue
        sides = f"the peers at {member.me} are {listed(member.peers)}, but those at {node} are {listed(answer.peers)}"
        if not answer.group:
            return Problem("mismatch", f"{sides}: the group begins when `peers` is the same in all their files")
        if member.me not in answer.peers:
            return Problem("mismatch", f"{sides}: run `majula raft members add {shell_word(name)} {shell_word(member.me)}`")
    return None


def _lost_majority(member: Member, answers: Mapping[str, HelloAnswer], name: str) -> Problem | None:
    copies = _copies(member, answers)
    if not copies:
        return None
    newest = _newest(copies)
    voters = member.peers
    if newest != member.me and answers[newest].peers:
        voters = answers[newest].peers
    if copies.get(member.me) == copies[newest]:  # an older log may lack readmissions
        lost = _with_other_file(member, answers, voters)
    else:
        lost = _without_entries(member, answers, [node for node in voters if node not in copies])
    if 2 * len(lost) < len(voters):
        return None
    unheard = [node for node in voters if node != member.me and node not in answers]
    advice = _where_to_restore(copies, unheard, name)
    return Problem("majority_lost", f"the data of {listed(lost)} is lost, so no majority is left. {advice}")


def _with_other_file(member: Member, answers: Mapping[str, HelloAnswer], voters: Iterable[str]) -> list[str]:
    """The voters whose file is not the one that this member's log records for them."""
    file_ids = {member.me: member.id} | {node: answer.member for node, answer in answers.items()}
    recorded = member.roster.last.ids
    return [node for node in voters if node in file_ids and node in recorded and recorded[node] != file_ids[node]]


def _without_entries(member: Member, answers: Mapping[str, HelloAnswer], voters: Iterable[str]) -> list[str]:
    """The voters that are known to have no entries. A member with only the founding's entry names no group yet, but it votes."""
    entries = {node: answer.last_index - answer.restored for node, answer in answers.items()}
    entries[member.me] = member.log.last_index - member.commit
    return [node for node in voters if node in entries and entries[node] <= 0]


def _all_lost(member: Member, answers: Mapping[str, HelloAnswer], name: str, path: str) -> Problem | None:
    if not member.is_returning or member.is_restored or member.log.last_index or not answers.keys() >= set(member.others):
        return None
    if any(answer.group or answer.restored for answer in answers.values()):
        return None
    return Problem(
        "majority_lost",
        f"this machine was restored, and no member has the keys of the group. At one member, stop the node, move its directory"
        f" of this group away (here {path}), and run `majula raft restore {shell_word(name)} BACKUP CONFIG`; an archive of"
        f" `majula backup` has BACKUP as raft/{name}. To begin without keys, move that directory away at each member",
    )


def _absent_members(member: Member, answers: Mapping[str, HelloAnswer], name: str) -> Problem | None:
    absent = [node for node in member.others if node not in answers]
    if not absent:
        return None
    if not member.is_founded and not any(answer.group for answer in answers.values()):
        return Problem("founding", f"the group begins when all members are here; missing: {listed(absent)}")
    voting = sum(1 for node, answer in answers.items() if node in member.peers and answer.group)
    if member.is_listed:
        voting += 1
    if voting >= member.quorum:
        return None
    return Problem(
        "no_majority",
        f"no majority of {listed(member.peers)} is here; missing: {listed(absent)}. Only if they are lost for good, take them"
        f" out of `peers` and restore the group. {_where_to_restore(_copies(member, answers), absent, name)}",
    )


def _copies(member: Member, answers: Mapping[str, HelloAnswer]) -> dict[str, tuple[int, int]]:
    """Term and index of the last entry, for each node that has the group."""
    copies = {node: (answer.last_term, answer.last_index) for node, answer in answers.items() if answer.group}
    if member.is_founded:
        copies[member.me] = member.log.last_term, member.log.last_index
    return copies


def _newest(copies: Mapping[str, tuple[int, int]]) -> str:
    """The node with the newest copy. Of equal ones it is the first by name, so that all members name the same."""
    return max(sorted(copies), key=copies.__getitem__)


def _where_to_restore(copies: Mapping[str, tuple[int, int]], unheard: Collection[str], name: str) -> str:
    """The advice at which node to restore a group, and how. unheard: the voters of whose copies nothing is known."""
    best = _newest(copies)
    steps = (
        "stop the members, move each one's directory of this group to OLD, and run"
        f" `majula raft restore {shell_word(name)} OLD CONFIG` at {best}"
    )
    if not unheard:
        return f"{best} has the newest copy: {steps}"
    term, index = copies[best]
    return (
        f"The copy at {best} ends in term {term} with entry {index}; {listed(unheard)} may have later writes: compare their"
        f" status. If none with a later term or entry is left, {steps}"
    )


def listed(nodes: Iterable[str]) -> str:
    return ", ".join(sorted(nodes))
