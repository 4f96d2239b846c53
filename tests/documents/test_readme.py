"""The README's uses work in a fresh clone. Its Python client runs in `test_guides.py`, which has a node of `majula up`."""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from majula import roles
from majula.testing import free_ports
from tests.cluster.node.test_layouts import until_all_see_all
from tests.documents.blocks import Block, replaced
from tests.documents.terminal import Terminal
from tests.documents.walking import environment_of, put_commands, section, walk
from tests.named import REPOSITORY

PAIR, SIGNALING, TREE = section("README.md", "1. Start the actor system from a file")
PORTS = ("18111", "18112", "29111", "18201", "18202", "18203", "29201", "29202")

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl")


class Clone:
    """The scripts and examples of the repository. Only the ports differ, because somebody may run the examples meanwhile."""

    def __init__(self, parent: Path) -> None:
        self.folder = parent / "clone"
        self.environment = environment_of(put_commands(parent / "bin"))
        free = [port for port in map(str, free_ports(2 * len(PORTS))) if port not in PORTS]
        self.ports = dict(zip(PORTS, free, strict=False))
        shutil.copytree(REPOSITORY / "cluster_configs", self.folder / "cluster_configs")
        for name in ("run_node.py", "run_signaling.py", ".gitignore"):
            shutil.copy(REPOSITORY / name, self.folder)
        for file in self.folder.rglob("*.yaml"):
            file.write_text(replaced(file.read_text(), self.ports))
        self.git("init", "--quiet")
        self.git("add", ".")

    def git(self, *arguments: str) -> str:
        """Without the variables by which a hook of git would lead it to the real repository."""
        return subprocess.check_output(["git", *arguments], cwd=self.folder, env={"PATH": self.environment["PATH"]}, text=True)

    @asynccontextmanager
    async def running(self, block: Block, **gateways: str) -> AsyncIterator[list[Terminal]]:
        """Start all lines at the same moment, and wait until these nodes are linked. Afterwards git must see no change."""
        terminals = {line: Terminal(self.folder, self.environment, self.ports) for line in block.text.splitlines()}
        try:
            for line, terminal in terminals.items():
                await terminal.play(f"$ {line}")
            for terminal in terminals.values():
                await terminal.play("…\nmajula node … is ready …")
            await until_all_see_all({name: int(self.ports[port]) for name, port in gateways.items()})
            yield list(terminals.values())
        finally:
            await asyncio.gather(*(terminal.close() for terminal in terminals.values()))
        assert self.git("ls-files", "--modified", "--others", "--exclude-standard") == ""


async def test_the_pair_links_and_serves_curl_and_a_websocket(tmp_path: Path) -> None:
    clone = Clone(tmp_path)
    async with clone.running(PAIR, a="18111", b="18112") as (node, _), aiohttp.ClientSession() as http:
        await walk(section("README.md", "2. Use curl or a WebSocket"), clone.folder, clone.environment, clone.ports)
        await node.play("…\n  http, ws  http://127.0.0.1:18111/majula …")
        async with http.get(f"http://127.0.0.1:{clone.ports['18111']}/majula") as page:
            assert "<title>Majula: HTTP API" in await page.text()


async def test_nodes_without_addresses_find_each_other_at_their_server(tmp_path: Path) -> None:
    clone = Clone(tmp_path)
    async with clone.running(SIGNALING, a="18201", b="18202") as (server, _, _), aiohttp.ClientSession() as http:
        await server.play("…\n  metrics  http://127.0.0.1:18203/metrics …")
        async with http.get(f"http://127.0.0.1:{clone.ports['18203']}/metrics") as page:
            assert page.status == 200
        listing = section("docs/guides/signaling.md", "List the nodes of a server")
        await walk(listing, clone.folder, clone.environment, clone.ports)


def test_the_tree_has_every_kind_of_role() -> None:
    kinds = {roles.kind_of(name) for name in (*roles.KINDS, roles.RUNNER, roles.SUPERVISORS)}
    names = [re.split(" {2,}", line.lstrip(" │├└─"))[0] for line in TREE.text.splitlines()]
    assert {roles.kind_of(name) for line in names for name in line.split(", ")} == kinds


async def test_the_fault_tests_of_an_actor_pass(tmp_path: Path) -> None:
    environment = environment_of(put_commands(tmp_path / "bin"), PYTEST_ADDOPTS="-p no:cacheprovider --color=no")
    await walk(section("README.md", "3. Inject faults into each actor"), REPOSITORY, environment, {})
