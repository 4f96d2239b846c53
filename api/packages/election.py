"""Election groups in the Go API, as requests. The candidate is the node itself.

{"method": "JOIN_ELECTION", "args": {"group": "jobs", "base_overtime_t": 3000}}
{"method": "GET_ELECTION_STATUS", "args": {"group": "jobs"}, "invokeid": 7}
{"method": "ELECTION_STATUS_RESULT", "invokeid": 7, "result": {"id": "a", "group": "jobs", "state": 2, "is_duty": true, ...}}
"""

from __future__ import annotations

from typing import Any

import msgspec

from majula.api.packages.package import Package, check_args
from majula.election import operations as election
from majula.errors import InvalidRequest, LimitReached, MajulaError
from majula.operations import Operation
from majula.wire.frames import encode_frame
from majula.wire.headers import JSON, Request

STATUS = election.STATUS.websocket

_OPERATIONS = {operation.websocket: operation for operation in election.OPERATIONS if operation.websocket}
_STATES = {"busy": 0, "standby": 1, "on_duty": 2}
_MAX_LINES = 1_024  # the most that one answer lists

_encode = msgspec.json.Encoder().encode


class Arguments(msgspec.Struct, frozen=True):
    """The args of a package, or the parameters of a path."""

    group: str = ""
    base_overtime_t: election.Overtime = election.OVERTIME_MS
    backed_by: str = ""


class _Numbered(msgspec.Struct):
    invokeid: int | None = None


def request_of(operation: Operation, arguments: Arguments) -> tuple[Operation, msgspec.Struct]:
    """What to ask the node. The status without a group is taken from the list of all candidates.

    Raises:
        InvalidRequest: the group is missing, or `backed_by` is given.
    """
    if not arguments.group:
        if operation is not election.STATUS:
            raise InvalidRequest("the parameter group is missing", parameter="group")
        return election.LIST, election.ElectionsRequest(limit=_MAX_LINES)
    if operation is election.JOIN:
        if arguments.backed_by:  # ignoring it would leave the caller with a promise that nobody keeps
            raise InvalidRequest("the Go API has plain groups only: use POST /majula/v1/elections/GROUP", parameter="backed_by")
        return operation, election.ElectionJoinRequest(arguments.group, base_overtime_ms=arguments.base_overtime_t)
    return operation, operation.request(arguments.group)


def frame_of(package: Package, number: int) -> bytes:
    """The REQUEST for one of the four packages.

    Raises:
        InvalidRequest: the group is missing, or a field of a change is unknown.
        msgspec.DecodeError: args of wrong types, or out of range.
    """
    arguments = msgspec.json.decode(bytes(package.args) or b"{}", type=Arguments, strict=False)
    if package.method != STATUS:
        check_args(package, Arguments.__struct_fields__)
    operation, request = request_of(_OPERATIONS[package.method], arguments)
    return encode_frame(Request(number, operation.name, JSON), _encode(request))


def invokeid_of(package: Package) -> int | None:
    """The `invokeid` of a package, which stands beside the args or among them. Raises msgspec.DecodeError."""
    if package.invokeid is not None:
        return package.invokeid
    return msgspec.json.decode(bytes(package.args) or b"{}", type=_Numbered).invokeid


def stats_of(answer: bytes, node_id: str) -> dict[str, Any]:
    """The `stats` for the JSON answer to a request for the status: of one group, or of all by their names.

    Raises:
        LimitReached: the list of candidates is incomplete.
    """
    found = msgspec.json.decode(answer)
    if "candidates" not in found:
        return _stats(found, node_id) | {"heartbeat_count": found["heartbeats"], "state_changes": found["state_changes"]}
    lines = found["candidates"]
    if found["of"] > len(lines):
        raise LimitReached(f"the mesh has over {_MAX_LINES:,} candidates; ask for one group", limit="candidates")
    return {line["group"]: _stats(line, node_id) for line in lines if (line["node"], line["candidate"]) == (node_id, "")}


def _stats(candidate: dict[str, Any], node_id: str) -> dict[str, Any]:
    state = candidate["state"]
    token = candidate["token"]
    return {"id": node_id, "group": candidate["group"], "state": _STATES[state], "is_duty": state == "on_duty", "token": token}


def status_result(invokeid: int | None, answer: bytes, node_id: str) -> bytes:
    """ELECTION_STATUS_RESULT for the node's answer."""
    try:
        return _result(invokeid, stats_of(answer, node_id))
    except MajulaError as error:
        return status_refusal(invokeid, error.code, error.message)


def status_refusal(invokeid: int | None, code: str, message: str) -> bytes:
    """A refusal as an ELECTION_STATUS_RESULT, because programs of the Go API wait for that package."""
    return _result(invokeid, {"error": message, "code": code, "is_duty": False})


def _result(invokeid: int | None, result: dict[str, Any]) -> bytes:
    numbered = {} if invokeid is None else {"invokeid": invokeid}
    return _encode({"method": "ELECTION_STATUS_RESULT", **numbered, "result": result})
