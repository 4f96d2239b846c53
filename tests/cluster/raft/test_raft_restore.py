"""A Raft group that has lost its nodes for good begins anew, from a backup or from what is left of a member."""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
from contextlib import closing, suppress
from pathlib import Path

import pytest

from majula.errors import ConfigError, Unavailable
from majula.raft.restore import read_member, restore
from majula.raft.store import FILE, Store
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.raft_rig import NAMES, TRIANGLE, get, group_section, leader, put
from tests.cluster.rigs.terminal import run_majula
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.compact


async def run(*words: object) -> None:
    """A command, which must succeed."""
    code, out, error = await run_majula(*map(str, words))
    assert code == 0, out + error


async def test_group_begins_anew_from_a_backup_and_from_a_stopped_member(tmp_path: Path) -> None:
    more = {name: group_section(tmp_path / name) for name in NAMES}
    async with MeshRig(tmp_path, TRIANGLE, more={"*": PATIENT, **more}) as mesh:
        client = await mesh.client("a")
        await leader(client)
        await put(client, "a", {"b": [1, None]})
        revision = await put(client, "bytes", b"\xff")
        await run("raft", "backup", "orders", tmp_path / "backup", "--address", mesh.nodes["a"].address())
        last = await put(client, "after", "the backup")
        orders = (await mesh.client("c")).raft("orders")
        while (await orders.status(node="c")).at < last:
            await asyncio.sleep(0.05)  # a and b may have committed it without c, whose file is restored below
        for name in NAMES:
            await mesh.stop(name)

        left = (tmp_path / "c" / "orders").rename(tmp_path / "left")
        for name in ("a", "b"):
            shutil.rmtree(tmp_path / name / "orders")
        await run("raft", "restore", "orders", tmp_path / "backup", mesh.nodes["b"].config)
        for name in NAMES:
            await mesh.restart(name)
        client = await mesh.client("c")
        await leader(client)
        assert [await get(client, key) for key in ("a", "bytes", "after")] == [{"b": [1, None]}, b"\xff", None]
        assert await put(client, "new", 1) > revision

        for name in NAMES:
            await mesh.stop(name)
            shutil.rmtree(tmp_path / name / "orders")
        left.rename(tmp_path / "c" / "orders")
        for name in NAMES:
            await mesh.restart(name)
        orders = (await mesh.client("c")).raft("orders")
        async with asyncio.timeout(TIMEOUT_S):
            while not (advice := re.search(r"is lost.*`majula (.*)` at c", (await orders.status(node="c")).problem)):
                await asyncio.sleep(0.05)
        for name in NAMES:
            await mesh.stop(name)
            (tmp_path / name / "orders").rename(tmp_path / name / "old")
        places = {"OLD": tmp_path / "c" / "old", "CONFIG": mesh.nodes["c"].config}
        await run(*(places.get(word, word) for word in shlex.split(advice[1])))
        for name in NAMES:
            await mesh.restart(name)
        client = await mesh.client("c")
        await leader(client)
        assert await get(client, "after") == "the backup"


async def test_watch_and_tokens_at_another_node_follow_two_restores_of_one_backup(tmp_path: Path) -> None:
    entries = (f"{{group: {name}, peers: [a], dbpath: '{tmp_path / name}'}}" for name in ("orders", "users"))
    async with MeshRig(tmp_path, (("a", "d"),), more={"*": PATIENT, "a": f"raft: [{', '.join(entries)}]"}) as mesh:
        client, backup, config = await mesh.client("d"), tmp_path / "backup", mesh.nodes["a"].config
        await leader(client)
        await put(client, "k", "saved")
        await run("raft", "backup", "orders", backup, "--address", mesh.nodes["a"].address())
        changes = client.raft("orders").watch("k")
        assert (await anext(changes)).value == "saved"
        for _ in range(2):
            lost = await put(client, "k", "lost")
            assert (await anext(changes)).value == "lost"
            following = asyncio.ensure_future(anext(changes))
            await mesh.stop("a")
            shutil.rmtree(tmp_path / "orders")
            await run("raft", "restore", "orders", backup, config)
            await mesh.restart("a")
            assert (await following).value == "saved"
            async with client.election("job", backed_by="orders") as duty:
                assert lost < int(duty.token[:18]) < 2**53
        await changes.aclose()

        await mesh.stop("a")
        shutil.rmtree(tmp_path / "users")
        for source in (backup, tmp_path / "orders"):
            code, _, error = await run_majula("raft", "restore", "users", str(source), str(config))
            assert code and "--from-group orders" in error
        await run("raft", "restore", "users", backup, config, "--from-group", "orders", "--above", 8 * 10**15)
        with closing(Store(tmp_path / "users", group="users")) as store:
            assert store.summary.revision == 8 * 10**15 + 1


async def test_learner_that_kept_its_file_over_a_restore_stops(tmp_path: Path) -> None:
    entry = "raft: [{{group: orders, peers: [a], dbpath: '{}', learner: {}}}]"
    more = {"a": entry.format(tmp_path / "voter", "false"), "d": entry.format(tmp_path / "learner", "true")}
    async with MeshRig(tmp_path, (("d", "a"),), more={"*": PATIENT, **more}) as mesh:
        orders = (await mesh.client("d")).raft("orders")
        await leader(await mesh.client("d"))
        written = await put(await mesh.client("d"), "k", "old")
        while (await orders.status(node="d")).at < written:
            await asyncio.sleep(0.05)
        await mesh.stop("a")
        await run("raft", "restore", "orders", (tmp_path / "voter").rename(tmp_path / "left") / FILE, mesh.nodes["a"].config)
        await mesh.restart("a")
        client = await mesh.client("a")
        await leader(client)
        await put(client, "k", "new")
        await mesh.nodes["d"].until_said("raft.stopped")
        found = await orders.status(node="d")
        assert found.state == "stopped" and str(tmp_path / "learner") in found.problem
        with suppress(Unavailable):  # until the gateway knows that it has to ask another member
            assert (await orders.get("k", local=True)).value == "new"


def test_nothing_is_restored_beside_an_old_write_ahead_log(tmp_path: Path) -> None:
    (tmp_path / f"{FILE}-wal").write_bytes(b"of the member that was here")
    with pytest.raises(ConfigError, match="-wal exists already"):
        restore([], tmp_path, group="orders", wall_clock_s=1.8e9)


def test_member_that_has_nothing_founds_no_empty_group(tmp_path: Path) -> None:
    Store(tmp_path / "old", group="orders").close()
    with pytest.raises(ConfigError, match="is empty"):
        read_member(tmp_path / "old")
