"""`majula restore` of the only voter of a Raft group, in a mesh where that group may live on."""

from __future__ import annotations

import asyncio
import re
import shutil
from contextlib import asynccontextmanager, closing, suppress

import pytest

import majula
from majula.api.cli.exits import CONFLICT
from majula.errors import Conflict, NotFound, Unavailable
from majula.raft.restore import read_member
from majula.raft.state import decode_part
from majula.testing import Mesh
from tests.cluster.rigs.homes import Home
from tests.cluster.rigs.terminal import run_majula
from tests.waiting import TIMEOUT_S

SETTINGS = """processes: single
drain_s: 0
mesh: {remote_policy: [{nodes: ['*'], allow: ['observe:*', 'raft:*', 'elect:*', 'admin:raft']}]}"""


@pytest.fixture
def home(tmp_path_factory):
    with closing(Home(tmp_path_factory.mktemp("h"))) as new:
        yield new


@asynccontextmanager
async def backed_up(home):
    """A line of a, b and c. The archive `a.tar` has the group `g` with a as its only voter, and knows no other node."""
    async with Mesh(["a", "b", "c"], extra=SETTINGS) as mesh:
        a = mesh.nodes["a"]
        group = (await a.connect()).raft("g")
        await group.create(["a"])
        await group.put("price", "old")
        await a.stop()
        for known in (*a.data_dir.glob("last_seen.json*"), *a.data_dir.rglob("*known.json*")):
            known.unlink()
        await run(home, f"grep -v ^run_dir: {a.config} >a.yaml && majula backup a.tar --config a.yaml")
        await start(a)
        await mesh.wait_linked()
        yield mesh
        await asyncio.to_thread(home.close)


async def run(home, line, code=0):
    return await asyncio.to_thread(home.run, line, code=code)


async def start(node):
    starts = len(node.said("node.ready"))
    await node.start()
    await node.until(lambda: len(node.said("node.ready")) > starts)


async def price(node):
    """The first answer of the node's gateway. An old one is never waited out."""
    async with asyncio.timeout(TIMEOUT_S), majula.connect(node.url().replace("http", "ws")) as client:
        while True:
            with suppress(Unavailable, NotFound):
                return (await client.raft("g").get("price")).value
            await asyncio.sleep(0.05)


async def finding(home, words):
    return " ".join((await asyncio.to_thread(home.await_status, words)).split())


async def grow(mesh):
    group = (await mesh.connect("a")).raft("g")
    await group.add_member("b")
    await group.add_member("c")
    await group.put("price", "new")
    return group


async def test_restored_founder_yields_to_its_grown_group_and_rejoins_by_the_printed_commands(home):
    async with backed_up(home) as mesh:
        a, b, c = mesh.nodes.values()
        await grow(mesh)
        await a.stop()
        await run(home, "majula restore a.tar")
        said = await finding(home, "lives on at b, c")
        assert [await price(node) for node in (a, b, c)] == ["new"] * 3
        assert "lives on" in await run(home, "majula raft confirm g", code=CONFLICT)
        with pytest.raises(Conflict, match="run this at the restored machine"):
            await (await b.connect()).raft("g").confirm()
        leader = await (await b.connect()).raft("g").status(node="b")
        assert [line.state for line in leader.members if line.node == "a"] == ["missing"]

        destroy, add = re.findall(r"`(majula raft [^`]*)`", said[said.index("lives on") :])[:2]
        await run(home, f"{destroy} --yes")
        code, out, error = await run_majula(*add.split()[1:], "--address", b.address())
        assert code == 0, out + error
        assert await run(home, "majula raft get g price --local") == "new\n"


async def test_confirmed_group_stops_and_keeps_its_files_when_a_successor_that_has_removed_it_appears(home):
    async with backed_up(home) as mesh:
        a, b, c = mesh.nodes.values()
        await (await grow(mesh)).remove_member("a")
        await a.stop()
        await b.stop()
        await c.stop()
        # Without the group, b is a witness that knows c.
        text = b.config.read_text()
        b.config.write_text(text[: text.index("raft:\n")])
        await start(b)
        await run(home, "majula restore a.tar")
        await finding(home, "waits to see c ")
        with pytest.raises(Unavailable, match="raft confirm g"):
            await (await b.connect()).raft("g").get("price")

        assert "state    a is leader" in await run(home, "majula raft confirm g")
        assert await price(b) == "old"
        assert "raft.confirm" in await run(home, "majula raft put g own 1 && majula audit")

        await b.stop()
        b.config.write_text(text)
        await asyncio.gather(start(b), start(c))
        await finding(home, "lives on at b, c")
        assert [await price(node) for node in (a, b, c)] == ["new"] * 3

        await b.stop()
        await run(home, "majula restart")
        await finding(home, "lives on at b, c")
        await run(home, "majula down")
        kept = shutil.copytree(home.data_dir / "raft/g", home.folder / "kept")
        assert {row.key for part in read_member(kept)[1] for row in decode_part(part).rows} == {"price", "own"}


async def test_group_waits_for_a_node_of_the_archive_that_is_off(home):
    async with Mesh(["a", "b"], extra=SETTINGS) as mesh:
        a, b = mesh.nodes.values()
        await (await a.connect()).raft("g").create(["a"])
        await a.until_said("node.key_seen")
        await asyncio.gather(a.stop(), b.stop())
        await run(home, f"grep -v ^run_dir: {a.config} >a.yaml && majula backup a.tar --config a.yaml && majula restore a.tar")
        await finding(home, "waits to see b ")
        await asyncio.to_thread(home.close)


async def test_group_serves_by_itself_once_each_node_that_a_peer_knows_was_seen_without_a_voter(home):
    async with backed_up(home) as mesh:
        a, b, c = mesh.nodes.values()
        await (await c.connect()).raft("g").join()
        await a.stop()
        await c.stop()
        await run(home, "majula restore a.tar")
        await finding(home, "waits to see c ")
        await start(c)
        assert await price(b) == "old"
        await run(home, "majula raft put g price later && majula restart")
        assert await price(a) == "later"
