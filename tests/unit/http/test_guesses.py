"""A wrong guess does what was meant, or is told what is right."""

from __future__ import annotations

from collections.abc import AsyncIterator
from difflib import get_close_matches
from typing import Any
from unittest.mock import patch

import aiohttp
import pytest

from majula.api.http import nearest
from majula.api.http.parameters import Parts, typed_request
from majula.api.http.responses import JsonAnswer, add_warning
from majula.errors import InvalidRequest
from majula.gateway.accounts import refusal
from majula.operations import all_operations
from majula.wire.mistakes import fields_of
from tests.local_gateway import serve_http
from tests.waiting import TIMEOUT_S

Web = aiohttp.ClientSession
Socket = aiohttp.ClientWebSocketResponse

NAMES = ("message", "payload", "data", "text", "content")


@pytest.fixture
async def web() -> AsyncIterator[Web]:
    async with serve_http() as served, aiohttp.ClientSession(served.url) as session:
        yield session


@pytest.fixture
async def bob(web: Web) -> AsyncIterator[Socket]:
    """A program of the Go API that has subscribed to `news`."""
    async with web.ws_connect("/majula/ws/bob") as socket:
        await exchange(socket, method="SUBSCRIBE", topic="news", id=1)
        yield socket


async def exchange(socket: Socket, **package: Any) -> Any:
    await socket.send_json(package)
    return await socket.receive_json(timeout=TIMEOUT_S)


async def ask(web: Web, method: str, path: str, status: int, **more: Any) -> Any:
    async with web.request(method, path, **more) as response:
        assert response.status == status
        return await response.json()


@pytest.mark.parametrize("path", ["/majula/pub?topic=news", "/majula/send?target_node=&target_client=bob"])
async def test_message_arrives_under_each_of_its_names(web: Web, bob: Socket, path: str) -> None:
    for name in (*NAMES, "args", "Message", "MSG"):
        for carrier in ("params", "data", "json"):
            assert "warning" not in await ask(web, "POST", path, 200, **{carrier: {name: "hi"}})
            assert (await bob.receive_json(timeout=TIMEOUT_S))["args"]["message"] == "hi"


async def test_package_carries_its_message_under_each_of_its_names(bob: Socket) -> None:
    for name in (*NAMES, "msg"):
        publication = {"method": "PUBLISH", "topic": "news", name: "hi"}
        packages: list[dict[str, Any]] = [
            publication,
            {"method": "BATCH", "packages": [publication]},
            {"method": "SEND", "args": {"target_client": "bob", name: "hi"}},
            {"method": "SEND", "args": {"target_client": "bob"}, name: "hi"},
        ]
        for package in packages:
            assert (await exchange(bob, **package))["args"]["message"] == "hi"


async def test_call_package_takes_the_names_of_the_http_path(web: Web) -> None:
    call: dict[str, Any] = {"method": "RPC", "fun": "add", "provider": "init", "payload": {"a": 1, "b": 2}}
    async with web.ws_connect("/majula/ws/ann", protocols=["majula.v1.json"]) as socket:
        assert (await exchange(socket, **call))["result"] == {"sum": 3}
        assert (await exchange(socket, **call, target_node="far"))["error"]["code"] == "no_such_node"
        assert "id" in (await exchange(socket, method="RPC", fun="whoami", provider="init", text="a note"))["result"]


async def test_msg_wins_and_ignored_parameters_are_named(web: Web) -> None:
    answer = await ask(web, "GET", "/majula/pub?topic=news&msg=&text=hi&retain=true", 200)
    assert answer["message"] == "" and "ignores 'text', 'retain'" in answer["warning"]


async def test_args_wins_against_another_spelling(web: Web) -> None:
    assert (await ask(web, "GET", "/majula/pub?topic=news&args=right&ARGS=wrong", 200))["message"] == "right"


async def test_empty_message_is_refused_if_something_else_was_sent(web: Web) -> None:
    assert (await ask(web, "GET", "/majula/pub?topic=news&_=17", 200))["message"] == ""
    for body in ({"data": {"hello": ""}}, {"json": {"celsius": 21}}):
        for path in ("/majula/pub?topic=news", "/majula/send?target_node=&target_client=bob"):
            error = (await ask(web, "POST", path, 400, **body))["error"]
            assert "msg is missing" in error and "/majula/v1/topics/TOPIC/messages?raw=true" in error


async def test_arguments_of_a_call_keep_their_names(web: Web) -> None:
    path = "/majula/rpc?fun=whoami&target_node=&provider=init&message=hi"
    answer = await ask(web, "GET", path, 200)
    assert answer["args"] == {"message": "hi"} and "warning" not in answer
    assert "ignores 'message'" in (await ask(web, "GET", path + "&args={}", 200))["warning"]


@pytest.mark.parametrize(("query", "words"), [("topic=a.*", b"is literal"), ("topic=a&x%0Adata:=1", b"ignores 'x\\ndata:'")])
async def test_event_stream_warns_in_a_comment(web: Web, query: str, words: bytes) -> None:
    async with web.get(f"/majula/sub?{query}") as response:
        assert await response.content.readuntil(b"\n\n") == b": subscribed\n\n"
        line = await response.content.readline()
    assert line.startswith(b": ") and words in line


