"""The keys and values of a group: what each committed write makes of them, and that nothing depends on the member."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
import pytest
from hypothesis import given, settings

from majula.errors import Compacted, InvalidRequest, TooLarge
from majula.raft.commands import (
    KEY_BYTES,
    MAX_CHANGES,
    Check,
    Command,
    Delete,
    DeletePrefix,
    Put,
    PutLeased,
    Renew,
    Step,
    check_command,
)
from majula.raft.messages import COMMAND, MEMBERS, NOOP, Entry, Members, encode_members
from majula.raft.rows import ROW_BYTES, Removed, Row, row_crc
from majula.raft.state import (
    APPLIED,
    CHANGES_BYTES,
    CHANGES_KEPT,
    CLEARED,
    CONFLICT,
    FULL,
    IDS_KEPT,
    Outcome,
    State,
    StateWrite,
)
from tests.unit.raft.states import LIMIT, WRITES, filled, write

pytestmark = pytest.mark.slow


# --- writes


def test_a_key_has_the_revision_of_the_write_that_set_it() -> None:
    state = filled("a", "b")
    write(state, Put("a", b"new"))
    assert state.get("a") == Row("a", b"new", 0, 3)
    assert state.get("b") == Row("b", b"b", 0, 2)
    assert write(state, Delete("a")) == Outcome(4)
    assert state.get("a") is None


def test_a_write_with_another_revision_than_expected_changes_nothing_and_gets_the_present_one() -> None:
    state = filled("a", "b")
    before = state.hash
    assert write(state, Put("new", b"", expected=0), Put("a", b"", expected=2)) == Outcome(3, CONFLICT, "a", 1)
    assert write(state, Delete("b", expected=0)) == Outcome(4, CONFLICT, "b", 2)
    assert write(state, Put("missing", b"", expected=7)) == Outcome(5, CONFLICT, "missing", 0)
    assert (state.hash, len(state)) == (before, 2)
    assert write(state, Put("new", b"", expected=0), Put("a", b"", expected=1)).result == APPLIED


def test_a_repeated_write_has_no_effect_and_gets_the_first_outcome() -> None:
    state = State()
    assert write(state, Put("a", b"1", expected=0), id=b"x") == Outcome(1)
    write(state, Put("a", b"2"))
    assert write(state, Put("a", b"1", expected=0), id=b"x") == Outcome(1)
    conflict = write(state, Put("a", b"3", expected=0), id=b"y")
    write(state, Delete("a"))
    assert write(state, Put("a", b"3", expected=0), id=b"y") == conflict == Outcome(4, CONFLICT, "a", 2)


def test_the_oldest_ids_are_forgotten() -> None:
    state = State()
    for number in range(IDS_KEPT + 1):
        write(state, Delete("a"), id=b"%d" % number)
    assert write(state, Delete("a"), id=b"1") == Outcome(2)
    assert write(state, Delete("a"), id=b"0") == Outcome(IDS_KEPT + 3)


def test_a_full_group_takes_no_more_but_can_shrink() -> None:
    state = State()
    assert write(state, Put("ä", bytes(8)), limit_bytes=10).result == APPLIED
    assert state.size_bytes == 10
    assert write(state, Put("b", b""), limit_bytes=10) == Outcome(2, FULL)
    assert write(state, Put("ä", bytes(7)), limit_bytes=5).result == APPLIED, "it shrinks, though the limit is lower now"
    assert write(state, Delete("ä"), Put("b", bytes(9)), limit_bytes=10).result == APPLIED
    assert write(state, Delete("b"), limit_bytes=0).result == APPLIED
    assert state.size_bytes == 0


def test_an_entry_out_of_order_or_without_sense_stops_the_member() -> None:
    state = filled("a")
    with pytest.raises(ValueError, match="entry 3 was to be applied after 1"):
        state.apply(Entry(3, 1, NOOP, b""))
    with pytest.raises(ValueError, match="entry 2 is malformed"):
        state.apply(Entry(2, 1, COMMAND, b"\x91\x07"))
    with pytest.raises(ValueError, match="malformed list of members"):
        state.apply(Entry(2, 1, MEMBERS, b"?"))
    assert state.apply(Entry(2, 1, MEMBERS, encode_members(Members(7, {"n1": 8})))) == Outcome(2)
    assert state.summary.members == Members(7, {"n1": 8})


@pytest.mark.parametrize(
    ("command", "error", "text"),
    [
        (Command(b"", (Put("a", b""),), LIMIT), InvalidRequest, "id of a write"),
        (Command(b"x", (), LIMIT), InvalidRequest, "not 0"),
        (Command(b"x", (Delete("a"),) * (MAX_CHANGES + 1), LIMIT), InvalidRequest, "1 to 1024 changes, not 1025"),
        (Command(b"x", (Put("", b""),), LIMIT), InvalidRequest, "key is empty"),
        (Command(b"x", (Put("\ud800", b""),), LIMIT), InvalidRequest, "not UTF-8"),
        (Command(b"x", (Put("ä" * 512 + "a", b""),), LIMIT), TooLarge, "1025 bytes, the limit is 1024"),
        (Command(b"x", (Put("a", b""), Delete("a")), LIMIT), InvalidRequest, "'a' occurs twice"),
        (Command(b"x", (Delete("a", -1),), LIMIT), InvalidRequest, "0 or more"),
        (Command(b"x", (Put("a", bytes(101)),), LIMIT), TooLarge, "101 bytes, the limit is 100"),
        (Command(b"x", (Put("a", b"", 9),), LIMIT), InvalidRequest, "no encoding 9"),
        (Command(b"x", (DeletePrefix("a"), Put("b", b"")), LIMIT), InvalidRequest, "no other changes"),
    ],
)
def test_an_invalid_write_is_refused_before_it_gets_into_the_log(command: Command, error: type[Exception], text: str) -> None:
    with pytest.raises(error, match=text):
        check_command(command, value_bytes=100)


def test_a_write_at_all_limits_is_valid() -> None:
    keys = (str(number).rjust(KEY_BYTES, "k") for number in range(MAX_CHANGES))
    check_command(Command(b"x" * 64, tuple(Put(key, bytes(100)) for key in keys), LIMIT), value_bytes=100)


# --- reads


def test_a_scan_is_ordered_by_bytes_and_continues_after_a_key() -> None:
    keys = ["b", "a/2", "a/1", "a", "a/\U0001f600", "a/\uffff", "a0"]
    state = filled(*keys)
    assert [row.key for row in state.scan()] == sorted(keys, key=str.encode)
    assert [row.key for row in state.scan("a/")] == ["a/1", "a/2", "a/\uffff", "a/\U0001f600"]
    assert [row.key for row in state.scan("a/", after="a/1", limit=2)] == ["a/2", "a/\uffff"]
    assert [row.key for row in state.scan("a/", after="A")] == [row.key for row in state.scan("a/")]
    assert state.scan("a/", after="b") == state.scan("c") == []


def test_changes_come_in_order_and_those_of_one_write_together() -> None:
    state = filled("a", "b")
    write(state, Put("a", b"2"), Put("c", b"3"), Delete("b"))
    write(state, Put("a", b"4"))
    of_three = [Row("a", b"2", 0, 3), Row("c", b"3", 0, 3), Removed("b", 3)]
    assert state.changes(2, limit=1) == of_three
    assert state.changes(2) == [*of_three, Row("a", b"4", 0, 4)]
    assert state.changes(0, "b") == [Row("b", b"b", 0, 2), Removed("b", 3)]
    assert state.changes(4) == []


def test_only_the_last_changes_are_kept() -> None:
    state = State()
    for _ in range(CHANGES_KEPT + 5):
        write(state, Delete("a"))
    assert len(state.changes(5, limit=CHANGES_KEPT + 1)) == CHANGES_KEPT
    with pytest.raises(Compacted, match="after revision 4"):
        state.changes(4)
    for _ in range(3):  # these take so much that only two are kept
        write(state, Put("a", bytes(CHANGES_BYTES // 2)), limit_bytes=CHANGES_BYTES)
    assert len(state.changes(state.revision - 2)) == 2
    with pytest.raises(Compacted):
        state.changes(state.revision - 3)


# --- disk and snapshots


def test_a_snapshot_does_not_change_and_its_parts_have_everything() -> None:
    state = filled(*(f"k{number}" for number in range(3_000)))
    write(state, Put("large", bytes(600_000)))
    snapshot, rows, summary = state.copy(), state.scan(limit=10_000), state.summary
    write(state, Put("k1", b"new"), Delete("k2"))
    found, ids, position = [], [], 0
    while not found or position < summary.length:
        part = snapshot.part_at(position)
        assert part.summary == summary
        found += part.rows
        ids += part.ids
        position = part.end
    assert part.is_last
    assert found == rows
    assert [id for id, _ in ids] == [b"%d" % (number + 1) for number in range(3_001)]


def reopened(saved: Iterable[StateWrite]) -> State:
    """A state from what was saved, without what the last one calls obsolete: so a store does it."""
    *_, last = saved
    rows: dict[str, Row] = {}
    for one in saved:
        if one.summary.revision > last.sweep.obsolete:
            rows |= {row.key: row for row in one.rows}
            for key in one.removed:
                rows.pop(key, None)
    state = State(last.summary, [id for one in saved for id in one.ids], last.sweep)
    state.load(list(rows.values()))
    return state


@settings(max_examples=300)
@given(WRITES)
def test_the_state_is_that_of_a_plain_dict_and_what_is_saved_makes_the_same_one(
    writes: list[tuple[list[Put | Delete], bool]],
) -> None:
    state = State()
    model: dict[str, Row] = {}
    saved: list[StateWrite] = []
    for changes, must_save in writes:
        revision = state.revision + 1
        present = {change.key: model[change.key].revision if change.key in model else 0 for change in changes}
        fits = all(change.expected in (None, present[change.key]) for change in changes)
        assert (write(state, *changes).result == APPLIED) == fits
        if fits:
            for change in changes:
                model.pop(change.key, None)
                if isinstance(change, Put):
                    model[change.key] = Row(change.key, change.value, change.encoding, revision)
        assert state.scan() == sorted(model.values(), key=lambda row: row.key)
        assert state.hash == sum(map(row_crc, model.values()))
        assert state.size_bytes == sum(len(row.key) + len(row.value) for row in model.values())
        if must_save:
            saved.append(state.take_changed())
            state = reopened(saved)
            assert state.scan() == sorted(model.values(), key=lambda row: row.key)
            assert state.summary.ids == state.revision


@pytest.mark.parametrize("condition", [Check("a", 1), Renew("a")])
def test_key_that_a_write_only_checks_or_renews_frees_no_space(condition: Step) -> None:
    state = State()
    write(state, PutLeased("a", bytes(9), ttl_ms=500), limit_bytes=10)
    assert write(state, condition, Put("b", b""), limit_bytes=10).result == FULL
    assert (write(state, condition).result, state.size_bytes) == (APPLIED, 10)


@pytest.mark.parametrize(
    ("key_bytes", "value_bytes", "deleted"), [(KEY_BYTES, 0, 256), (4, 16 << 20, 2)], ids=["long keys", "large values"]
)
def test_one_write_deletes_a_bounded_size_of_a_prefix(key_bytes: int, value_bytes: int, deleted: int) -> None:
    keys = [f"k{number:03}".ljust(key_bytes) for number in range(deleted + 1)]
    state = State()
    state.load([Row(key, bytes(value_bytes), 0, 0) for key in keys])
    assert write(state, DeletePrefix("k")) == Outcome(1, CLEARED, keys[-1], deleted)


def test_renewal_is_saved_although_the_sweep_does_not_reach_its_key() -> None:
    state = State()
    write(state, Put("a", bytes(9_000)), Put("b", bytes(9_000)), PutLeased("c", b"", ttl_ms=500))
    state.take_changed()
    write(state, Renew("c"))
    assert state.get("c") in state.take_changed().rows


def test_prefix_may_be_deleted_under_conditions_and_a_key_may_be_checked_and_changed() -> None:
    check_command(Command(b"x", (Check("a", 0), Check("b", 7), DeletePrefix("b")), LIMIT), value_bytes=100)


def test_a_scan_that_continues_before_its_prefix_has_the_key_that_equals_it() -> None:
    assert [row.key for row in filled("a", "b", "b/1").scan("b", after="a")] == ["b", "b/1"]


@pytest.mark.parametrize(("limit_bytes", "count"), [(1, 1), (299, 2), (300, 3)])
def test_a_part_of_a_snapshot_has_the_rows_that_fit_but_at_least_one(limit_bytes: int, count: int) -> None:
    state = State()
    write(state, *(Put(key * 40, bytes(60 - ROW_BYTES)) for key in "abcd"))
    assert len(state.copy().rows(0, limit_bytes=limit_bytes)) == count


def test_check_of_a_revision_needs_no_duty_and_no_key() -> None:
    state = State()
    write(state, Put("elect/g", msgspec.msgpack.encode({"counter": 7})))
    assert write(state, Check("elect/g", 1), Check("missing", 0), Put("a", b"")).result == APPLIED
