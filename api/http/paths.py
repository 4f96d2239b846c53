"""Paths that do not follow from operations: those of the Go API.

The Go API is wider than the operations behind it. Every path takes GET and POST, parameters come by query, form or JSON, and text
is accepted for a number or an object, because programs written for Majula for Go send it. The types below describe this for the
API document.
"""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from majula.api.packages.signaling import ConnectAnswer, ConnectParameters
from majula.api.packages.transfer import CopyAnswer, CopyParameters
from majula.election.operations import OVERTIME_MS
from majula.errors import (
    Conflict,
    DiskFull,
    LimitReached,
    MajulaError,
    NoRoute,
    NoSuchNode,
    NotFound,
    Overloaded,
    Unavailable,
)
from majula.operations import NO_CONTROL, FunctionName, Operation
from majula.raft.operations import KeyText
from majula.tunnel.operations import AddressText

PRINTABLE = f"^{NO_CONTROL}*$"

Text = str | int | float | bool
"""A text parameter. Numbers and truth values are accepted as their text."""

# A larger number is refused as JSON.
_SHORT = {"minimum": -(1 << 63), "maximum": (1 << 64) - 1}

Topic = Annotated[
    Text, msgspec.Meta(extra_json_schema={"minLength": 1, "maxLength": 256, "pattern": f"^{NO_CONTROL}+$", **_SHORT})
]
"""A literal topic. Clients may not publish below `$SYS.` (403)."""

Name = Annotated[Text, msgspec.Meta(extra_json_schema={"maxLength": 128, "pattern": PRINTABLE, **_SHORT})]
"""The name of a client, function or node; empty: the gateway chooses."""

Number = Annotated[
    float | str, msgspec.Meta(extra_json_schema={"minimum": 0, "maximum": 60, "pattern": r"^([1-5]?[0-9](\.[0-9]{1,3})?|60)$"})
]
"""A number, or its text."""


Lifetime = Annotated[
    float | str,
    msgspec.Meta(
        extra_json_schema={
            "exclusiveMinimum": 0,
            "maximum": 3_600,
            "pattern": r"^(0\.[0-9]{0,3}[1-9]|[1-9][0-9]{0,2}(\.[0-9]{1,3})?|[1-2][0-9]{3}|3[0-5][0-9]{2}|3600)$",
        }
    ),
]
"""Seconds, more than 0 and up to an hour, as a number or its text."""

Overtime = Annotated[
    int | str,
    msgspec.Meta(
        extra_json_schema={
            "minimum": 100,
            "maximum": 3_600_000,
            "pattern": r"^([1-9][0-9]{2,5}|[12][0-9]{6}|3[0-5][0-9]{5}|3600000)$",
        }
    ),
]
"""Milliseconds from 100 to an hour, or their text."""


class PubParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/pub`.

    topic: A literal topic.
    msg: The message, as text or any JSON. Text that is a JSON object is delivered as that object.
    args: JSON in place of `msg`. If both are missing, the message is taken from `message`, `payload`, `data`, `text` or
        `content`.
    """

    topic: Topic
    msg: Any = ""
    args: Any = None


class PubAnswer(msgspec.Struct, frozen=True):
    """The response of `/majula/pub`. Its `status` is `published`.

    client: The label in the path.
    """

    status: str
    topic: str
    client: str
    message: Any


class SubParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/sub`.

    topic: A literal topic.
    """

    topic: Topic


class RpcParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/rpc`.

    fun: The name of the function. All other parameters are its arguments. Alternatively, `args` may hold the arguments, as an
        object or as its JSON text.
    target_node: The node of the provider. If it is empty, the gateway chooses.
    provider: The client id of the provider. If it is empty, the gateway chooses.
    """

    fun: Name
    target_node: Name
    provider: Name


class RpcAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """The response of `/majula/rpc`.

    success: Whether the call has succeeded. It is false if the call failed, or if `result` is an object with a text `error`. Then
        `error` has the reason.
    """

    fun: str
    args: dict[str, Any]
    client: str
    provider: str
    target_node: str
    result: Any
    success: bool
    error: str = ""
    code: str = ""


class ListRpcParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/list_rpc`.

    target_node: The node whose functions are listed. If it is empty, all nodes match.
    provider: The client whose functions are listed. If it is empty, all clients match.
    """

    target_node: Name
    provider: Name


class RpcLine(msgspec.Struct, frozen=True):
    """One function."""

    name: str
    note: str
    parameters: list[dict[str, Any]]
    results: list[dict[str, Any]]


class ListRpcAnswer(msgspec.Struct, frozen=True):
    """The functions that can be called now."""

    target_node: str
    provider: str
    rpcs: list[RpcLine]


class SendParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/send`.

    target_node: The node of the receiver. If it is empty, this node is meant.
    target_client: The receiver. If it is empty, every client of that node gets the message.
    msg: The message, as text or any JSON. It has the same alternative names as at `/majula/pub`.
    wait_s: The seconds to wait for the outcome.
    ttl_s: The seconds in which the message may be delivered.
    """

    target_node: Name
    target_client: Name
    msg: Any = ""
    wait_s: Number = 2
    ttl_s: Lifetime = 60


class GoSendAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """The response of `/majula/send`.

    state: One of `delivered`, `written`, `expired`, `no_route` and `pending`. For several clients, the fields `delivered` and
        `written` count those that have the message.
    warning: The reason why the message may not have arrived as it was meant.
    """

    status: str
    source_client: str
    target_node: str
    target_client: str
    message: Any
    message_id: str = ""
    state: str | None = None
    delivered: int | None = None
    written: int | None = None
    of: int | None = None
    warning: str = ""


class FrpParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/frp`.

    local_addr: The address at which this node listens.
    remote_node: The node that connects to the service.
    remote_addr: The address of the service, as that node sees it.
    """

    local_addr: AddressText
    remote_node: FunctionName
    remote_addr: AddressText


class FrpAnswer(msgspec.Struct, frozen=True):
    """The response of `/majula/frp`. Its `status` is `ok`. The port stays open until the node stops, or until the tunnel is
    removed.

    message: A text that says whether the service is exposed, and what to do if it is not.
    """

    status: str
    message: str
    local_addr: str
    remote_node: str
    remote_addr: str


class PutParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/raft/put`.

    group: The name of the group.
    key: The key, of 1 to 1,024 bytes.
    value: The value. It is text in a query, and any JSON in a body.
    """

    group: FunctionName
    key: KeyText
    value: Any


class KeyParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/raft/get` and `/majula/raft/delete`.

    group: The name of the group.
    key: The key, of 1 to 1,024 bytes.
    """

    group: FunctionName
    key: KeyText


class GroupAnswer(msgspec.Struct, frozen=True):
    """The response to a get, put or delete in a Raft group. Its `status` is `ok`.

    result: An object with `success` and `message`. For `get` it has `value`, and `success` is false if the key does not exist.
    """

    status: str
    result: dict[str, Any]
    group: str
    key: str


class LearnerParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/join_raft_learner`.

    group: The name of the group.
    dbpath: The directory of the copy, below the node's `data_dir`.
    """

    group: FunctionName
    dbpath: Annotated[str, msgspec.Meta(min_length=1, max_length=1_024)]


class LearnerAnswer(msgspec.Struct, frozen=True):
    """The response of `/majula/join_raft_learner`. Its `status` is `ok`.

    method: This field is `fast_sync` at the path that ends with these words.
    """

    status: str
    group: str
    dbpath: str
    method: str = ""


class LeaveParameters(msgspec.Struct, frozen=True):
    """The parameters for leaving a Raft or election group, or for giving up a duty.

    group: The name of the group.
    """

    group: FunctionName


class LeaveAnswer(msgspec.Struct, frozen=True):
    """The response of `/majula/leave_raft_learner`. Its `status` is `ok`."""

    status: str
    group: str


class ElectJoinParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/elect/join`.

    group: The name of the election group.
    base_overtime_t: The milliseconds after which an unreachable holder is replaced.
    """

    group: FunctionName
    base_overtime_t: Overtime = OVERTIME_MS


class ElectJoinAnswer(msgspec.Struct, frozen=True):
    """The response of `/majula/elect/join`. Its `status` is `ok`. The node is a candidate until it leaves or stops.

    config: An object with `BaseOvertimeT` and `GroupName`.
    """

    status: str
    group: str
    config: dict[str, Any]


class ElectEndAnswer(msgspec.Struct, frozen=True):
    """The response of `/majula/elect/giveup` and `/majula/elect/leave`. Its `status` is `ok`.

    action: The action that was done, `giveup` or `leave`.
    """

    status: str
    group: str
    action: str


class ElectStatusParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/elect/status`.

    group: The name of the election group. By default, the answer has all groups that the node has joined, which needs the scope
        `observe:elections`.
    """

    group: Name = ""


class ElectStatusAnswer(msgspec.Struct, frozen=True):
    """The response of `/majula/elect/status`. Its `status` is `ok`.

    stats: An object with `id`, `group`, `state`, `is_duty`, `token`, `heartbeat_count` and `state_changes`. The state is 0 for
        busy, 1 for standby, and 2 for on duty. An answer for all groups has the first five fields of each group under its name.
    """

    status: str
    group: str
    stats: dict[str, Any]


class ReceiveParameters(msgspec.Struct, frozen=True):
    """This path has no parameters. The path itself names the client."""


class CallResult(msgspec.Struct, frozen=True):
    """The response to a call that has succeeded.

    result: The value that the function returned. A failure has the HTTP status of its code instead.
    call, state, error: Only an answer with the status 202 has this field.
    """

    result: Any
    # A generated method reads all its successes as this type, so it needs the fields of a started call too.
    call: str = ""
    state: str = ""
    error: dict[str, Any] | None = None


ANSWERS: dict[str, type[msgspec.Struct]] = {"rpc.call": CallResult}
"""Responses below `/majula/v1` that differ from the operation's, because the HTTP status replaces a field."""


class GoPath(msgspec.Struct, frozen=True):
    """One path of the Go API. answer: the type of the response; None: an event stream."""

    parameters: type[msgspec.Struct]
    answer: type[msgspec.Struct] | None
    errors: tuple[type[MajulaError], ...] = ()


GO_PATHS: dict[str, GoPath] = {
    "topics.publish": GoPath(PubParameters, PubAnswer),
    "topics.subscribe": GoPath(SubParameters, None),
    "rpc.call": GoPath(RpcParameters, RpcAnswer),
    "rpc.services": GoPath(ListRpcParameters, ListRpcAnswer, (NoSuchNode,)),
    "messages.send": GoPath(SendParameters, GoSendAnswer, (NoSuchNode, Overloaded)),
    "messages.receive": GoPath(ReceiveParameters, None),
    "links.connect": GoPath(ConnectParameters, ConnectAnswer, (NoRoute,)),
    "tunnels.open": GoPath(FrpParameters, FrpAnswer, (Conflict,)),
    "transfers.start": GoPath(CopyParameters, CopyAnswer, (NoSuchNode, LimitReached, DiskFull)),
    "raft.get": GoPath(KeyParameters, GroupAnswer, (NotFound, Unavailable)),
    "raft.put": GoPath(PutParameters, GroupAnswer, (NotFound, LimitReached, Unavailable)),
    "raft.delete": GoPath(KeyParameters, GroupAnswer, (NotFound, Unavailable)),
    "raft.join": GoPath(LearnerParameters, LearnerAnswer, (NotFound, Conflict)),
    "raft.leave": GoPath(LeaveParameters, LeaveAnswer, (NotFound, Conflict)),
    "elections.join": GoPath(ElectJoinParameters, ElectJoinAnswer, (Conflict, LimitReached)),
    "elections.giveup": GoPath(LeaveParameters, ElectEndAnswer, (NotFound,)),
    "elections.leave": GoPath(LeaveParameters, ElectEndAnswer, (NotFound,)),
    "elections.status": GoPath(ElectStatusParameters, ElectStatusAnswer, (NotFound, LimitReached)),
}
"""The paths of the Go API, by the name of their operation."""

GO_ALIASES = {"/join_raft_learner_with_fast_sync": "/join_raft_learner", "/download": "/upload"}
"""Further paths of the Go API, and the path whose operation and handler each one shares."""


def go_paths(operation: Operation) -> list[str]:
    """All paths of the Go API that serve an operation."""
    found = [operation.go_path, *(path for path, same in GO_ALIASES.items() if same == operation.go_path)]
    return [f"/majula{path}{ending}" for path in found for ending in ("", "/{client}")]
