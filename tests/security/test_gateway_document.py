"""A22: what a gateway answers to thousands of generated requests is what its API document says."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from majula.testing import SyncNode, free_ports

FOLDER = Path(__file__).parent / "schemathesis"
TOOL = Path(sys.executable).with_name("schemathesis")
NOTE = "of the generated requests"
STREAMS = r"^(inner\.)?(topics\.subscribe|messages\.receive|sessions\.events|stores\.follow)"
"""They stay open: what they answer is looked at below."""


@pytest.fixture(scope="module")
def node() -> Iterator[SyncNode]:
    channel = f"channels: [{{type: server, listen_addr: '127.0.0.1:{free_ports(1)[0]}'}}]"  # so that it has every role
    with SyncNode(entry="auth: token", extra=channel) as started:
        yield started


@pytest.fixture(scope="module")
def token(node: SyncNode) -> str:
    """Of somebody who may do everything."""
    return node.connect().create_token(["*:*"], NOTE).secret


@pytest.fixture
async def web(node: SyncNode, token: str) -> AsyncIterator[aiohttp.ClientSession]:
    headers = {"Authorization": f"Bearer {token}"}
    async with aiohttp.ClientSession(f"http://127.0.0.1:{node.ports[0]}", headers=headers) as session:
        yield session


async def document(web: aiohttp.ClientSession) -> dict[str, Any]:
    async with web.get("/majula/openapi.json") as response:
        found: dict[str, Any] = await response.json()
        return found


async def until_settled(url: str, token: str) -> None:
    """In its first seconds a node answers 503 for a Raft group that it does not know, which the tool takes for a fault."""
    async with aiohttp.ClientSession(url, headers={"Authorization": f"Bearer {token}"}) as session, asyncio.timeout(60):
        while True:
            async with session.get("/majula/v1/raft/unknown/keys/key") as response:
                if response.status != 503:
                    assert response.status == 404
                    return
                await asyncio.sleep(float(response.headers["Retry-After"]))


async def generated(node: SyncNode, token: str, folder: Path, *options: str) -> str:
    """What the tool has to say, once it has found nothing; its settings stand beside this file."""
    shutil.copytree(FOLDER, folder)
    url = f"http://127.0.0.1:{node.ports[0]}"
    await until_settled(url, token)
    own = next(one for one in (await asyncio.to_thread(lambda: node.connect().tokens())).tokens if one.note == NOTE)
    arguments = ["--url", url, "--seed", "1", *options, "--no-color", "--workers", "1"]
    arguments += ["--exclude-operation-id-regex", STREAMS]
    arguments += ["-H", f"Authorization: Bearer {token}"]
    process = await asyncio.create_subprocess_exec(
        str(TOOL),
        "--config-file",
        "schemathesis.toml",
        "run",
        f"{url}/majula/openapi.json",
        *arguments,
        cwd=folder,
        env={**os.environ, "SCHEMATHESIS_HOOKS": "hooks", "PYTHONPATH": str(folder), "OWN_TOKEN_ID": own.id},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        said, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    text = said.decode()
    assert process.returncode == 0, text[text.find("FAILURES") :]
    return text


async def test_without_a_token_only_health_and_the_pages_answer_and_a_node_with_an_invite(
    node: SyncNode, web: aiohttp.ClientSession
) -> None:
    anybody = {"/majula/health", "/majula/ready", "/majula/v1/cluster/join", "/majula/v1/cluster/renew"}
    anybody |= {"/majula/docs", "/majula/console", "/majula/client.js"}
    paths = (await document(web))["paths"]
    async with aiohttp.ClientSession(f"http://127.0.0.1:{node.ports[0]}") as stranger:
        for path, methods in paths.items():
            for method in methods:
                async with stranger.request(method, path.replace("{", "").replace("}", "")) as response:
                    assert (response.status == 401) == (path not in anybody), (method, path, response.status)


async def test_streams_answer_what_the_document_says(node: SyncNode, web: aiohttp.ClientSession) -> None:
    async with web.post("/majula/v1/sessions", json={}) as response:
        opened = await response.json()
    await asyncio.to_thread(lambda: node.connect().create_store("followed", kind="log"))
    for path, methods in (await document(web))["paths"].items():
        for method, operation in methods.items():
            kinds = operation["responses"].get("200", {}).get("content", {})
            if "text/event-stream" not in kinds:
                continue
            if "application/json" in kinds:  # a call, which streams if it is asked to
                call = {"function": "whoami", "provider": "init"}
                async with web.post(path, json=call, headers={"Accept": "text/event-stream"}) as stream:
                    assert (stream.status, stream.content_type) == (200, "text/event-stream"), path
                continue
            filled = path.format(topic="t", client="c", name="followed", session=opened["session"])
            query = {"topic": "t"} if "/sub" in path or "/follow" in path else {}
            headers = {"Majula-Session": opened["secret"]}
            async with web.request(method, filled, params=query, headers=headers) as stream:
                if "{client}" not in path and path.endswith("/h"):
                    assert str(stream.status) in operation["responses"]  # it must name a client
                    continue
                assert (stream.status, stream.content_type) == (200, "text/event-stream"), path
                assert (await stream.content.readuntil(b"\n\n")).startswith(b":")
            async with web.request(method, filled, params={"topic": "x" * 300, "nonsense": "1"}) as refused:
                assert str(refused.status) in operation["responses"]
    await asyncio.to_thread(lambda: node.connect().remove_store("followed"))


@pytest.mark.parametrize("path", ["/majula/health", "/majula/ready"])
async def test_the_document_has_every_field_of_a_probe(web: aiohttp.ClientSession, path: str) -> None:
    """By default, a generated client refuses an answer with a field that it does not know."""
    declared = (await document(web))["paths"][path]["get"]["responses"]["200"]["content"]["application/json"]["schema"]
    async with web.get(path) as response:
        assert (await response.json()).keys() == declared["properties"].keys()


# The last ones: these requests may do everything.


async def test_a22_generated_requests_find_no_server_error_and_no_undocumented_answer(
    node: SyncNode, token: str, tmp_path: Path
) -> None:
    """A22, two requests for each operation."""
    said = await generated(node, token, tmp_path / "tool", "--max-examples", "2", "--phases", "fuzzing")
    assert re.search(r"(\d+) generated, \1 passed", said)


@pytest.mark.long
@pytest.mark.timeout(3_600)
async def test_a22_many_generated_requests_find_nothing_either(node: SyncNode, token: str, tmp_path: Path) -> None:
    """A22, at length."""
    await generated(node, token, tmp_path / "tool", "--max-examples", "100")
