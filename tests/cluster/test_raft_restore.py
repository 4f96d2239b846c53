"""A Raft group that has lost its nodes for good begins anew, from a backup or from what is left of a member."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from majula.errors import ConfigError, Unavailable
from majula.raft.restore import parts_of, restore
from majula.raft.store import FILE, Store
from tests.cluster.mesh_rig import MeshRig
from tests.cluster.terminal import run_majula
from tests.cluster.test_raft import NAMES, TRIANGLE, get, group, leader, put


async def run(*words: object) -> None:
    """A command, which must succeed."""
    code, out, error = await run_majula(*map(str, words))
    assert code == 0, out + error


async def test_group_begins_anew_from_a_backup_and_from_a_stopped_member(tmp_path: Path) -> None:
    more = {name: group(tmp_path / name) for name in NAMES}
    async with MeshRig(tmp_path, TRIANGLE, more=more) as mesh:
        client = await mesh.client("a")
        await put(client, "a", {"b": [1, None]})
        revision = await put(client, "bytes", b"\xff")
        await run("raft", "backup", "orders", tmp_path / "backup", "--address", mesh.nodes["a"].address())
        await put(client, "after", "the backup")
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
        await run("raft", "restore", "orders", left / FILE, mesh.nodes["a"].config)
        for name in NAMES:
            await mesh.restart(name)
        client = await mesh.client("c")
        await leader(client)
        assert await get(client, "after") == "the backup"


async def test_learner_that_kept_its_file_over_a_restore_stops(tmp_path: Path) -> None:
    entry = "raft: [{{group: orders, peers: [a], dbpath: '{}', learner: {}}}]"
    more = {"a": entry.format(tmp_path / "voter", "false"), "d": entry.format(tmp_path / "learner", "true")}
    async with MeshRig(tmp_path, (("d", "a"),), more=more) as mesh:
        orders = (await mesh.client("d")).raft("orders")
        await leader(await mesh.client("d"))
        written = await put(await mesh.client("d"), "k", "old")
        while (await orders.status(node="d")).at < written:
            pass  # each turn is one question and its answer
        await mesh.stop("a")
        await run("raft", "restore", "orders", (tmp_path / "voter").rename(tmp_path / "left"), mesh.nodes["a"].config)
        await mesh.restart("a")
        await put(await mesh.client("a"), "k", "new")
        await mesh.nodes["d"].until_said("raft.stopped")
        found = await orders.status(node="d")
        assert found.state == "stopped" and str(tmp_path / "learner") in found.problem
        with suppress(Unavailable):  # until the gateway knows that it has to ask another member
            assert (await orders.get("k", local=True)).value == "new"


def test_nothing_is_restored_beside_an_old_write_ahead_log(tmp_path: Path) -> None:
    (tmp_path / f"{FILE}-wal").write_bytes(b"of the member that was here")
    with pytest.raises(ConfigError, match="-wal exists already"):
        restore([], tmp_path, group="orders")


def test_member_that_has_nothing_founds_no_empty_group(tmp_path: Path) -> None:
    Store(tmp_path / "old", group="orders").close()
    with pytest.raises(ConfigError, match="is empty"):
        restore(parts_of(tmp_path / "old"), tmp_path / "new", group="orders")
    assert not (tmp_path / "new" / FILE).exists()
