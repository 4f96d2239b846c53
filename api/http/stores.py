"""Jobs over HTTP: the routes below `/majula/v1/stores/NAME`.

Each route calls a function of the store. So it reaches a store at any node, and needs the same rights as that call.
"""

from __future__ import annotations

import msgspec
from aiohttp import web

from majula.api.http.calls import fault_error
from majula.api.http.request_session import ANSWER_S, attached
from majula.api.http.responses import JsonAnswer, json_answer
from majula.api.http.rpc import call_function
from majula.errors import NoProvider
from majula.gateway.transport import GatewayContext
from majula.store import operations as declared
from majula.wire.headers import JSON, Call
from majula.wire.values import encode_value


async def append(context: GatewayContext, http: web.Request, request: declared.StoreAppendRequest) -> JsonAnswer:
    """Serve `POST /majula/v1/stores/{name}/append`."""
    arguments = declared.AppendRequest([_without_unused_delay(message) for message in request.messages])
    return json_answer(await _call(context, http, request, "append", arguments))


async def fetch(context: GatewayContext, http: web.Request, request: declared.StoreFetchRequest) -> web.StreamResponse:
    """Serve `POST /majula/v1/stores/{name}/fetch`."""
    arguments = declared.FetchRequest(request.consumer, request.limit, request.wait_s, request.start, request.worker)
    headers = {declared.ADDRESS_HEADER: http.remote} if http.remote else None  # each request has another client id
    return json_answer(await _call(context, http, request, "fetch", arguments, wait_s=request.wait_s, headers=headers))


async def settle(context: GatewayContext, http: web.Request, request: declared.StoreSettleRequest) -> web.StreamResponse:
    """Serve `POST /majula/v1/stores/{name}/settle`."""
    error = request.error[: declared.ERROR_CHARACTERS]
    arguments = declared.SettleRequest(request.consumer, request.receipts, request.how, request.delay_s, error, request.worker)
    await _call(context, http, request, "settle", arguments)
    return web.Response(status=204)


async def peek(context: GatewayContext, http: web.Request, request: declared.StorePeekRequest) -> web.StreamResponse:
    """Serve `GET /majula/v1/stores/{name}/peek`."""
    arguments = declared.FetchRequest(limit=request.limit, start=request.start, peek=True, only=request.only)
    return json_answer(await _call(context, http, request, "fetch", arguments))


def _without_unused_delay(message: declared.NewMessage) -> declared.NewMessage:
    """Generated clients send `delay_s: 0`. msgspec would pass it on, and a store of version 0.2.0 refuses the field."""
    fields = msgspec.structs.asdict(message)
    if not message.delay_s:
        del fields["delay_s"]
    return declared.NewMessage(**fields)


async def _call(
    context: GatewayContext,
    http: web.Request,
    store: declared.StoreRequest,
    verb: declared.Verb,
    arguments: msgspec.Struct,
    *,
    wait_s: float = 0.0,
    headers: dict[str, str] | None = None,
) -> msgspec.Raw:
    """Call a function of the store, and return its result as JSON. Raises the error of a failed call."""
    encoding, body = encode_value(arguments)  # As JSON, the bytes of the largest message would exceed the limit of a call.
    timeout_ms = round((ANSWER_S + wait_s) * 1000)
    head = Call(0, declared.function_of(store.name, verb), encoding, timeout_ms, node=store.node, headers=headers)
    with attached(context, http) as asker:
        fault, result = await call_function(asker, head, body)
    if fault is None:
        return msgspec.Raw(result)
    if fault.code == NoProvider.code:
        advice = "GET /majula/v1/stores shows the stores of a node, also of another one with the parameter `node`"
        raise NoProvider(f"{fault.message}; {advice}", store=store.name)
    raise fault_error(fault, JSON, result)
