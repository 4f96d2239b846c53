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

    group: The name of the group.
    key: The key to read.
    local: Answer from the nearest member, which may be behind.
    """

    group: GroupName
    key: KeyText
    local: bool = False


class GetAnswer(msgspec.Struct, frozen=True):
    """The value of a key, with its revision.

    value: The value. It is null if the key does not exist.
    revision: The revision of the write that set the value. It is 0 if the key does not exist.
    age_s: With `local`, the seconds since the member's copy was last current. Otherwise it is 0.
    at: The revision of the last write that the answering member has applied.
    ttl_s: The TTL with which the key was put. It is null if the key does not expire.
    left_s: The seconds that are left of the TTL, as the answering member estimates them.
    """

    value: Any
    revision: int
    at: int
    age_s: float = 0.0
    ttl_s: float | None = None
    left_s: float | None = None


class ScanRequest(msgspec.Struct, frozen=True):
    """A request for the operation `raft.scan`.

    group: The name of the group.
    prefix: List only keys that begin with this prefix.
    after: List only keys that sort after this one. Use it to get the next page.
    limit: The maximum number of keys.
    local: Answer from the nearest member, which may be behind.
    at: The `at` of the first page, when asking for a further one. All pages are then of one revision. Other past revisions
        cannot be read. By default, the present revision is read.
    """

    group: GroupName
    prefix: Prefix = ""
    after: Prefix = ""
    limit: PageLimit = 1_000
    local: bool = False
    at: Revision = 0


class KeyLine(msgspec.Struct, frozen=True):
    """One key with its value.

    revision: The revision of the write that set the value.
    """

    key: str
    value: Any
    revision: int


class ScanAnswer(msgspec.Struct, frozen=True):
    """One page of keys with their values, ordered by the bytes of the keys.

    more: Whether further keys follow. To get them, ask again with this `at`, and with the last key as `after`.
    at: The revision at which the keys had these values.
    age_s: The age of the member's copy, as in the answer of `raft.get`.
    origin: The name of this numbering of revisions, as in the answer of `raft.changes`.
    """

    keys: tuple[KeyLine, ...]
    more: bool
    at: int
    age_s: float = 0.0
    origin: str = ""


# Version 1 refuses unknown fields here, but ignores them in a request. So all that a write can newly say is a field of this.
class Change(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Set, delete, renew or check a key.

    expected: The revision that the key must have. With 0, the key must not exist. By default, any revision is accepted.
    ttl_s: Delete the key this many seconds after this write, or after its last renewal.
    renew: Restart the TTL of the key. Its value and revision stay.
    check: Change nothing, and only require `expected` or `token`.
    token: A fencing token. With `check`, the key `elect/GROUP` must record the duty that has this token.
    prefix: With `delete`, delete the keys that begin with `key`. See `more` in the answer.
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
    """A request for the operation `raft.write`.

    group: The name of the group.
    changes: The changes, which are applied together. If a key has another revision than expected, no change is applied.
    id: The id of this write, which is a new random text. A request that is repeated with the same id is applied once. By default,
        the gateway chooses the id.
    """

    group: GroupName
    changes: Annotated[tuple[Change, ...], msgspec.Meta(min_length=1, max_length=1_024)]
    id: WriteId = ""


class PutRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `raft.put`.

    group: The name of the group.
    key: The key to set.
    value: Any JSON value, or bytes.
    expected: The revision that the key must have. With 0, the key must not exist. By default, any revision is accepted.
    id: The id of this write, as in `raft.write`.
    ttl_s: Delete the key this many seconds after this write, or after its last renewal. By default, the key never expires.
    """

    group: GroupName
    key: KeyText
    value: Any
    expected: Revision | None = None
    id: WriteId = ""
    ttl_s: TtlSeconds | None = None


class DeleteRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request for the operation `raft.delete`.

    group: The name of the group.
    key: The key to delete.
    expected: The revision that the key must have. By default, any revision is accepted, and the key may be missing.
    id: The id of this write, as in `raft.write`.
    """

    group: GroupName
    key: KeyText
    expected: Revision | None = None
    id: WriteId = ""


class WriteAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of a write.

    revision: The revision of this write.
    durable: The number of voting members that are known to have the write on disk, and the number of all voters, such as `2/3`.
    deleted: The number of keys with the prefix that this write has deleted.
    more: Whether keys with the prefix are left, because one write deletes 5,000 at most. Send another write to delete them.
    """

    revision: int
    durable: str
    deleted: int | None = None
    more: bool | None = None


