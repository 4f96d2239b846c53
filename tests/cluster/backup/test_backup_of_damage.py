"""Each file of a node is damaged in turn. Each backup either fails, or restores everything that was confirmed.

MAJULA_SEED chooses other damage. The node's file is left alone: people edit it, so it has no checksum.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import msgspec
import pytest

import majula
from majula.admin.backup.create import BackupOptions, backup
from majula.admin.backup.restore import RestoreOptions, place_files
from majula.datadir import FILES, load_file, open_log
from majula.errors import Unavailable
from majula.raft.store import Store, read_state
from majula.runner.exits import INCOMPLETE, NodeExit
from majula.storage import read_file
from majula.store.engine import Record
from majula.testing import Node
from tests.cluster.rigs.homes import Home, configure, public_address
from tests.named import REPOSITORY
from tests.waiting import POLL_S, TIMEOUT_S

SEED = int(os.environ.get("MAJULA_SEED", "67"))
BLOCK_BYTES = 4_096
REGISTER = "authority/register.json"
STORES = ("jobs", "events")
MORE = """\
stores: [{name: jobs, kind: queue}, {name: events, kind: log}]
raft: [{group: orders, peers: [vps]}]
"""


def flip_a_bit(path: Path, random: Random) -> None:
    with path.open("r+b") as file:
        at = file.seek(random.randrange(path.stat().st_size))
        (byte,) = file.read(1)
        file.seek(at)
        file.write(bytes([byte ^ 1 << random.randrange(8)]))


def zero_a_block(path: Path, random: Random) -> None:
    size = path.stat().st_size
    with path.open("r+b") as file:
        at = file.seek(random.randrange(0, size, BLOCK_BYTES))
        file.write(bytes(min(BLOCK_BYTES, size - at)))


def truncate(path: Path, random: Random) -> None:
    """To an odd size: a write-ahead log that ends just after a commit cannot be told from an earlier one."""
    os.truncate(path, random.randrange(1, path.stat().st_size, 2))


HARMS = (flip_a_bit, zero_a_block, truncate)
UNNOTICED = ("*-wal", "auth/audit.jsonl", "config/*.revision", "boot_epoch")
"""A node goes on without these files when they vanish, as the guide says."""


def write(home: Home, confirmed: dict, count: int, stores: tuple[str, ...] = STORES) -> None:
    """Add messages and keys, and note each in `confirmed` when the node has confirmed it."""

    async def run() -> None:
        async with majula.connect() as client:
            for _ in range(count):
                value = b"%d" % len(confirmed) * 300
                for name in stores:
                    confirmed[name, await client.store(name).append("t", value, id=str(len(confirmed)))] = value
                key = f"key{len(confirmed)}"
                await client.raft("orders").put(key, value)
                confirmed["orders", key] = value

    with as_user(home.folder):
        asyncio.run(run())


async def empty_log(store: str, copy: Path) -> None:
    """A backup moves all commits from the write-ahead log into the file."""
    async with majula.connect() as client:
        await client.backup_store(store, copy)


@contextmanager
def as_user(folder: Path) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        for name in ("config", "data", "state"):
            patch.setenv(f"XDG_{name.upper()}_HOME", str(folder / name))
        patch.setenv("MAJULA_RUN_ROOT", str(folder / "r"))
        yield


def restored(home: Home, without: tuple[str, ...] = ()) -> dict | None:
    """All that a node has after a backup and a restore. None: the backup has failed."""
    with TemporaryDirectory(dir=home.folder) as folder:
        archive = Path(folder, "a.tar")
        archive.write_text("former")
        try:
            with as_user(home.folder):
                backup(BackupOptions(str(archive), without=without))
        except NodeExit as failure:
            assert (failure.code, archive.read_text()) == (INCOMPLETE, "former"), failure.reason
            return None
        with as_user(Path(folder)):
            config = place_files(RestoreOptions(str(archive)))[1]
        return contents(Path(config.data_dir))


def contents(data: Path) -> dict:
    found = {}
    for path in data.glob("stores/*.sqlite3"):
        with closing(sqlite3.connect(path)) as store:
            for sequence, record in store.execute("SELECT sequence, data FROM messages"):
                found[path.stem, sequence] = msgspec.msgpack.decode(record, type=Record).data
    with closing(Store(data / "raft/orders")) as member:
        found |= {("orders", row.key): row.value for row in read_state(member).scan()}
    for path in (path for pattern in FILES for path in data.glob(pattern)):
        if path.suffix == ".jsonl":
            open_log(path)
        content = path.read_bytes() if path.suffix == ".jsonl" else load_file(path, bytes)
        found[path.relative_to(data).as_posix()] = content.rstrip()  # short files are padded
    found[REGISTER] = json.loads(found.get(REGISTER, "{}")) | {"stamp": None}  # each restore gives it another one
    return found


def lost(expected: dict, found: dict | None) -> list:
    """What a backup that has succeeded lacks or has changed."""
    return [] if found is None else [name for name, value in expected.items() if found.get(name) != value]


@pytest.fixture(scope="module")
def ended(tmp_path_factory: pytest.TempPathFactory) -> tuple[Home, dict]:
    """The home of a node that runs no more, with its data directory as `killed` and as `stopped`, and what was confirmed."""
    confirmed: dict = {}
    with closing(Home(tmp_path_factory.mktemp("h"))) as home:
        home.run(f"majula up --public {public_address()} --name vps --compact --port $PORT && majula down")
        home.file.write_text(home.file.read_text() + MORE)
        home.run("majula up && majula token create --scope 'publish:*'")
        write(home, confirmed, 20)
        home.run("majula down && majula up")  # so the databases have a part, and their logs the rest
        write(home, confirmed, 5)
        shutil.copytree(home.data_dir, home.folder / "killed")  # an idle node writes nothing, so a kill leaves just this
    home.data_dir.rename(home.folder / "stopped")
    Store(home.folder / "stopped/raft/orders").close()  # a stop does not wait for the thread that closes this file
    for state in ("killed", "stopped"):
        shutil.copy(REPOSITORY / "tests/stored/proxies1/proxies.json", home.folder / state)
        load_file(home.folder / state / "proxies.json", bytes)  # as the node would, so that its inventory has the file
    return home, confirmed


@pytest.mark.parametrize("state", ["stopped", "killed"])
def test_backup_of_a_node_that_has_ended_fails_or_restores_all_whichever_file_is_damaged(ended, state: str) -> None:
    home, confirmed = ended
    shutil.rmtree(home.data_dir, ignore_errors=True)
    shutil.copytree(home.folder / state, home.data_dir)
    whole = restored(home)
    assert whole.keys() >= {"auth/tokens.json", "authority/authority.key", "proxies.json"}
    assert lost(confirmed, whole) == []
    paths = [path for path in sorted(home.data_dir.rglob("*")) if path.is_file() and path.stat().st_size > 1]
    assert any(path.name.endswith("-wal") for path in paths) == (state == "killed")
    random = Random(SEED)
    for path in paths:
        content = path.read_bytes()
        when_stopped = home.folder / "stopped" / path.relative_to(home.data_dir)
        if state == "killed" and read_file(when_stopped) == content:
            continue  # the other case has this very file
        for harm in HARMS if path.name.partition(".sqlite3")[0] in (*STORES, "raft") else [random.choice(HARMS)]:
            harm(path, random)
            assert lost(whole, restored(home)) == [], f"MAJULA_SEED={SEED}: {harm.__name__} of {path}"
            path.write_bytes(content)
        if not any(map(path.match, UNNOTICED)):
            path.unlink()
            assert lost(whole, restored(home)) == [], f"removal of {path}"
            path.touch(0o600)
            path.write_bytes(content)


async def test_running_store_learns_of_damage_from_a_backup_works_on_and_is_repaired_by_the_named_command(tmp_path: Path) -> None:
    async def problems() -> list[str]:
        return [finding.code for finding in (await client.status()).findings if finding.level == "problem"]

    async with Node(extra="processes: compact\nstores: [{name: events, kind: log}]") as node, asyncio.timeout(TIMEOUT_S):
        client = await node.connect()
        for word in ("first", "second", "third"):  # each ends on a page of its own, which no later append writes again
            await client.store("events").append("t", " " * 10_000 + word)
        await client.backup_store("events", tmp_path / "copy")
        with (node.data_dir / "stores/events.sqlite3").open("r+b") as file:
            file.seek(file.read().index(b"second"))
            file.write(b"S")
        with pytest.raises(Unavailable, match="row 2 has another checksum"):
            await client.backup_store("events", tmp_path / "copy")
        while await problems() != ["store_loss"]:
            await asyncio.sleep(POLL_S)
        await client.store("events").append("t", "fourth")
        assert "messages kept: 3; lost: 1" in (await client.accept_store_loss("events")).loss
        while await problems():
            await asyncio.sleep(POLL_S)
        assert (await client.backup_store("events", tmp_path / "copy")).messages == 3


def test_backup_of_a_running_node_fails_or_restores_all_whichever_file_of_a_store_is_damaged(tmp_path_factory) -> None:
    cases = {f"s{at}": case for at, case in enumerate((suffix, harm) for suffix in ("", "-wal") for harm in HARMS)}
    random = Random(SEED)
    with closing(Home(tmp_path_factory.mktemp("h"))) as home:
        stores = [{"name": name, "kind": "log", "attempts": 0} for name in cases]
        configure(home, "vps", stores=stores, raft=[{"group": "orders", "peers": ["vps"]}])
        home.run("majula up")
        for name, (suffix, harm) in cases.items():
            others = tuple(cases.keys() - {name})
            confirmed: dict = {}
            write(home, confirmed, 20, (name,))
            with as_user(home.folder):
                asyncio.run(empty_log(name, home.folder / "copy"))
            write(home, confirmed, 5, (name,))
            harm(home.data_dir / f"stores/{name}.sqlite3{suffix}", random)
            for night in (1, 2):  # after a failure the store opens its file anew
                assert lost(confirmed, restored(home, others)) == [], (
                    f"MAJULA_SEED={SEED}: {harm.__name__}{suffix}, night {night}"
                )
        # The last store has found its damage itself, and gives no copy. Its file is saved all the same.
        assert "the last writes are lost" in home.run("majula backup a.tar", code=INCOMPLETE)
        assert f"data/stores/{name}.sqlite3" in home.run("tar tf a.tar")
