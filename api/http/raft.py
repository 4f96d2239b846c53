"""Raft groups in the Go API: `/majula/raft/put`, `get` and `delete`, and joining and leaving a group as a learner."""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web

from majula.api.http.calls import fault_error
from majula.api.http.parameters import as_text
from majula.api.http.request_session import attached, label_of, permit
from majula.api.http.responses import json_answer
from majula.errors import InvalidRequest
from majula.gateway.transport import GatewayContext
from majula.operations import Operation
from majula.raft import operations as raft
from majula.wire.headers import JSON, Call, Request, Result
from majula.wire.outcomes import UNKNOWN, default_outcome
from majula.wire.values import to_json_or_base64

_encode = msgspec.json.Encoder().encode


async def put(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/raft/put`. A value in the query is text; in a JSON body it can be any JSON."""
    return await _called(context, http, parameters, raft.PUT, {"value": parameters["value"]})


async def get(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/raft/get`. `success` says whether the key exists."""
    return await _called(context, http, parameters, raft.GET, {})


async def delete(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/raft/delete`."""
    return await _called(context, http, parameters, raft.DELETE, {})


async def join(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/join_raft_learner`, with or without `_with_fast_sync`. A copy is always sent first."""
    group = _given(parameters, "group")
    dbpath = _given(parameters, "dbpath")
    await _changed(context, http, raft.JOIN, raft.JoinRequest(group, dbpath))
    more = {"method": "fast_sync"} if "_with_fast_sync" in http.path else {}
    return json_answer({"status": "ok", "group": group, "dbpath": dbpath} | more)


async def leave(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/leave_raft_learner`."""
    group = _given(parameters, "group")
    await _changed(context, http, raft.LEAVE, raft.LeaveRequest(group))
    return json_answer({"status": "ok", "group": group})


async def _called(
    context: GatewayContext, http: web.Request, parameters: dict[str, Any], operation: Operation, more: dict[str, Any]
) -> web.StreamResponse:
    """Call the function of the provider `raft` that does the same."""
    group = _given(parameters, "group")
    key = _given(parameters, "key")
    permit(http, operation, raft.GetRequest(group, key))
    head = Call(0, operation.name.removeprefix("raft."), JSON, provider="raft")
    with attached(context, http, label_of(http)) as asker, default_outcome(UNKNOWN, is_write=operation.name in raft.WRITES):
        header, body = await asker.ask(head, _encode({"group": group, "key": key} | more))
        assert isinstance(header, Result), "the gateway answers a call by RESULT"
        if header.fault is not None:
            raise fault_error(header.fault)
        result = msgspec.Raw(to_json_or_base64(header.encoding, body))
    return json_answer({"status": "ok", "result": result, "group": group, "key": key})


async def _changed(context: GatewayContext, http: web.Request, operation: Operation, request: msgspec.Struct) -> None:
    permit(http, operation, request)
    with attached(context, http, label_of(http)) as asker:
        await asker.ask(Request(0, operation.name, JSON), _encode(request))


def _given(parameters: dict[str, Any], name: str) -> str:
    value = as_text(parameters, name)
    if not value:
        raise InvalidRequest(f"the parameter {name} is missing", parameter=name)
    return value