class ChangesRequest(msgspec.Struct, frozen=True):
    """A request for the operation `raft.changes`.

    group: The name of the group.
    after: List only the changes after this revision.
    prefix: List only the changes of keys that begin with this prefix.
    limit: The maximum number of changes.
    wait_s: The seconds to wait if there are no changes yet.
    local: Ask the nearest member, which may be behind.
    origin: The `origin` of the answer from which `after` was taken. If the group was founded anew since then, it answers
        `compacted`.
    """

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
    """The changes of keys, in their order. All changes of one write are in one answer.

    at: The revision after which to continue, also if there are no changes.
    origin: The name of this numbering of revisions. The numbering begins again if the group is destroyed and created anew. The
        name is empty if the member has an older version.
    """

    changes: tuple[ChangeLine, ...]
    at: int
    origin: str = ""


class GroupsRequest(msgspec.Struct, frozen=True):
    """A request for `raft.list`. It has no parameters."""


class GroupLine(msgspec.Struct, frozen=True):
    """One group.

    leader: The node of its leader. It is empty while the group has no leader.
    members: The nodes that vote.
    learners: The nodes that only have a copy.
    missing: The members that cannot be reached.
    problems: For each node with a problem, the reason why its member does not work.
    warning: A text that names the machine on which the majority depends, and the next step. It is empty if the majority depends
        on no single machine.
    """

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

    group: The name of the group. If the request names no node, the member at the client's node answers. Without such a member the
        leader answers, or else any member.
    """

    group: GroupName


class MemberLine(msgspec.Struct, frozen=True):
    """One member, as the answering member knows it.

    state: The state of the member. It is `joining` if the member has lost its disk and gets a copy, and `missing` if it cannot be
        reached.
    behind: The number of log entries that the member is known to lack. Only the leader knows it, so other members answer null.
    problem: The reason why the member does not work. It is empty if the member works.
    """

    node: str
    state: str
    behind: int | None = None
    problem: str = ""


class StatusAnswer(msgspec.Struct, frozen=True):
    """A group, as one member sees it.

    node: The node of the answering member.
    state: The state of that member.
    leader: The node that leads. It is empty if no leader is known.
    term: The term of the leadership.
    at: The revision of the last write that the member has applied.
    keys: The number of keys that the member stores.
    bytes: The size of its keys and values.
    limit_bytes: The limit of that size.
    hash: A hash of all keys and values. Members with the same `at` have the same hash.
    problem: The reason why the group does not work, such as missing members. It is empty if the group works.
    problem_kind: A code of that problem for programs, such as `no_majority`.
    warning: A warning that the `peers` in the member's file are out of date, that another group has the same name, or that the
        majority depends on one machine.
    identity: The identity that the group got when it was founded.
    voters: The voting members, as the member's log lists them.
    configured: The `peers` in the member's file.
    heartbeat_s: The time between heartbeats, as the member's file sets it.
    election_s: The election timeout, as the member's file sets it.
    file_bytes: The size of the member's database.
    sync_ms: The duration of the slowest of its recent writes to disk.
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
    """Make this node a learner of a group. A learner gets a copy, but does not vote.

    group: The name of the group.
    dbpath: The directory of the copy, below the node's `data_dir`. By default, `raft/GROUP`.
    peers: The voting members. By default, those that other nodes announce.
    dry_run: Show the result, and change nothing.
    """

    group: GroupName
    dbpath: Annotated[str, msgspec.Meta(max_length=1_024)] = ""
    peers: tuple[FunctionName, ...] = ()
    dry_run: bool = False


class LeaveRequest(msgspec.Struct, frozen=True):
    """A request for the operation `raft.leave`.

    group: The name of a group of which this node is a learner. The copy stays on disk, so that the node can join again quickly.
    dry_run: Show the result, and change nothing.
    """

    group: GroupName
    dry_run: bool = False


class BackupRequest(msgspec.Struct, frozen=True):
    """A request for the operation `raft.backup`.

    group: The name of the group.
    copy: The number of the copy, from the first answer. By default, the member makes a new copy.
    position: The position of the part, from the last answer. By default, the first part is read.
    """

    group: GroupName
    copy: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0
    position: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0


class BackupAnswer(msgspec.Struct, frozen=True):
    """One part of a copy of a group.

    copy: The number of the copy. The copy is kept for a minute after the last request.
    at: The revision of the last write that the copy has.
    part: The bytes of this part, in the form that `majula raft restore` reads.
    position: The position of the next part.
    more: Whether another part follows.
    """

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
    summary="Let a Raft group serve after `majula restore`, without waiting for the nodes that may have a successor.",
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
