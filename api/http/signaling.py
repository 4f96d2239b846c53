"""`/majula/connect_to_node` of the Go API."""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web

from majula.api.http.parameters import as_text
from majula.api.http.request_session import attached, label_of, permit
from majula.api.http.responses import json_answer
from majula.api.packages.signaling import answer_of
from majula.errors import InvalidRequest
from majula.gateway.transport import GatewayContext
from majula.signaling.operations import CONNECT, ConnectNodeRequest
from majula.wire.headers import JSON, Request


async def connect_to_node(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Link to a node through the signaling server, and answer when the link is up, or has failed."""
    request = ConnectNodeRequest(as_text(parameters, "target_node_id"))
    if not request.target:
        raise InvalidRequest("target_node_id cannot be empty", parameter="target_node_id")
    permit(http, CONNECT, request)
    with attached(context, http, label_of(http)) as asker:
        _, body = await asker.ask(Request(0, CONNECT.name, JSON), msgspec.json.encode(request))
    return json_answer(answer_of(body))
