"""Commands that change a Raft group answer with what the group says, and `destroy` frees its name."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio
from click.testing import CliRunner

from majula.api.cli.main import main
from majula.api.sdk.raft_members import running_nodes
from majula.errors import Compacted, Conflict, NotFound, PermissionDenied, Unavailable
from majula.raft.member_operations import CONFIGURE, ConfigureRequest
from majula.raft.operations import MemberLine
from majula.raft.restore import read_member
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.cluster.rigs.node_rig import NodeRig
from tests.cluster.rigs.raft_rig import TRUSTING, LastingMesh, linked, listed
from tests.releases import release_tree
from tests.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

COMPACT = "processes: compact"


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[LastingMesh]:
    """Only c does not grant `admin:raft`. Each test has a group of its own."""
    _, mesh = linked(tmp_path_factory.mktemp("raft"), "abc", {"*": COMPACT, "a": TRUSTING, "b": TRUSTING, "c": PATIENT})
    async with mesh:
        yield mesh


async def run(node: NodeRig, command: str, *, fails: bool = False) -> str:
    """What a command prints at a node. It runs in this process, which saves the start of Python."""
    result = await asyncio.to_thread(CliRunner().invoke, main, [*command.split()[1:], "--address", node.address()])
    assert bool(result.exit_code) == fails, result.output
    return result.output


def advice(text: str) -> str:
    return str(re.findall(r"`(majula raft [^`]+)`", text)[0])


async def remove_entry(mesh: LastingMesh, name: str, group: str) -> None:
    """Returns when node a has heard of it."""
    await run(mesh.nodes[name], f"majula raft configure {group} --remove")
    client = await mesh.client("a")
    async with asyncio.timeout(TIMEOUT_S):
        while any(line.group == group and name in running_nodes(line) for line in (await client.raft_groups()).groups):
            await asyncio.sleep(0.05)


async def test_name_is_free_after_destroy_at_all_gateways_and_the_files_can_be_restored(mesh: LastingMesh) -> None:
    a, b, c = mesh.nodes.values()
    here, outside = (await a.connect()).raft("one"), (await c.connect()).raft("one")
    await here.create(["a"])
    assert (await here.join(node="b", dbpath="copies/one")).states == (MemberLine("b", "learner"),)
    await outside.put("k", "former")
    assert "only --yes" in await run(a, "majula raft destroy one", fails=True)
    assert "would be deleted" in await run(a, "majula raft destroy one --dry-run")

    done = json.loads(await run(a, "majula raft destroy one --yes --json"))
    assert [file["node"] for file in done["pending"]] == ["c"]
    assert [read_member(Path(path))[0] for node in done["nodes"] for path in node["aside"]] == ["one", "one"]
    assert "group: one" not in a.config.read_text() + b.config.read_text()
    assert [one.aside for one in (await here.destroy()).nodes] == [(), ()]
    with pytest.raises(NotFound):
        await (await a.connect()).raft("typo").destroy()

    await here.create(["b"])
    await until((await c.connect()).raft_groups, lambda answer: ("one", "b") in [(g.group, g.leader) for g in answer.groups])
    await outside.put("other", 1)
    assert (await outside.get("k")).value is None


async def test_watches_notice_that_their_group_was_founded_anew(mesh: LastingMesh) -> None:
    group = (await mesh.client("a")).raft("anew")
    await group.create(["a"])
    former = await group.write({"same": "former", "gone": 1})
    plain, strict = group.watch(), group.watch(after=0)
    for watch in (plain, strict, plain, strict):
        await anext(watch)

    await group.destroy()
    await group.create(["a"])
    async with asyncio.timeout(TIMEOUT_S):
        with pytest.raises(Compacted, match="only at revision"):
            await anext(group.watch(after=former.revision))
        assert (await group.put("same", "new")).revision == former.revision
        await group.put("later", 1)
        with pytest.raises(Compacted, match="was founded anew"):
            await anext(strict)
        seen = [await anext(plain) for _ in range(3)]
    assert {change.key: change.value for change in seen} == {"gone": None, "same": "new", "later": 1}


async def test_destroy_refuses_an_empty_node_and_a_misspelled_group(mesh: LastingMesh) -> None:
    a = mesh.nodes["a"]
    await (await a.connect()).raft("kept").create(["a"])
    assert "--node is empty" in await run(a, "majula raft destroy kept --node= --yes", fails=True)
    assert "kept" in await run(a, "majula raft destroy Kept --node a --yes", fails=True)
    assert "b: no entry and no files" in await run(a, "majula raft destroy kept --node b --yes")


async def test_configure_and_join_succeed_before_the_other_founders_are_there(mesh: LastingMesh) -> None:
    assert "a is founding: it waits for c" in await run(mesh.nodes["a"], "majula raft configure early a c")
    client = await mesh.client("b")
    async with asyncio.timeout(TIMEOUT_S):
        while all(line.group != "early" for line in (await client.raft_groups()).groups):
            await asyncio.sleep(0.05)
    assert "b is learner: it waits for c" in await run(mesh.nodes["b"], "majula raft join early")


async def test_create_refuses_old_files_and_each_advised_command_works(mesh: LastingMesh) -> None:
    a, b, c = mesh.nodes.values()
    group = (await a.connect()).raft("two")
    configure = advice(await run(a, "majula raft create two a b c", fails=True))
    assert "members  a b c" in await run(c, configure)
    with pytest.raises(Conflict, match="raft destroy two"):
        await group.create(["a", "b"])
    for name in "abc":
        await remove_entry(mesh, name, "two")

    refusal = await run(a, "majula raft create two a b", fails=True)
    assert "group: two" not in a.config.read_text() + b.config.read_text()
    assert "raft destroy two" in await run(c, configure, fails=True)
    unfinished = await run(a, f"{advice(refusal)} --yes", fails=True)
    assert "The files of b are now in" in unfinished
    assert "c: the files are now in" in await run(c, advice(unfinished))
    assert (await group.create(["a", "b"])).members == ("a", "b")


async def test_member_without_entry_and_copy_works_after_add_or_its_advice(mesh: LastingMesh) -> None:
    a, b, c = mesh.nodes.values()
    group = (await a.connect()).raft("three")
    await run(a, "majula raft configure three a --limit-bytes 100000")
    await group.add_member("b")
    await run(c, advice(await run(a, "majula raft members add three c", fails=True)))
    (behind,) = (await group.add_member("c")).pending

    async def replace_machine(node: NodeRig) -> None:
        await remove_entry(mesh, node.node_id, "three")
        shutil.rmtree(node.data_dir / "raft" / "three")

    await replace_machine(b)
    assert "b is follower" in await run(a, "majula raft members add three b")
    await replace_machine(c)
    with pytest.raises(PermissionDenied) as denied:
        await group.add_member("c")
    for command in (behind.command, str(denied.value.detail["command"])):
        await run(c, command)
        assert (await group.add_member("c")).states == (MemberLine("c", "follower"),)
        assert (await group.status(node="c")).limit_bytes == 100_000
        await replace_machine(c)
    assert "warning: c is missing" in await run(a, "majula raft lead three a")


async def test_node_with_a_second_group_of_the_name_is_added_after_destroy_there(mesh: LastingMesh) -> None:
    a, b, _ = mesh.nodes.values()
    await (await a.connect()).raft("orders").create(["a"])
    await (await a.connect()).raft("orders").put("k", "right")
    client = await b.connect()
    await client.ask(CONFIGURE, ConfigureRequest("orders", ("b",)))
    await listed(await a.connect(), lambda line: "two groups" in line.problems.get("b", ""))
    assert re.search("^at b: two groups .*raft destroy orders --node", await run(a, "majula raft status orders"), re.MULTILINE)
    await run(a, advice(await run(a, "majula raft members add orders b", fails=True)) + " --yes")
    await run(a, "majula raft members add orders b")
    assert (await client.raft("orders").get("k")).value == "right"


@pytest.mark.long
async def test_destroy_without_a_majority_fails_until_each_member_is_done(tmp_path: Path) -> None:
    _, mesh = linked(tmp_path, "abc", {"*": f"{COMPACT}\n{TRUSTING}"})
    async with mesh:
        client = await mesh.client("a")
        orders = client.raft("orders")
        await orders.create(["a", "b", "c"])
        await asyncio.gather(mesh.stop("b"), mesh.stop("c"))
        for _ in range(2):
            with pytest.raises(Unavailable) as failed:
                await orders.destroy()
            assert failed.value.detail["nodes"] == ["b", "c"]
        await asyncio.gather(mesh.restart("b"), mesh.restart("c"))
        await mesh.until_linked()
        await listed(client, lambda line: line.missing == ("a",))
        for node, command in failed.value.detail["commands"].items():
            await run(mesh.nodes[node], command)
        await orders.create(["a", "b", "c"])
        await (await mesh.client("b")).raft("orders").put("k", 1)


@pytest.mark.long
async def test_member_of_the_last_release_is_named_and_its_old_files_fail_create(tmp_path: Path) -> None:
    release = release_tree("0.2.0")
    _, mesh = linked(tmp_path, "ab", {"*": TRUSTING})
    mesh.run_with("b", release)
    async with mesh:
        client = await mesh.client("a")
        orders = client.raft("orders")
        await orders.create(["a", "b"])
        with pytest.raises(Conflict, match="update b"):
            await orders.destroy()
        with pytest.raises(Conflict) as refused:
            await (await mesh.client("b")).raft("orders").destroy()
        assert refused.value.detail["older"] == ["b"]
        await orders.put("k", "it still works")
        await orders.remove_member("a")
        await orders.destroy(node="a")
        await remove_entry(mesh, "b", "orders")
        with pytest.raises(Conflict, match="b has the files of a former group"):
            await orders.create(["a", "b"])
