"""The README's uses work in a fresh clone. Its Python client runs in `test_guides.py`, which has a node of `majula up`."""

from __future__ import annotations

import shutil
from pathlib import Path

import aiohttp
import pytest

from majula import roles
from tests.documents.clone import Clone
from tests.documents.walking import environment_of, put_commands, section, walk
from tests.named import REPOSITORY

(TREE,) = section("README.md", "The actor system")
PAIR, SIGNALING = section("README.md", "Start it from a file")

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl")


async def test_the_pair_links_and_serves_curl_and_the_page_of_the_api(tmp_path: Path) -> None:
    clone = Clone(tmp_path)
    async with clone.running(PAIR, a="18111", b="18112") as (node, _), aiohttp.ClientSession() as http:
        await walk(section("README.md", "Use curl or a WebSocket"), clone.folder, clone.environment, clone.ports)
        await node.play("…\n  http, ws  http://127.0.0.1:18111/majula …")
        async with http.get(f"http://127.0.0.1:{clone.ports['18111']}/majula", headers={"Accept": "text/html"}) as page:
            assert "<title>Majula: HTTP API" in await page.text()
    assert clone.changed_files() == []


async def test_nodes_without_addresses_find_each_other_at_their_server(tmp_path: Path) -> None:
    clone = Clone(tmp_path)
    async with clone.running(SIGNALING, a="18201", b="18202") as (server, _, _), aiohttp.ClientSession() as http:
        await server.play("…\n  metrics  http://127.0.0.1:18203/metrics …")
        async with http.get(f"http://127.0.0.1:{clone.ports['18203']}/metrics") as page:
            assert page.status == 200
        listing = section("docs/guides/signaling.md", "List the nodes of a server")
        await walk(listing, clone.folder, clone.environment, clone.ports)
    assert clone.changed_files() == []


def test_the_tree_has_every_kind_of_role() -> None:
    kinds = {roles.kind_of(name) for name in (*roles.KINDS, roles.RUNNER, roles.SUPERVISORS)}
    names = [line.lstrip(" │├└─") for line in TREE.text.splitlines()]
    assert {roles.kind_of(name) for line in names for name in line.split(", ")} == kinds


async def test_the_fault_tests_of_an_actor_pass(tmp_path: Path) -> None:
    environment = environment_of(put_commands(tmp_path / "bin"), PYTEST_ADDOPTS="-p no:cacheprovider --color=no")
    await walk(section("README.md", "Inject faults into each actor"), REPOSITORY, environment, {})
