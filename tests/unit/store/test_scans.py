"""Reads of a log for followers: cursors, gaps, bounds, and the index of topics."""

import sqlite3
from contextlib import closing
from random import Random

import msgspec
import pytest

from majula.errors import InvalidRequest, Unavailable
from majula.store import scans, topic_index
from majula.store.backup import verify_store
from majula.store.cursors import as_place
from majula.store.file import StoreFile
from majula.store.log_pages import LogEntry
from majula.store.operations import NewMessage, Scan
from majula.store.records import FOR, OMITTED, record_bytes, record_of
from majula.store.tables import Tables
from majula.topics.names import matches
from majula.wire.headers import JSON, MSGPACK, RAW
from majula.wire.sizes import STORE_ENVELOPE_BYTES
from tests.unit.store.rig import backup, kill, sql_edit


@pytest.fixture
def log(open_store):
    return open_store(kind="log")


@pytest.fixture
def small_steps(monkeypatch):
    monkeypatch.setattr(scans, "MAX_SCAN_ROWS", 50)
    monkeypatch.setattr(topic_index, "STEP_MESSAGES", 250)
    monkeypatch.setattr(topic_index, "BLOCK_MESSAGES", 128)


def end_of(log):
    return log.scan(Scan("seek", limit=0)).start


def sequences(page):
    return [entry.sequence for entry in page.messages]


def after(log, cursor, topic="a"):
    """The sequences after a cursor, and whether a gap is told. It is told only once."""
    page = log.scan(Scan("forward", topic, cursor))
    assert not log.scan(Scan("forward", topic, page.cursor)).gap
    return sequences(page), page.gap


def pages(log, how, topic, cursor="", limit=1_024):
    found = [log.scan(Scan(how, topic, cursor, limit))]
    while found[-1].has_more:
        found.append(log.scan(Scan(how, topic, found[-1].cursor, limit)))
    assert not any(page.gap for page in found)
    return [sequences(page) for page in found]


def index(log):
    while log.ask(Tables.needs_indexing):
        log.ask(Tables.index_topics)


def query(log, text):
    log.restart()
    with closing(sqlite3.connect(log.path)) as file:
        return file.execute(text).fetchall()


def test_a_reader_gets_its_topics_without_the_copies_for_a_consumer(log):
    start = end_of(log)
    log.post("a", "b", "a.x", "$SYS.x")
    log.post("a", headers={FOR: "worker"})
    log.post("a", headers={"h": "1"})
    writes = log.database.writes
    for topic, wanted in {"a": [1, 6], "a.*": [3], ">": [1, 2, 3, 6], "": [1, 2, 3, 4, 6]}.items():
        assert after(log, start, topic) == (wanted, False)
    assert log.database.writes == writes


def test_a_read_ends_at_until_and_never_goes_back(log):
    start = end_of(log)
    log.post("a", "b")
    middle = end_of(log)
    log.post("a")
    page = log.scan(Scan("forward", "a", start, until=2))
    assert (sequences(page), page.cursor, page.has_more) == ([1], middle, False)
    assert log.scan(Scan("forward", "a", middle, until=0)).cursor == middle
    assert log.scan(Scan("forward", "a", middle, until=99)).cursor == end_of(log)


def test_a_crash_and_a_step_of_the_clock_are_no_gap(log):
    log.post("a")
    cursor = end_of(log)
    backup(log)
    kill(log)
    log.wall_error_s = -3_600
    log.post("a")
    assert after(log, cursor) == ([2], False)


@pytest.mark.parametrize("way", ["purge", "age", "size"])
def test_a_deletion_is_a_gap_only_for_readers_that_were_behind(open_store, way):
    log = open_store(kind="log", max_age_s=60, max_bytes=1_000)
    log.post("a")
    behind = end_of(log)
    log.post("a", data=bytes(600))
    level = end_of(log)
    if way == "purge":
        log.purge()
    elif way == "age":
        log.now += 61
        log.ask(Tables.expire)
    log.post("a", data=bytes(600 if way == "size" else 1))
    log.restart()
    assert after(log, behind) == ([3], True)
    assert after(log, level) == ([3], False)
    assert log.scan(Scan("backward", "a", behind)).gap


