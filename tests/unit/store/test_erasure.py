"""Erased messages of a log: no reader gets them or a gap, the counts stay right, and their bytes leave the disk."""

import asyncio
import struct

import pytest

from majula.actors.store.functions import StoreFunctions
from majula.actors.store.sqlite import SqliteEngine
from majula.errors import DiskFull, InvalidRequest
from majula.sqlite_file import PAGE_BYTES, log_of
from majula.store import erasure
from majula.store.backup import verify_store
from majula.store.engine import Record
from majula.store.operations import EraseRequest, Scan
from majula.store.settings import StoreSettings
from majula.store.tables import Tables
from tests.unit.store.rig import backup, kill, sql_edit, stored_bytes, unread

SECRET = b"hunter2!"


@pytest.fixture
def log(open_store):
    return open_store(kind="log")


@pytest.fixture
async def engine(tmp_path):
    made = SqliteEngine(tmp_path / "chat.sqlite3", StoreSettings(name="chat", kind="log"))
    yield made
    await made.close()


def sequences(messages):
    return [message.sequence for message in messages]


def kept(log):
    return sequences(log.ask(lambda tables: tables.peek(1, 1_000, 1 << 30)))


# --- what is erased


@pytest.mark.parametrize("is_indexed", [False, True])
@pytest.mark.parametrize(("topic", "left"), [("user.ann", [2, 3, 4]), ("user.ann.>", [1, 4]), ("user.*.a", [1, 3])])
def test_a_topic_or_pattern_is_erased_and_nothing_else(log, topic, left, is_indexed):
    log.post("user.ann", "user.ann.a", "user.ann.a.b", "user.annette.a", *["other"] * 300)
    if is_indexed:
        log.ask(Tables.index_topics)
    assert log.erase(topic=topic, dry_run=True) == log.erase(topic=topic) == [4 - len(left)]
    assert log.erase(topic=topic) == [0]
    assert kept(log) == [*left, *range(5, 305)]


def test_a_sequence_is_erased_once_and_only_with_its_id(log):
    log.post("a")
    log.append(b"x", id="two")
    log.post("a")
    assert [log.erase(2, id="one"), log.erase(2, id="two"), log.erase(2), log.erase(4)] == [[0], [1], [0], [0]]
    assert kept(log) == [1, 3]


async def test_a_sequence_takes_no_later_message_with_it(engine):
    await engine.append([Record("a", 0, b"")] * 3)
    assert [count async for count in engine.erase(EraseRequest("chat", 2))] == [1]
    assert sequences(await engine.peek(1, limit=3, limit_bytes=1 << 20)) == [1, 3]


def test_a_tombstone_within_a_search_is_not_erased_again(log):
    log.post("a", "a")
    log.erase(2)
    assert log.ask(lambda tables: tables.erase(EraseRequest("jobs"), 1, 2)) == (1, 0)


def test_a_repeated_append_does_not_bring_an_erased_message_back(log):
    log.append(SECRET, id="once")
    log.erase(1)
    assert (log.append(SECRET, id="once"), kept(log)) == ([1], [])


@pytest.mark.parametrize(
    "fields",
    [{}, {"sequence": 1, "topic": "a"}, {"topic": "a", "id": "x"}, *({"topic": text} for text in ("", ">", "*.a", "a..>", "a*"))],
)
def test_a_request_that_is_unclear_or_could_erase_all_is_refused(fields):
    with pytest.raises(InvalidRequest):
        EraseRequest("chat", **fields).check()


def test_a_step_is_bounded_by_the_messages_and_bytes_that_it_reads(log, monkeypatch):
    monkeypatch.setattr(erasure, "MAX_SCAN_ROWS", 4)
    log.post(*["a", "b"] * 4)
    assert log.erase(topic="a") == [2, 2]
    log.purge()
    log.post("b", "b", data=bytes(2 << 20))
    log.post("a")
    assert log.erase(topic="a") == [0, 1]


def test_on_a_full_disk_a_step_fits_the_reserve(log, disk):
    log.post(*["a"] * 200)
    disk.free_bytes = 0
    with pytest.raises(DiskFull):
        log.post("a")
    assert log.erase(topic="a") == [128, 72]


