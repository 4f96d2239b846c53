"""What a member's file says when the disk or SQLite fails, and when rows are missing from it."""

import errno
import os
import sqlite3
from contextlib import closing
from functools import partial

import pytest

from majula.errors import ConfigError, DiskFull
from majula.raft.commands import Put
from majula.raft.effects import Write
from majula.raft.messages import NOOP, Entry
from majula.raft.store import FILE, Damaged, Store
from majula.system import files
from tests.unit.raft.states import Member, assert_equal, content


@pytest.fixture
def failures(monkeypatch):
    """The code of SQLite with which each statement fails that begins with one of these texts."""
    failures = {}

    class Connection(sqlite3.Connection):
        def execute(self, statement, *parameters):
            for start, code in failures.items():
                if statement.startswith(start):
                    error = sqlite3.OperationalError("it has failed")
                    error.sqlite_errorcode = code
                    raise error
            return super().execute(statement, *parameters)

    monkeypatch.setattr(sqlite3, "connect", partial(sqlite3.connect, factory=Connection))
    return failures


@pytest.fixture
def member(tmp_path, failures):
    member = Member(tmp_path)
    yield member
    member.store.close()


def no_space(*_):
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def test_commit_that_fails_at_its_end_leaves_nothing_and_can_be_repeated(tmp_path, member, failures):
    member.write(Put("a", b""))
    changed = member.state.take_changed()
    failures["COMMIT"] = sqlite3.SQLITE_FULL
    with pytest.raises(DiskFull):
        member.store.commit(None, changed)
    failures.clear()
    member.store.commit(None, changed)
    member.store.close()
    assert_equal(content(tmp_path)[1], member.state)


@pytest.mark.parametrize(
    ("code", "is_full"),
    [(sqlite3.SQLITE_IOERR_WRITE, False), (sqlite3.SQLITE_IOERR_FSYNC, True)],
    ids=["write with free space", "sync on a full disk"],
)
def test_failed_disk_is_not_taken_for_a_full_one_and_the_error_names_the_file(member, failures, monkeypatch, code, is_full):
    if is_full:
        monkeypatch.setattr(files, "write_at", no_space)
    failures["INSERT"] = code
    with pytest.raises(sqlite3.OperationalError) as raised:
        member.log(Put("a", b""))
    assert raised.value.__notes__ == [str(member.store.path)]


def test_file_that_has_become_read_only_is_named(member, failures):
    failures["INSERT"] = sqlite3.SQLITE_READONLY
    with pytest.raises(ConfigError, match=f"{FILE} cannot be written"):
        member.log(Put("a", b""))


def test_file_that_cannot_be_made_on_a_full_disk_is_no_mistake_of_the_configuration(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "open_private", no_space)
    with pytest.raises(DiskFull):
        Store(tmp_path, group="orders")


def test_disk_that_is_too_full_to_shrink_the_file_fails_no_commit_and_asks_for_no_other(member, failures):
    entries = [Entry(index, 1, NOOP, bytes(5 << 20 if index == 1 else 0)) for index in (1, 2, 3)]
    for entry in entries:
        member.store.commit(Write(1, 1, "", (entry,)))
    member.apply(*entries)
    member.save(drop_before=3)
    assert member.store.has_free_pages
    failures["PRAGMA freelist_count"] = sqlite3.SQLITE_FULL
    member.save()
    assert not member.store.has_free_pages


@pytest.mark.parametrize(
    ("damage", "named"),
    [
        ("DELETE FROM writes WHERE number < 4", "entries of the log are missing"),
        ("DELETE FROM writes WHERE number > 1", "entries of the log are missing"),
        ("DELETE FROM ids WHERE number = 1", "rows of `ids` are missing"),
        ("DELETE FROM rows WHERE number = 2", "keys are missing"),
        ("DELETE FROM about WHERE name = 'state'", "row state of `about` is missing"),
        ("UPDATE about SET crc = crc + 1 WHERE name = 'file'", "row file of `about` is missing or has another checksum"),
    ],
)
def test_rows_that_are_lost_at_the_start_or_end_of_a_table_are_found(tmp_path, member, damage, named):
    for key in "abcd":
        member.write(Put(key, b""))
        if key in "ab":
            member.save()
    member.store.close()
    with closing(sqlite3.connect(tmp_path / FILE, isolation_level=None)) as connection:
        connection.execute(damage)
    with pytest.raises(Damaged, match=named):
        content(tmp_path)


def test_log_with_a_gap_is_refused(tmp_path, member):
    for index in (1, 3):
        member.store.commit(Write(1, 1, "", (Entry(index, 1, NOOP, b""),)))
    member.store.close()
    with pytest.raises(Damaged, match="entries of the log are missing"):
        Store(tmp_path)