def test_a_purge_is_a_gap_also_among_messages_of_one_commit(log):
    log.post("a", "a")
    cursor = log.scan(Scan("backward")).messages[0].cursor
    log.purge()
    assert after(log, cursor) == ([], True)


def test_the_cursor_of_the_oldest_page_is_the_beginning_of_what_is_kept(log):
    log.post("a", "a")
    log.purge()
    log.post("a")
    assert after(log, log.scan(Scan("backward", "a")).cursor) == ([3], False)


@pytest.mark.parametrize("grown", [0, 2, 3, 9])
def test_a_new_log_is_a_gap_and_is_read_from_its_beginning(log, grown):
    empty = end_of(log)
    log.post("a", "a", "a")
    cursor = end_of(log)
    log.restart()
    log.path.unlink()
    log.wall_error_s = -3_600
    log.post(*["a"] * grown)
    assert after(log, cursor) == after(log, empty) == (list(range(1, grown + 1)), True)


@pytest.mark.parametrize("grown", [0, 1, 3, 9])
@pytest.mark.parametrize("is_plain_copy", [False, True])
def test_after_a_restore_a_reader_gets_a_gap_and_exactly_the_new_messages(log, grown, is_plain_copy):
    log.post("a", "a")
    log.restart()
    content = log.path.read_bytes() if is_plain_copy else backup(log)
    log.post("a", "a", "a")
    cursor = end_of(log)
    log.restore(content)
    log.post(*["a"] * grown)
    assert after(log, cursor) == (list(range(3, 3 + grown)), True)
    assert sequences(log.scan(Scan("backward", "a", cursor))) == [1, 2]


def test_a_restore_is_told_also_to_a_reader_from_before_the_backup(log):
    log.post("a", "a")
    cursor = log.scan(Scan("backward")).messages[0].cursor
    content = backup(log)
    log.post("a")
    log.restore(content)
    assert after(log, cursor) == ([2], True)
    cursor = end_of(log)
    log.database.close()
    assert after(log, cursor) == ([], False)


def test_a_salvage_is_a_gap_and_repeats_nothing(log):
    log.post("a")
    cursor = end_of(log)
    log.post(*["a"] * 300)
    index(log)
    log.restart()
    sql_edit("DELETE FROM messages WHERE sequence BETWEEN 3 AND 300")(log.path)
    log.database.salvage(*log.clocks)
    assert after(log, cursor) == ([2, 301], True)


@pytest.mark.parametrize("text", ["", "5", "c" + "A" * 27, "c" + "A" * 28 + "\n", "d" + "A" * 28])
def test_a_malformed_cursor_is_refused(log, text):
    with pytest.raises(InvalidRequest, match="is not a cursor"):
        after(log, text)


def test_a_history_before_a_place_includes_the_message_that_a_history_before_its_cursor_leaves_out(log):
    log.post("a", "a", "a")
    cursor = log.scan(Scan("backward")).messages[1].cursor
    assert sequences(log.scan(Scan("backward", "a", cursor))) == [1]
    assert sequences(log.scan(Scan("backward", "a", as_place(cursor)))) == [1, 2]
    assert as_place("cursor of a later version") == "cursor of a later version"


def test_a_message_is_shown_with_its_time_by_the_wall_clock(log):
    log.post("a")
    log.wall_error_s = 500
    assert log.scan(Scan("backward")).messages[0].stored_at == pytest.approx(log.now + 500, abs=0.001)


def test_a_malformed_time_at_a_cursor_is_damage(log):
    log.post("a")
    log.restart()
    sql_edit("UPDATE messages SET stored_at = 'x'")(log.path)
    with pytest.raises(Unavailable, match="is damaged"):
        log.scan(Scan("seek", limit=0))


