"""Declare the operations that change or destroy a Raft group. `majula.api.sdk.raft_members` puts them in order."""

from __future__ import annotations

from typing import Annotated

import msgspec

from majula import roles
from majula.errors import ConfigError, Conflict, DiskFull, LimitReached, NotFound, Unavailable
from majula.operations import ConfigChangeAnswer, FunctionName, Operation, Seconds

BEING_READ = "the file is being read"
"""The problem that each member has for a moment after its start. Nodes and clients of 0.3.0 compare it, so it never changes."""


class MemberRequest(msgspec.Struct, frozen=True):
    """A request for the operation `raft.add_member`, `raft.remove_member` or `raft.lead`.

    group: The name of the group.
    member: The id of a node.
    """

    group: FunctionName
    member: FunctionName


class MembersAnswer(msgspec.Struct, frozen=True):
    """The leader and the members of a group.

    leader: The node that leads.
    members: The nodes that vote.
    """

    leader: str
    members: tuple[str, ...]


class ConfigureRequest(msgspec.Struct, frozen=True):
    """Write the entry of a group in this node's file. The node is a learner unless it is among the peers.

    group: The name of the group.
    peers: The voting members. By default, those that the log at this node lists.
    remove: Delete the entry instead. The copy stays on disk.
    limit_bytes: The maximum total size of the group's keys and values. By default, it stays unchanged.
    heartbeat_s: The time between heartbeats. By default, it stays unchanged.
    election_s: The election timeout. By default, it stays unchanged.
    dry_run: Show the result, and change nothing.
    """

    group: FunctionName
    peers: Annotated[tuple[FunctionName, ...], msgspec.Meta(max_length=64)] = ()
    remove: bool = False
    limit_bytes: Annotated[int, msgspec.Meta(ge=0, le=1 << 53)] | None = None
    heartbeat_s: Seconds | None = None
    election_s: Seconds | None = None
    dry_run: bool = False


class DestroyRequest(msgspec.Struct, frozen=True):
    """Delete the entry of a group in this node's file, and put its files aside. Nothing is deleted from the disk.

    group: The name of the group.
    dry_run: Show what the node has of the group, and change nothing.
    """

    group: FunctionName
    dry_run: bool = False


class DestroyAnswer(msgspec.Struct, frozen=True):
    """The entry and the files that a node had of a group before the request, and where the files are now.

    node: The id of the node.
    has_entry: Whether the node's file named the group.
    copies: The directories with the group's files.
    identities: The identities of those copies that no member had open.
    members: The voters that a copy lists, or else the `peers` of the last entry.
    aside: The folders into which the files were moved. `majula raft restore` can read them.
    earlier: The folders into which earlier requests moved files.
    """

    node: str
    has_entry: bool = False
    copies: tuple[str, ...] = ()
    identities: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    aside: tuple[str, ...] = ()
    earlier: tuple[str, ...] = ()


CONFIGURE = Operation(
    name="raft.configure",
    summary="Write a Raft group into a node's file, or bring its `peers` there up to date.",
    request=ConfigureRequest,
    example='{"group": "demo", "peers": ["b"]}',
    answer=ConfigChangeAnswer,
    path="/raft/{group}/configuration",
    method="PUT",
    errors=(NotFound, Conflict, ConfigError, DiskFull),
    role=roles.CONFIG,
)

DESTROY = Operation(
    name="raft.destroy",
    summary="Take a Raft group down at one node. This deletes its entry, and puts its files aside.",
    request=DestroyRequest,
    example='{"group": "demo"}',
    answer=DestroyAnswer,
    path="/raft/{group}",
    method="DELETE",
    errors=(Conflict, ConfigError, DiskFull, Unavailable),
    role=roles.CONFIG,
)

ADD_MEMBER = Operation(
    name="raft.add_member",
    summary="Let a learner of a Raft group vote. The answer is `unavailable` until it has caught up.",
    request=MemberRequest,
    example='{"group": "demo", "member": "a"}',
    answer=MembersAnswer,
    also_scopes=(("raft", "group"),),
    path="/raft/{group}/members/{member}",
    method="PUT",
    errors=(NotFound, Conflict, LimitReached, Unavailable),
    role=roles.RAFT_GROUPS + "{group}",
    audit_fields=("group", "member"),
)

REMOVE_MEMBER = Operation(
    name="raft.remove_member",
    summary="Take the vote from a member of a Raft group. It is a learner until its file changes.",
    request=MemberRequest,
    example='{"group": "demo", "member": "a"}',
    answer=MembersAnswer,
    also_scopes=(("raft", "group"),),
    path="/raft/{group}/members/{member}",
    method="DELETE",
    errors=(NotFound, Conflict, Unavailable),
    role=roles.RAFT_GROUPS + "{group}",
    audit_fields=("group", "member"),
)

LEAD = Operation(
    name="raft.lead",
    summary="Let another member lead a Raft group.",
    request=MemberRequest,
    example='{"group": "demo", "member": "b"}',
    answer=MembersAnswer,
    also_scopes=(("raft", "group"),),
    path="/raft/{group}/leader",
    method="PUT",
    errors=(NotFound, Conflict, Unavailable),
    role=roles.RAFT_GROUPS + "{group}",
    audit_fields=("group", "member"),
)
