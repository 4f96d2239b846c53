"""The numbers of exported messages."""

from __future__ import annotations

import pytest

from majula.nats.order import LATE, REMEMBERED, Numbering, Order


def test_gaps_are_counted_and_late_or_repeated_messages_found_for_each_topic():
    numbering, order = Numbering("x"), Order()
    a, b = ([numbering.next(topic) for _ in range(5)] for topic in "ab")
    assert [order.missed_before("a", a[at]) for at in (1, 4, 2, 4)] == [0, 2, LATE, LATE]
    assert [order.missed_before("b", number) for number in b] == [0] * 5


@pytest.mark.slow
def test_topic_that_the_exporter_has_forgotten_is_not_taken_for_late():
    numbering, order = Numbering("x"), Order()
    first = numbering.next("a")
    order.missed_before("a", first)
    for number in range(REMEMBERED):
        numbering.next(str(number))
    again = numbering.next("a")
    assert again.endswith(".1") and order.missed_before("a", again) == 0


def test_importer_remembers_a_bounded_number_of_topics():
    order = Order()
    for number in range(REMEMBERED + 1):
        order.missed_before(str(number), "x.5")
    assert [order.missed_before(topic, "x.1") for topic in ("1", "0")] == [LATE, 0]


def test_number_beyond_a_credible_gap_is_not_noted():
    order = Order()
    assert [order.missed_before("a", f"x.{count}") for count in (1, 10**14, 3, 2)] == [0, 0, 1, LATE]


def test_messages_without_a_valid_number_pass():
    order = Order()
    assert {order.missed_before("a", number) for number in ["", "x", "x.-1", "x.²", "x." + "9" * 5_000] * 2} == {0}