@pytest.mark.parametrize(
    ("data", "encoding", "shown"),
    [
        (b"\x91\x01", MSGPACK, {"payload": [1]}),
        (b"[1]", JSON, {"payload": [1]}),
        (b"1", RAW, {"data": "MQ=="}),
        (b"\xc1", MSGPACK, {"data": "wQ==", "encoding": MSGPACK}),
        (None, MSGPACK, {"encoding": MSGPACK}),
    ],
    ids=["msgpack", "JSON", "bytes", "malformed", "no data"],
)
def test_an_entry_in_json_has_its_value_as_payload_and_anything_else_as_data(data, encoding, shown):
    entry = LogEntry("a", 1, "cursor", 2.5, data=data, encoding=encoding).for_json()
    place = {"topic": "a", "sequence": 1, "cursor": "cursor", "stored_at": 2.5}
    assert msgspec.json.decode(msgspec.json.encode(entry)) == place | shown


def test_a_made_up_cursor_is_a_gap(log):
    log.post("a")
    assert after(log, "c" + "_" * 28) == after(log, end_of(log)[:9] + "A" * 11 + "_" * 9) == ([1], True)


def test_a_seek_ends_before_the_oldest_message_that_it_counts(log):
    log.post("b", "a", "b", "a", "a", "b")
    for limit, wanted in {0: [], 2: [4, 5], 9: [2, 4, 5]}.items():
        page = log.scan(Scan("seek", "a", limit=limit))
        assert (page.count, page.messages, after(log, page.start)) == (len(wanted), [], (wanted, False))


@pytest.mark.parametrize("steps", [0, 1, 3, 9])
def test_pages_have_each_message_once_however_far_the_index_is(log, small_steps, steps):
    topics = Random(1).choices(["a", "a.x", "plumless", "buckeroo"], [20, 1, 5, 5], k=1_200)  # The last two have one hash.
    log.post(*topics[:100])
    start = end_of(log)
    log.post(*topics[100:])
    for _ in range(steps):
        log.ask(Tables.index_topics)
    log.ask(lambda tables: tables.purge(100))
    for pattern in ("a", "a.x", "a.*", "a.>", "*.x", "plumless", "none"):
        wanted = [at for at, topic in enumerate(topics, 1) if at > 100 and matches(pattern, topic)]
        assert [one for page in pages(log, "forward", pattern, start, 7) for one in page] == wanted
        assert [one for page in reversed(pages(log, "backward", pattern, limit=7)) for one in page] == wanted


def test_one_page_may_have_indexed_messages_and_later_ones(log):
    start = end_of(log)
    log.post("a", "a", *["b"] * 300)
    index(log)
    log.post("a")
    assert pages(log, "forward", "a", start) == pages(log, "backward", "a") == [[1, 2, 303]]


def test_the_index_is_built_in_steps_and_spares_the_scan(log, small_steps):
    log.post("a", *["b"] * 999)
    assert len(pages(log, "backward", "a")) == 20
    assert query(log, "SELECT name FROM sqlite_master WHERE name = 'topics'") == []
    log.ask(Tables.index_topics)
    assert len(pages(log, "backward", "a")) == 16
    log.restart()
    index(log)
    assert len(pages(log, "backward", "a")) == 6
    log.restart()
    assert verify_store(log.path) == 1_000


