"""A file is replaced as a whole or not at all, and a backup replaces no file of a node."""

import errno
import os
from contextlib import suppress

import pytest

from majula.api import folders
from majula.api.sdk.backup_file import GROUP_FILE, backup_file
from majula.config.files import replace_file
from majula.errors import Conflict, InvalidRequest
from majula.raft.store import FILE
from majula.system import files
from majula.system.files.atomic import NewFile


@pytest.fixture
def target(tmp_path):
    (tmp_path / "file").write_text("older")
    return tmp_path / "file"


def contents(folder):
    return {path.name: path.read_text() for path in folder.rglob("*") if path.is_file()}


async def back_up(name):
    async with backup_file(str(name)) as file:
        await file.write(b"newer")
        await file.commit()


def fail_folder_syncs(monkeypatch, number):
    def fail(folder):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(files, "sync_folder", fail)


def test_file_is_synced_before_its_rename_and_the_folder_after_it(target, monkeypatch):
    seen = []
    monkeypatch.setattr(files, "sync", lambda descriptor: seen.append((os.fstat(descriptor).st_size, target.read_text())))
    monkeypatch.setattr(files, "sync_folder", lambda folder: seen.append((folder, target.read_text())))
    with NewFile(target) as new:
        new.out.write(b"new")
        new.commit()
    assert seen == [(3, "older"), (target.parent.resolve(), "new")]


@pytest.mark.parametrize("end", [KeyboardInterrupt, OSError])
def test_file_that_is_not_committed_leaves_nothing(target, end):
    with pytest.raises(end), NewFile(target) as new:
        new.out.write(b"newer")
        raise end
    assert contents(target.parent) == {"file": "older"}


async def test_only_a_backup_accepts_a_folder_that_cannot_be_synced(target, monkeypatch):
    fail_folder_syncs(monkeypatch, errno.EINVAL)
    await back_up(target)
    with pytest.raises(Conflict):
        replace_file(target, b"")


async def test_backup_whose_folder_fails_to_sync_is_no_success(target, monkeypatch):
    fail_folder_syncs(monkeypatch, errno.EIO)
    with pytest.raises(InvalidRequest, match="cannot be written"):
        await back_up(target)


async def test_backup_is_private_whatever_an_old_unfinished_file_was(target):
    target.with_name("file.part").write_text("open to all")
    await back_up(target)
    assert (contents(target.parent), files.exposure(target)) == ({"file": "newer", "file.part": "open to all"}, None)


@pytest.fixture
def node(enter):
    """The folder of the files of a stopped node, with a `dbpath` and a key outside its data directory."""
    home = enter("ada")
    names = ["data/node.lock", "data/stores/jobs.sqlite3", f"db/{FILE}", "open/x", "open/x-wal", "majula.yaml", "tls.key"]
    for path in (*(home / name for name in names), folders.node_file().with_name("mesh.token")):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("-----BEGIN PRIVATE KEY-----" if path.suffix == ".key" else "own")
    return home


@pytest.mark.parametrize(
    "name",
    [
        *("data/stores/jobs.sqlite3", "data/stores/new", "db/../data/node.lock", f"db/{FILE}", f"db/{FILE}-wal", "db/returning"),
        *("open/x", "open/x-wal", "majula.yaml", "tls.key", "{token}"),
    ],
)
async def test_backup_replaces_no_file_of_a_node(node, name):
    before = contents(node)
    with pytest.raises(InvalidRequest, match="give another file"):
        await back_up(node / name.format(token=folders.node_file().with_name("mesh.token")))
    assert (contents(node), GROUP_FILE) == (before, FILE)


async def test_backup_may_lie_in_a_data_directory_and_replace_an_earlier_one_there(node):
    await back_up(node / "data/new")
    (node / "data/new").write_bytes(b"SQLite format 3\0")
    await back_up(node / "data/new")
    assert (node / "data/new").read_text() == "newer"


async def test_backup_follows_no_link_into_or_out_of_a_node(node, target):
    with suppress(OSError):
        (node / "to_file").symlink_to(node / "db" / FILE)
    if not (node / "to_file").is_symlink():
        pytest.skip("this system makes no symbolic link for this user")
    (node / "to_folder").symlink_to(node / "data/stores")
    (node / "data/stores/far.sqlite3").symlink_to(target)
    for name in ("to_file", "to_folder/jobs.sqlite3", "data/stores/far.sqlite3", "to_folder/far.sqlite3"):
        with pytest.raises(InvalidRequest, match="give another file"):
            await back_up(node / name)
    (node / "latest").symlink_to(target)
    await back_up(node / "latest")
    assert ((node / "latest").is_symlink(), target.read_text()) == (True, "newer")
