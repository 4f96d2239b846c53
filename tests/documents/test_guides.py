"""Guides to a node that runs are true. They share two nodes, and run one after the other: a start costs more than most pages."""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

import aiohttp
import pytest

import majula
from majula.api.sdk.address import find_address
from majula.testing import SyncNode
from tests.cluster.rigs.homes import Home
from tests.cluster.rigs.shared_node import until_deserted
from tests.documents.blocks import Block
from tests.documents.walking import chapter, document, environment_of, put_commands, said_by, section, walk
from tests.named import REPOSITORY
from tests.waiting import POLL_S

PORT = "18080"
GUIDES_AFTER_UP = (
    *("sdk", "sync", "topics", "rpc", "types", "streams", "messages", "middleware", "presence"),
    *("http", "websocket", "../coming-from"),
)
CONTINUED_IN = {"http": "docs/reference/http-details.md"}
"""Reference pages whose examples use what their guide has set up."""

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the guides is curl")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncNode]:
    with SyncNode(tmp_path_factory.mktemp("n"), node_id="node1") as started:
        yield started


@pytest.fixture
def environment(node: SyncNode, tmp_path: Path) -> dict[str, str]:
    """`majula` is found there, and finds the only node of this user."""
    return environment_of(put_commands(tmp_path / "bin"), MAJULA_RUN_ROOT=str(node.folder))


async def test_the_guide_to_the_command_line_is_true(node: SyncNode, environment: dict[str, str], tmp_path: Path) -> None:
    await until_deserted(node)
    await walk(document("docs/guides/cli.md"), tmp_path, environment, {PORT: str(node.ports[0])})


class NodeOfUp:
    """A user's node after `majula up`: its gateway asks for tokens."""

    def __init__(self, home: Home) -> None:
        self.port = home.port
        self.environment = environment_of(put_commands(home.folder / "bin"))
        self.environment |= home.variables | {"PATH": self.environment["PATH"]}
        home.variables = self.environment
        home.run("majula up --port $PORT")

    def address(self) -> str:
        return find_address(self.environment, uid=os.getuid()).text

    async def walk(self, blocks: Sequence[Block], folder: Path) -> None:
        await until_deserted(self)
        await walk(blocks, folder, self.environment, {PORT: str(self.port)})


@pytest.fixture(scope="module")
def node_of_up(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeOfUp]:
    with closing(Home(tmp_path_factory.mktemp("h"))) as home:
        yield NodeOfUp(home)


@pytest.mark.parametrize("guide", GUIDES_AFTER_UP)
async def test_the_guide_is_true_after_majula_up(node_of_up: NodeOfUp, tmp_path: Path, guide: str) -> None:
    beside_the_pair = chapter("docs/guides/http.md", "Work with two nodes")  # test_api_examples.py runs them
    blocks = [block for block in document(f"docs/guides/{guide}.md") if block not in beside_the_pair]
    if guide in CONTINUED_IN:
        blocks += document(CONTINUED_IN[guide])
    await node_of_up.walk(blocks, tmp_path)


async def test_the_guide_to_following_is_true_after_majula_up(tmp_path_factory: pytest.TempPathFactory, tmp_path: Path) -> None:
    """It has a node of its own, because its log would keep the shared one from being deserted."""
    with closing(Home(tmp_path_factory.mktemp("h"))) as home:
        await NodeOfUp(home).walk(document("docs/guides/follow.md"), tmp_path)


async def test_the_python_client_of_the_readme_works_after_majula_up(node_of_up: NodeOfUp, tmp_path: Path) -> None:
    await node_of_up.walk(section("README.md", "A first program"), tmp_path)


async def test_the_first_lesson_of_the_api_page_works_after_majula_up(node_of_up: NodeOfUp, tmp_path: Path) -> None:
    async with aiohttp.request("GET", f"http://127.0.0.1:{node_of_up.port}/majula", headers={"Accept": "text/plain"}) as page:
        commands = [line.strip() for line in (await page.text()).splitlines() if line.startswith("    ")]
    token, subscribe, publish, call = commands[:4]
    blocks = [
        Block("console", "subscriber", f"$ {token}; {subscribe}\n…\n: subscribed"),
        Block("console", "", f'$ {token}; {publish}; {call}\n…\n…"sum":3…'),
        Block("console", "subscriber", '…\ndata: …"args":{"text":"hello"}}'),
    ]
    await node_of_up.walk(blocks, tmp_path)


async def test_an_event_stream_begins_with_the_retained_values_if_it_asks(node_of_up: NodeOfUp) -> None:
    url = f"http://127.0.0.1:{node_of_up.port}/majula/v1/topics/garage.door/messages"
    async with majula.connect(node_of_up.address()) as owner, aiohttp.ClientSession() as http:
        http.headers["Authorization"] = f"Bearer {(await owner.create_token(['*:*'])).secret}"
        await http.post(url, json={"message": "open", "retain": True, "ack": True})
        async with http.get(f"{url}?retained=true") as stream:
            first = await anext(line async for line in stream.content if line.startswith(b"data: "))
    assert first == b'data: {"method":"PUBLISH","topic":"garage.door","retained":true,"args":"open"}\n'


async def test_a_result_is_streamed_over_a_websocket_with_json(node_of_up: NodeOfUp) -> None:
    async with majula.connect(node_of_up.address()) as owner:
        await owner.register("count", lambda: iter(range(100)))  # more than the first batch holds
        token = (await owner.create_token(["call:count"])).secret
        async with majula.connect(f"ws://127.0.0.1:{node_of_up.port}", encoding="json", token=token) as reader:
            assert [item async for item in reader.stream("count")] == list(range(100))


async def test_the_stock_of_the_example_serves_an_order(node: SyncNode, environment: dict[str, str]) -> None:
    folder = REPOSITORY / "examples" / "stock"
    service = await asyncio.create_subprocess_exec(sys.executable, "-B", "stock.py", cwd=folder, env=environment)
    try:
        async with majula.connect(node.address()) as client:
            while not await client.services(provider="stock", function="stock.order"):
                await asyncio.sleep(POLL_S)
        assert await said_by(folder, environment, "-B", "order.py", "bolt", "3") == (0, "ordered 3 of bolt, 97 are left\n")
    finally:
        service.kill()
        await service.wait()
