"""Declare the operations on Raft groups.

A gateway sends most of them to the node of the group's leader (`majula.gateway.raft.requests`). There the actor of the group
answers, `raft_group:NAME`. A value is any JSON value, or bytes.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec

from majula import roles
from majula.errors import Compacted, ConfigError, Conflict, DiskFull, LimitReached, NotFound, TooLarge, Unavailable
from majula.operations import ConfigChangeAnswer, FunctionName, Operation
from majula.raft.member_operations import ADD_MEMBER, CONFIGURE, DESTROY, LEAD, REMOVE_MEMBER

KEY_BYTES = 1_024

GroupName = FunctionName

KeyText = Annotated[str, msgspec.Meta(min_length=1, extra_json_schema={"maxLength": KEY_BYTES})]
"""A key: 1 to 1,024 bytes of UTF-8. The group refuses a longer one as `too_large`."""

Prefix = Annotated[str, msgspec.Meta(max_length=KEY_BYTES)]
"""The start of keys; empty: all."""

Revision = Annotated[int, msgspec.Meta(ge=0, le=1 << 62)]
"""Number of a write in the order of all writes of a group; 0: before the first one."""

WriteId = Annotated[str, msgspec.Meta(max_length=64)]
"""Names one write, so that it is carried out once, however often it is sent."""

PageLimit = Annotated[int, msgspec.Meta(ge=1, le=10_000)]
"""Maximum number of keys or changes in an answer. It ends earlier if it becomes too large for a message."""

TtlSeconds = Annotated[float, msgspec.Meta(ge=0.1, le=1e9)]
"""How long a key lives after its last put or renewal."""

DutyToken = Annotated[str, msgspec.Meta(max_length=512)]
"""The fencing token of a duty or lock."""

WaitSeconds = Annotated[float, msgspec.Meta(ge=0, le=60)]

State = Literal["leader", "follower", "candidate", "learner", "founding", "joining", "stopped"]


class GetRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `raft.get`.

    group: name of the group. key: the key to read. local: answer from the nearest member, which may be behind.
    """

    group: GroupName
    key: KeyText
    local: bool = False


class GetAnswer(msgspec.Struct, frozen=True):
    """The value of a key, with its revision. value: null if the key does not exist. revision: the revision of the write that set
    it; 0: the key does not exist. age_s: with `local`, how long ago the member's copy was last current; else 0. at: the last
    write that the answering member has applied. ttl_s: the TTL that the key was put with; null: it does not expire. left_s: what
    is left of it, as that member estimates."""

    value: Any
    revision: int
    at: int
    age_s: float = 0.0
    ttl_s: float | None = None
    left_s: float | None = None


class ScanRequest(msgspec.Struct, frozen=True):
    """A request for the operation `raft.scan`. group: name of the group. prefix: only keys that begin with it. after: only keys
    behind this one, for the next page. limit: keys at most. local: answer from the nearest member, which may be behind. at: for
    the next page, the `at` of the first one, so that all are of that revision; 0: the present one."""

    group: GroupName
    prefix: Prefix = ""
    after: Prefix = ""
    limit: PageLimit = 1_000
    local: bool = False
    at: Revision = 0


class KeyLine(msgspec.Struct, frozen=True):
    """One key with its value. revision: the revision of the write that set it."""

    key: str
    value: Any
    revision: int


class ScanAnswer(msgspec.Struct, frozen=True):
    """One page of keys with their values, ordered by the bytes of the keys. more: there are further keys; ask again with this
    `at`, `after` the last one. at: the revision at which the keys had these values. age_s: the age of the member's copy, as in
    the answer of `raft.get`. origin: names the count of revisions, as in the answer of `raft.changes`."""

    keys: tuple[KeyLine, ...]
    more: bool
    at: int
    age_s: float = 0.0
    origin: str = ""


