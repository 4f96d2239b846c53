"""All HTTP paths, derived from the declarations of the operations.

An operation below `/majula/v1` has a handler of its own if HTTP adds something to it. All others are sent to the gateway by name
(`_requested`).
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from typing import Any

import msgspec
from aiohttp import web

from majula.api.http import (
    calls,
    election,
    follow,
    mappings,
    messages,
    openapi,
    paths,
    raft,
    rpc,
    sessions,
    signaling,
    stores,
    transfer,
    webhooks,
)
from majula.api.http.frp import frp
from majula.api.http.go_parameters import check_parameters
from majula.api.http.pages import DOCUMENTATION_PATH, ENTRANCES, HTML_PATHS, PAGE_FILES, POLICY
from majula.api.http.parameters import (
    GIVEN,
    path_texts,
    read_parameters,
    read_parts,
    typed_request,
    without_node,
)
from majula.api.http.recipes import RECIPES, add_recipe
from majula.api.http.request_session import WARNING, attached, identity_of, permit
from majula.api.http.responses import JSON_TYPE, JsonAnswer, add_warning, json_answer
from majula.api.http.rules import asks_for_raw
from majula.api.http.text_page import text_page
from majula.errors import InvalidRequest, MajulaError, NotFound, UnsupportedMedia
from majula.gateway.raft.requests import FUNCTIONS as RAFT_FUNCTIONS
from majula.gateway.transport import GatewayContext
from majula.identity.operations import JOIN, RENEW
from majula.operations import Operation, all_operations
from majula.raft.operations import WRITES
from majula.rpc.operations import CALL
from majula.telemetry.operations import METRICS, MetricsAnswer
from majula.tunnel import operations as tunnel
from majula.wire.headers import JSON, Reply
from majula.wire.headers import Request as WireRequest
from majula.wire.options import without_defaults
from majula.wire.outcomes import NOT_APPLIED, UNKNOWN, default_outcome

BASE = "/majula"
OUTER = "/majula/v1"
HEALTH = f"{BASE}/health"
READY = f"{BASE}/ready"
PROBE_PATHS = frozenset({HEALTH, READY})
"""Paths for load balancers. Their short answers need neither a token nor a listed host name."""
CERTIFYING = (f"{OUTER}{JOIN.path}", f"{OUTER}{RENEW.path}")
"""Where a node, which has an invite or a registered key and no token, requests its certificate."""

_NODE: web.RequestKey[str] = web.RequestKey("node", str)
"""The answering node, for operations without a parameter `node` of their own; empty: this one."""

GoHandler = Callable[[GatewayContext, web.Request, dict[str, Any]], Awaitable[web.StreamResponse]]
RestHandler = Callable[[GatewayContext, web.Request, Any], Awaitable[web.StreamResponse]]
"""A handler of the REST API. The third argument is the operation's typed request."""
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

GO_HANDLERS: Mapping[str, GoHandler] = {
    "topics.publish": messages.pub,
    "topics.subscribe": messages.sub,
    "rpc.call": rpc.rpc,
    "rpc.services": rpc.list_rpc,
    "messages.send": messages.send_inner,
    "messages.receive": messages.receive_inner,
    "links.connect": signaling.connect_to_node,
    "tunnels.open": frp,
    "transfers.start": transfer.copy,
    "raft.get": raft.get,
    "raft.put": raft.put,
    "raft.delete": raft.delete,
    "raft.join": raft.join,
    "raft.leave": raft.leave,
    "elections.join": election.join,
    "elections.giveup": election.give_up,
    "elections.leave": election.leave,
    "elections.status": election.status,
}
"""The handlers of the Go API, by operation name."""

REST_HANDLERS: Mapping[str, RestHandler] = {
    "topics.publish": messages.publish,
    "topics.subscribe": messages.subscribe,
    "rpc.call": rpc.call,
    "rpc.services": rpc.services,
    "sessions.open": sessions.open_session,
    "sessions.close": sessions.close_session,
    "sessions.events": sessions.events,
    "sessions.packages": sessions.take_packages,
    "calls.fetch": calls.fetch,
    "calls.cancel": calls.cancel,
    "messages.send": messages.send,
    "messages.broadcast": messages.broadcast,
    "messages.receive": messages.receive,
    "stores.append": stores.append,
    "stores.fetch": stores.fetch,
    "stores.settle": stores.settle,
    "stores.peek": stores.peek,
    "stores.follow": follow.follow,
    "stores.history": follow.history,
}
"""The handlers below `/majula/v1`, by operation name."""

# The Go API reaches the keys of a Raft group by calls to the provider `raft`. A client id may follow each path.
_GO_CALL_PATHS = frozenset(BASE + operation.go_path for operation in (CALL, *RAFT_FUNCTIONS.values()))

