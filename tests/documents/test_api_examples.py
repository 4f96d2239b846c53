"""The examples of the API's page, and those of the HTTP guide, work beside the README's pair.

The commands come from the document that node `a` serves. Only their ports and folders are replaced.
"""

from __future__ import annotations

import asyncio
import re
import shutil
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import pytest_asyncio

from majula.testing import free_ports
from tests.documents.blocks import replaced
from tests.documents.clone import Clone
from tests.documents.terminal import Terminal
from tests.documents.walking import chapter, section, walk
from tests.waiting import POLL_S, until

PORTS = ("18000", "18001", "18002", "18003", "18004")
NEEDS_NGINX = pytest.mark.skipif(shutil.which("nginx") is None, reason="needs nginx and openssl")

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl"),
]


class Reader:
    """Pastes the commands of the page."""

    def __init__(self, clone: Clone, document: dict[str, Any], folder: Path) -> None:
        self.clone = clone
        self.lessons = {lesson["name"]: lesson for lesson in document["x-lessons"]["lessons"]}
        self.operations = {one["operationId"]: one for methods in document["paths"].values() for one in methods.values()}
        written = {*PORTS, *clone.ports}
        free = [port for port in map(str, free_ports(len(PORTS) + len(written))) if port not in written]
        ports = dict(zip(PORTS, free, strict=False))
        self.replace = {"{gateway}": "http://127.0.0.1:18111", **ports, **clone.ports, "/tmp/majula-": f"{folder}/majula-"}
        self.environment = clone.environment | {"TMPDIR": str(folder)}

    async def attempt(self, command: str) -> tuple[int | None, str]:
        """Exit code and output. curl fails if the request is refused."""
        line = replaced(command, self.replace).replace("curl ", "curl --fail-with-body ")
        process = await asyncio.create_subprocess_shell(line, stdout=asyncio.subprocess.PIPE, env=self.environment)
        said, _ = await process.communicate()
        return process.returncode, said.decode()

    async def run(self, command: str) -> str:
        code, said = await self.attempt(command)
        assert code == 0 and '"success":false' not in said, f"{command}\n{said}"
        return said

    async def repeat_until(self, command: str, expected: str) -> None:
        await until(lambda: self.attempt(command), lambda result: expected in result[1])

    async def examples(self, *names: str) -> str:
        """Run the examples of these operations, and return the last output."""
        outputs = [await self.run(self.operations[name]["x-curl"]) for name in names]
        return outputs[-1]

    async def paste(self, name: str, *further: str) -> str:
        """Run a lesson, further commands and its undoing in one shell, without pauses. Returns the output."""
        lesson = self.lessons[name]
        return await self.run("\n".join(["set -e", *(step["command"] for step in lesson["steps"]), *further, *lesson["undo"]]))

    @asynccontextmanager
    async def lesson(self, name: str, *, shows: str) -> AsyncIterator[None]:
        """Follow a lesson until its last step shows this text, and undo it afterwards."""
        *steps, last = self.lessons[name]["steps"]
        async with AsyncExitStack() as stack:
            for step in steps:
                if step["stays"]:
                    terminal = Terminal(self.clone.folder, self.environment, self.replace)
                    stack.push_async_callback(terminal.close)
                    await terminal.play(f"$ {step['command']}\nServing HTTP …")
                else:
                    await self.run(step["command"])
            await self.repeat_until(last["command"], shows)
            yield
            for command in self.lessons[name]["undo"]:
                await self.run(command)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def pair(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Clone]:
    clone = Clone(tmp_path_factory.mktemp("p"))
    async with clone.running(section("README.md", "Start it from a file")[0], a="18111", b="18112"):
        yield clone


@pytest_asyncio.fixture(loop_scope="module")
async def reader(pair: Clone, tmp_path: Path) -> Reader:
    async with aiohttp.ClientSession() as http, http.get(f"http://127.0.0.1:{pair.ports['18111']}/majula/openapi.json") as answer:
        return Reader(pair, await answer.json(), tmp_path)


