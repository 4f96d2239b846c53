"""A log with an index of topics, as a killed node of 0.5.0 leaves it, and the cursors that its readers have saved."""

from pathlib import Path

import pytest

from majula.store import topic_index
from majula.store.operations import Scan
from majula.store.tables import Tables
from tests.stored.directories import unpack
from tests.stored.write_log import INDEXED, UNINDEXED
from tests.unit.store.conftest import open_store
from tests.unit.store.rig import Opened, stored_bytes

__all__ = ["open_store"]  # a fixture

# What `write_log.py` has printed.
OF_MESSAGE_287 = "c1M7B4wAAQdrO_3iPnPsAAAAAAAEf"
BEHIND_MESSAGE_287 = "s1M7B4wAAQdrO_3iPnPsAAAAAAAEf"
OF_HISTORY_FROM_277 = "c1M7B4wAAQdrO_3iPnPsAAAAAAAEV"


@pytest.fixture
def log(open_store, tmp_path: Path) -> Opened:
    unpack("log1.tar.gz", tmp_path)
    return open_store(name="chat", kind="log")


def read(log: Opened, scan: Scan) -> list[int]:
    """Return the sequences of one page, which must not tell of a gap."""
    page = log.scan(scan)
    assert not page.gap
    return [entry.sequence for entry in page.messages]


def test_a_topic_has_its_messages_within_the_index_and_beyond_it(log: Opened) -> None:
    assert log.ask(lambda tables: tables.totals.indexed) == INDEXED[-1]
    assert read(log, Scan("backward", "room.7", limit=100)) == list(range(7, UNINDEXED.stop, 10))


def test_a_pattern_has_its_messages_before_and_after_the_index_has_got_their_prefixes(log: Opened) -> None:
    everything = list(range(1, UNINDEXED.stop))
    assert read(log, Scan("backward", "room.*")) == everything
    log.ask(Tables.index_topics)
    assert log.ask(lambda tables: tables.totals.prefixes_indexed) == everything[-1]
    assert read(log, Scan("backward", "room.*")) == everything


def test_a_topic_keeps_its_index_while_the_prefixes_are_added(log: Opened, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(topic_index, "STEP_MESSAGES", 10)
    log.ask(Tables.index_topics)
    assert log.ask(lambda tables: (tables.totals.indexed, tables.totals.prefixes_indexed)) == (INDEXED[-1], 10)


def test_the_index_grows_from_where_it_has_ended(log: Opened) -> None:
    added = log.post(*["room.7"] * 256)
    log.ask(Tables.index_topics)
    last = UNINDEXED[-1] + len(added)
    assert log.ask(lambda tables: tables.totals.indexed) == last
    assert read(log, Scan("forward", "room.7", OF_MESSAGE_287, limit=1_000)) == [297, 307, *range(UNINDEXED.stop, last + 1)]


@pytest.mark.parametrize("cursor", [OF_MESSAGE_287, BEHIND_MESSAGE_287])
def test_a_follower_goes_on_after_a_saved_cursor(log: Opened, cursor: str) -> None:
    assert read(log, Scan("forward", "room.7", cursor, limit=100)) == [297, 307]


@pytest.mark.parametrize(("cursor", "newest"), [(OF_MESSAGE_287, 277), (BEHIND_MESSAGE_287, 287), (OF_HISTORY_FROM_277, 267)])
def test_a_history_ends_at_a_saved_cursor(log: Opened, cursor: str, newest: int) -> None:
    assert read(log, Scan("backward", "room.7", cursor, limit=1)) == [newest]


def test_an_erased_topic_leaves_no_copy_in_the_first_page(log: Opened) -> None:
    assert log.erase(topic="room.7") == [31]
    assert log.wipe()
    assert b"room.7" not in stored_bytes(log.path)
    assert read(log, Scan("forward", "room.*", OF_MESSAGE_287, limit=10)) == [*range(288, 297), 298]
