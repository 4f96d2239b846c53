"""Declare the operations on election groups. The actor `election_group` of the candidate's node answers them."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from majula import roles
from majula.errors import Conflict, LimitReached, NotFound
from majula.operations import ClientName, FunctionName, ListLimit, ListOffset, Operation

OVERTIME_MS: Final = 3_000
MAX_GROUPS: Final = 1_000
"""Groups in which one node has candidates."""
MAX_CANDIDATES: Final = 1_000
"""Candidates of one group, at all nodes together."""

Overtime = Annotated[int, msgspec.Meta(ge=100, le=3_600_000)]
TokenText = Annotated[str, msgspec.Meta(max_length=512)]

State = Literal["busy", "standby", "on_duty"]


def duty_key(group: str) -> str:
    """The key of a Raft group that records the duty of an election group with `backed_by`."""
    return f"elect/{group}"


def lock_group(raft_group: str, name: str) -> str:
    """The election group of a lock."""
    return f"{raft_group}.lock.{name}"


def is_lock(group: str, backed_by: str) -> bool:
    """Whether an election group is that of a lock."""
    return bool(backed_by) and group.startswith(lock_group(backed_by, ""))


class ElectionJoinRequest(msgspec.Struct, frozen=True):
    """A request for the operation `elections.join`.

    group: The name of the group. A group exists while it has candidates.
    candidate: A name that no other program of this node uses. By default, the node itself is the candidate, and needs no
        heartbeats.
    base_overtime_ms: The milliseconds of silence after which a candidate is removed. It must be the same for the whole group.
    backed_by: A Raft group that decides who is on duty, so that two duties never overlap. By default, no Raft group is used.
    """

    group: FunctionName
    candidate: ClientName = ""
    base_overtime_ms: Overtime = OVERTIME_MS
    backed_by: ClientName = ""


class ElectionStatusRequest(msgspec.Struct, frozen=True):
    """A request for the operation `elections.status`.

    group: The name of the group.
    candidate: The name under which the candidate has joined.
    token: The token of the last answer. If the candidate has another token now, the answer comes at once.
    wait_s: The seconds to wait for a change. The node waits for a third of `base_overtime_ms` at most.
    """

    group: FunctionName
    candidate: ClientName = ""
    token: TokenText = ""
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 0.0


class HeldDuty(msgspec.Struct, frozen=True):
    """One duty.

    group: The name of its group.
    candidate: The name under which its holder has joined.
    token: Its fencing token.
    """

    group: FunctionName
    candidate: ClientName
    token: TokenText


class HoldRequest(msgspec.Struct, frozen=True):
    """A request for the operation `elections.hold`.

    group: The group of one of the duties.
    duties: The duties of candidates that have joined by this connection.
    wait_s: The seconds to wait for a change of any of them. The node waits for a third of the shortest timeout at most.
    """

    group: FunctionName
    duties: Annotated[tuple[HeldDuty, ...], msgspec.Meta(max_length=MAX_GROUPS)] = ()
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 0.0


class HoldAnswer(msgspec.Struct, frozen=True):
    """The duties in the order of the request.

    valid_s: The seconds that each duty lasts without another heartbeat, counted from when the request was sent. With 0, the
        connection does not have this duty, and `elections.status` says why.
    """

    valid_s: tuple[float, ...]


class ElectionEndRequest(msgspec.Struct, frozen=True):
    """A request for the operation `elections.giveup` or `elections.leave`.

    group: The name of the group.
    candidate: The name under which the candidate has joined.
    token: The token of a duty whose work has stopped. Without it, the next candidate of a group with `backed_by` waits until the
        duty has expired.
    not_begun: Declare that a candidate that leaves has begun no work since it joined. A duty that it has just got then ends at
        once.
    """

    group: FunctionName
    candidate: ClientName = ""
    token: TokenText = ""
    not_begun: bool = False


Counter = Annotated[int, msgspec.Meta(ge=0, lt=10**18)]
Places = Annotated[dict[ClientName, Counter], msgspec.Meta(max_length=MAX_CANDIDATES)]


class Line(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The candidates that wait for a duty.

    firsts: The place of the first candidate of each node.
    served: For each node without a candidate, the place up to which its candidates have left.
    """

    firsts: Places = {}
    served: Places = {}


class PassRequest(msgspec.Struct, frozen=True):
    """A request for the operation `elections.pass`.

    group: The name of the group.
    backed_by: The Raft group that backs it.
    revision: The revision of the key of a duty whose work has stopped.
    line: The waiting candidates. The first one of the node that is asked gets the duty.
    """

    group: FunctionName
    backed_by: ClientName
    revision: Counter
    line: Line


