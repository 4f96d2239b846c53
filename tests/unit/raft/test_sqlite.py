"""Tables that are logs, and the free space in their file."""

import sqlite3
from contextlib import closing

import pytest

from majula.raft.sqlite import SPARE_BYTES, LogTable, free_bytes, shrink
from majula.sqlite_file import PAGE_BYTES

MIB = 1 << 20


@pytest.fixture
def connection():
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        yield connection


def opened(connection):
    table = LogTable(connection.execute, "log", bytes)
    table.open()
    table.measure()
    return table


@pytest.fixture
def table(connection):
    """Three rows of 100 bytes, which end with the things 10, 20 and 30."""
    LogTable(connection.execute, "log", bytes).create()
    table = opened(connection)
    for last in (10, 20, 30):
        table.append(last, bytes(98))
    return table


@pytest.mark.parametrize(("before", "kept"), [(10, [10, 20, 30]), (11, [20, 30]), (30, [30]), (31, [10, 20, 30])])
def test_table_drops_whole_rows_but_never_all_and_knows_its_size(connection, table, before, kept):
    table.drop(before)
    assert [last for last, _ in table.read()] == kept
    assert table.size_bytes == opened(connection).size_bytes == 100 * len(kept)


@pytest.mark.parametrize(("limit_bytes", "last"), [(1, 30), (100, 30), (101, 20), (999, 10)])
def test_table_finds_the_row_in_which_its_newest_bytes_begin(table, limit_bytes, last):
    assert table.first_within(limit_bytes) == last


def test_append_counts_the_pages_that_it_writes(table):
    assert [table.append(40, bytes(size)) for size in (0, 3 * PAGE_BYTES)] == [1, 4]


@pytest.mark.parametrize("order", ["ASC", "DESC"])
@pytest.mark.parametrize(
    ("damage", "named"),
    [
        ("DELETE FROM log", "are missing"),
        ("UPDATE log SET last = 21", "another checksum"),
        ("UPDATE log SET data = x'c400'", "another checksum"),
        ("UPDATE log SET data = 'text'", "another checksum"),
    ],
)
def test_lost_or_changed_row_is_found(connection, table, order, damage, named):
    connection.execute(f"{damage} WHERE number = 2")
    with pytest.raises(ValueError, match=named):
        list(table.read(order))


def with_free_space(connection, size_bytes, vacuum="INCREMENTAL"):
    connection.executescript(f"PRAGMA page_size={PAGE_BYTES}; PRAGMA auto_vacuum={vacuum}; CREATE TABLE gone (data BLOB)")
    connection.execute("INSERT INTO gone VALUES (zeroblob(?))", (size_bytes,))
    connection.execute("DELETE FROM gone")


def free_mib(connection):
    return round(connection.execute("PRAGMA freelist_count").fetchone()[0] * PAGE_BYTES / MIB)


@pytest.mark.parametrize(
    ("vacuum", "live_bytes", "is_worth_it"),
    [("INCREMENTAL", 3 * MIB, True), ("INCREMENTAL", 5 * MIB, False), ("NONE", MIB, True), ("NONE", 3 * MIB, False)],
)
def test_free_space_counts_above_half_of_the_data_or_above_all_if_the_file_must_be_copied(
    connection, vacuum, live_bytes, is_worth_it
):
    with_free_space(connection, SPARE_BYTES + 2 * MIB, vacuum)
    assert (free_bytes(connection, live_bytes=live_bytes) > 0) == is_worth_it


@pytest.mark.parametrize(("needed_mib", "left_mib"), [(0, 0), (3, 3), (5, 6)])
def test_file_keeps_the_space_that_the_next_writes_need_and_does_not_shrink_by_a_little(connection, needed_mib, left_mib):
    with_free_space(connection, 6 * MIB)
    shrink(connection, needed_bytes=needed_mib * MIB, live_bytes=0)
    assert free_mib(connection) == left_mib