DOCUMENT_PATH = f"{BASE}/openapi.json"
METRICS_PATH = "/metrics"
# Of Prometheus's text format. Its parsers accept no other name for it.
_METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"

SHORT_PATHS: Mapping[str, str] = {f"{BASE}/info": "node.info"}
"""Paths outside `/majula/v1` that serve an operation. They take no parameters."""

PAGES = frozenset({*PROBE_PATHS, DOCUMENT_PATH, METRICS_PATH, *SHORT_PATHS, *ENTRANCES, *HTML_PATHS})
"""Paths that a link on another site may open, such as the list of targets in Prometheus. They only show something."""

# Not the status of a candidate: when its node drains, the answer tells it that its duty has ended.
_POLLING = frozenset({"raft.changes", "transfers.list", "debug.tap"})
_OPENING_TUNNELS = frozenset({tunnel.ADD.name, tunnel.OPEN.name, tunnel.START.name})


def is_remote(operation: Operation) -> bool:
    """Whether another node can answer the operation, named by the parameter `node`."""
    return operation.name not in REST_HANDLERS and operation.frame is WireRequest


def template(operation: Operation) -> str:
    """The operation's path for the framework's router. A name in it matches any text without a slash."""
    return OUTER + re.sub(r"\{(\w+)\}", r"{\1:[^/]+}", operation.path)


def has_effects(request: web.Request) -> bool:
    """Whether a request may change something. The route decides, so the spelling of the path does not matter."""
    resource = request.match_info.route.resource
    return resource is not None and (request.method not in {"GET", "HEAD"} or resource.canonical not in _reading_routes())


@cache
def _reading_routes() -> frozenset[str]:
    """The routes whose GET only reads. Event streams are not among them: they take a client id, or its messages."""
    found = {*PAGES, *PAGE_FILES}
    for operation in all_operations():
        if operation.method == "GET" and not operation.streams:
            found |= {OUTER + operation.path, BASE + operation.go_path}
    return frozenset(found)


def is_raw(request: web.Request) -> bool:
    """Whether a request publishes or appends its whole body."""
    resource = request.match_info.route.resource
    if resource is None or (request.method, resource.canonical) not in _raw_routes():
        return False
    return asks_for_raw(request.rel_url.raw_query_string)


@cache
def _raw_routes() -> frozenset[tuple[str, str]]:
    return frozenset((one.method, OUTER + one.path) for one in all_operations() if one.name in webhooks.RAW_FORMS)


def is_call_path(path: str) -> bool:
    """Whether a request to this path, or to this template of a route, calls a function."""
    return path == OUTER + CALL.path or path in _GO_CALL_PATHS or path.rpartition("/")[0] in _GO_CALL_PATHS


def is_postponed(method: str, path: str, last_id: str, error: MajulaError) -> bool:
    """Whether a request that has met this error resumes an event stream, and should come again by itself.

    Args:
        path: its path, still percent-encoded.
        last_id: its header Last-Event-ID.
    """
    if method != "GET" or not last_id:
        return False
    # The same request would fail again. A wrong token counts too when there were too many of them.
    if error.status in (400, 401, 403) or error.detail.get("limit") == "wrong_tokens":
        return False
    return _resumable_paths().fullmatch(path) is not None


@cache
def _resumable_paths() -> re.Pattern[str]:
    """The paths of event streams. That of a session is left out: its reader must learn that it has lost the session."""
    templates: list[str] = []
    for operation in all_operations():
        if operation.streams and operation.name != "sessions.events":
            templates.append(OUTER + operation.path)
            if operation.go_path:
                templates += paths.go_paths(operation)
    return re.compile("|".join(re.sub(r"\{.*?\}", "[^/]+", template) for template in templates))


def make_routes(context: GatewayContext) -> list[web.RouteDef]:
    """Every route of the gateway, the most specific first."""
    routes: list[web.RouteDef] = [web.get(HEALTH, _health(context)), web.get(READY, _ready(context))]
    operations = {operation.name: operation for operation in all_operations()}
    for path, name in SHORT_PATHS.items():
        routes.append(web.get(path, _rest_route(context, operations[name])))
    routes.append(web.get(METRICS_PATH, _rest_route(context, operations["metrics.show"], _metrics)))
    for operation in operations.values():
        if operation.go_path:
            inner = _go_route(context, _checking(operation, GO_HANDLERS[operation.name]))
            inner = _showing_recipe(context, operation, _stating_outcome(operation, inner))
            for path in paths.go_paths(operation):
                # HEAD would have the effect of GET.
                routes += [web.get(path, inner, allow_head=False), web.post(path, inner)]
    # Paths without names come first: `/config/revisions` must not match `/config/{name}`.
    for operation in sorted(operations.values(), key=lambda one: one.path.count("{")):
        if operation.path:
            more = {"allow_head": not operation.streams} if operation.method == "GET" else {}
            make_route = _message_route if operation.name in webhooks.RAW_FORMS else _rest_route
            handler = _showing_recipe(context, operation, _stating_outcome(operation, make_route(context, operation)))
            routes.append(web.route(operation.method, template(operation), handler, **more))
    routes += _documents(context)
    mapping = _go_route(context, mappings.map_action)
    routes += [web.get(mappings.PATH, mapping, allow_head=False), web.post(mappings.PATH, mapping)]
    return routes


