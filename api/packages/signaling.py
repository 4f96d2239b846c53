"""CONNECT_TO_NODE of the Go API, as a request.

{"method": "CONNECT_TO_NODE", "args": {"target_node_id": "b"}, "invokeid": 7}
{"method": "CONNECT_TO_NODE_RESPONSE", "invokeid": 7, "result": {"success": true, "status": "connecting", ...}}
"""

from __future__ import annotations

import msgspec

from majula.api.packages.package import Package, check_args
from majula.operations import FunctionName
from majula.routing.operations import LinkLine
from majula.signaling.operations import CONNECT, ConnectNodeRequest
from majula.wire.frames import encode_frame
from majula.wire.headers import JSON, Fault, Request

METHOD = CONNECT.websocket


class ConnectParameters(msgspec.Struct, frozen=True):
    """The parameters of `/majula/connect_to_node`.

    target_node_id: A node that uses the same signaling server.
    """

    target_node_id: FunctionName


class ConnectAnswer(msgspec.Struct, frozen=True):
    """The response of `/majula/connect_to_node`. Its `status` is `connecting`, as programs of the Go API expect. The link is up
    already.
    """

    status: str
    target_node: str
    message: str


def frame_of(package: Package, number: int) -> bytes:
    """The REQUEST for a CONNECT_TO_NODE package. Invalid args raise InvalidRequest or msgspec.DecodeError."""
    check_args(package, ConnectParameters.__struct_fields__)
    target = msgspec.json.decode(bytes(package.args) or b"{}", type=ConnectParameters).target_node_id
    return encode_frame(Request(number, CONNECT.name, JSON), msgspec.json.encode(ConnectNodeRequest(target)))


def answer_of(body: bytes) -> ConnectAnswer:
    """Translate the node's JSON answer into the response of the Go API."""
    line = msgspec.json.decode(body, type=LinkLine)
    return ConnectAnswer("connecting", line.peer, f"linked to {line.peer}, {line.way}")


def response(invokeid: int | None, outcome: bytes | Fault) -> bytes:
    """The CONNECT_TO_NODE_RESPONSE, also for a refusal, because programs of the Go API wait for it."""
    if isinstance(outcome, Fault):
        result = {"success": False, "error": outcome.message, "code": outcome.code}
    else:
        result = {"success": True, **msgspec.structs.asdict(answer_of(outcome))}
    numbered = {} if invokeid is None else {"invokeid": invokeid}
    return msgspec.json.encode({"method": f"{METHOD}_RESPONSE", **numbered, "result": result})
