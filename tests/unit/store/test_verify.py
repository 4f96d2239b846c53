"""What the check of a store's copy finds, and what a write-ahead log may have lost."""

from __future__ import annotations

import os
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from majula.api.sdk import store_operations
from majula.errors import Unavailable
from majula.sqlite_file import has_broken_end, log_of, uri_of
from majula.store.backup import find_damage, verify_store
from majula.store.file import Corrupt
from majula.store.operations import BackupAnswer
from majula.store.tables import Tables
from tests.named import REPOSITORY
from tests.unit.store.rig import backup, kill


@pytest.fixture
def store(open_store):
    """It has 3 messages, an id, a delay and a consumer."""
    store = open_store()
    store.append(b"first message")
    store.append(b"second message", id="some id")
    store.append(b"third message", delay_s=60)
    store.fetch(1, consumer="worker")
    return store


@pytest.fixture
def copy(store, tmp_path) -> Path:
    path = tmp_path / "a folder #1" / "copy"
    path.parent.mkdir()
    path.write_bytes(backup(store))
    return path


def replace(path: Path, old: bytes, new: bytes) -> None:
    before, found, after = path.read_bytes().rpartition(old)
    assert found
    path.write_bytes(before + new + after)


def run(path: Path, statement: str) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute(statement)


def test_whole_copy_is_counted_and_stays_as_it_is(copy):
    content = copy.read_bytes()
    assert verify_store(copy) == 3
    assert (copy.read_bytes(), list(copy.parent.iterdir())) == (content, [copy])


def test_copy_with_delays_and_retries_is_whole(store):
    store.settle(store.fetch(consumer="worker"), "retry", 60, consumer="worker")
    store.database.close()
    assert find_damage(store.path) == ""


def test_file_of_format_1_is_checked_too(tmp_path):
    path = Path(shutil.copy(REPOSITORY / "tests/stored/store1/jobs.sqlite3", tmp_path))
    assert verify_store(path) > 0
    run(path, "UPDATE messages SET crc = crc + 1")
    assert "another checksum" in find_damage(path)


@pytest.mark.parametrize(
    ("harm", "named"),
    [
        (lambda path: replace(path, b"second message", b"second massage"), "row 2 has another checksum"),
        (lambda path: replace(path, b"some id", b"same id"), "structure"),
        (lambda path: replace(path, b"id TEXT UNIQUE", b"it TEXT UNIQUE"), "no such column"),
        (lambda path: run(path, "UPDATE waiting SET due_at = due_at + 9"), "another checksum"),
        (lambda path: run(path, "UPDATE about SET crc = 0 WHERE name = 'worker'"), "another checksum"),
        (lambda path: run(path, "DELETE FROM messages WHERE sequence = 2"), "rows are missing"),
        (lambda path: run(path, "PRAGMA user_version=-1"), "last writes are lost"),
        (lambda path: replace(path, b"format 3\0\x10\0\2", b"format 3\0\x10\0\6"), "header"),
        (lambda path: os.truncate(path, 8_192), "malformed"),
        (lambda path: os.truncate(path, 0), "not the file of a store"),
    ],
)
def test_damage_is_named(copy, harm, named):
    harm(copy)
    with pytest.raises(Corrupt, match=named):
        verify_store(copy)


def test_column_that_no_index_names_is_checked_too(open_store):
    store = open_store()
    store.append(b"a")
    store.database.close()
    replace(store.path, b"is_delayed INTEGER", b"is_relayed INTEGER")
    assert find_damage(store.path) == "no such column: is_delayed"


def test_copy_that_cannot_be_read_is_not_called_damaged(tmp_path):
    with pytest.raises(Unavailable, match="cannot be read"):
        find_damage(tmp_path / "missing")


def test_whole_copy_with_fewer_messages_than_its_store_is_damaged(copy):
    assert (find_damage(copy, messages=3), find_damage(copy, messages=4)) == ("", "it has 3 of 4 messages")


def test_copy_of_a_later_format_is_not_called_damaged(copy):
    run(copy, "PRAGMA user_version=3")
    with pytest.raises(Unavailable, match="update Majula"):
        find_damage(copy)


async def test_damaged_copy_replaces_no_file_and_is_reported_to_its_store(copy):
    replace(copy, b"second message", b"second massage")
    content, reports = copy.read_bytes(), []
    copy.write_text("older")

    async def ask(operation, request):
        reports.append(request.damaged)
        return BackupAnswer(7, content, len(content), 3)

    with pytest.raises(Unavailable, match=r"row 2 has another checksum.*`majula store accept-loss jobs`"):
        await store_operations.backup(ask, "jobs", str(copy))
    assert (copy.read_text(), list(copy.parent.iterdir()), reports) == ("older", [copy], [False, True])


# --- the write-ahead log


@pytest.mark.slow
def test_log_is_whole_also_with_frames_from_before_it_was_reused(store):
    for _ in range(9):
        store.append(bytes(200_000))
        assert not has_broken_end(log_of(store.path))
    assert log_of(store.path).stat().st_size < 9 * 200_000


@pytest.mark.parametrize(
    "harm",
    [
        lambda log: log[:-1],
        lambda log: log[:-4_120],
        lambda log: log[:-1] + bytes([log[-1] ^ 1]),
        lambda log: log[:-4_120] + bytes(4_120),
        lambda log: bytes(4_096) + log[4_096:],
    ],
    ids=["cut in a frame", "cut in a commit", "flipped bit", "zeroed frame", "zeroed header"],
)
def test_log_whose_last_commit_is_cut_or_damaged_has_a_broken_end(store, tmp_path, harm):
    (tmp_path / "log").write_bytes(harm(log_of(store.path).read_bytes()))
    assert has_broken_end(tmp_path / "log")


def test_store_whose_log_has_a_zeroed_header_does_not_begin_without_its_commits(store):
    kill(store)
    with log_of(store.path).open("r+b") as log:
        log.write(bytes(4_096))
    with pytest.raises(Corrupt, match="last writes are lost"):
        store.ask(Tables.contents)


def test_store_whose_log_is_cut_while_it_runs_does_not_go_on_without_those_commits(store):
    os.truncate(log_of(store.path), log_of(store.path).stat().st_size - 5_000)
    with pytest.raises(Unavailable):
        backup(store)
    with pytest.raises(Corrupt, match="last writes are lost"):
        backup(store)
    assert "messages kept: 3" in store.database.salvage(*store.clocks)


def test_copy_on_a_windows_share_has_a_uri_without_a_host():
    share = Mock(Path, as_uri=lambda: "file://nas/backups/jobs%201")  # as Windows has it
    assert uri_of(share) == "file:////nas/backups/jobs%201"