def test_on_a_full_disk_a_small_log_is_not_written_anew(log, disk):
    log.post(*["a"] * 200, data=bytes(8_000))
    log.wipe()
    disk.free_bytes = 0
    with pytest.raises(DiskFull):
        log.post("a")
    assert log.erase(1) == [1]
    assert log_of(log.path).stat().st_size < 100_000


# --- readers


@pytest.mark.parametrize("erased", [[1], [2], [4], [1, 2, 3, 4]])
def test_no_cursor_gets_a_gap_or_an_erased_message(log, erased):
    cursors = [log.scan(Scan("seek", limit=0)).start]
    for _ in range(4):
        log.post("a")
    cursors += [entry.cursor for entry in log.scan(Scan("backward")).messages]
    for sequence in erased:
        log.erase(sequence)
    kill(log)
    left = [sequence for sequence in range(1, 5) if sequence not in erased]
    for place, cursor in enumerate(cursors):
        later = log.scan(Scan("forward", "", cursor))
        earlier = log.scan(Scan("backward", "a", cursor))
        assert (sequences(later.messages), later.gap) == ([sequence for sequence in left if sequence > place], False)
        assert (sequences(earlier.messages), earlier.gap) == ([sequence for sequence in left if sequence < place], False)
    assert log.scan(Scan("seek", ">", limit=9)).count == len(left)


def test_a_consumer_gets_no_erased_message_in_any_state_and_its_counts_are_right(log):
    log.post("a", "a", "a", "b", "a", "b", "a")
    done, running, failed, _ = log.fetch(4)
    log.settle([done])
    log.settle([failed], "retry", delay_s=5)
    log.erase(topic="a")
    assert log.settle([running], "give_up") == []
    log.restart()
    (line,) = log.contents().consumers
    assert (line.backlog, line.unsettled) == (2, 1)
    log.now += 3_600
    log.settle(fetched := log.fetch_all())
    assert sequences(fetched) == [4, 6]
    (line,) = log.contents().consumers
    assert (line.backlog, line.oldest_s) == (0, 0)


@pytest.mark.parametrize("restarts", [False, True])
def test_the_contents_count_no_erased_message_also_after_retention(open_store, restarts):
    log = open_store(kind="log", max_age_s=60)
    log.fetch()
    log.post("a", "b", "a")
    log.now += 40
    log.post("a", "b")
    message_bytes = log.contents().bytes // 5
    log.erase(topic="a")
    log.now += 40
    log.ask(Tables.expire)
    if restarts:
        log.restart()
    contents = log.contents()
    assert (contents.messages, contents.consumers[0].backlog, unread(log), kept(log)) == (1, 1, 1, [5])
    assert contents.bytes == pytest.approx(message_bytes, abs=4)  # The size of a record's mark varies.


def test_retention_of_only_tombstones_is_no_loss(open_store):
    log = open_store(kind="log", max_age_s=60)
    log.fetch()
    log.post("a")
    log.erase(1)
    log.now += 61
    log.ask(Tables.expire)
    assert (unread(log), log.contents().messages) == (0, 0)


def test_erased_messages_make_room_for_new_ones(open_store):
    log = open_store(kind="log", max_bytes=1_000)
    log.post("b")
    log.post("a", data=bytes(800))
    log.erase(2)
    log.post("b", data=bytes(800))
    assert kept(log) == [1, 3]


def test_a_backup_and_a_repair_keep_the_tombstones(log):
    log.post("a", "a", "a", "a")
    log.erase(2)
    log.restore(backup(log))
    assert (verify_store(log.path), log.contents().messages) == (4, 3)
    log.restart()
    sql_edit("DELETE FROM messages WHERE sequence = 4")(log.path)
    assert "lost: 1," in log.database.salvage(*log.clocks)
    assert (kept(log), log.contents().messages) == ([1, 3], 2)


async def test_a_purge_counts_no_erased_message(engine):
    await engine.append([Record("a", 0, b"")] * 1_500 + [Record("b", 0, b"")])
    assert sum([count async for count in engine.erase(EraseRequest("chat", topic="a"))]) == 1_500
    assert await engine.purge() == 1


