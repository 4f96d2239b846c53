"""A damaged store goes on with every message that can still be read."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from majula.errors import DiskFull, InvalidRequest, Unavailable
from majula.store.engine import Record
from majula.store.tables import Tables
from tests.small_disk import fill, mounted
from tests.unit.store.rig import DAMAGE, attempts, damaged, drain, rows_of, sql_edit

PAGE_BYTES = 4_096
PAYLOADS = [b"payload %d." % number for number in range(1, 1_001)]


@pytest.fixture
def opened(open_store):
    return open_store


def flip(path, payload):
    """Change a message in a file that may be open."""
    with path.open("r+b") as file:
        file.seek(file.read().rindex(payload))
        file.write(b"x")


def zero_page_of(path, payload):
    content = bytearray(path.read_bytes())
    start = content.rindex(payload) // PAGE_BYTES * PAGE_BYTES
    content[start : start + PAGE_BYTES] = bytes(PAGE_BYTES)
    path.write_bytes(content)


@pytest.mark.parametrize("kind", ["queue", "log"])
@pytest.mark.parametrize(
    "change", ["data = x'00'", "data = CAST(x'ff' AS TEXT)", "data = NULL", "stored_at = 'x'", "sequence = 1 << 40"]
)
def test_one_damaged_message_costs_no_other(opened, kind, change):
    store = opened(kind=kind)
    store.append(*PAYLOADS[:9])
    found = store.fetch(8)
    store.settle(found[:1])
    store.settle(found[1:], "retry")
    before = damaged(store, sql_edit(f"UPDATE messages SET {change} WHERE sequence = 7"))
    assert "lost: 1, and the progress of 0 consumers" in store.database.salvage(*store.clocks)
    found = store.fetch_all()
    assert attempts(found) == [(2, 2), (3, 2), (4, 2), (5, 2), (6, 2), (8, 2), (9, 1)]
    store.settle(found)
    assert (store.database.problem, store.append(b"next")) == ("", [10])
    assert [path.read_bytes() for path in store.path.parent.glob("*.damaged-*")] == [before]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["flipped payload", "cut off", "missing message", "missing consumer", "missing table"])
def test_messages_that_are_whole_in_the_file_are_kept(opened, name):
    store = opened()
    store.append(*PAYLOADS)
    store.ask(lambda tables: tables.consumers.fetch("c", 0, 1, "first"))
    content = damaged(store, DAMAGE[name])
    store.database.salvage(*store.clocks)
    gone = [b"payload 7."] if name in ("flipped payload", "missing message") else []
    assert drain(store) == [one for one in PAYLOADS if one in content and one not in gone]


@pytest.mark.slow
def test_messages_between_and_behind_destroyed_pages_are_kept_also_beyond_a_long_gap(opened):
    store = opened()
    store.append(*PAYLOADS[:500])
    store.ask(lambda tables: setattr(tables.totals, "last", 10**9))
    store.append(*PAYLOADS[500:])

    def damage(path):
        for number in (200, 500, 800):
            zero_page_of(path, b"payload %d." % number)

    content = damaged(store, damage)
    whole = [one for one in PAYLOADS if one in content]
    assert f"kept: {len(whole)}; lost: {1_000 - len(whole)}," in store.database.salvage(*store.clocks)
    assert drain(store) == whole


def test_large_messages_with_a_destroyed_page_cost_not_the_one_between_them(opened):
    store = opened()
    sent = [bytes(10_000) + payload + bytes(10_000) for payload in PAYLOADS[:5]]
    store.append(*sent)
    damaged(store, lambda path: [zero_page_of(path, payload) for payload in (b"payload 2.", b"payload 4.")])
    store.database.salvage(*store.clocks)
    assert drain(store) == sent[::2]


def test_lost_message_is_no_backlog_and_can_be_appended_again_with_its_id(opened):
    store = opened(kind="log")
    store.append(b"a", id="a")
    store.append(b"b", id="b")
    damaged(store, sql_edit("UPDATE messages SET crc = 0 WHERE sequence = 2"))
    store.database.salvage(*store.clocks)
    assert drain(store) == [b"a"]
    assert [one.backlog for one in store.ask(Tables.contents).consumers] == [0]
    assert (store.append(b"a", id="a"), store.append(b"b", id="b")) == ([1], [3])


def test_lost_writes_are_not_counted_as_none(opened):
    store = opened()
    store.append(b"a")
    damaged(store, sql_edit("PRAGMA user_version=-1"))
    assert "kept: 1; lost: unknown" in store.database.salvage(*store.clocks)


def test_receipt_of_a_lost_write_does_not_settle_the_next_message_with_its_sequence(opened):
    store = opened()
    store.append(b"kept")
    store.database.close()
    without_last_writes = store.path.read_bytes()
    store.append(b"lost")
    held = store.fetch()
    store.database.close()
    store.path.write_bytes(without_last_writes)
    damaged(store, sql_edit("PRAGMA user_version=-1"))
    store.database.salvage(*store.clocks)
    assert store.append(b"next") == [held[1].sequence]
    store.fetch()
    with pytest.raises(InvalidRequest, match="not a receipt"):
        store.settle(held[1:])
    store.now += 30
    assert drain(store) == [b"kept", b"next"]


def test_file_that_is_whole_of_a_newer_format_or_unreadable_is_left_alone(opened):
    store = opened()
    store.append(b"a")
    assert store.database.salvage(*store.clocks) == ""
    store.database.close()
    for damage, reason in ((sql_edit("PRAGMA user_version=3"), "newer version"), (DAMAGE["zeros"], "nothing in .* can be read")):
        damage(store.path)
        store = opened()
        before = store.path.read_bytes()
        with pytest.raises(Unavailable, match=reason):
            store.database.salvage(*store.clocks)
        assert store.path.read_bytes() == before


def test_salvage_on_a_full_disk_changes_nothing_and_can_be_repeated(opened, tmp_path):
    with mounted(tmp_path / "disk", kib=8_192) as disk:
        store = opened(disk)
        store.append(*PAYLOADS)
        damaged(store, DAMAGE["flipped payload"])
        fill(disk / "filler")
        with pytest.raises(DiskFull):
            store.database.salvage(*store.clocks)
        (disk / "filler").unlink()
        store.database.salvage(*store.clocks)
        assert len(drain(store)) == 999
        store.database.close()


@pytest.mark.parametrize("damage", ["UPDATE messages SET data = x'00' WHERE sequence = 1", "DELETE FROM waiting"])
def test_delays_outlast_the_damage_and_no_retry_is_forgotten(opened, damage):
    store = opened()
    store.append(b"first")
    store.append(b"due", b"held", delay_s=1)
    store.append(b"later", delay_s=60)
    store.now += 1
    store.settle([one for one in store.fetch() if one.record.data != b"held"], "retry")
    damaged(store, sql_edit(damage))
    store.database.salvage(*store.clocks)
    store.now += 30
    assert set(drain(store)) - {b"first"} == {b"due", b"held"}
    store.now += 30
    assert (drain(store), store.ask(Tables.contents).messages) == ([b"later"], 0)


def test_damage_that_no_request_has_met_is_found_also_behind_the_cache_of_sqlite(opened):
    store = opened()
    store.append(*PAYLOADS[:9])
    store.restart()
    store.contents()
    flip(store.path, b"payload 7.")
    assert store.database.problem == ""
    assert "kept: 8; lost: 1," in store.database.salvage(*store.clocks)
    assert store.database.problem == ""


def test_store_that_is_whole_is_not_written_by_a_salvage(opened):
    store = opened()
    store.append(b"a")
    assert (store.database.salvage(*store.clocks), store.database.writes) == ("", 1)


def test_salvage_also_accepts_the_loss_of_an_earlier_file(opened):
    store = opened()
    store.append(b"vanishes")
    store.database.close()
    store.path.unlink()
    store.append(b"damaged")
    assert store.database.loss
    damaged(store, sql_edit("UPDATE messages SET crc = 0"))
    store.database.salvage(*store.clocks)
    assert not store.database.loss


@pytest.mark.parametrize("can_link", [True, False], ids=["hard links", "copies"])
def test_damaged_file_is_kept_under_another_name(opened, monkeypatch, can_link):
    def refuse(*_):
        raise OSError("no hard links")

    if not can_link:
        monkeypatch.setattr(os, "link", refuse)
    store = opened()
    store.append(b"a")
    before = damaged(store, sql_edit("UPDATE messages SET crc = 0"))
    report = store.database.salvage(*store.clocks)
    assert Path(report.partition("is now ")[2]).read_bytes() == before


def test_salvage_keeps_the_kind_the_sequences_and_the_sizes(opened):
    log = opened(kind="log")
    log.append(b"kept")
    before = log.contents().bytes
    log.append(b"lost")
    damaged(log, sql_edit("DELETE FROM messages WHERE sequence = 2"))
    misconfigured = opened(kind="queue")
    misconfigured.database.salvage(*misconfigured.clocks)
    log.restart()
    assert (log.contents().bytes, log.append(b"next")) == (before, [3])


def test_without_its_totals_a_log_goes_on_after_its_newest_message_and_the_places_of_its_consumers(opened):
    log = opened(kind="log")
    log.append(b"kept", b"lost")
    log.settle(log.fetch())
    damaged(log, sql_edit("DELETE FROM messages WHERE sequence = 2"))
    sql_edit("UPDATE about SET crc = 0 WHERE name = ''")(log.path)
    assert "kept: 1; lost: unknown" in log.database.salvage(*log.clocks)
    assert (log.append(b"next"), drain(log)) == ([3], [b"next"])


def test_without_its_totals_a_store_counts_ages_from_its_newest_message(opened):
    store = opened()
    store.append(b"older")
    store.now += 10
    store.append(b"newer")
    damaged(store, sql_edit("UPDATE about SET crc = 0"))
    store.restart(1_000)
    store.database.salvage(*store.clocks)
    assert (store.contents().oldest_s, store.append(b"next")) == (10, [3])


def test_salvage_keeps_only_the_ids_and_repeat_keys_of_the_last_two_minutes(opened):
    store = opened()
    store.append(b"old", id="old")
    store.now += 121
    store.ask(lambda tables: tables.append([Record("t", 0, b"keyed", id="id", repeat_key="key"), Record("t", 0, b"plain")]))
    store.append(b"lost")
    damaged(store, sql_edit("DELETE FROM messages WHERE sequence = 4"))
    store.database.salvage(*store.clocks)
    assert rows_of(store, "SELECT sequence, id FROM ids") == [(2, "key")]


def test_consumer_that_has_lost_one_retry_starts_anew_and_is_reported(opened):
    store = opened()
    store.append(b"a", b"b", delay_s=1)
    store.now += 1
    store.settle(store.fetch(), "retry", 600)
    damaged(store, sql_edit("DELETE FROM waiting WHERE sequence = 2"))
    assert "lost: 0, and the progress of 1 consumers" in store.database.salvage(*store.clocks)
    assert attempts(store.fetch()) == [(1, 1), (2, 1)]


def test_delayed_jobs_that_are_held_or_wait_for_a_retry_come_only_once(opened):
    store = opened()
    store.append(b"lost", b"held", b"failed", delay_s=1)
    store.now += 1
    store.settle(store.fetch()[2:], "retry", 30)
    damaged(store, sql_edit("DELETE FROM messages WHERE sequence = 1"))
    store.database.salvage(*store.clocks)
    assert store.fetch() == []
    store.now += 30
    assert attempts(store.fetch()) == [(2, 2), (3, 2)]


def test_lease_of_a_lost_message_leaves_with_it(opened):
    store = opened()
    store.append(b"kept", b"lost")
    store.fetch()
    damaged(store, sql_edit("DELETE FROM messages WHERE sequence = 2"))
    store.database.salvage(*store.clocks)
    store.now += 30
    assert drain(store) == [b"kept"]


def test_consumer_whose_row_is_no_text_costs_no_other(opened):
    log = opened(kind="log")
    log.fetch(consumer="first")
    log.fetch(consumer="second")
    damaged(log, sql_edit("UPDATE about SET data = CAST(x'ff' AS TEXT) WHERE name = 'first'"))
    log.database.salvage(*log.clocks)
    assert [one.name for one in log.contents().consumers] == ["second"]


def test_time_goes_on_across_a_salvage_while_the_wall_clock_is_behind(opened):
    store = opened()
    store.append(b"lost")
    store.restart()
    store.wall_error_s = -86_400
    store.append(b"kept")
    damaged(store, sql_edit("DELETE FROM messages WHERE sequence = 1"))
    store.database.salvage(*store.clocks)
    store.restart(10)
    assert store.contents().oldest_s == 10
