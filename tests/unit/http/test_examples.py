"""Every example of the API's page is a valid request, and curl finds the examples too."""

from __future__ import annotations

import json
import re
import shlex
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import aiohttp
import msgspec
import pytest

from majula.api.http.examples import GATEWAY_A, THIS_GATEWAY
from majula.api.http.lessons import by_subject
from majula.api.http.openapi import build
from majula.api.http.parameters import Parts, typed_request
from majula.api.http.paths import GO_PATHS, go_paths
from majula.operations import all_operations
from tests.local_gateway import serve_http

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def paths() -> Any:
    return build(version="", auth="token", placed=(), short_paths={})["paths"]


def sent_by(command: str, template: str) -> tuple[Parts, dict[str, str]]:
    """The parameters that a line for curl sends in body and query, and those in its path."""
    words = shlex.split(command.replace(THIS_GATEWAY, GATEWAY_A))
    url = urlsplit(next(word for word in words if word.startswith("http://")))
    in_path = re.fullmatch(re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", template), url.path)
    assert in_path is not None, command
    return Parts(json.loads(words[-1]) if "--json" in words else {}, parse_qsl(url.query)), in_path.groupdict()


def test_only_signed_requests_have_no_example(paths: Any) -> None:
    without = [one["operationId"] for methods in paths.values() for one in methods.values() if "x-curl" not in one]
    assert without == ["cluster.join", "cluster.renew"]


def test_every_example_of_the_rest_api_decodes(paths: Any) -> None:
    for operation in all_operations():
        path = f"/majula/v1{operation.path}"
        if operation.path and (command := paths[path][operation.method.lower()].get("x-curl")):
            request = typed_request(operation, *sent_by(command, path), nesting=64)
            assert request == msgspec.json.decode(operation.example, type=operation.request)


def test_every_example_of_the_go_api_decodes(paths: Any) -> None:
    routes = [(operation.name, path) for operation in all_operations() if operation.go_path for path in go_paths(operation)]
    for name, path in routes:
        for described in paths[path].values():
            parts, _ = sent_by(described["x-curl"], path)
            given = parts.values | dict(parts.texts)
            decoded = msgspec.convert(given, GO_PATHS[name].parameters)
            assert given.keys() <= set(decoded.__struct_fields__), path


def test_other_tools_find_an_example_where_openapi_puts_it(paths: Any) -> None:
    put = paths["/majula/v1/raft/{group}/keys/{key}"]["put"]
    assert [parameter["example"] for parameter in put["parameters"]] == ["demo", "colour"]
    assert put["requestBody"]["content"]["application/json"]["example"] == {"value": "blue"}


def test_every_listed_subject_has_operations() -> None:
    assert [subject for subject, operations in by_subject().items() if not operations] == []


@pytest.mark.parametrize("auth", ["none", "token"])
async def test_curl_is_led_from_the_printed_address_to_every_route(auth: str) -> None:
    async with serve_http(auth=auth) as served, aiohttp.ClientSession(served.url, headers={"User-Agent": "curl/8"}) as web:
        first = await (await web.get("/majula")).text()
        assert f"'{served.url}/majula/v1/topics/news/messages'" in first
        assert ("majula token create" in first) == (auth == "token")
        assert await (await web.get("/majula/docs/?subject=nonsense")).text() == first
        for subject, operations in by_subject().items():
            page = await (await web.get(f"/majula/docs?subject={subject}")).text()
            assert f"\n{subject} " in first
            assert all(f"## {operation.method} /majula/v1{operation.path}\n" in page for operation in operations)
