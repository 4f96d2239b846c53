"""Guides to a node that runs are true. They share two nodes, and run one after the other: a start costs more than most pages."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

import aiohttp
import pytest

import majula
from majula.api.sdk.address import find_address
from majula.testing import SyncNode
from tests.cluster.homes import Home
from tests.cluster.node_rig import NodeRig, free_ports
from tests.cluster.shared_node import until_deserted
from tests.documents.blocks import Block, replaced
from tests.documents.walking import document, environment_of, put_commands, said_by, walk
from tests.named import REPOSITORY

PORT = "18080"
GUIDES = (
    "cli",  # the first: it shows all topics that have a retained value
    *("insight", "operations"),
    "../../README",
)
GUIDES_AFTER_UP = (
    *("sdk", "sync", "topics", "rpc", "types", "streams", "messages", "middleware", "presence"),
    *("http", "websocket", "../coming-from"),
)

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the guides is curl")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncNode]:
    with SyncNode(tmp_path_factory.mktemp("n"), node_id="node1") as started:
        yield started


@pytest.fixture
def environment(node: SyncNode, tmp_path: Path) -> dict[str, str]:
    """`majula` is found there, and finds the only node of this user."""
    return environment_of(put_commands(tmp_path / "bin"), MAJULA_RUN_ROOT=str(node.folder))


@pytest.mark.parametrize("guide", GUIDES)
async def test_the_guide_is_true(node: SyncNode, environment: dict[str, str], tmp_path: Path, guide: str) -> None:
    await until_deserted(node)
    await walk(document(f"docs/guides/{guide}.md"), tmp_path, environment, {PORT: str(node.ports[0])})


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
    await node_of_up.walk(document(f"docs/guides/{guide}.md"), tmp_path)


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


async def test_the_program_of_the_guide_to_insight_names_the_role_that_dies(
    node: SyncNode, environment: dict[str, str], tmp_path: Path
) -> None:
    (program,) = [block.text for block in document("docs/guides/insight.md") if block.file_name]
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", program, stdout=asyncio.subprocess.PIPE, env=environment, cwd=tmp_path
    )
    assert process.stdout is not None
    try:
        assert await process.stdout.readline() == b"watching\n"
        os.kill(node.pid("router"), signal.SIGKILL)
        assert await process.stdout.readline() == b"router killed by SIGKILL\n"
        assert await process.wait() == 0
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    node.wait_ready()


async def test_the_stock_of_the_example_serves_an_order(node: SyncNode, environment: dict[str, str]) -> None:
    folder = REPOSITORY / "examples" / "stock"
    service = await asyncio.create_subprocess_exec(sys.executable, "-B", "stock.py", cwd=folder, env=environment)
    try:
        async with majula.connect(node.address()) as client:
            while not await client.services(provider="stock", function="stock.order"):
                pass  # each turn is one question and its answer
        assert await said_by(folder, environment, "-B", "order.py", "bolt", "3") == (0, "ordered 3 of bolt, 97 are left\n")
    finally:
        service.kill()
        await service.wait()


async def test_the_guides_to_a_node_with_tokens_are_true(tmp_path: Path) -> None:
    """Two guides, whose first files are the same but for a limit; the end of the second one is about TLS."""
    if shutil.which("openssl") is None:
        pytest.skip("a command of the guide is openssl")
    configuration, security = document("docs/guides/configuration.md"), document("docs/guides/security.md")
    _, with_tls, *_ = [block.text for block in security if block.language == "yaml"]
    (with_limit, *_) = [block.text for block in configuration if block.language == "yaml"]
    commands = [[block for block in guide if block.language == "console"] for guide in (configuration, security)]
    by_tls = commands[1].pop()
    await at_a_node(tmp_path, with_limit, [*commands[0], *commands[1]])
    await at_a_node(tmp_path, with_tls, [by_tls])


async def test_the_guide_to_stores_is_true(tmp_path: Path) -> None:
    """It changes the configuration, so it has a node of its own."""
    await at_a_node(tmp_path, f"node_id: node1\nmajula_servers: [{{port: {PORT}}}]\n", document("docs/guides/stores.md"))


async def at_a_node(folder: Path, text: str, blocks: Sequence[Block]) -> None:
    """Walk through the blocks where the node with this configuration runs, on another port."""
    node = NodeRig(folder / "n", module="majula.runner")
    (port,) = node.ports = free_ports(1)
    replace = {PORT: str(port)}
    node.config = folder / "garage.yaml"
    directories = f"data_dir: {node.data_dir}\nrun_dir: {node.run_dir}\nlog: {{format: json}}\n"
    certificate = {name: f"{folder}/{name}" for name in ("garage.crt", "garage.key")}  # which the guide makes
    node.config.write_text(replaced(text, replace | certificate) + directories)
    async with node:
        await walk(blocks, folder, environment_of(put_commands(folder / "bin"), MAJULA_RUN_ROOT=str(node.folder)), replace)
