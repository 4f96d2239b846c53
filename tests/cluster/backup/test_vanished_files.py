"""Files that vanish while the node is down: no backup takes the place of the good one, and each repair ends the finding."""

from __future__ import annotations

import shutil
import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from majula.runner.exits import BAD_CONFIG, INCOMPLETE
from majula.testing import Node
from tests.cluster.rigs.findings_rig import Stage, start_again, until_passes
from tests.cluster.rigs.homes import Home, public_address
from tests.cluster.rigs.terminal import run_majula
from tests.waiting import TIMEOUT_S

JOBS = {"name": "jobs", "attempts": 0}


async def run(*words: object, code: int = 0) -> str:
    """All that a command prints."""
    exit_code, out, error = await run_majula(*map(str, words))
    assert exit_code == code, out + error
    return out + error


async def has_findings(node: Node, *words: str) -> None:
    """Exactly one for each of these parts of a text."""
    texts = [one["text"] for one in (await node.status())["findings"] if one["level"] == "problem"]
    assert len(texts) == len(words) and all(any(word in text for text in texts) for word in words), texts


async def test_lost_store_and_tokens_spoil_no_backup_until_they_are_back(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        node = await stage.start(stage.node(stores=[JOBS]))
        client, archive, single = await node.connect(), tmp_path / "a.tar", tmp_path / "jobs.backup"
        backup = ("backup", archive, "--config", node.config)
        await client.store("jobs").append("job", 1, timeout_s=TIMEOUT_S)
        await client.create_token(["publish:a"])
        await run(*backup)
        await run("store", "backup", "jobs", single, "--address", node.address())
        good = archive.read_bytes(), single.read_bytes()

        async def is_incomplete() -> None:
            said = await run(*backup, code=INCOMPLETE)
            assert "the store jobs" in said and "tokens.json has vanished" in said

        await node.stop()
        for folder in ("stores", "auth"):
            shutil.rmtree(node.data_dir / folder)
        await is_incomplete()
        await start_again(node)
        await until_passes(has_findings, node, "jobs.sqlite3 has vanished", "tokens.json has vanished")
        await (await node.connect()).create_token(["publish:b"])
        await is_incomplete()
        code, _, error = await run_majula("store", "backup", "jobs", str(single), "--address", node.address())
        assert code and "`majula store accept-loss jobs`" in error
        await node.stop()
        await is_incomplete()
        assert (archive.read_bytes(), single.read_bytes()) == good

        with tarfile.open(archive) as tar:
            for name in ("stores/jobs.sqlite3", "auth/tokens.json"):
                (node.data_dir / name).write_bytes(tar.extractfile(f"data/{name}").read())
        await run(*backup)
        await start_again(node)
        await until_passes(has_findings, node)


async def test_sole_voter_founds_no_empty_group_and_is_told_the_repair_that_works(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        dbpath, saved = tmp_path / "orders", tmp_path / "orders.backup"
        node = await stage.start(stage.node(raft=[{"group": "orders", "peers": ["a"], "dbpath": dbpath}]))
        await until_passes((await node.connect()).raft("orders").put, "k", 1)
        shutil.rmtree(dbpath)
        await until_passes(has_findings, node, "`majula raft backup orders FILE`")
        await run("raft", "backup", "orders", saved, "--address", node.address())
        good = saved.read_bytes()

        await node.stop()
        dbpath.mkdir(0o700)
        (dbpath / "raft.sqlite3").write_bytes(b"damage" * 1_000)
        await start_again(node)
        await until_passes(has_findings, node, "`majula raft restore orders BACKUP CONFIG`")
        assert "others" not in (await node.status())["problem"]
        (dbpath / "raft.sqlite3").write_bytes(b"")
        await until_passes(has_findings, node, "has vanished or is empty")

        await node.stop()
        shutil.rmtree(dbpath)
        await start_again(node)
        await until_passes(has_findings, node, "has vanished or is empty")
        code, _, _ = await run_majula("raft", "backup", "orders", str(saved), "--address", node.address(), "--timeout", "1")
        assert code and saved.read_bytes() == good and not dbpath.exists()

        await node.stop()
        await run("raft", "restore", "orders", saved, node.config)
        await start_again(node)
        await until_passes(has_findings, node)
        assert (await until_passes((await node.connect()).raft("orders").get, "k")).value == 1


async def test_what_the_owner_removes_or_leaves_out_is_no_loss(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        node = await stage.start(stage.node(stores=[JOBS], raft=[{"group": "orders", "peers": ["a"]}]))
        client, archive = await node.connect(), tmp_path / "a.tar"
        await until_passes(client.raft("orders").put, "k", 1)
        await client.store("jobs").append("job", 1, timeout_s=TIMEOUT_S)
        for without, entries in (("jobs", ["raft-orders"]), ("orders", ["store-jobs"])):
            await run("backup", archive, "--config", node.config, "--without", without)
            with tarfile.open(archive) as tar:
                assert [Path(name).name for name in tar.getnames() if "/inventory/" in name] == entries

        await client.raft("orders").destroy(timeout_s=TIMEOUT_S)
        await client.change_config({"stores": []}, timeout_s=TIMEOUT_S)
        shutil.rmtree(node.data_dir / "stores")
        await client.change_config({"stores": [JOBS]}, timeout_s=TIMEOUT_S)
        await client.raft("orders").create(["a"], timeout_s=TIMEOUT_S)
        await client.store("jobs").append("job", 1, timeout_s=TIMEOUT_S)
        await until_passes(has_findings, node)


def test_start_without_the_certificate_names_its_last_copy(tmp_path_factory: pytest.TempPathFactory) -> None:
    with closing(Home(tmp_path_factory.mktemp("h"))) as home:
        home.run(f"majula up --public {public_address()} --name vps --single --port $PORT && majula down")
        (home.data_dir / "identity/node.crt").unlink()
        for command in ("majula up", f"majula node run {home.file}"):
            _, repair, _ = home.run(command, code=BAD_CONFIG).partition("has vanished")[2].split("`")
        assert "vps is up" in home.run(f"{repair} && majula up")
