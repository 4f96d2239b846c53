"""A store whose file has vanished begins anew, and reports that until a backup is in place or the loss is accepted."""

import shutil
import time
from contextlib import closing

import pytest

from majula.errors import Unavailable
from majula.inventory import store_entry
from majula.store.database import Database
from majula.store.engine import Record
from majula.store.settings import StoreSettings
from majula.wire.headers import RAW
from tests.unit.store.rig import fail_next_write


@pytest.fixture
def path(tmp_path):
    return tmp_path / "stores" / "jobs.sqlite3"


@pytest.fixture
def start(tmp_path, path):
    def start():
        database = Database(path, StoreSettings(name="jobs"), store_entry(tmp_path, "jobs"))
        database.commit([], 0.0, time.time())
        return closing(database)

    return start


@pytest.fixture
def saved(start, path):
    """The file, which has vanished since."""
    with start() as database:
        assert not database.loss
    content = path.read_bytes()
    shutil.rmtree(path.parent)
    return content


def test_loss_outlasts_restarts_and_refuses_backups(start, saved):
    for _ in range(2):
        with start() as database:
            assert "has vanished" in database.loss and not database.problem
            with pytest.raises(Unavailable, match="`majula store accept-loss jobs`"):
                database.backup(0, 0, 0.0, time.time())


def test_backup_in_the_place_of_the_new_file_ends_the_loss(start, path, saved):
    with start() as database:
        assert database.loss
    path.write_bytes(saved)
    with start() as database:
        assert not database.loss


def test_accepted_loss_does_not_return(start, saved):
    with start() as database:
        assert "has vanished" in database.salvage(0.0, time.time())
    with start() as database:
        assert not database.loss and database.backup(0, 0, 0.0, time.time()).size


def test_file_without_an_entry_is_no_loss_and_gets_one(tmp_path, start, path):
    with start():
        store_entry(tmp_path, "jobs").remove()  # as after a crash, or of a former version
    with start() as database:
        assert not database.loss
    path.unlink()
    with start() as database:
        assert database.loss


def test_file_that_is_cut_to_nothing_is_damaged_and_lost_once_it_is_moved_away(start, path):
    with start():
        pass
    path.write_bytes(b"")
    with start() as database:
        assert "it is empty" in database.problem
        path.unlink()
        database.commit([], 0.0, time.time())
        assert database.loss and not database.problem


def test_file_of_a_killed_store_that_comes_back_gets_its_log_again(start, path, tmp_path):
    with start() as database:
        database.commit([lambda tables: tables.append([Record("job", RAW, b"1")])], 0.0, time.time())
        killed = shutil.copytree(path.parent, tmp_path / "killed")
    shutil.rmtree(path.parent)
    shutil.copytree(killed, path.parent, ignore=shutil.ignore_patterns(path.name))
    with start() as database:
        assert database.loss
    shutil.copy(killed / path.name, path)
    with start() as database:
        assert database.backup(0, 0, 0.0, time.time()).messages == 1


def test_loss_is_not_accepted_by_a_salvage_that_cannot_check_the_file(start, saved, monkeypatch):
    with start() as database:
        fail_next_write(monkeypatch, OSError("I/O error"))
        with pytest.raises(Unavailable, match="cannot be used"):
            database.salvage(0.0, time.time())
        assert database.loss


def test_damaged_file_that_is_moved_away_has_lost_an_unknown_number_of_messages(start, path):
    with start() as database:
        database.commit([lambda tables: tables.append([Record("job", RAW, b"1")])], 0.0, time.time())
        database.close()
        path.write_bytes(b"")
        database.commit([], 0.0, time.time())
        path.unlink()
        database.commit([], 0.0, time.time())
        assert "has vanished" in database.loss
