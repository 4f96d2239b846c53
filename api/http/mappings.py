"""`/majula/map/{action}` of the Go API: start, stop and list mapped paths. `mapped_request` serves them."""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web

from majula.api.http.parameters import as_text
from majula.api.http.request_session import attached, permit
from majula.api.http.responses import json_answer
from majula.api.packages.mappings import split_url
from majula.errors import Conflict, InvalidRequest, NotFound
from majula.gateway.transport import GatewayContext
from majula.operations import Operation
from majula.proxy.operations import MAP, MAPPINGS, UNMAP, MappedPath, MappingAnswer, MappingsAnswer, ProxiesRequest
from majula.wire.headers import JSON, Request

PATH = "/majula/map/{action}"
ACTIONS = {"list": MAPPINGS, "start": MAP, "add": MAP, "stop": UNMAP, "remove": UNMAP}


async def map_action(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/map/{action}`. Programs of the Go API expect a mistake as 400 with a bare JSON string."""
    try:
        return json_answer(await _answer(context, http, parameters))
    except (InvalidRequest, NotFound, Conflict) as error:
        return json_answer(error.message, 400)


async def _answer(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> object:
    operation = ACTIONS.get(http.match_info["action"])
    if operation is None:
        raise InvalidRequest("the action is list, start or stop")
    if operation is MAPPINGS:
        listed = msgspec.json.decode(await _ask(context, http, operation, ProxiesRequest()), type=MappingsAnswer)
        return [_line(entry, http.host) for entry in listed.mappings]
    if not {"url", "remote_node"} <= parameters.keys():
        raise InvalidRequest("the parameter url or remote_node is missing, as in url=http://127.0.0.1:8000/shop&remote_node=NODE")
    url, path = split_url(as_text(parameters, "url"))
    args = {name: as_text(parameters, name) for name in parameters.keys() - {"url", "remote_node"}}
    body = await _ask(context, http, operation, MappedPath(path, as_text(parameters, "remote_node"), url, args))
    if operation is UNMAP:
        return {"ok": True}
    answer = {"ok": True, "local": http.host}
    warning = msgspec.json.decode(body, type=MappingAnswer).warning
    return answer | {"warning": warning} if warning else answer


async def _ask(context: GatewayContext, http: web.Request, operation: Operation, request: msgspec.Struct) -> bytes:
    permit(http, operation, request)
    with attached(context, http) as asker:
        _, body = await asker.ask(Request(0, operation.name, JSON), msgspec.json.encode(request))
    return body


def _line(entry: MappedPath, local: str) -> dict[str, object]:
    scheme, _, address = entry.url.partition("://")
    more = {"args": entry.args} if entry.args else {}
    return {"schema": scheme, "host_addr": address, "local_addr": local, "mapped_addr": entry.path, **more}
