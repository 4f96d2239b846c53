"""All pages of a scan are of one revision."""

from __future__ import annotations

from math import inf

import pytest
from hypothesis import given
from msgspec.msgpack import encode

from majula.errors import Compacted
from majula.raft import requests
from majula.raft.commands import Delete, Put
from majula.raft.operations import ScanAnswer, ScanRequest
from majula.raft.scans import IDLE_S, KEPT_BYTES, OpenScans
from majula.raft.state import CHANGES_KEPT
from majula.raft.values import check_page
from tests.unit.raft.states import WRITES, filled, write


@pytest.mark.slow
@given(WRITES)
def test_each_open_scan_sees_the_rows_of_its_revision(writes: list[tuple[list[Put | Delete], bool]]) -> None:
    state = filled("k1", "k2", "k3")
    held = {}
    for now, (changes, begins) in enumerate(writes):
        if begins:
            state.scans.hold(state.revision, now)
            held[now] = state.revision, state.scan("k", "k1", 9)
        write(state, *changes)
        held.pop(now - 5, None)
        state.scans.expire(now - 4.5 + IDLE_S)
        for at, rows in held.values():
            assert state.scan_at(at, "k", "k1", 9) == rows


def test_scan_outlasts_any_number_of_writes_but_not_a_long_pause() -> None:
    state = filled("a", "b")
    second = ScanRequest("g", after="a", at=requests.scan(state, ScanRequest("g", limit=1), 0, 0).at)
    for _ in range(CHANGES_KEPT + 1):
        write(state, Put("b", b"new"))
    assert [line.value for line in requests.scan(state, second, 0, 0).keys] == [b"b"]
    state.scans.expire(IDLE_S + 1)
    with pytest.raises(Compacted):
        requests.scan(state, second, 0, IDLE_S + 1)


@pytest.mark.slow
def test_scan_fails_when_its_former_rows_take_too_much_memory() -> None:
    state = filled()
    write(state, Put("a", bytes(KEPT_BYTES)), limit_bytes=1 << 30)
    state.scans.hold(1, 0)
    write(state, Delete("a"))
    with pytest.raises(Compacted):
        state.scan_at(1, "", "", 1)


def test_another_member_continues_a_scan_only_if_its_prefix_has_not_changed() -> None:
    state = filled("a", "b")
    assert state.scan_at(1, "a", "", 9) == state.scan("a")
    for at in (1, 3):
        with pytest.raises(Compacted):
            state.scan_at(at, "", "", 9)


def test_gateway_refuses_the_page_of_a_member_that_ignores_the_revision() -> None:
    with pytest.raises(Compacted):
        check_page(encode(ScanRequest("g", at=4)), encode(ScanAnswer((), False, 5)))


def test_member_holds_a_revision_only_for_a_further_page_and_only_if_it_has_all_its_rows() -> None:
    state = filled("a1", "a2", "b")
    assert not requests.scan(state, ScanRequest("g"), 0, 0).more
    assert requests.scan(state, ScanRequest("g", "a", limit=1, at=2), 0, 0).more
    assert (2 in state.scans, 3 in state.scans) == (False, False)


def test_each_page_gives_a_scan_another_minute() -> None:
    state = filled("a", "b", "c")
    requests.scan(state, ScanRequest("g", limit=1), 0, 0)
    write(state, Delete("c"))
    requests.scan(state, ScanRequest("g", after="a", limit=1, at=3), 0, IDLE_S)
    state.scans.expire(2 * IDLE_S)
    assert [row.key for row in state.scan_at(3, "", "b", 1)] == ["c"]


def test_oldest_scan_ends_when_too_many_revisions_are_held() -> None:
    held = OpenScans()
    for revision in range(1, 4_098):
        held.hold(revision, 0)
    assert (1 in held, 2 in held) == (False, True)


@pytest.mark.parametrize("pause_every", [7, 1_000], ids=["with pauses", "without a pause"])
def test_scans_that_overlap_for_ever_keep_only_the_rows_that_they_need(monkeypatch, pause_every: int) -> None:
    monkeypatch.setattr("majula.raft.scans.KEPT_BYTES", 2_000)
    keys = "abcde"
    state = filled(*keys)
    held = {}
    for now in range(60):
        if now % pause_every == 0:
            state.scans.expire(inf)
            held.clear()
        state.scans.hold(state.revision, now)
        held[now] = state.revision, state.scan()
        key = keys[now % len(keys)]
        write(state, Delete(key) if state.get(key) else Put(key, b""))

        state.scans.expire(now - 2.5 + IDLE_S)
        held.pop(now - 3, None)
        assert all(state.scan_at(at, "", "", 9) == rows for at, rows in held.values())
        replaced = {row.key for _, rows in held.values() for row in rows if state.get(row.key) != row}
        assert list(state.scans.keys) == sorted(replaced)


def test_page_of_an_earlier_revision_ends_at_its_limit_or_with_its_prefix() -> None:
    state = filled("a1", "a2", "b")
    state.scans.hold(3, 0)
    write(state, Delete("a1"))
    assert [[row.key for row in state.scan_at(3, "a", "", limit)] for limit in (1, 9)] == [["a1"], ["a1", "a2"]]
