"""A transfer in the process of a store or a Raft group leaves the locks on their files alone."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

from majula.errors import InvalidRequest
from majula.raft.copies import find_copy
from majula.raft.store import Store
from majula.store.file import StoreFile
from majula.transfer.protocol import Options, SourceChanged
from tests.unit.transfer.ends import FILM, at_block, files_in

NAME = "raft.sqlite3"


def open_store(folder):
    file = StoreFile(folder / NAME)
    if not file.path.exists():
        with file.building():
            pass
        file.install()
    file.open()
    return file


@pytest.fixture(params=[Store, open_store])
def opened(request):
    return lambda folder: closing(request.param(folder))


def is_locked(path):
    """For other processes."""
    code = "import sqlite3, sys; sqlite3.connect(sys.argv[1], timeout=0).execute('PRAGMA user_version')"
    return b"database is locked" in subprocess.run([sys.executable, "-ISc", code, path], capture_output=True).stderr


@pytest.mark.slow
@pytest.mark.parametrize("dry_run", [False, True])
def test_folder_is_sent_without_an_open_database_and_its_log(ends, opened, dry_run):
    with opened(ends.source):
        ends.copy("", "all", options=Options(dry_run=dry_run))
        assert is_locked(ends.source / NAME)
    assert ends.sent.left_out == 2 and "majula backup" in str(ends.sent.report())
    assert not [name for name in files_in(ends.target) if NAME in name]


@pytest.mark.parametrize("name", [NAME, f"{NAME}-wal"])
def test_open_database_is_neither_read_nor_replaced(ends, opened, name):
    with opened(ends.source), pytest.raises(InvalidRequest, match="majula backup"):
        ends.copy(name)
    with opened(ends.target), pytest.raises(InvalidRequest, match="database open"):
        ends.copy("film", name, overwrite=True)


def test_closed_database_is_copied(ends, opened):
    with opened(ends.source) as database:
        pass
    assert ends.copy(database.path.name, NAME).files == 1


def test_database_that_is_opened_while_it_is_sent_keeps_its_lock(ends):
    file = StoreFile(ends.source / NAME)
    with file.building() as connection:
        connection.execute("INSERT INTO about VALUES ('film', ?, 0)", (FILM,))
    file.install()
    with ThreadPoolExecutor(1) as thread:  # a connection belongs to one
        with suppress(SourceChanged):
            ends.copy(NAME, on_sent=at_block(1, lambda: thread.submit(file.open).result()))
        assert is_locked(file.path)
        thread.submit(file.close).result()


def test_search_for_the_files_of_a_group_leaves_their_lock(tmp_path):
    with closing(Store(tmp_path, group="orders")):
        assert "in use" in find_copy(tmp_path, "orders").obstacle
        assert is_locked(tmp_path / NAME)
