"""The retained values on their way from a gateway to the topic manager."""

from majula.messages.tables import NewValue
from majula.topics.retained import ENTRY_BYTES
from majula.topics.retaining import Retaining, Unsettled


def add(retaining, topic, frame=b"x", *, publisher="ann", request=0):
    return retaining.add(Unsettled(publisher, request, NewValue(topic, frame)))


def sent(retaining):
    return {message.number: [(value.topic, value.frame) for value in message.values] for message in retaining.to_send()}


def test_values_that_wait_together_are_sent_in_order_once_and_in_one_message():
    retaining = Retaining()
    add(retaining, "a")
    add(retaining, "b")
    assert sent(retaining) == {1: [("a", b"x"), ("b", b"x")]}
    assert sent(retaining) == {}


def test_message_that_could_not_be_sent_comes_again():
    retaining = Retaining()
    add(retaining, "a")
    next(retaining.to_send())
    assert sent(retaining) == {1: [("a", b"x")]}


def test_four_batches_are_under_way_and_the_next_follows_an_answer():
    retaining = Retaining()
    for number in range(5_001):
        add(retaining, str(number))
    assert [len(values) for values in sent(retaining).values()] == [1_000] * 4
    assert len(retaining.settle(1)) == 1_000
    assert list(sent(retaining)) == [5]
    assert len(retaining) == 4_001


def test_large_values_close_a_batch():
    retaining = Retaining()
    for topic in "abc":
        add(retaining, topic, bytes(600_000))
    assert [len(values) for values in sent(retaining).values()] == [2, 1]


def test_new_topic_manager_gets_all_that_is_unsettled():
    retaining = Retaining()
    for topic in "abc":
        add(retaining, topic)
        sent(retaining)
    retaining.settle(2)
    retaining.restart()
    assert sent(retaining) == {1: [("a", b"x")], 3: [("c", b"x")]}


def test_waiting_value_is_replaced_by_the_next_of_its_publisher():
    retaining = Retaining()
    for frame in (b"1", b"22", b"333"):
        add(retaining, "a", frame)
    assert (retaining.size_bytes, retaining.counts) == (ENTRY_BYTES + 3, {"ann": 1})
    assert sent(retaining) == {1: [("a", b"333")]}
    add(retaining, "a", b"4")
    assert sent(retaining) == {2: [("a", b"4")]}


def test_value_is_not_replaced_across_another_publisher_or_a_request():
    retaining = Retaining()
    add(retaining, "a", b"1")
    add(retaining, "a", b"2", publisher="bob")
    add(retaining, "a", b"3")
    add(retaining, "a", b"4", request=7)
    add(retaining, "a", b"5")
    assert [frame for _, frame in sent(retaining)[1]] == [b"1", b"2", b"3", b"4", b"5"]


def test_limit_refuses_all_but_a_lone_value():
    retaining = Retaining(limit_bytes=2 * (ENTRY_BYTES + 1))
    assert [add(retaining, topic) for topic in "abc"] == [True, True, False]
    assert add(Retaining(limit_bytes=1), "a", b"large")


def test_nothing_stays_of_a_batch_that_is_settled_twice():
    retaining = Retaining()
    add(retaining, "a")
    retaining.add(Unsettled("ann", 9))
    sent(retaining)
    assert [entry.request for entry in retaining.settle(1)] == [0, 9]
    assert retaining.settle(1) == []
    assert (len(retaining), retaining.size_bytes, dict(retaining.counts)) == (0, 0, {})
