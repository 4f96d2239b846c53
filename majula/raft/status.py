"""The answer to `raft.status`. A member tells what it knows; the client's gateway adds the problems that the others announce."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from majula.findings import RAFT_BOTTLENECK
from majula.raft.operations import MemberLine, StatusAnswer
from majula.system.terminal import shell_word


def peers_warning(group: str, node: str, configured: Collection[str], voters: Collection[str]) -> str:
    """What to do about a file whose `peers` are not the voters of the log; empty: they are, or there is no log."""
    if not voters or set(configured) == set(voters):
        return ""
    return (
        f"the members are {', '.join(voters)}, but the file of {node} lists {', '.join(configured)}:"
        f" run `majula raft configure {shell_word(group)}` at {node}"
    )


def describe_bottlenecks(group: str, machines: Sequence[str]) -> str:
    """The text of the finding `raft_bottleneck`."""
    if len(machines) == 1:
        cause = f"{machines[0]}: its voters reach each other only through that machine or its relay"
    else:
        cause = f"each of {', '.join(machines)}: its voters reach each other only through these machines or their relays"
    return f"the majority of the Raft group {group!r} depends on {cause}"


def bottleneck_warning(group: str, machines: Sequence[str]) -> str:
    """That text with the next step; empty: there is no such machine."""
    return f"{describe_bottlenecks(group, machines)}. {RAFT_BOTTLENECK.next_step.removesuffix('.')}" if machines else ""


def with_problems(answer: bytes, problems: Mapping[str, str]) -> bytes:
    """The encoded answer with the problem of each reachable member.

    Raises:
        msgspec.DecodeError: the answer is malformed.
    """
    status = msgspec.msgpack.decode(answer, type=StatusAnswer)
    lines = {line.node: line for line in status.members}
    for node, problem in problems.items():
        if node != status.node:
            lines[node] = replace(lines.get(node, MemberLine(node, "unknown")), problem=problem)
    return msgspec.msgpack.encode(replace(status, members=tuple(lines[node] for node in sorted(lines))))