async def test_the_examples_of_topics_calls_and_elections_are_accepted(reader: Reader) -> None:
    assert '"sum":3' in await reader.examples("topics.publish", "rpc.call")
    await reader.examples("elections.join", "elections.status", "elections.leave", "config.change")
    for method in ("get", "post"):
        await reader.examples(*(f"inner.{name}.{method}" for name in ("topics.publish", "rpc.services", "rpc.call")))


async def test_bytes_pass_each_kind_of_tunnel(reader: Reader) -> None:
    async with reader.lesson("tunnel", shows="hello"):
        await reader.examples("tunnels.remove", "tunnels.expose", "tunnels.add", "tunnels.list", "tunnels.origins")
        assert '"error":""' in await reader.examples("tunnels.check")
        await reader.examples("tunnels.open", "tunnels.start", "inner.tunnels.open.get", "inner.tunnels.open.post")
        for port in ("18001", "18003", "18004"):
            assert await reader.run(f"curl -s http://127.0.0.1:{port}/") == "hello\n"
        for start in ("mappings.start", "inner.mappings.get", "inner.mappings.post"):
            await reader.examples(start)
            await reader.repeat_until("curl -s {gateway}/index.html", "hello")
            await reader.examples("mappings.stop")


@NEEDS_NGINX
async def test_a_page_passes_nginx(reader: Reader) -> None:
    async with reader.lesson("proxy", shows="hello"):
        (expose,) = re.findall("`(curl .*)`", reader.operations["sites.set"]["x-needs"])
        await reader.run(expose)
        await reader.examples("proxies.remove", "proxies.set", "proxies.list", "proxies.config", "sites.set")
        for host in ("demo", "site"):
            await reader.repeat_until(f"curl -s http://{host}.localhost:18002/", "hello")
        await reader.examples("sites.show", "sites.check", "sites.remove")


async def test_files_arrive(reader: Reader) -> None:
    async with reader.lesson("transfer", shows="hello"):
        assert "majula-b" in await reader.examples("config.share", "files.list")
        await reader.examples("inner.transfers.start.get", "inner.transfers.start.alias.post")
        for copy in ("/tmp/majula-b/uploaded.txt", "/tmp/majula-a/downloaded.txt"):
            await reader.repeat_until(f"cat {copy}", "hello")
        await reader.examples("transfers.start")


async def test_the_learner_reads(reader: Reader) -> None:
    async with reader.lesson("learner", shows='"value":"blue"'):
        await reader.examples("raft.write", "raft.scan", "raft.changes", "raft.get", "raft.delete", "raft.put")
        await reader.examples("inner.raft.get.get", "inner.raft.delete.get", "inner.raft.put.post")
        await reader.examples("inner.raft.leave.get", "inner.raft.join.get", "inner.raft.join.alias.post")
        await reader.examples("raft.leave", "raft.join")
        await reader.repeat_until(reader.operations["raft.status"]["x-curl"], '"learner"')


async def test_the_worker_of_the_lesson_empties_its_queue(reader: Reader) -> None:
    _, job, after = (await reader.paste("worker")).partition('"payload":{"photo":7}')
    assert job and '"messages":[]' in after


async def test_the_lock_of_the_lesson_is_held_and_then_free_for_the_command(reader: Reader) -> None:
    command = "majula raft lock locks report --base-overtime-ms 60000 --wait 30 --address http://127.0.0.1:18111 -- echo taken"
    said = await reader.paste("lock", command)
    assert said.count('"state":"on_duty"') >= 2 and "taken" in said


@NEEDS_NGINX
async def test_the_four_tasks_of_the_guide_work(reader: Reader) -> None:
    """Nobody types as fast as a test, so the commands that show a copy wait for it."""
    wait = rf"$ until \1 2>&1 | grep -qE '^hello|blue'; do sleep {POLL_S}; done; \1"
    blocks = [
        block._replace(text=re.sub(r"\$ (cat .*|curl .*local=true')", wait, block.text))
        for block in chapter("docs/guides/http.md", "Work with two nodes")
    ]
    await walk(blocks, reader.clone.folder, reader.environment, reader.replace)