@pytest.mark.parametrize(
    ("pattern", "others", "wanted"),
    [
        ("user.ann.>", "user.bob.inbox", [2, 3]),
        ("user.ann.*", "user.ann", [2]),
        ("user.ann.*.x", "user.annette.a.x", [3]),
        ("room.*", "user.bob.inbox", [4]),
        ("room.>", "rooms.7", [4]),
        ("org.acme.user.ann.>", "org.acme.user.bob.inbox", [5, 6]),
        ("org.acme.user.ann.a.b.>", "org.acme.user.bob.a.b.c", [6]),
    ],
)
def test_a_pattern_with_a_fixed_beginning_reads_no_other_messages(log, monkeypatch, pattern, others, wanted):
    monkeypatch.setattr(scans, "MAX_SCAN_ROWS", 10)
    start = end_of(log)
    log.post("user.ann", "user.ann.inbox", "user.ann.a.x", "room.7", "org.acme.user.ann.inbox", "org.acme.user.ann.a.b.c")
    log.post(*[others] * 1_000)
    index(log)
    assert pages(log, "forward", pattern, start) == pages(log, "backward", pattern) == [wanted]


def test_a_step_of_the_index_outlasts_a_restart_and_hides_nothing_from_a_reader_of_all_topics(log):
    log.post(*["a", "b"] * 150)
    log.ask(Tables.index_topics)
    log.restart()
    assert not log.ask(Tables.needs_indexing)
    assert pages(log, "backward", "") == [list(range(1, 301))]


def test_the_index_loses_the_blocks_of_deleted_messages(log, small_steps):
    log.post(*["a"] * 1_000)
    index(log)
    log.ask(lambda tables: tables.purge(300))
    for _ in range(5):
        log.ask(Tables.expire)
    assert query(log, "SELECT min(sequence) FROM topics") == [(256,)]
    log.post(*["a"] * 300)
    log.purge()
    log.ask(Tables.index_topics)
    assert not log.ask(Tables.needs_indexing)


def test_the_index_waits_for_a_backup_and_for_room_on_the_disk(log, monkeypatch):
    log.post(*["a"] * 300, data=bytes(2_000))
    needs = []
    backup(log, lambda: needs.append(log.ask(Tables.needs_indexing)))
    assert set(needs) == {False} and log.ask(Tables.needs_indexing)
    monkeypatch.setattr(StoreFile, "_free_bytes", lambda _: 10 << 20)
    log.ask(Tables.index_topics)
    assert log.ask(lambda tables: tables.totals.indexed) == 0


def test_the_index_is_not_trimmed_on_a_disk_that_is_nearly_full(log, small_steps, disk):
    log.post(*["a"] * 300)
    index(log)
    log.purge()
    disk.free_bytes = 10 << 20
    log.ask(Tables.expire)
    assert query(log, "SELECT min(sequence) FROM topics") == [(1,)]


def test_large_messages_bound_a_scan_and_a_step_of_the_index(log):
    log.post(*["b"] * 300, data=bytes(32_768))
    assert pages(log, "backward", "a") == [[], [], []]
    log.ask(Tables.index_topics)
    assert log.ask(lambda tables: tables.totals.indexed) == 128


def test_the_index_advances_although_one_message_fills_a_step(log):
    log.post("b", "b", data=bytes(scans.MAX_SCAN_BYTES))
    log.post(*["b"] * 300)
    for _ in range(3):
        log.ask(Tables.index_topics)
    assert not log.ask(Tables.needs_indexing)


@pytest.mark.parametrize("limit_bytes", [4_096, 1 << 20])
def test_each_page_fits_the_result_of_a_call(log, limit_bytes):
    largest = record_bytes("jobs", limit_bytes)
    record = record_of(NewMessage("a", data=bytes(largest - 20)), largest)
    cursor = end_of(log)
    log.post(*["a"] * 500, encoding=1, headers={"": ""})
    log.ask(lambda tables: tables.append([record, record]))
    log.post("a", data=bytes(2 << 20))
    found = []
    while len(found) < 503:
        page = log.scan(Scan("forward", "a", cursor), limit_bytes)
        assert len(msgspec.msgpack.encode(page)) <= limit_bytes + STORE_ENVELOPE_BYTES
        found += page.messages
        cursor = page.cursor
    assert found[500].data == found[501].data == record.data
    assert found[502].headers == {OMITTED: str(2 << 20)}
