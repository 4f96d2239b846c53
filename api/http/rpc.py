"""Calls over HTTP."""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web

from majula.api.http.calls import STARTED_CALLS, fault_error
from majula.api.http.events import wants_events
from majula.api.http.parameters import GIVEN, as_text
from majula.api.http.request_session import RequestSession, attached, label_of, permit
from majula.api.http.responses import json_answer
from majula.api.http.streams import stream_result
from majula.api.packages.results import result_json
from majula.api.streams import MAX_STREAM_S
from majula.errors import InvalidRequest
from majula.gateway.transport import GatewayContext
from majula.rpc.operations import CALL, CallRequest, ServicesAnswer, ServicesRequest
from majula.wire import jsontext
from majula.wire.headers import JSON, MSGPACK, Call, Fault, Request, Result, check_name
from majula.wire.values import refusal_detail, refusal_json

_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder().decode
_decode_services = msgspec.msgpack.Decoder(ServicesAnswer).decode
_NAMING = frozenset({"fun", "target_node", "provider", "args"})


async def call(context: GatewayContext, http: web.Request, request: CallRequest) -> web.StreamResponse:
    """Serve `POST /majula/v1/calls`: the result, or an error with the status of its code; with `wait: false` its name at once.
    With `Accept: text/event-stream` the items of a streamed result."""
    check_name(request.function, may_be_empty=True)
    head = Call(
        0, request.function, JSON, request.timeout_ms, request.provider, request.node, request.idempotent, "", request.headers
    )
    arguments = {} if request.arguments is None else request.arguments
    if request.wait and wants_events(http):
        timeout_s = request.timeout_ms / 1e3 if http[GIVEN].has("timeout_ms") else MAX_STREAM_S
        return await stream_result(context, http, head, _encode(arguments), timeout_s=timeout_s)
    if not request.wait:
        started = http.app[STARTED_CALLS].start(http, head, _encode(arguments))
        return json_answer(started.line, 202, location=f"/majula/v1/calls/{started.name}")
    with attached(context, http) as asker:
        fault, result = await call_function(asker, head, _encode(arguments))
    if fault is not None:
        raise fault_error(fault, JSON, result)
    return json_answer({"result": msgspec.Raw(result)})


async def services(context: GatewayContext, http: web.Request, request: ServicesRequest) -> web.StreamResponse:
    """Serve `GET /majula/v1/services`."""
    with attached(context, http) as asker:
        return json_answer(await _services(asker, request))


async def rpc(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/rpc`: 200 after any call; `success` is the outcome."""
    function = check_name(as_text(parameters, "fun"), may_be_empty=True)
    node = check_name(as_text(parameters, "target_node"), what="node", may_be_empty=True)
    provider = check_name(as_text(parameters, "provider"), what="provider", may_be_empty=True)
    permit(http, CALL, CallRequest(function))
    arguments = _arguments(parameters, nesting=context.settings.limits.nesting)
    with attached(context, http, label_of(http)) as asker:
        fault, result = await call_function(asker, Call(0, function, JSON, 10_000, provider, node), _encode(arguments))
        answer: dict[str, Any] = {"fun": function, "args": arguments, "client": asker.client_id}
    answer |= {"provider": provider, "target_node": node}
    if fault is not None:
        message = fault.message or fault.code
        answer |= refusal_detail(fault, JSON, result)
        return json_answer(answer | {"result": {"error": message}, "success": False, "error": message, "code": fault.code})
    try:
        value = _decode(result)
    except msgspec.DecodeError:
        value = msgspec.Raw(result)  # JSON with numbers that are too large for Python; the caller may read them
    # The provider `raft` fails by a fault. Its `error` text describes a missing key, which is a successful read.
    error = value.get("error") if isinstance(value, dict) and provider != "raft" else None
    answer |= {"result": value, "success": not isinstance(error, str)}
    if isinstance(error, str):
        answer["error"] = error
    return json_answer(answer)


async def list_rpc(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/list_rpc`."""
    node = check_name(as_text(parameters, "target_node"), what="node", may_be_empty=True)
    provider = check_name(as_text(parameters, "provider"), what="provider", may_be_empty=True)
    with attached(context, http, label_of(http)) as asker:
        found = (await _services(asker, ServicesRequest(provider=provider, node=node))).services
    rpcs = [{"name": one.name, "note": one.note, "parameters": one.parameters, "results": one.results} for one in found]
    return json_answer({"target_node": node, "provider": provider, "rpcs": rpcs})


async def call_function(asker: RequestSession, head: Call, arguments: bytes) -> tuple[Fault | None, bytes]:
    """Make a call. Return its fault, if it failed, and the JSON text of its result or of the data of its refusal."""
    header, body = await asker.ask(head, arguments)
    assert isinstance(header, Result), "the gateway answers a call by RESULT"
    if header.fault is not None:
        return header.fault, refusal_json(header.fault, header.encoding, body)
    return None, result_json(head.function, header.encoding, body) or b"null"


async def _services(asker: RequestSession, request: ServicesRequest) -> ServicesAnswer:
    # The other node answers, as only it lists its functions of `init`.
    _, body = await asker.ask(Request(0, "rpc.services", MSGPACK, request.node), msgspec.msgpack.encode(request))
    return _decode_services(body)


def _arguments(parameters: dict[str, Any], *, nesting: int) -> dict[str, Any]:
    """The arguments of a call: `args`, as an object or its JSON text.

    Without it: all parameters that do not belong to the call itself.
    """
    if "args" not in parameters:
        return {name: value for name, value in parameters.items() if name not in _NAMING}
    value = parameters["args"]
    if isinstance(value, str):
        value = jsontext.decode(value.encode("utf-8", "surrogatepass"), nesting=nesting) if value.strip() else {}
    if not isinstance(value, dict):
        raise InvalidRequest("args is a JSON object, or the text of one")
    return value
