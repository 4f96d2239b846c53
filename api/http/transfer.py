"""`/majula/upload` and `/majula/download` of the Go API."""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web

from majula.api.http.parameters import as_text
from majula.api.http.request_session import attached, label_of, permit
from majula.api.http.responses import json_answer
from majula.api.packages.transfer import CopyParameters, answer_of
from majula.errors import InvalidRequest
from majula.gateway.transport import GatewayContext
from majula.transfer.operations import START
from majula.wire.headers import JSON, Request


async def copy(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Start an upload or download, and answer when this node has stored the transfer."""
    texts = {name: as_text(parameters, name) for name in ("remote_node", "local_path", "remote_path")}
    if "transfer_id" in parameters:
        texts["transfer_id"] = as_text(parameters, "transfer_id")
    patterns = {"exclude": [parameters["exclude"]]} if isinstance(parameters.get("exclude"), str) else {}
    try:
        given = msgspec.convert(parameters | texts | patterns, CopyParameters, strict=False)
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"a parameter is invalid: {error}") from None
    request = given.request("upload" if http.path.startswith(f"/majula{START.go_path}") else "download")
    permit(http, START, request)
    with attached(context, http, label_of(http)) as asker:
        _, body = await asker.ask(Request(0, START.name, JSON), msgspec.json.encode(request))
    return json_answer(answer_of(body))
