"""Every declared path is served, and nothing else is."""

from __future__ import annotations

import re
from typing import cast

import msgspec
from aiohttp import web

from majula.api.http import paths
from majula.api.http.pages import PAGE_FILES
from majula.api.http.routes import (
    BASE,
    DOCUMENT_PATH,
    GO_HANDLERS,
    OUTER,
    REST_HANDLERS,
    SHORT_PATHS,
    is_remote,
    make_routes,
)
from majula.api.packages.packages import Packages
from majula.gateway.transport import GatewayContext
from majula.operations import all_operations

ROUTES = {(route.method, re.sub(r":\[\^/\]\+", "", route.path)) for route in make_routes(cast(GatewayContext, None))}
OUTER_OPERATIONS = [operation for operation in all_operations() if operation.path]

API_PATHS: tuple[str, ...] = (
    "/h",
    "/sub",
    "/pub",
    "/rpc",
    "/send",
    "/list_rpc",
    "/frp",
    "/upload",
    "/download",
    "/connect_to_node",
)
API_PATHS += ("/join_raft_learner", "/join_raft_learner_with_fast_sync", "/leave_raft_learner")
API_PATHS += ("/raft/put", "/raft/delete", "/raft/get", "/elect/join", "/elect/giveup", "/elect/leave", "/elect/status")
"""The Go API as its clients know it; `/ws` is opened before any route and `/map/{action}` has no client."""

INFORMATION: tuple[str, ...] = ("/majula/health", "/majula/info", "/majula/v1/nodes", "/majula/v1/clients", "/majula/v1/services")
INFORMATION += ("/majula/v1/topics", "/majula/v1/config", "/metrics", DOCUMENT_PATH)


def test_every_path_of_the_go_api_is_served() -> None:
    for path in API_PATHS:
        found = [m for m, p in ROUTES if p in (BASE + path, BASE + path + "/{client}")]
        assert sorted(found) == ["GET", "GET", "POST", "POST"]


def test_every_path_of_information_is_served_for_get() -> None:
    for path in INFORMATION:
        assert ("GET", path) in ROUTES


def test_every_go_path_is_served_for_get_and_post_with_and_without_a_client() -> None:
    declared = {BASE + operation.go_path for operation in all_operations() if operation.go_path}
    assert {(m, path + end) for path in declared for m in ("GET", "POST") for end in ("", "/{client}")} <= ROUTES


def test_every_outer_path_is_served_for_its_method_alone() -> None:
    declared = {(operation.method, OUTER + operation.path) for operation in OUTER_OPERATIONS}
    assert declared == {(m, path) for m, path in ROUTES if path.startswith(OUTER)}


def test_every_declared_operation_is_built() -> None:
    for operation in OUTER_OPERATIONS:
        assert operation.name in REST_HANDLERS or is_remote(operation)
        assert not operation.go_path or operation.name in GO_HANDLERS


def test_nothing_is_served_that_no_operation_declares() -> None:
    declared = {operation.name for operation in all_operations()}
    assert set(GO_HANDLERS) | set(REST_HANDLERS) | set(SHORT_PATHS.values()) <= declared
    inner = {path for operation in all_operations() if operation.go_path for path in paths.go_paths(operation)}
    rest = {path for _, path in ROUTES if not path.startswith(OUTER)} - inner - {"/majula/map/{action}"} - set(SHORT_PATHS)
    assert rest <= {f"{BASE}/health", f"{BASE}/ready", "/metrics", DOCUMENT_PATH, *PAGE_FILES}


def test_operations_that_change_something_are_not_served_for_get_below_v1() -> None:
    changing = {"publish", "call", "register", "send"}
    suspects = [op.name for op in OUTER_OPERATIONS if op.method == "GET" and (op.scope in changing or not op.idempotent)]
    assert suspects == ["stores.peek", "stores.follow", "stores.history"]  # They need a right to call, but take nothing.


def test_the_names_in_a_path_are_parameters_of_its_operation() -> None:
    for operation in OUTER_OPERATIONS:
        assert set(re.findall(r"\{(\w+)\}", operation.path)) <= set(operation.request.__struct_encode_fields__)


def test_what_is_made_is_answered_by_201_and_its_path() -> None:
    for operation in OUTER_OPERATIONS:
        assert (operation.status == 201) == bool(operation.made)
        if operation.made and operation.answer is not None:
            (first,) = re.findall(r"\{(\w+)[^}]*\}", operation.made)
            assert first in operation.answer.__struct_encode_fields__


def answered(method: str) -> str:
    """The code with which a bare package of this method is refused; empty: it is not."""
    answers = Packages(batches=True, client_id="c").receive(msgspec.json.encode({"method": method})).answers
    return next((one["error"] for one in map(msgspec.json.decode, answers) if one["method"] == "ERROR"), "")


def test_every_operation_with_a_websocket_method_is_served_there() -> None:
    words = [operation.websocket for operation in all_operations() if operation.websocket]
    assert words and [word for word in words if "no method" in answered(word)] == []


def test_routes_can_be_added_to_an_application() -> None:
    web.Application().add_routes(make_routes(cast(GatewayContext, None)))