class CandidateAnswer(msgspec.Struct, frozen=True):
    """A candidate, as its node sees it.

    candidate: The name of the candidate, as `NODE/NAME`. It is `NODE` for the node itself.
    state: The state of the candidate. It is `busy` while some nodes do not know of the candidate yet.
    token: The fencing token of its duty. The token of a later duty sorts higher. It is empty if the candidate is not on duty.
    valid_s: The seconds that the duty lasts without another heartbeat, counted from when the request was sent.
    holder: The candidate that is on duty. It is empty if no holder is known.
    heartbeats: The number of its heartbeats since it joined.
    state_changes: The number of changes of its state since it joined.
    problem: The reason why the Raft group of `backed_by` cannot decide at the moment.
    """

    group: str
    candidate: str
    state: State
    token: str
    valid_s: float
    holder: str
    base_overtime_ms: int
    backed_by: str
    heartbeats: int
    state_changes: int
    problem: str = ""


class ElectionsRequest(msgspec.Struct, frozen=True):
    """A request for the operation `elections.list`.

    group: List only the candidates of this group. By default, all groups are listed.
    offset: The number of candidates to skip.
    limit: The maximum number of candidates, up to 1,024. `of` in the answer is the total.
    """

    group: ClientName = ""
    offset: ListOffset = 0
    limit: ListLimit = 1_024


class CandidateLine(msgspec.Struct, frozen=True):
    """One candidate.

    candidate: The name of the candidate at its node. It is empty for the node itself.
    token: The fencing token of its duty.
    """

    group: str
    node: str
    candidate: str
    state: State
    token: str
    base_overtime_ms: int
    backed_by: str


class ElectionsAnswer(msgspec.Struct, frozen=True):
    """The candidates, ordered by group. Those of one group are in the order in which they get duty.

    of: The total number of candidates.
    warnings: One warning for each of these groups in which `mesh.remote_policy` hides candidates of other nodes.
    """

    candidates: tuple[CandidateLine, ...]
    of: int
    warnings: tuple[str, ...] = ()


LIST = Operation(
    name="elections.list",
    summary="List the candidates of election groups at all reachable nodes.",
    request=ElectionsRequest,
    answer=ElectionsAnswer,
    method="GET",
    sdk="elections",
    cli="elect status",
    errors=(NotFound,),
    role=roles.ELECTION_GROUP,
)

JOIN = Operation(
    name="elections.join",
    summary="Become a candidate of an election group.",
    request=ElectionJoinRequest,
    example='{"group": "demo", "candidate": "ada"}',
    answer=CandidateAnswer,
    scope="elect",
    scope_field="group",
    path="/elections/{group}",
    go_path="/elect/join",
    websocket="JOIN_ELECTION",
    cli="elect join",
    errors=(Conflict, LimitReached),
    role=roles.ELECTION_GROUP,
    also_scopes=(("raft", "backed_by"),),
    watches_session=True,
    more_waiting=2 * MAX_GROUPS,  # for each group a heartbeat waits, and beside it the request to leave
    outlasts_request=True,
)

STATUS = Operation(
    name="elections.status",
    summary="Get the state of a candidate, or wait for a change. This is the candidate's heartbeat.",
    request=ElectionStatusRequest,
    example='{"group": "demo", "candidate": "ada"}',
    answer=CandidateAnswer,
    scope="elect",
    scope_field="group",
    path="/elections/{group}",
    method="GET",
    go_path="/elect/status",
    websocket="GET_ELECTION_STATUS",
    errors=(NotFound,),
    role=roles.ELECTION_GROUP,
)

HOLD = Operation(
    name="elections.hold",
    summary="Send one heartbeat for many duties of this connection.",
    request=HoldRequest,
    answer=HoldAnswer,
    scope="elect",
    scope_field="group",  # joining has needed the scopes of the other groups, and a candidate ends with them
    path="",
    method="GET",
    role=roles.ELECTION_GROUP,
)

GIVE_UP = Operation(
    name="elections.giveup",
    summary="End the duty of a candidate. The candidate then stands by behind all others.",
    request=ElectionEndRequest,
    example='{"group": "demo", "candidate": "ada"}',
    answer=CandidateAnswer,
    scope="elect",
    scope_field="group",
    path="/elections/{group}/giveup",
    go_path="/elect/giveup",
    websocket="GIVEUP_ELECTION",
    cli="elect giveup",
    errors=(NotFound,),
    role=roles.ELECTION_GROUP,
    audit_fields=("group", "candidate"),
)

LEAVE = Operation(
    name="elections.leave",
    summary="Remove a candidate from its election group.",
    request=ElectionEndRequest,
    example='{"group": "demo", "candidate": "ada"}',
    answer=None,
    scope="elect",
    scope_field="group",
    path="/elections/{group}",
    method="DELETE",
    go_path="/elect/leave",
    websocket="LEAVE_ELECTION",
    cli="elect leave",
    errors=(NotFound,),
    role=roles.ELECTION_GROUP,
)

PASS = Operation(
    name="elections.pass",
    summary="Pass a duty that a Raft group backs to the next candidate. Nodes request this of each other.",
    request=PassRequest,
    answer=None,
    scope="elect",
    scope_field="group",
    path="",
    errors=(NotFound,),
    role=roles.ELECTION_GROUP,
)

OPERATIONS = (LIST, JOIN, STATUS, HOLD, GIVE_UP, LEAVE, PASS)