# Version 1 refuses unknown fields here, but ignores them in a request. So all that a write can newly say is a field of this.
class Change(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Set, delete, renew or check a key.

    expected: the revision that the key must have; 0: it must not exist; null: any. ttl_s: delete the key so long after this write
    or its last renewal. renew: let the TTL begin again; value and revision stay. check: change nothing, only require `expected`
    or `token`. token: with `check`, the key `elect/GROUP` must record the duty with this fencing token. prefix: with `delete`,
    delete the keys that begin with `key`; see `more` in the answer.
    """

    key: KeyText
    value: Any = None
    delete: bool = False
    expected: Revision | None = None
    ttl_s: TtlSeconds | None = None
    renew: bool = False
    check: bool = False
    token: DutyToken | None = None
    prefix: bool = False


class WriteRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `raft.write`. group: name of the group. changes: applied together, or none of them if a key has
    another revision than expected. id: the id of this write, a new random text; a repeated request with the same one is applied
    once. Empty: the gateway chooses it."""

    group: GroupName
    changes: Annotated[tuple[Change, ...], msgspec.Meta(min_length=1, max_length=1_024)]
    id: WriteId = ""


class PutRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `raft.put`. group: name of the group. key: the key to set. value: any JSON value, or bytes.
    expected: the revision that the key must have; 0: it must not exist; null: any. id: the id of this write, as in `raft.write`.
    ttl_s: delete the key so long after this write or its last renewal; null: never."""

    group: GroupName
    key: KeyText
    value: Any
    expected: Revision | None = None
    id: WriteId = ""
    ttl_s: TtlSeconds | None = None


class DeleteRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `raft.delete`. group: name of the group. key: the key to delete. expected: the revision that
    the key must have; null: any, and the key may be missing. id: the id of this write, as in `raft.write`."""

    group: GroupName
    key: KeyText
    expected: Revision | None = None
    id: WriteId = ""


class WriteAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of a write. revision: the revision of this write. durable: how many voting members are known to have it on disk,
    of how many: `2/3`. deleted: how many keys of a prefix it has deleted. more: keys of the prefix are left, as one write deletes
    5,000 at most; send another."""

    revision: int
    durable: str
    deleted: int | None = None
    more: bool | None = None


class ChangesRequest(msgspec.Struct, frozen=True):
    """A request for the operation `raft.changes`. group: name of the group. after: only changes behind this revision. prefix:
    only changes of keys that begin with it. limit: changes at most. wait_s: how long to wait if there are none yet. local: ask
    the nearest member, which may be behind. origin: the `origin` of the answer that gave `after`; a group that was founded anew
    since then answers `compacted`."""

    group: GroupName
    after: Revision
    prefix: Prefix = ""
    limit: PageLimit = 1_000
    wait_s: WaitSeconds = 0.0
    local: bool = False
    origin: str = ""


class ChangeLine(msgspec.Struct, frozen=True):
    """A key that was set or deleted."""

    key: str
    value: Any
    revision: int
    deleted: bool = False


class ChangesAnswer(msgspec.Struct, frozen=True):
    """The changes of keys, in their order. All changes of one write are in one answer. at: the revision after which to continue,
    also if there are no changes. origin: names the count of revisions, which begins again if the group is destroyed and created;
    empty: the member is of an older version."""

    changes: tuple[ChangeLine, ...]
    at: int
    origin: str = ""


class GroupsRequest(msgspec.Struct, frozen=True):
    """A request for `raft.list`. It has no parameters."""


class GroupLine(msgspec.Struct, frozen=True):
    """One group. leader: node of its leader; empty: it has none at the moment. members: nodes that vote. learners: nodes that
    only have a copy. missing: members that cannot be reached. problems: by node, what keeps its member from working.
    warning: the machine on which its majority depends, and the next step; empty: it depends on no single one."""

    group: str
    leader: str
    members: tuple[str, ...]
    learners: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    problems: dict[str, str] = msgspec.field(default_factory=dict)
    warning: str = ""

    def __hash__(self) -> int:
        return hash(self.group)  # the derived hash would fail on the dict


class GroupsAnswer(msgspec.Struct, frozen=True):
    """The Raft groups, ordered by name."""

    groups: tuple[GroupLine, ...]


class StatusRequest(msgspec.Struct, frozen=True):
    """A request for the operation `raft.status` or `raft.confirm`.

    group: name of the group. Without a node, the member at the client's node answers, else the leader, else any.
    """

    group: GroupName


class MemberLine(msgspec.Struct, frozen=True):
    """One member, as the answering one knows it.

    state: `joining`: it has lost its disk, and gets a copy; `missing`: it cannot be reached. behind: entries of the log that it
    is known to lack; null: only the leader knows. problem: what keeps it from working; empty: nothing.
    """

    node: str
    state: str
    behind: int | None = None
    problem: str = ""


class StatusAnswer(msgspec.Struct, frozen=True):
    """A group, as one member sees it.

    node: the answering member. state: what it is. leader: the node that leads; empty: none is known. term: the term of the
    leadership. at: the last write that it has applied. keys, bytes: what it stores. limit_bytes: the most that it may store.
    hash: a hash of all keys and values; members with equal `at` have the same. problem: what keeps the group from working, such
    as missing members; empty: nothing. problem_kind: the same for programs, such as `no_majority`. warning: its file's `peers`
    are behind, another group has its name, or the majority depends on one machine. identity: the identity of the group's
    founding. voters: the members by its log. configured: the `peers` of its file. heartbeat_s, election_s: the settings, as in
    its file. file_bytes: size of its database. sync_ms: the longest of its last writes to disk.
    """

    group: str
    node: str
    state: State
    leader: str
    term: int
    at: int
    keys: int
    bytes: int
    limit_bytes: int
    hash: str
    members: tuple[MemberLine, ...]
    problem: str = ""
    problem_kind: str = ""
    warning: str = ""
    identity: str = ""
    voters: tuple[str, ...] = ()
    configured: tuple[str, ...] = ()
    heartbeat_s: float = 0.0
    election_s: float = 0.0
    file_bytes: int = 0
    sync_ms: float = 0.0


class JoinRequest(msgspec.Struct, frozen=True):
    """Make this node a learner of a group: it gets a copy, but does not vote.

    group: name of the group. dbpath: directory below the node's `data_dir`; empty: `raft/GROUP`. peers: the voting members;
    empty: as other nodes announce them. dry_run: show the result without changing anything.
    """

    group: GroupName
    dbpath: Annotated[str, msgspec.Meta(max_length=1_024)] = ""
    peers: tuple[FunctionName, ...] = ()
    dry_run: bool = False


class LeaveRequest(msgspec.Struct, frozen=True):
    """A request for the operation `raft.leave`. group: name of a group of which this node is a learner. The copy stays on disk,
    so that it can join again quickly. dry_run: show the result without changing anything."""

    group: GroupName
    dry_run: bool = False


class BackupRequest(msgspec.Struct, frozen=True):
    """A request for the operation `raft.backup`. group: name of the group. copy: the number of the copy, from the first answer;
    0: make a new one. position: the position of the part, from the last answer; 0: the first part."""

    group: GroupName
    copy: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0
    position: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0


class BackupAnswer(msgspec.Struct, frozen=True):
    """One part of a copy of a group. copy: the number of the copy. It is kept for a minute after the last request. at: the last
    write that it has. part: bytes that `majula raft restore` reads. position: the position of the next part. more: there is
    one."""

    copy: int
    at: int
    part: bytes
    position: int
    more: bool


_MEMBER = roles.RAFT_GROUPS + "{group}"

LIST = Operation(
    name="raft.list",
    summary="List the Raft groups of all reachable nodes, with their members and leaders.",
    request=GroupsRequest,
    answer=GroupsAnswer,
    method="GET",
    sdk="raft_groups",
)

STATUS = Operation(
    name="raft.status",
    summary="Show the state of a Raft group, as its leader or another member sees it.",
    request=StatusRequest,
    example='{"group": "demo"}',
    answer=StatusAnswer,
    scope="raft",
    scope_field="group",
    path="/raft/{group}",
    method="GET",
    errors=(NotFound, Unavailable),
    cli="raft status",
    role=_MEMBER,
)

GET = Operation(
    name="raft.get",
    summary="Get the value of a key.",
    request=GetRequest,
    example='{"group": "demo", "key": "colour"}',
    answer=GetAnswer,
    scope="raft",
    scope_field="group",
    go_path="/raft/get",
    path="/raft/{group}/keys/{key}",
    method="GET",
    websocket="GET_FROM_GROUP",
    errors=(NotFound, Unavailable),
    cli="raft get",
    role=_MEMBER,
)

SCAN = Operation(
    name="raft.scan",
    summary="List keys with their values.",
    request=ScanRequest,
    example='{"group": "demo"}',
    answer=ScanAnswer,
    scope="raft",
    scope_field="group",
    path="/raft/{group}/keys",
    method="GET",
    errors=(NotFound, Compacted, Unavailable),
    cli="raft scan",
    role=_MEMBER,
)

WRITE = Operation(
    name="raft.write",
    summary="Set, delete and renew several keys at once, if all conditions hold.",
    request=WriteRequest,
    example='{"group": "demo", "changes": [{"key": "size", "value": 3}, {"key": "shape", "value": "round"}]}',
    answer=WriteAnswer,
    scope="raft",
    scope_field="group",
    path="/raft/{group}/writes",
    errors=(NotFound, Conflict, LimitReached, TooLarge, DiskFull, Unavailable),
    role=_MEMBER,
)

PUT = Operation(
    name="raft.put",
    summary="Set the value of a key. The answer comes after a majority of the members has it on disk.",
    request=PutRequest,
    example='{"group": "demo", "key": "colour", "value": "blue"}',
    answer=WriteAnswer,
    scope="raft",
    scope_field="group",
    go_path="/raft/put",
    path="/raft/{group}/keys/{key}",
    method="PUT",
    websocket="PUT_IN_GROUP",
    errors=(NotFound, Conflict, LimitReached, TooLarge, DiskFull, Unavailable),
    cli="raft put",
    role=_MEMBER,
)

DELETE = Operation(
    name="raft.delete",
    summary="Delete a key.",
    request=DeleteRequest,
    example='{"group": "demo", "key": "colour"}',
    answer=WriteAnswer,
    scope="raft",
    scope_field="group",
    go_path="/raft/delete",
    path="/raft/{group}/keys/{key}",
    method="DELETE",
    websocket="DELETE_FROM_GROUP",
    errors=(NotFound, Conflict, DiskFull, Unavailable),
    cli="raft delete",
    role=_MEMBER,
)

CHANGES = Operation(
    name="raft.changes",
    summary="List the changes of keys after a revision, and wait for new ones.",
    request=ChangesRequest,
    example='{"group": "demo", "after": 0}',
    answer=ChangesAnswer,
    scope="raft",
    scope_field="group",
    path="/raft/{group}/changes",
    method="GET",
    errors=(NotFound, Compacted, Unavailable),
    role=_MEMBER,
)

JOIN = Operation(
    name="raft.join",
    summary="Make a node a learner of a Raft group, as a change of the configuration.",
    request=JoinRequest,
    example='{"group": "demo", "peers": ["b"]}',
    answer=ConfigChangeAnswer,
    idempotent=True,
    go_path="/join_raft_learner",
    path="/raft/{group}/learner",
    method="PUT",
    websocket="JOIN_RAFT_LEARNER",
    errors=(NotFound, Conflict, ConfigError, DiskFull),
    scope="admin",
    cli="raft join",
    role=roles.CONFIG,
    members_field="peers",
)

LEAVE = Operation(
    name="raft.leave",
    summary="Remove a node as a learner of a Raft group, as a change of the configuration.",
    request=LeaveRequest,
    example='{"group": "demo"}',
    answer=ConfigChangeAnswer,
    go_path="/leave_raft_learner",
    path="/raft/{group}/learner",
    method="DELETE",
    websocket="LEAVE_RAFT_LEARNER",
    errors=(NotFound, Conflict, ConfigError, DiskFull),
    scope="admin",
    cli="raft leave",
    role=roles.CONFIG,
)

BACKUP = Operation(
    name="raft.backup",
    summary="Read a copy of a whole Raft group in parts, as it was at one moment.",
    request=BackupRequest,
    example='{"group": "demo"}',
    answer=BackupAnswer,
    scope="raft",
    scope_field="group",
    path="/raft/{group}/backup",
    method="GET",
    errors=(NotFound, Unavailable),
    role=_MEMBER,
)

CONFIRM = Operation(
    name="raft.confirm",
    summary="Let a Raft group of `majula restore` serve, although nodes that may have a successor were not seen.",
    request=StatusRequest,
    example='{"group": "demo"}',
    answer=StatusAnswer,
    also_scopes=(("raft", "group"),),
    path="/raft/{group}/confirmation",
    method="PUT",
    errors=(NotFound, Conflict, Unavailable),
    role=_MEMBER,
    audit_fields=("group",),
)

OPERATIONS = (
    LIST,
    STATUS,
    GET,
    SCAN,
    WRITE,
    PUT,
    DELETE,
    CHANGES,
    JOIN,
    LEAVE,
    BACKUP,
    CONFIGURE,
    DESTROY,
    ADD_MEMBER,
    REMOVE_MEMBER,
    LEAD,
    CONFIRM,
)

WRITES = frozenset(operation.name for operation in (WRITE, PUT, DELETE))
"""The operations that change keys. Their errors state an outcome: see `majula.wire.outcomes`."""
