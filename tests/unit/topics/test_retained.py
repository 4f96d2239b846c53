"""The last value of each topic that has one."""

from __future__ import annotations

from itertools import islice

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.topics.names import matches
from majula.topics.retained import REMOVAL, RetainedCopy, RetainedValue
from tests.unit.traced_bytes import traced_bytes

TOPIC = st.lists(st.sampled_from(["a", "b", "", "$SYS"]), min_size=1, max_size=3).map(".".join)


def copy_of(*topics: str) -> RetainedCopy:
    copy = RetainedCopy()
    for topic in topics:
        copy.apply({topic: value(topic.encode())}, ())
    return copy


def value(frame: bytes) -> bytes:
    return msgspec.msgpack.encode(RetainedValue(1, "n", frame))


def found(copy: RetainedCopy, subject: str, *, pattern: bool = True) -> list[str]:
    return [topic for topic in copy.matching(subject, pattern=pattern) if topic is not None]


def test_newest_value_is_the_retained_one() -> None:
    copy = RetainedCopy()
    for frame in (b"old", b"new"):
        copy.apply({"a": value(frame)}, ())
    assert copy.get("a") == b"new"


def test_removal_that_the_table_remembers_concerns_no_subscriber() -> None:
    copy = copy_of("a", "b")
    copy.apply({f"{REMOVAL}a": value(b"")}, ["a"])
    assert found(copy, ">") == ["b"]
    copy.apply({"a": value(b"again")}, [f"{REMOVAL}a"])
    assert copy.get("a") == b"again"


def test_removed_value_is_gone() -> None:
    copy = copy_of("a", "b")
    copy.apply({}, ["a", "never.there"])
    assert copy.get("a") is None
    assert found(copy, ">") == ["b"]


@given(st.lists(TOPIC, max_size=12), st.lists(TOPIC, max_size=6), st.sampled_from(["a", "a.*", "*", ">", "*.b", "a.>", "$SYS.>"]))
def test_matching_agrees_with_the_definition(kept: list[str], gone: list[str], pattern: str) -> None:
    copy = copy_of(*kept)
    copy.apply({}, gone)
    topics = set(kept) - set(gone)
    assert sorted(found(copy, pattern)) == sorted(t for t in topics if matches(pattern, t))
    assert len(copy) == len(topics)


def test_literal_subject_gets_its_own_value_only() -> None:
    assert found(copy_of("a", "a.b"), "a", pattern=False) == ["a"]


def test_the_table_may_change_while_it_is_looked_through() -> None:
    copy = copy_of(*(f"{a}.{b}" for a in range(10) for b in range(10)))
    seen = []
    for topic in copy.matching("*.*", pattern=True):
        if topic is not None:
            seen.append(topic)
            copy.apply({}, [topic])
            copy.apply({f"new.{topic}": b""}, ())
    assert len(set(seen)) == len(seen) == 100


@pytest.mark.parametrize("pattern", [">", "t.*", "t.>"])
def test_a_search_finds_the_topics_that_stay_and_is_not_prolonged_by_new_ones(pattern: str) -> None:
    topics = [f"t.{number}" for number in range(20)]
    copy = copy_of(*topics)
    search = filter(None, copy.matching(pattern, pattern=True))
    assert next(search) == "t.0"
    copy.apply({"t.new": b""}, topics[:-2])
    assert list(search) == topics[-2:]
    assert found(copy, pattern) == [*topics[-2:], "t.new"]
    copy.apply({"t.0": b""}, ())
    assert found(copy, pattern) == [*topics[-2:], "t.new", "t.0"]


@pytest.mark.parametrize("pattern", [">", "t.*"])
def test_searches_that_begin_between_changes_keep_no_copy_of_the_table(pattern: str) -> None:
    def used_bytes(size: int) -> int:
        copy = copy_of(*(f"t.{number}" for number in range(size)))
        found(copy, pattern)
        copy.apply({"t.more": b""}, ())  # The shared list now has room for more.

        def begin(number: int) -> object:
            copy.apply({f"t.new{number}": b""}, [f"t.{number}"])
            search = copy.matching(pattern, pattern=True)
            list(islice(search, 10))
            return search

        return traced_bytes(lambda: [begin(number) for number in range(10)])

    assert used_bytes(5_000) < 1.5 * used_bytes(50)


def test_passing_topics_leave_nothing_in_a_table_that_was_searched() -> None:
    copy = copy_of(*(f"t{number}" for number in range(20)))
    found(copy, ">")

    def pass_by() -> None:
        for number in range(1_000):
            copy.apply({str(number): b""}, [str(number - 1)])

    assert traced_bytes(pass_by) < 20_000
