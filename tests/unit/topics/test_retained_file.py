"""The file of the retained values, and the part of the topic manager that writes it."""

import asyncio
import shutil
import sqlite3
from contextlib import closing

import pytest

from majula.actors.io import retained_saver
from majula.actors.io.retained_saver import RetainedSaver, remove_file
from majula.errors import Unavailable
from majula.sqlite_file import PAGE_BYTES
from majula.system import files
from majula.tables.publisher import TablePublisher
from majula.topics.retained import REMOVAL
from majula.topics.retained_file import DAMAGED, FILE, FORMAT, RetainedFile
from tests import small_disk
from tests.waiting import until

MANY = {f"topic.{number}": b"value %d" % number for number in range(1_000)}


@pytest.fixture
def path(tmp_path):
    return tmp_path / FILE


def write(path, records, **options):
    with closing(RetainedFile(path)) as file:
        file.read()
        file.write(records, **{"is_whole": True} | options)


def read(path):
    with closing(RetainedFile(path)) as file:
        return file.read()


def overwrite(path, at, data):
    with path.open("r+b") as file:
        file.seek(at)
        file.write(data)


def test_changes_are_applied_to_what_the_file_has(path):
    write(path, MANY | {"tür": b"1"})
    write(path, dict.fromkeys(MANY) | {"topic.7": b"new", REMOVAL + "topic.8": b"gone"}, is_whole=False)
    assert read(path).records == {"tür": b"1", "topic.7": b"new", REMOVAL + "topic.8": b"gone"}
    write(path, {"only": b"1"})
    assert (read(path).records, read(path).damage) == ({"only": b"1"}, "")
    assert not files.exposure(path)


def test_reading_makes_no_file_and_changes_need_one(path):
    assert read(path).records == {}
    with pytest.raises(FileNotFoundError):
        write(path, {"a": b"1"}, is_whole=False)
    assert not list(path.parent.iterdir())


def test_age_of_a_removal_is_the_running_time_until_the_last_write(path):
    write(path, {REMOVAL + "old": b"1"}, running_s=10)
    write(path, {REMOVAL + "new": b"1"}, running_s=100, is_whole=False)
    write(path, {"value": b"1"}, running_s=5, is_whole=False)
    assert read(path).ages_s == {REMOVAL + "old": 105, REMOVAL + "new": 5}


def test_killed_node_has_its_last_write_in_the_log(path, tmp_path):
    with closing(RetainedFile(path)) as file:
        file.write({"a": b"1"}, is_whole=True)
        (tmp_path / "killed").mkdir()
        for name in (FILE, f"{FILE}-wal"):
            shutil.copy(tmp_path / name, tmp_path / "killed")
    saved = read(tmp_path / "killed" / FILE)
    assert (saved.records, saved.damage) == ({"a": b"1"}, "")


def test_changed_byte_costs_only_its_value(path):
    write(path, MANY)
    overwrite(path, path.read_bytes().index(b"value 500"), b"V")
    saved = read(path)
    assert saved.records == {key: value for key, value in MANY.items() if key != "topic.500"}
    assert "checksum" in saved.damage


