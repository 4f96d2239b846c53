"""The members of a Raft group change while clients write, and the status tells what is wrong."""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from majula.api.cli.status import render
from majula.api.node_status import read_status
from majula.errors import ConfigError, Conflict, NoSuchNode, NotFound, Unavailable
from majula.raft.member_operations import ADD_MEMBER, CONFIGURE, ConfigureRequest, MemberRequest
from majula.raft.operations import CHANGES, ChangesRequest
from majula.raft.rows import Row, row_crc
from majula.raft.store import Store, read_state
from majula.wire.headers import RAW
from tests.cluster.rigs.hanging_disk import HANGING_DISK
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.cluster.rigs.node_rig import NodeRig
from tests.cluster.rigs.raft_load import GROUP, RaftLoad
from tests.cluster.rigs.raft_rig import ROLE, TRUSTING, leader, linked, listed, votes
from tests.forks import MAJULA
from tests.releases import release_tree
from tests.waiting import TIMEOUT_S

REPOSITORY = Path(__file__).parents[3]


async def run(node: NodeRig, command: str, *, fails: bool = False) -> str:
    """What a command prints at a node."""
    words = [*shlex.split(command)[1:], "--address", node.address()]
    process = await asyncio.create_subprocess_exec(
        *MAJULA, *words, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    text = (await process.communicate())[0].decode()
    assert bool(process.returncode) == fails, text
    return text


def printed_command(text: str) -> str:
    (command,) = re.findall(r"run `(majula raft [^`]+)`", text)
    return str(command)


async def until_shown(node: NodeRig, text: str) -> None:
    """Wait until `majula status` has it. Its figures come once a second."""
    async with asyncio.timeout(TIMEOUT_S):
        while text not in render(read_status(await node.status())):
            await asyncio.sleep(0.05)


async def until_metric(node: NodeRig, name: str, is_wanted: Callable[[float], bool]) -> None:
    """Wait for a value of the group's metric."""
    client = await node.connect()
    pattern = re.compile(rf'^majula_raft_{name}{{role="{ROLE}"}} (.+)$', re.MULTILINE)
    async with asyncio.timeout(TIMEOUT_S):
        while not any(is_wanted(float(value)) for value in pattern.findall(await client.metrics())):
            await asyncio.sleep(0.05)


async def test_group_grows_and_shrinks_under_writes_also_where_admin_is_not_granted(tmp_path: Path) -> None:
    group, mesh = linked(tmp_path, "abc", {"a": PATIENT, "b": TRUSTING, "c": PATIENT})
    async with mesh:
        a, c = mesh.nodes["a"], mesh.nodes["c"]
        client = await mesh.client("a")
        orders = client.raft(GROUP)
        with pytest.raises(NoSuchNode):
            await orders.create(["a", "typo"])
        assert "raft:" not in a.config.read_text()
        assert await orders.create(["a"]) == await orders.create(["a"])
        with pytest.raises(Conflict, match="exists"):
            await orders.create(["b"])
        with pytest.raises(Conflict, match="last member"):
            await orders.remove_member("a")
        with pytest.raises(ConfigError, match="members add orders b"):
            await client.change_config({"raft": {GROUP: {"peers": ["a", "b"]}}})
        await client.change_config({"raft": {GROUP: {"limit_bytes": 1 << 20}}})
        await leader(await mesh.client("b"))
        async with RaftLoad(mesh, "ab") as load:
            await load.goes_on()
            assert (await orders.add_member("b")).pending == ()
            await run(c, printed_command(await run(a, "majula raft members add orders c", fails=True)))
            await listed(client, lambda line: "c" in line.learners)
            (behind,) = (await orders.add_member("c")).pending
            await until_shown(c, behind.command)
            await c.until_said("raft.peers_behind")
            await run(c, behind.command)
            assert (await orders.add_member("c")).pending == ()
            for status in await group.statuses():
                assert (status.configured, status.warning, status.limit_bytes) == (("a", "b", "c"), "", 1 << 20)

            assert (await orders.lead("b")).leader == await group.leader() == "b"
            assert (await orders.remove_member("b")).members == ("a", "c")
            assert ROLE not in await mesh.nodes["b"].roles()
            await listed(client, lambda line: "b" not in line.learners)
            assert (await orders.add_member("b")).members == ("a", "b", "c")  # with its old database
            await load.goes_on()

            await orders.lead("a")
            await mesh.stop("c")
            await until_shown(a, "cannot reach c")
            with pytest.raises(Conflict, match="no living majority"):
                await orders.remove_member("b")
            with pytest.raises(Conflict, match="cannot be reached"):
                await orders.lead("c")
            with pytest.raises(NotFound, match="no member"):
                await orders.remove_member("typo")
            assert [file.node for file in (await orders.remove_member("c")).pending] == ["c"]
            await load.goes_on()


@pytest.mark.compact
async def test_problems_show_at_other_members_and_a_wrong_or_empty_copy_is_not_read(tmp_path: Path) -> None:
    group, mesh = linked(tmp_path, "abc", {"a": PATIENT, "b": TRUSTING, "c": PATIENT})
    mesh.run_with("a", HANGING_DISK, REPOSITORY)
    async with mesh:
        a = mesh.nodes["a"]
        paths = {name: node.data_dir / "raft" / GROUP for name, node in mesh.nodes.items()}
        await run(mesh.nodes["c"], printed_command(await run(a, "majula raft create orders a b c", fails=True)))
        orders = (await mesh.client("a")).raft(GROUP)
        await orders.lead("a")

        async def seen_from_b(text: str) -> None:
            await group.status("b", lambda status: text in status.members[0].problem)
            await until_shown(a, text)

        for name in ("is_working", "has_leader", "is_leader", "file_bytes"):
            await until_metric(a, name, lambda value: value > 0)

        (paths["a"] / "hangs").touch()
        await orders.put("k", "commits without the leader's disk")
        await orders.put("k", "first")
        await seen_from_b("does not answer")
        await until_metric(a, "sync_seconds", lambda seconds: seconds > 1)  # grows while the disk hangs
        await until_metric(a, "is_working", lambda value: value == 0)
        (paths["a"] / "hangs").unlink()
        await a.until_said("raft.recovered")
        assert "disk_stalled" in [event["kind"] for event in a.said("raft.problem")]

        # b returns from an old copy of its disk, and together with c overrules a write that a has applied.
        await orders.lead("a")
        await group.until_equal()
        shutil.copytree(paths["b"], tmp_path / "old")
        await mesh.stop("c")
        await orders.put("k", "second")
        await mesh.stop("b")
        await until_shown(a, "no majority")
        await until_metric(a, "has_leader", lambda value: value == 0)
        assert (await orders.get("k", local=True)).value == "second"
        shutil.rmtree(paths["b"])
        (tmp_path / "old").rename(paths["b"])
        cut = [relay for dial, relay in mesh.relays.items() if "a" in dial]
        for relay in cut:
            relay.freeze()
        await asyncio.gather(mesh.restart("b"), mesh.restart("c"))
        await group.status("b", lambda status: bool(status.leader))
        await (await mesh.client("b")).raft(GROUP).put("k", "third")
        for relay in cut:
            relay.flow()
        await seen_from_b("differ")
        await asyncio.gather(mesh.stop("b"), mesh.stop("c"))
        with pytest.raises(Unavailable, match="differ"):
            await orders.get("k", local=True)

        await mesh.stop("a")
        shutil.rmtree(paths["a"])
        await mesh.restart("a")
        await group.status("a", lambda status: status.state == "founding")
        with pytest.raises(Unavailable, match="no valid copy"):
            await (await mesh.client("a")).raft(GROUP).get("k", local=True)


def plant_key(dbpath: Path) -> None:
    """Give a stopped member a key that nobody has written. Its checksums stay valid."""
    row = Row("planted", b"", RAW, 1)
    with closing(Store(dbpath)) as store:
        changed = read_state(store).take_changed()
        summary = replace(changed.summary, hash=changed.summary.hash + row_crc(row), rows=changed.summary.rows + 1)
        store.commit(None, replace(changed, summary=summary, rows=(*changed.rows, row)))


@pytest.mark.compact
async def test_member_with_other_keys_ends_its_watches_and_is_not_added_again(tmp_path: Path) -> None:
    group, mesh = linked(tmp_path, "ab", {"a": PATIENT, "b": TRUSTING})
    async with mesh:
        orders = (await mesh.client("a")).raft(GROUP)
        await orders.create(["a"])
        await orders.add_member("b")
        await orders.remove_member("b")
        await mesh.stop("b")
        plant_key(mesh.nodes["b"].data_dir / "raft" / GROUP)
        await mesh.restart("b")
        await mesh.until_linked()
        await (await mesh.client("b")).ask(CONFIGURE, ConfigureRequest(GROUP, ("a",)))
        status = await group.status("b", lambda status: bool(status.leader) and status.problem_kind != "no_copy")
        watch = ChangesRequest(GROUP, status.at, wait_s=60, local=True)
        with pytest.raises(Unavailable, match="differ"):
            await (await mesh.client("b")).ask(CHANGES, watch, node="b", timeout_s=55)  # after `wait_s`, it ends anyway

        await orders.remove_member("b")
        assert "differ" in await run(mesh.nodes["b"], "majula raft configure orders a", fails=True)
        assert (await group.status("b", lambda status: status.problem_kind != "file")).problem_kind == "diverged"
        await group.status("a", lambda status: "differ" in status.members[-1].problem)
        with pytest.raises(Unavailable, match="not ready"):
            await (await mesh.client("a")).ask(ADD_MEMBER, MemberRequest(GROUP, "b"))


@pytest.mark.long
@pytest.mark.timeout(600)
async def test_history_is_linearizable_from_one_to_five_members_with_kills_and_partitions(tmp_path: Path) -> None:
    group, mesh = linked(tmp_path, "abcdef", {"*": TRUSTING})
    async with mesh:
        orders = (await mesh.client("a")).raft(GROUP)
        await orders.create(["a"])
        async with RaftLoad(mesh, "adf") as load:

            async def during(change: Awaitable[object], name: str, harm: str) -> None:
                """The harm may make the change fail. The caller repeats it."""
                changing = asyncio.gather(change, return_exceptions=True)
                async with group.harmed(name, harm):
                    await load.goes_on()
                    print(await changing)
                await mesh.until_linked(names=group.names)
                await group.status(name, lambda status: bool(status.leader))
                await load.goes_on(100)

            await load.goes_on()
            await orders.add_member("b")
            await during(orders.add_member("c"), "a", "process killed")
            await orders.add_member("c")
            await orders.lead("b")
            await during(orders.add_member("d"), "b", "node cut off")
            await orders.add_member("d")
            await orders.lead("c")
            await during(orders.add_member("e"), "c", "node killed")
            assert (await orders.add_member("e")).members == tuple("abcde")

            await mesh.stop("b")
            group.names = "acdef"
            await orders.remove_member("b")
            await during(orders.add_member("f"), "e", "node heard by nobody")
            await orders.add_member("f")
            await orders.lead("c")
            await during(orders.remove_member("c"), "e", "node cut off")
            assert (await orders.remove_member("c")).pending == ()
            await load.goes_on()
        group.names = "adef"
        await group.until_equal()
        assert {(status.voters, status.configured) for status in await group.statuses()} == {(tuple("adef"), tuple("adef"))}


@pytest.mark.long
@pytest.mark.timeout(600)
async def test_group_of_the_last_release_is_updated_node_by_node_under_writes(tmp_path: Path) -> None:
    release = release_tree("0.1.0")
    entries = {name: f"raft: [{{group: {GROUP}, peers: [c, a, b], dbpath: '{tmp_path}/db-{name}'}}]" for name in "abc"}
    group, mesh = linked(tmp_path, "abc", {"*": TRUSTING, **entries})
    for name in "abc":
        mesh.run_with(name, release)
    async with mesh:
        await group.leader()
        assert {status.identity for status in await group.statuses()} == {""}
        async with RaftLoad(mesh, "abc") as load:
            for name in "abc":
                await load.goes_on(200)
                mesh.run_with(name, REPOSITORY)
                async with group.harmed(name, "node killed"):
                    await load.goes_on()
                await group.status(name, lambda status: votes(status) and bool(status.leader))
                await mesh.until_linked()
                orders = (await mesh.client(name)).raft(GROUP)
                if name != "c":
                    with pytest.raises(Conflict, match="update"):
                        await orders.remove_member("a")
            await load.goes_on(200)
            (identity,) = {status.identity for status in await group.statuses()}
            assert identity
            assert (await orders.remove_member("a")).members == ("b", "c")
            await orders.add_member("a")
            await load.goes_on()
        await group.until_equal()