async def test_a_message_that_is_erased_before_its_burial_gets_no_dead_letter(engine):
    letters = asyncio.Queue()
    functions = StoreFunctions(StoreSettings(name="chat", kind="log"), engine, message_bytes=1 << 20, bury=letters.put)
    await engine.append([Record("a", 0, SECRET)])
    (message,) = await engine.peek(1, limit=1, limit_bytes=0)
    functions.expect_erasure()
    assert [count async for count in engine.erase(EraseRequest("chat", 1))] == [1]
    await functions.bury("c", message)
    assert letters.empty()


async def test_a_forwarder_learns_of_an_erasure_but_not_of_a_dry_run(engine):
    await engine.append([Record("a", 0, SECRET)])
    for dry_run, deletions in ((True, 0), (False, 1)):
        assert [count async for count in engine.erase(EraseRequest("chat", 1, dry_run=dry_run))] == [1]
        assert engine.deletions == deletions


# --- the disk


@pytest.mark.parametrize("repeats", [1, 100, 10_000], ids=["small", "a part of a page", "many pages"])
def test_payload_headers_and_topic_leave_the_file_and_its_log(log, repeats):
    """The log is too large to be written anew, and its first page has overflowed with some of the messages in it."""
    for _ in range(20):
        log.post("other", data=bytes(300))
        log.post("private", data=SECRET * repeats, headers={"h": SECRET.decode()})
    log.post("other", data=bytes(3 << 20))
    assert SECRET in stored_bytes(log.path)
    log.erase(topic="private")
    assert log.wipe()
    content = stored_bytes(log.path)
    assert SECRET not in content and b"private" not in content


def free_pages(path):
    """Return the pages of SQLite's free list. Each trunk names the next one, and then counts and names its leaves."""
    content = path.read_bytes()
    pages = [content[at : at + PAGE_BYTES] for at in range(0, len(content), PAGE_BYTES)]
    found = []
    (trunk,) = struct.unpack_from(">I", content, 32)
    while trunk:
        page = pages[trunk - 1]
        trunk, count = struct.unpack_from(">II", page)
        found += [page, *(pages[leaf - 1] for leaf in struct.unpack_from(f">{count}I", page, 8))]
    return found


@pytest.fixture(params=[(70, 300), (300, 30), (300, 300), (1_000, 30), (1_000, 300), (300, 3_000)], ids=str)
def aged_log(open_store, request):
    """A log whose private messages have become its oldest by retention."""
    expired, size_bytes = request.param
    log = open_store(kind="log", max_age_s=60)
    log.post(*["old"] * expired, data=bytes(size_bytes))
    log.now += 40
    log.post(*["private"] * 30, data=SECRET.ljust(size_bytes))
    log.post(*["other"] * 30, data=bytes(size_bytes))
    log.now += 40
    log.ask(Tables.expire)
    return log


def test_retention_frees_no_page_with_a_copy_of_the_messages_that_it_keeps(aged_log):
    assert aged_log.wipe()
    pages = free_pages(aged_log.path)
    assert pages and not any(SECRET in page for page in pages)


def test_the_oldest_messages_of_a_small_log_leave_no_copy_after_retention(aged_log):
    assert aged_log.erase(topic="private") == [30]
    assert aged_log.wipe()
    assert SECRET not in stored_bytes(aged_log.path)


async def test_an_erasure_waits_for_a_running_backup_which_stays_whole(engine, tmp_path):
    await engine.append([Record("a", 0, bytes(100_000) + SECRET)] * 9)
    answer = await engine.backup(0, 0)
    content = answer.part
    assert [count async for count in engine.erase(EraseRequest("chat", topic="a"))] == [9]
    wiping = asyncio.create_task(engine.wipe())
    while len(content) < answer.size:
        assert await engine.peek(1, limit=1, limit_bytes=0) == []
        assert not wiping.done()
        content += (await engine.backup(answer.copy, len(content))).part
    await wiping
    assert SECRET not in stored_bytes(tmp_path / "chat.sqlite3")
    (tmp_path / "copy").write_bytes(content)
    assert (verify_store(tmp_path / "copy"), content.count(SECRET)) == (9, 9)