def test_damaged_page_costs_only_its_values(path):
    write(path, MANY)
    overwrite(path, path.read_bytes().index(b"value 500") // PAGE_BYTES * PAGE_BYTES, bytes(PAGE_BYTES))
    saved = read(path)
    assert saved.damage
    assert saved.records.items() < MANY.items()
    assert {"topic.0", "topic.999"} <= saved.records.keys()


@pytest.mark.parametrize("kept_bytes", [0, 50, 3 * PAGE_BYTES])
def test_file_that_is_cut_off_is_damaged(path, kept_bytes):
    write(path, MANY)
    path.write_bytes(path.read_bytes()[:kept_bytes])
    assert read(path).damage


def test_new_file_states_its_format(path):
    write(path, {"a": b"1"})
    with closing(sqlite3.connect(path)) as connection:
        assert connection.execute("PRAGMA user_version").fetchone() == (FORMAT,)


def test_file_that_lacks_its_last_page_has_the_values_before_it(path):
    write(path, MANY)
    path.write_bytes(path.read_bytes()[:-PAGE_BYTES])
    saved = read(path)
    assert saved.damage
    assert len(saved.records) > 800


def test_file_of_a_newer_format_is_neither_read_nor_changed(path):
    write(path, MANY)
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA user_version=2")
    before = path.read_bytes()
    with closing(RetainedFile(path)) as file:
        for use in (file.read, lambda: file.write({}, is_whole=True)):
            with pytest.raises(Unavailable, match="newer version"):
                use()
    assert path.read_bytes() == before


class Saving:
    """A saver with its table, as the topic manager has them."""

    def __init__(self, folder):
        self.table = TablePublisher("retained", epoch=1)
        self.saver = RetainedSaver(folder, self.table, lambda: None)

    async def __aenter__(self):
        saved = await self.saver.read()
        self.table.apply(saved.records, 0.0)
        self.saver.note_differences(saved)
        return self

    async def __aexit__(self, *_):
        await self.saver.close()

    def change(self, changes):
        self.table.apply(changes, 0.0)
        self.saver.note(changes)

    def codes(self):
        return [finding.code for finding in self.saver.findings()]


async def test_node_without_values_makes_no_file(path):
    async with Saving(path.parent) as saving:
        assert await saving.saver.save() == ""
    assert not list(path.parent.iterdir())


async def test_first_change_is_written_at_once_and_later_ones_wait_for_the_next_write(path, monkeypatch):
    writes = asyncio.Queue()
    loop = asyncio.get_running_loop()
    monkeypatch.setattr(retained_saver, "SAVE_S", 3_600)
    monkeypatch.setattr(RetainedFile, "write", lambda _, changes, **__: loop.call_soon_threadsafe(writes.put_nowait, changes))
    async with Saving(path.parent) as saving:
        running = asyncio.create_task(saving.saver.run())
        saving.change({"a": b"1"})
        assert await writes.get() == {"a": b"1"}
        for value in (b"2", b"3", b"4"):
            saving.change({"a": value})
            await saving.saver.close()  # a turn of the thread, in which a write would show
        await saving.saver.save()
        running.cancel()
    assert (await writes.get(), writes.empty()) == ({"a": b"4"}, True)


async def test_file_gets_what_only_the_gateways_had(path):
    write(path, {"same": b"1", "changed": b"1", "gone": b"1"})
    table = TablePublisher("retained", epoch=1)
    saver = RetainedSaver(path.parent, table, lambda: None)
    saved = await saver.read()
    table.apply({"same": b"1", "changed": b"2", "new": b"1"}, 0.0)
    saver.note_differences(saved)
    await saver.save()
    await saver.close()
    assert read(path).records == dict(table.items())


@pytest.mark.parametrize("harm", [lambda path: path.unlink(), lambda path: path.write_bytes(b"garbage" * 1_000)])
async def test_file_that_is_lost_while_the_node_runs_is_written_anew(path, harm):
    write(path, MANY)
    async with Saving(path.parent) as saving:
        await saving.saver.close()
        harm(path)
        saving.change({"new": b"1"})
        assert (await saving.saver.save(), saving.codes()) == ("", [])
    assert read(path).records == MANY | {"new": b"1"}


async def test_damaged_file_is_set_aside_and_reported_until_it_is_deleted(path, monkeypatch):
    monkeypatch.setattr(retained_saver, "SAVE_S", 0.01)
    write(path, MANY)
    overwrite(path, path.read_bytes().index(b"value 500"), b"V")
    async with Saving(path.parent) as saving:
        await saving.saver.save()
    assert (len(read(path).records), read(path).damage) == (999, "")
    async with Saving(path.parent) as saving:
        assert saving.codes() == ["retained_file_damaged"]
        running = asyncio.create_task(saving.saver.run())
        path.with_name(DAMAGED).unlink()
        await until(lambda: not saving.codes())
        running.cancel()


async def test_file_that_cannot_be_opened_is_a_finding(path):
    path.mkdir()
    async with Saving(path.parent) as saving:
        saving.change({"a": b"1"})
        assert await saving.saver.save()
        assert saving.codes() == ["retained_not_saved"]


async def test_full_disk_keeps_the_old_values_and_gets_the_changes_when_it_has_space(tmp_path):
    with small_disk.mounted(tmp_path / "disk", kib=1_024) as disk:
        write(disk / FILE, MANY)
        small_disk.fill(disk / "filler")
        async with Saving(disk) as saving:
            assert (dict(saving.table.items()), saving.codes()) == (MANY, [])
            saving.change({"a": b"1", "b": b"1"})
            assert "full" in await saving.saver.save()
            assert saving.codes() == ["retained_not_saved"]
            saving.change({"a": b"2"})
            (disk / "filler").unlink()
            assert (await saving.saver.save(), saving.codes()) == ("", [])
        assert read(disk / FILE).records == MANY | {"a": b"2", "b": b"1"}


async def test_failed_write_is_repeated_without_a_further_change(path):
    async with Saving(path.parent) as saving:
        path.mkdir()
        saving.change({"a": b"1"})
        assert await saving.saver.save()
        path.rmdir()
        assert (await saving.saver.save(), saving.codes()) == ("", [])
    assert read(path).records == {"a": b"1"}


async def test_file_that_cannot_be_written_anew_is_a_finding(path, monkeypatch):
    def write_without_folder(*_, **__):
        raise FileNotFoundError("no folder")

    monkeypatch.setattr(RetainedFile, "write", write_without_folder)
    async with Saving(path.parent) as saving:
        saving.change({"a": b"1"})
        assert (await saving.saver.save(), saving.codes()) == ("no folder", ["retained_not_saved"])


async def test_keys_that_have_left_the_table_do_not_pile_up(path, monkeypatch):
    monkeypatch.setattr(retained_saver, "_MAX_STALE_KEYS", 10)
    write(path, MANY | {"stays": b"1"})
    async with Saving(path.parent) as saving:
        saving.change(dict.fromkeys(MANY))
        await saving.saver.save()
    assert read(path).records == {"stays": b"1"}


async def test_turning_the_file_off_deletes_it(path):
    write(path, MANY)
    write(path.with_name(DAMAGED), MANY)
    await remove_file(path.parent)
    assert not list(path.parent.iterdir())
