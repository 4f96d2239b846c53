"""A node's tables as a log, and acknowledgements."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from majula.routing.announcements import NOWHERE, Position
from majula.routing.replicas import (
    ENTRY_BYTES,
    PART_BYTES,
    SLACK_BYTES,
    UNANNOUNCED,
    Acknowledgements,
    Replica,
    StateLog,
    decode_part,
)
from majula.tables.effects import CompleteVersion
from majula.wire.sizes import SHARED_BYTES

Content = dict[tuple[str, str], bytes]


def read(replica: Replica) -> Content:
    return {(table, key): value for table, key, value in replica.items()}


def follow(replica: Replica, log: StateLog, *, epoch: int = 1, is_forced: bool = False) -> None:
    for part in log.take_parts(is_forced=is_forced):
        entries = decode_part(part.payload)
        assert entries is not None
        list(replica.apply((epoch, part.sequence), part.floor, entries))


CHANGES = st.lists(st.tuples(st.sampled_from("abcdef"), st.none() | st.binary(max_size=3), st.booleans()), max_size=60)


@given(CHANGES)
def test_reader_of_the_whole_log_has_the_tables(changes: list[tuple[str, bytes | None, bool]]) -> None:
    log, replica, content = StateLog(), Replica(1), Content()
    log.is_complete = True
    for key, value, is_flushed in changes:
        log.put("interest", key, value)
        content.pop(("interest", key), None)
        if value is not None:
            content["interest", key] = value
        if is_flushed:
            follow(replica, log)
    follow(replica, log, is_forced=True)
    assert read(replica) == content


@settings(max_examples=50)
@given(st.lists(st.tuples(st.integers(0, 30), st.booleans()), min_size=1, max_size=300), st.integers(0, 299))
def test_reader_that_begins_at_the_floor_has_the_tables_too(changes: list[tuple[int, bool]], missed_from: int) -> None:
    """It has read the beginning, was away, and goes on with what is still needed: no removal is missed."""
    log, replica, content = StateLog(), Replica(1), Content()
    log.is_complete = True
    parts = []
    for number, (key, is_removed) in enumerate(changes):
        value = None if is_removed else bytes(4_096) + number.to_bytes(4, "big")
        log.put("retained", str(key), value)
        content.pop(("retained", str(key)), None)
        if value is not None:
            content["retained", str(key)] = value
        new = log.take_parts(is_forced=False)
        if number < missed_from:
            for part in new:
                list(replica.apply((1, part.sequence), part.floor, decode_part(part.payload) or []))
        parts += new
    last = log.take_parts(is_forced=True)[-1]
    for part in [*parts, last]:
        if part.sequence >= last.floor:
            list(replica.apply((1, part.sequence), part.floor, decode_part(part.payload) or []))
    assert read(replica) == content


def test_log_stays_bounded_by_what_it_says() -> None:
    log = StateLog()
    log.is_complete = True
    kept: dict[int, int] = {}
    for number in range(2_000):
        log.put("retained", str(number % 7), bytes(2_000) + number.to_bytes(4, "big"))
        for part in log.take_parts(is_forced=False):
            kept[part.sequence] = len(part.payload)
            for gone in [at for at in kept if at < part.floor]:
                del kept[gone]
    assert sum(kept.values()) < 2 * 7 * 2_100 + SLACK_BYTES + 4_096


def test_questions_do_not_pile_up_behind_an_old_entry() -> None:
    log = StateLog()
    log.is_complete = True
    log.put("interest", "old", b"x")
    for _ in range(5_000):
        part = log.take_parts(is_forced=True)[-1]
    assert part.sequence - part.floor < 2_000


def test_parts_are_no_larger_than_announced() -> None:
    log = StateLog()
    for number in range(20):
        log.put("retained", str(number), bytes(100_000))
    parts = log.take_parts(is_forced=False)
    assert all(len(part.payload) <= PART_BYTES + 64 for part in parts)
    assert len(parts) >= 8


def test_value_over_the_limit_of_long_values_is_counted_and_its_old_one_removed() -> None:
    log, replica = StateLog(), Replica(1)
    log.put("retained", "k", b"small")
    follow(replica, log)
    log.put("retained", "k", bytes(SHARED_BYTES + 1))
    follow(replica, log)
    assert log.too_large == 1
    assert read(replica) == {}


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(st.lists(st.tuples(st.sampled_from(["a", "b c"]), st.sampled_from([0, 1, ENTRY_BYTES, 3 * PART_BYTES]), st.booleans())))
def test_long_values_arrive_whole_however_they_replace_each_other(changes: list[tuple[str, int, bool]]) -> None:
    log, replica = StateLog(), Replica(1)
    log.is_complete = True
    content: dict[tuple[str, str], bytes | None] = {}
    told: dict[tuple[str, str], bytes | None] = {}
    for number, (key, size, is_flushed) in enumerate(changes):
        value = content["retained", key] = bytes((number % 3,)) * size or None
        log.put("retained", key, value)
        if is_flushed:
            for part in log.take_parts(is_forced=False):
                assert len(part.payload) < ENTRY_BYTES
                changed = replica.apply((1, part.sequence), part.floor, decode_part(part.payload) or [])
                told |= {(table, key): value for table, key, value in changed}
            expected = {at: value for at, value in content.items() if value}
            assert read(replica) == {at: value for at, value in told.items() if value} == expected


def test_what_a_former_life_said_holds_until_the_new_one_has_said_everything() -> None:
    replica, former, new = Replica(1), StateLog(), StateLog()
    former.is_complete = True
    former.put("interest", "kept", b"1")
    former.put("interest", "gone", b"1")
    follow(replica, former, epoch=1)
    new.put("interest", "kept", b"1")
    follow(replica, new, epoch=2)
    assert len(read(replica)) == 2
    new.is_complete = True
    follow(replica, new, epoch=2, is_forced=True)
    assert read(replica) == {("interest", "kept"): b"1"}


def test_tables_that_are_not_known_are_not_kept() -> None:
    replica = Replica(1)
    list(replica.apply((1, 1), 1, [("secrets", "k", b"v")]))
    assert len(replica) == 0


@given(st.binary(max_size=60))
def test_garbage_is_no_part_and_raises_nothing(data: bytes) -> None:
    decode_part(data)


def whole(version: int, *, is_urgent: bool = False) -> CompleteVersion:
    return CompleteVersion("node.interest", 1, version, is_urgent)


def test_version_is_acknowledged_when_every_node_has_said_so() -> None:
    acknowledgements = Acknowledgements()
    acknowledgements.add(whole(4, is_urgent=True), (1, 7))
    acknowledgements.received("b", "interest", (1, 7))
    assert acknowledgements.take_acknowledged(["b", "c"]) == []
    acknowledgements.received("c", "interest", (1, 8))
    assert acknowledgements.take_acknowledged(["b", "c"]) == [whole(4, is_urgent=True)]


def test_node_that_cannot_be_reached_is_not_waited_for_and_asked_again_when_it_can() -> None:
    acknowledgements = Acknowledgements()
    acknowledgements.received("b", "interest", (1, 7))
    acknowledgements.received("c", "interest", (1, 7))
    acknowledgements.add(whole(5), (1, 7))
    acknowledgements.gone("c")
    assert acknowledgements.take_acknowledged(["b"]) == [whole(5)]
    acknowledgements.add(whole(6), (1, 7))
    assert acknowledgements.take_acknowledged(["b", "c"]) == []


def test_lonely_node_confirms_at_once_what_it_has_not_even_said() -> None:
    acknowledgements = Acknowledgements()
    acknowledgements.add(whole(1, is_urgent=True), UNANNOUNCED)
    assert acknowledgements.take_acknowledged([]) == [whole(1, is_urgent=True)]


def test_nobody_is_asked_where_nobody_waits() -> None:
    acknowledgements = Acknowledgements()
    acknowledgements.add(whole(1), (1, 1))
    assert acknowledgements.take_asks(0.0) == []


def test_question_under_way_is_shared_and_repeated_after_a_while() -> None:
    acknowledgements = Acknowledgements()
    acknowledgements.add(whole(1, is_urgent=True), (1, 1))
    assert acknowledgements.take_asks(0.0) == ["interest"]
    acknowledgements.add(whole(2, is_urgent=True), (1, 2))
    assert acknowledgements.take_asks(0.1) == []
    assert acknowledgements.take_asks(acknowledgements.next_deadline()) == ["interest"]


def test_what_was_confirmed_before_another_life_counts_for_nothing() -> None:
    acknowledgements = Acknowledgements()
    acknowledgements.received("b", "interest", (1, 9))
    acknowledgements.add(whole(3), (1, 9))
    acknowledgements.clear()
    assert acknowledgements.take_acknowledged(["b"]) == []
    acknowledgements.announced((2, 1))
    acknowledgements.received("b", "interest", (2, 1))
    assert acknowledgements.take_acknowledged(["b"]) == [whole(3)]


def test_nowhere_is_before_everything() -> None:
    lowest: Position = (1, 0)
    assert lowest > NOWHERE
    assert lowest < UNANNOUNCED