def _stating_outcome(operation: Operation, handler: Handler) -> Handler:
    """Wrap the handler of a Raft write, so that an error from before it is sent says that it was not applied."""

    async def handle(request: web.Request) -> web.StreamResponse:
        with default_outcome(NOT_APPLIED):
            return await handler(request)

    return handle if operation.name in WRITES else handler


def _showing_recipe(context: GatewayContext, operation: Operation, handler: Handler) -> Handler:
    """Wrap the handler of an operation that takes several steps, so that a refusal shows them."""

    async def handle(request: web.Request) -> web.StreamResponse:
        try:
            return await handler(request)
        except (InvalidRequest, NotFound, UnsupportedMedia) as error:
            add_recipe(error, operation.name, request.get(_NODE) or context.node_id)
            raise

    return handle if operation.name in RECIPES else handler


def _checking(operation: Operation, handler: GoHandler) -> GoHandler:
    """Wrap a handler of the Go API, so that its response names all parameters that are missing or unknown."""

    async def handle(context: GatewayContext, request: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
        warning = request[WARNING] = check_parameters(parameters, operation)
        response = await handler(context, request, parameters)
        if warning and isinstance(response, JsonAnswer):
            add_warning(response, warning)
        return response

    return handle


def _go_route(context: GatewayContext, handler: GoHandler) -> Handler:
    async def handle(request: web.Request) -> web.StreamResponse:
        path_texts(request)  # checks that the path is UTF-8
        return await handler(context, request, await read_parameters(request, context.settings.limits))

    return handle


def _rest_route(context: GatewayContext, operation: Operation, handler: RestHandler | None = None) -> Handler:
    takes_node = handler is None and is_remote(operation) and "node" not in operation.request.__struct_encode_fields__
    handler = handler or REST_HANDLERS.get(operation.name) or _requested(operation)

    async def handle(request: web.Request) -> web.StreamResponse:
        path = path_texts(request)
        parts = await read_parts(request, context.settings.limits)
        if takes_node:
            request[_NODE], parts = without_node(parts)
        typed = typed_request(operation, parts, path, nesting=context.settings.limits.nesting)
        request[GIVEN] = parts
        permit(request, operation, typed)
        return await handler(context, request, typed)

    return handle


def _message_route(context: GatewayContext, operation: Operation) -> Handler:
    """The route of an operation whose body has its parameters, or with `raw=true` is its message."""
    raw_form = webhooks.RAW_FORMS[operation.name]
    raw_operation = msgspec.structs.replace(operation, request=raw_form.request)

    async def handle(request: web.Request) -> web.StreamResponse:
        limits = context.settings.limits
        path = path_texts(request)
        if asks_for_raw(request.rel_url.raw_query_string):
            handler = raw_form.handler
            typed = typed_request(raw_operation, webhooks.raw_parts(request, raw_form.request), path, nesting=limits.nesting)
        else:
            handler = REST_HANDLERS[operation.name]
            try:
                typed = typed_request(operation, await webhooks.usual_parts(request, limits), path, nesting=limits.nesting)
            except (InvalidRequest, UnsupportedMedia) as error:
                error.args = (
                    f"{error.message}; to send the whole body as the message, add ?raw=true to the URL, as its first parameter",
                )
                raise
        permit(request, operation, typed)
        return await handler(context, request, typed)

    return handle


def _requested(operation: Operation) -> RestHandler:
    """A handler that sends the request to the gateway by the operation's name."""

    async def serve(context: GatewayContext, http: web.Request, request: Any) -> web.StreamResponse:
        if operation.name in _OPENING_TUNNELS and request.check is None:
            request = msgspec.structs.replace(request, check=True)
        asked = WireRequest(0, operation.name, JSON, _node_of(http, request))
        is_long_poll = operation.name in _POLLING and operation.wait_s(request) > 0
        with (
            attached(context, http, is_long_poll=is_long_poll) as asker,
            default_outcome(UNKNOWN, is_write=operation.name in WRITES),
        ):
            header, body = await asker.ask(
                asked, msgspec.json.encode(without_defaults(request)), wait_s=operation.wait_s(request)
            )
        if operation.answer is None or not isinstance(header, Reply):
            return web.Response(status=204)
        return json_answer(msgspec.Raw(body), operation.status, location=location_of(operation, body))

    return serve


def location_of(operation: Operation, answer: bytes) -> str:
    """The path of the object that an operation has created, from its response in JSON; empty: it creates none."""
    if not operation.made or operation.answer is None:
        return ""
    found = msgspec.json.decode(answer, type=operation.answer)
    return OUTER + operation.made.format_map({name: getattr(found, name) for name in found.__struct_fields__})


def _node_of(http: web.Request, request: Any) -> str:
    """The answering node; empty: this one. Some operations, such as `clients.list`, have this parameter themselves."""
    return str(http.get(_NODE) or getattr(request, "node", ""))


def _documents(context: GatewayContext) -> list[web.RouteDef]:
    """The API document and the files of the pages."""
    routes = [web.get(DOCUMENT_PATH, _document(context))]
    for path, file in PAGE_FILES.items():
        headers = {"Content-Type": f"{file.content_type}; charset=utf-8", "Content-Security-Policy": POLICY}
        handler = _static(file.body, headers)
        if path.removesuffix("/") == DOCUMENTATION_PATH:
            handler = _documentation(context, handler)
        routes.append(web.get(path, handler))
    return routes


def _documentation(context: GatewayContext, as_html: Handler) -> Handler:
    """The API's page. A terminal would not run its script, and gets plain text."""

    async def handle(request: web.Request) -> web.StreamResponse:
        if not _wants_text(request):
            return await as_html(request)
        host = request.headers.get("Host") or "HOST"  # `rules` has checked it
        subject = request.query.get("subject", "")
        needs_token = context.settings.auth == "token"
        return web.Response(text=text_page(subject, gateway=f"{request.scheme}://{host}", needs_token=needs_token))

    return handle


def _wants_text(request: web.Request) -> bool:
    accepted = request.headers.get("Accept", "")
    is_terminal = request.headers.get("User-Agent", "").lower().startswith(("curl/", "wget/", "httpie/"))
    return "text/html" not in accepted and (is_terminal or accepted.startswith("text/plain"))


def _document(context: GatewayContext) -> Handler:
    placed = [operation.name for operation in all_operations() if is_remote(operation)]
    made: dict[str, bytes] = {}  # by the kind of authentication, which may change

    async def handle(request: web.Request) -> web.StreamResponse:
        settings = context.settings
        if settings.auth not in made:
            document = openapi.build(version=settings.version, auth=settings.auth, placed=placed, short_paths=SHORT_PATHS)
            made[settings.auth] = msgspec.json.encode(document)
        return web.Response(body=made[settings.auth], headers={"Content-Type": JSON_TYPE})

    return handle


async def _metrics(context: GatewayContext, http: web.Request, request: Any) -> web.StreamResponse:
    """Serve `GET /metrics` for Prometheus; 503 while telemetry is away."""
    with attached(context, http, reserve="metrics") as asker:
        _, body = await asker.ask(WireRequest(0, METRICS.name, JSON), b"")
    text = msgspec.json.decode(body, type=MetricsAnswer).text
    return web.Response(body=text.encode(), headers={"Content-Type": _METRICS_TYPE})


def _static(body: bytes, headers: dict[str, str]) -> Handler:
    async def handle(request: web.Request) -> web.StreamResponse:
        return web.Response(body=body, headers=headers)

    return handle


def _health(context: GatewayContext) -> Handler:
    async def handle(request: web.Request) -> web.StreamResponse:
        health = context.health()
        shown: dict[str, object] = {"live": bool(health.get("live", True)), "ready": bool(health.get("ready", False))}
        return _probe_answer(request, shown, {"roles": health.get("roles", {})})

    return handle


def _ready(context: GatewayContext) -> Handler:
    async def handle(request: web.Request) -> web.StreamResponse:
        waits_for = context.waits_for()
        is_ready = bool(context.health().get("ready")) and not waits_for
        return _probe_answer(request, {"ready": is_ready}, {"waits_for": waits_for})

    return handle


def _probe_answer(request: web.Request, short: dict[str, object], details: dict[str, object]) -> web.Response:
    """The answer of one of `PROBE_PATHS`, with the details only for a token that may see the status."""
    identity = identity_of(request)
    may_see = identity is not None and identity.token is not None and identity.grants.allows("observe", "status")
    body = msgspec.json.encode(short | details if may_see else short)
    return web.Response(status=200 if short["ready"] else 503, body=body, headers={"Content-Type": JSON_TYPE})
