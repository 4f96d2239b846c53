"""Election groups in the Go API: `/majula/elect/join`, `giveup`, `leave` and `status`. The candidate is the node itself."""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web

from majula.api.http.parameters import as_text
from majula.api.http.request_session import attached, label_of, permit
from majula.api.http.responses import json_answer
from majula.api.packages.election import Arguments, request_of, stats_of
from majula.election import operations as election
from majula.errors import InvalidRequest
from majula.gateway.transport import GatewayContext
from majula.operations import Operation
from majula.wire.headers import JSON, Request


async def join(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/elect/join`. The node stays a candidate after this request."""
    group = as_text(parameters, "group")
    try:
        arguments = msgspec.convert(parameters | {"group": group}, Arguments, strict=False)
    except msgspec.ValidationError as error:
        raise InvalidRequest(str(error), parameter="base_overtime_t") from None
    await _ask(context, http, election.JOIN, arguments)
    config = {"BaseOvertimeT": arguments.base_overtime_t, "GroupName": group}
    return json_answer({"status": "ok", "group": group, "config": config})


async def give_up(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/elect/giveup`."""
    group = as_text(parameters, "group")
    await _ask(context, http, election.GIVE_UP, Arguments(group))
    return json_answer({"status": "ok", "group": group, "action": "giveup"})


async def leave(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/elect/leave`."""
    group = as_text(parameters, "group")
    await _ask(context, http, election.LEAVE, Arguments(group))
    return json_answer({"status": "ok", "group": group, "action": "leave"})


async def status(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Answer with the status of one group, or of all that the node has joined."""
    group = as_text(parameters, "group") if "group" in parameters else ""
    answer = await _ask(context, http, election.STATUS, Arguments(group))
    return json_answer({"status": "ok", "group": group, "stats": stats_of(answer, context.node_id)})


async def _ask(context: GatewayContext, http: web.Request, operation: Operation, arguments: Arguments) -> bytes:
    operation, request = request_of(operation, arguments)
    permit(http, operation, request)
    with attached(context, http, label_of(http)) as asker:
        _, body = await asker.ask(Request(0, operation.name, JSON), msgspec.json.encode(request))
    return body
