"""`peers` of a Raft group in the file of a running node. They found the group; afterwards they can only follow its log."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any

from majula.config.operations import ConfigChangeRequest
from majula.config.schema.node import NodeConfig, RaftGroup
from majula.errors import Conflict, InvalidRequest, NotFound
from majula.raft.member_operations import ConfigureRequest
from majula.system.terminal import shell_word

VotersOf = Callable[[RaftGroup], tuple[str, ...] | None]
"""The members that the log in the entry's `dbpath` lists. Empty: it holds no group. None: its file has not been read."""


def refused_peers(before: Iterable[RaftGroup], after: Iterable[RaftGroup], voters_of: VotersOf) -> Iterator[str]:
    """Why the entries cannot change in this way."""
    former = {entry.group: entry for entry in before}
    for entry in after:
        old = former.get(entry.group)
        if old is not None and old.dbpath == entry.dbpath and (reason := _refusal(old, entry.peers, voters_of(old))):
            yield reason


def abandoned_groups(before: NodeConfig, after: NodeConfig, voters_of: VotersOf) -> Iterator[str]:
    """Warnings for deleted entries of groups that still count on this node."""
    kept = {entry.group for entry in after.raft}
    for entry in before.raft:
        voters = () if entry.group in kept else voters_of(entry) or ()
        if before.node_id in voters and len(voters) > 1:
            command = f"majula raft members remove {shell_word(entry.group)} {shell_word(before.node_id)}"
            yield f"{entry.group} counts this node as a missing member until `{command}` has run at another member"


def _refusal(old: RaftGroup, peers: Collection[str], voters: tuple[str, ...] | None) -> str:
    if voters == () or set(peers) == set(old.peers):
        return ""
    name = shell_word(old.group)
    if voters is None:
        return f"the peers of {name} cannot change before its member has read {old.dbpath}: see `majula raft status {name}`"
    commands = [f"`majula raft members add {name} {shell_word(node)}`" for node in peers if node not in voters]
    commands += [f"`majula raft members remove {name} {shell_word(node)}`" for node in voters if node not in peers]
    if not commands:
        return ""
    return f"the members of {name} are {', '.join(voters)}, and a file cannot change them: run {', then '.join(commands)}"


def entry_change(request: ConfigureRequest, config: NodeConfig, voters_of: VotersOf) -> ConfigChangeRequest:
    """`raft.configure` as a change of this configuration.

    Raises:
        Conflict: the log lists other members, which are `members` in the detail.
        NotFound: no peers are given, and there is no log. InvalidRequest: peers are given with `remove`.
    """
    name = request.group
    old = next((entry for entry in config.raft if entry.group == name), None)
    if request.remove:
        if request.peers:
            raise InvalidRequest("give either the peers or `remove`")
        return ConfigChangeRequest(change={"raft": {name: None}} if old else {}, dry_run=request.dry_run)
    voters = voters_of(old) if old else ()
    peers = request.peers or voters
    if not peers:
        raise NotFound(f"this node has no copy of a group {name!r} that lists its members: name them", group=name)
    if old and (reason := _refusal(old, peers, voters)):
        raise Conflict(reason, group=name, members=list(voters or ()))
    wanted: dict[str, Any] = {
        "learner": config.node_id not in peers,
        "limit_bytes": request.limit_bytes,
        "heartbeat_s": request.heartbeat_s,
        "election_s": request.election_s,
    }
    present = old or RaftGroup(group=name, peers=())
    entry: dict[str, Any] = {} if old else {"group": name}
    if sorted(peers) != sorted(present.peers):
        entry["peers"] = list(peers)
    entry |= {key: value for key, value in wanted.items() if value not in (None, getattr(present, key))}
    section = {name: entry} if config.raft else [entry]
    return ConfigChangeRequest(change={"raft": section} if entry else {}, dry_run=request.dry_run)
