"""`/majula/upload` and `/majula/download` of the Go API."""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web
from msgspec.structs import replace

from majula.api.http.parameters import as_text
from majula.api.http.request_session import attached, label_of, permit
from majula.api.http.responses import json_answer
from majula.api.packages.transfer import AGREEMENT_S, CopyParameters, answer_of
from majula.errors import InvalidRequest, MajulaError
from majula.gateway.transport import GatewayContext
from majula.transfer.operations import START
from majula.wire.headers import JSON, Request
from majula.wire.mistakes import convert


async def copy(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Start an upload or download. The status is 200 once this node has stored it; an early failure is a `warning`."""
    texts = {name: as_text(parameters, name) for name in ("remote_node", "local_path", "remote_path")}
    if "transfer_id" in parameters:
        texts["transfer_id"] = as_text(parameters, "transfer_id")
    patterns = {"exclude": [parameters["exclude"]]} if isinstance(parameters.get("exclude"), str) else {}
    try:
        given = convert(parameters | texts | patterns, CopyParameters, strict=False)
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"a parameter is invalid: {error}") from None
    request = given.request("upload" if http.path.startswith(f"/majula{START.go_path}") else "download")
    permit(http, START, request)
    with attached(context, http, label_of(http)) as asker:
        _, body = await asker.ask(Request(0, START.name, JSON), msgspec.json.encode(request))
        answer = answer_of(body)
        repeated = replace(request, id=answer.transfer_id, wait_s=AGREEMENT_S)  # with its id, a request only waits
        try:
            await asker.ask(Request(0, START.name, JSON), msgspec.json.encode(repeated), wait_s=AGREEMENT_S)
        except MajulaError as error:
            if error.detail.get("id") == answer.transfer_id:  # other errors, such as a rate limit, say nothing of the transfer
                answer = replace(answer, warning=f"the transfer has failed: {error.message}")
    return json_answer(answer)
