"""How a node counts the messages that JetStream has deleted before their first delivery."""

from __future__ import annotations

from math import inf

import pytest

from majula.store.settings import StoreSettings
from majula.store.unread import UnreadCount


def count_of(kind="log", **settings):
    return UnreadCount(StoreSettings(name="jobs", kind=kind, engine="nats", **settings))


def stream(first, last, deleted=0):
    """The answer to `STREAM.INFO`. deleted: how many messages between the first and the last are gone."""
    messages = last - first + 1 - deleted if first else 0
    return {"created": "monday", "state": {"first_seq": first, "last_seq": last, "messages": messages, "num_deleted": deleted}}


def consumer(reached, *, deliveries=None, waiting=0, name="c", created="monday", **config):
    """The answer to `CONSUMER.INFO`. By default, the consumer has had each message up to `reached` once."""
    return {
        "name": name,
        "created": created,
        "config": {"durable_name": name, "deliver_policy": "all"} | config,
        "delivered": {"stream_seq": reached, "consumer_seq": reached if deliveries is None else deliveries},
        "num_pending": waiting,
    }


def totals(count, *looks):
    """The total after each look. A look is a stream and its consumers, and they are a second apart."""
    result = []
    for now, (info, *consumers) in enumerate(looks):
        count.look(info, consumers, now)
        result.append(count.total)
    return result


def test_messages_that_are_deleted_ahead_of_a_consumer_count_once_and_with_their_time():
    count = count_of()
    idle = consumer(2)
    looks = [(stream(1, 10), idle), (stream(3, 12), idle), (stream(6, 15), idle), (stream(8, 17), idle), (stream(8, 17), idle)]
    assert totals(count, *looks) == [0, 0, 3, 5, 5]
    assert count.last_at == 3


def test_messages_that_were_gone_at_the_first_look_do_not_count():
    count = count_of()
    assert totals(count, (stream(6, 15), consumer(2)), (stream(6, 15), consumer(8, deliveries=5))) == [0, 0]
    assert count.last_at == -inf


def test_consumer_that_has_moved_further_than_its_deliveries_has_skipped_the_rest():
    assert totals(count_of(), (stream(1, 10), consumer(2)), (stream(6, 15), consumer(9, deliveries=6))) == [0, 3]


def test_repeated_deliveries_do_not_hide_messages_that_are_deleted_ahead_of_the_consumer():
    assert totals(count_of(), (stream(1, 10), consumer(2)), (stream(6, 15), consumer(2, deliveries=50))) == [0, 3]


def test_message_that_several_consumers_have_missed_counts_once():
    consumers = [consumer(1, name="slow"), consumer(3, name="fast")]
    assert totals(count_of(), (stream(1, 10), *consumers), (stream(6, 15), *consumers)) == [0, 4]


def test_outdated_answer_of_a_replica_is_no_loss_and_hides_none():
    looks = [
        (stream(1, 20), consumer(10)),
        (stream(1, 20), consumer(4)),
        (stream(1, 20), consumer(10)),
        (stream(14, 30), consumer(15, deliveries=12)),
    ]
    assert totals(count_of(), *looks) == [0, 0, 0, 3]


def test_outdated_answer_does_not_excuse_later_skipped_messages_by_deliveries_that_were_counted():
    looks = [(stream(1, 20), consumer(10)), (stream(1, 20), consumer(4)), (stream(14, 30), consumer(15, deliveries=12))]
    assert totals(count_of(), *looks) == [0, 0, 3]


@pytest.mark.parametrize(
    "config",
    [
        {"filter_subject": "store.jobs.a"},
        {"filter_subjects": ["store.jobs.a"]},
        {"deliver_policy": "last_per_subject"},
        {"durable_name": ""},
    ],
)
def test_consumer_of_another_client_that_skips_on_purpose_loses_nothing(config):
    skipping = consumer(2, **config)
    assert totals(count_of(), (stream(1, 10), skipping), (stream(6, 15), skipping)) == [0, 0]


@pytest.mark.parametrize(("kind", "max_age_s", "lost"), [("queue", 60, 5), ("queue", 0, 0), ("log", 60, 0)])
def test_without_a_consumer_only_a_queue_with_an_age_limit_loses_messages(kind, max_age_s, lost):
    count = count_of(kind, max_age_s=max_age_s)
    assert totals(count, (stream(0, 0),), (stream(6, 10),)) == [0, lost]


def test_jobs_that_the_consumer_of_a_queue_has_finished_are_no_loss():
    looks = [(stream(1, 10), consumer(0, waiting=10)), (stream(6, 10), consumer(5, waiting=5))]
    assert totals(count_of("queue", max_age_s=60), *looks) == [0, 0]


def test_jobs_that_expire_ahead_of_the_consumer_of_a_queue_are_a_loss():
    looks = [(stream(1, 10), consumer(0, waiting=10)), (stream(6, 10), consumer(0, waiting=5))]
    assert totals(count_of("queue", max_age_s=60), *looks) == [0, 5]


@pytest.mark.parametrize(("kind", "first_look"), [("queue", stream(1, 10)), ("log", stream(1, 10, deleted=6))])
def test_consumer_that_passes_the_gaps_of_a_stream_has_skipped_nothing(kind, first_look):
    """Only four of the ten messages are left for it. A queue need not say that it has gaps."""
    looks = [(first_look, consumer(0, waiting=4)), (stream(11, 10), consumer(10, deliveries=4))]
    assert totals(count_of(kind, max_age_s=60), *looks) == [0, 0]


def test_consumer_that_is_made_anew_is_not_compared_with_its_predecessor():
    looks = [(stream(1, 10), consumer(2)), (stream(6, 15), consumer(5, deliveries=0, created="tuesday"))]
    assert totals(count_of(), *looks) == [0, 0]


def test_queue_whose_consumer_is_forgotten_is_not_compared_with_the_time_before_that_consumer():
    looks = [(stream(1, 10),), (stream(11, 10), consumer(10)), (stream(11, 10),)]
    assert totals(count_of("queue", max_age_s=60), *looks) == [0, 0, 0]


def test_new_consumer_of_a_log_loses_messages_from_its_creation_on():
    count = count_of()
    count.created(consumer(0))
    assert totals(count, (stream(4, 10), consumer(0))) == [3]


def test_jobs_of_a_consumer_that_came_and_went_between_two_looks_are_no_loss():
    count = count_of("queue", max_age_s=60)
    count.look(stream(1, 10), [], 0)
    count.created(consumer(0))
    assert totals(count, (stream(11, 10),)) == [0]


def test_purge_is_no_loss():
    count = count_of()
    count.look(stream(1, 10), [consumer(2)], 0)
    count.purged()
    assert totals(count, (stream(11, 10), consumer(2))) == [0]
