"""`/majula/frp` of the Go API: open a port that reaches a service behind another node."""

from __future__ import annotations

import logging
from typing import Any

import msgspec
from aiohttp import web

from majula.api.http.parameters import as_text
from majula.api.http.request_session import attached, label_of, permit
from majula.api.http.responses import json_answer
from majula.api.packages.frp import service_of
from majula.errors import InvalidRequest
from majula.gateway.transport import GatewayContext
from majula.tunnel.operations import OPEN, TunnelOpenAnswer, TunnelOpenRequest
from majula.wire.headers import JSON, Request

log = logging.getLogger("majula.http")


async def frp(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/frp`: open a tunnel. The port stays open after this request, even if the service cannot be reached."""
    local_addr, remote_node, remote_addr = (as_text(parameters, name) for name in ("local_addr", "remote_node", "remote_addr"))
    if not (local_addr and remote_node and remote_addr):
        raise InvalidRequest("local_addr, remote_node and remote_addr cannot be empty")
    node, target, warning = service_of(remote_node, remote_addr)
    request = TunnelOpenRequest(node, target, local_addr, for_s=None, check=True)
    permit(http, OPEN, request)
    if warning:
        log.warning("request.corrected", extra={"reason": warning})
    with attached(context, http, label_of(http)) as asker:
        _, body = await asker.ask(Request(0, OPEN.name, JSON), msgspec.json.encode(request))
    opened = msgspec.json.decode(body, type=TunnelOpenAnswer)
    warnings = "; ".join(filter(None, (warning, opened.warning)))
    message = warnings or f"{opened.listen} reaches {request.target} behind node {request.to} while that service runs"
    answer = {"status": "ok", "message": message, "local_addr": opened.listen}
    return json_answer(answer | {"remote_node": request.to, "remote_addr": request.target})