async def test_go_path_names_all_missing_parameters(web: Web) -> None:
    error = (await ask(web, "GET", "/majula/rpc?Fun=add", 400))["error"]
    assert "fun is missing" in error and "target_node and provider may be empty" in error


async def test_unknown_path_names_the_nearest_route_and_the_page(web: Web) -> None:
    for path, route in {
        "/majula/tunnel": "POST /majula/v1/tunnels",
        "/majula/v1/tunel": "POST /majula/v1/tunnels",
        "/majula/proxy": "PUT /majula/v1/proxies/{name}",
        "/api/transfer": "POST /majula/v1/transfers",
        "/v1/nodes": "GET /majula/v1/nodes,",
        "/PUB": "GET /majula/pub",
        "/majula/expose": "POST /majula/v1/tunnels/expose",
    }.items():
        error = (await ask(web, "GET", path, 404))["error"]
        assert f"did you mean {route}" in error and "/majula/docs" in error


async def test_only_the_start_of_a_long_path_is_compared(web: Web) -> None:
    error = (await ask(web, "GET", "/zzz" * 500 + "/tunnel", 404))["error"]
    assert error == "there is nothing at this path; /majula/docs lists all routes"


async def test_wrong_method_names_the_methods_and_the_nearest_route(web: Web) -> None:
    error = (await ask(web, "POST", "/majula/v1/proxies", 405))["error"]
    assert "served for GET, HEAD; did you mean PUT /majula/v1/proxies/{name}" in error


async def test_all_mistakes_are_named_without_their_values(web: Web, bob: Socket) -> None:
    body = {"name": "web", "targets": ["secret", {"nod": "secret"}], "strategy": "secret"}
    by_http = await ask(web, "PUT", "/majula/v1/proxies/web", 400, json=body)
    by_package = await exchange(bob, method="REQUEST", operation="proxies.set", args=body, id=2)
    for error in (by_http["error"], by_package["error"]):
        assert "hosts is missing (a list" in error
        assert "targets[0] must be an object with the fields url (required), node, weight" in error
        assert "targets[1] has no field 'nod' (did you mean node?)" in error
        assert "strategy must be one of 'least_connections', 'load', 'round_robin', 'client'" in error
        assert "secret" not in error


async def test_many_mistakes_give_a_short_text(web: Web) -> None:
    body = {"targets": [7] * 10_000, **{f"{number:0100}": 1 for number in range(1_000)}}
    assert len((await ask(web, "PUT", "/majula/v1/proxies/web", 400, json=body))["error"]) < 2_000


def test_each_operation_lists_its_parameters() -> None:
    for operation in all_operations():
        with pytest.raises(InvalidRequest) as refused:
            typed_request(operation, Parts({"guess": 1}, []), {}, nesting=64)
        assert all(name in refused.value.message for name in fields_of(operation.request))


async def test_unknown_method_of_a_package_lists_the_methods(bob: Socket) -> None:
    assert "PUBLISH" in (await exchange(bob, method="publish"))["error"]


def test_refusal_of_a_token_names_the_command_unless_the_token_is_signed() -> None:
    assert "majula token create" in refusal().message == refusal("mjl_wrong").message
    assert "majula token create" not in refusal("eyJhbGciOiJIUzI1NiJ9.e30.c2ln").message


async def test_message_to_nobody_keeps_its_status_and_has_a_warning(web: Web) -> None:
    answer = await ask(web, "GET", "/majula/send?target_node=&target_client=nobody&text=hi&ttl_s=0.1&wait_s=30", 200)
    assert answer["status"] == "sent" and "no client" in answer["warning"]


@pytest.mark.parametrize("target_node", [7, ["far"], "n1"])
async def test_target_node_does_not_spoil_a_package_that_works_without_it(web: Web, target_node: object) -> None:
    async with web.ws_connect("/majula/ws/ann", protocols=["majula.v1.json"]) as socket:
        assert (await exchange(socket, method="PUBLISH", topic="news", id=1, target_node=target_node))["method"] == "ACK"
        args = {"_provider": "init", "a": 1, "b": 2}
        assert (await exchange(socket, method="RPC", fun="add", args=args, target_node=target_node))["result"] == {"sum": 3}


async def test_unknown_word_is_compared_with_few_known_ones(web: Web) -> None:
    with patch.object(nearest, "get_close_matches", wraps=get_close_matches) as compare:
        await ask(web, "GET", "/wp-admin/setup-config.php", 404)
    assert 0 < sum(len(call.args[1]) for call in compare.call_args_list) < 80


async def test_long_unknown_name_is_cut(web: Web) -> None:
    assert len((await ask(web, "POST", "/majula/pub?topic=news&msg=hi", 200, json={"x" * 5_000: 1}))["warning"]) < 500


async def test_content_of_a_package_wins_over_its_other_names(bob: Socket) -> None:
    args = {**dict.fromkeys((*NAMES, "msg"), "other"), "target_client": "bob", "content": "hi"}
    assert (await exchange(bob, method="SEND", args=args))["args"]["message"] == "hi"


def test_ignored_parameter_does_not_hide_another_warning() -> None:
    answer = JsonAnswer(body=b'{"warning":"failed"}')
    add_warning(answer, "ignored")
    assert answer.body == b'{"warning":"failed; ignored"}'
