"""The stream and the consumers of a store in JetStream, and what a node reads from the answers of the servers."""

from __future__ import annotations

import pytest

from majula.store import streams
from majula.store.engine import Work
from majula.store.settings import StoreSettings

SECOND = 10**9


def store(**settings):
    return StoreSettings(name="jobs", engine="nats", **settings)


def consumer(kind="queue", **config):
    """The answer to `CONSUMER.INFO` for a consumer that a node has made, and an operator may have edited."""
    return {"config": streams.consumer_config(store(kind=kind), "c", "first") | config}


@pytest.mark.parametrize(("kind", "retention", "discard"), [("queue", "workqueue", "new"), ("log", "limits", "old")])
def test_full_queue_refuses_new_messages_and_a_full_log_drops_old_ones(kind, retention, discard):
    config = streams.stream_config(store(kind=kind))
    assert (config["subjects"], config["retention"], config["discard"]) == (["store.jobs.>"], retention, discard)


@pytest.mark.parametrize(("max_bytes", "largest"), [(100, 1), (10_000, 9_600), (64 << 20, (64 << 20) - 400), (1 << 30, -1)])
def test_stream_refuses_a_message_that_it_could_not_keep(max_bytes, largest):
    assert streams.stream_config(store(max_bytes=max_bytes))["max_msg_size"] == largest


@pytest.mark.parametrize(("max_age_s", "window_s"), [(0, 120), (60, 60), (3_600, 120)])
def test_ids_count_for_two_minutes_but_no_longer_than_messages_are_kept(max_age_s, window_s):
    config = streams.stream_config(store(max_age_s=max_age_s))
    assert (config["max_age"], config["duplicate_window"]) == (max_age_s * SECOND, window_s * SECOND)


def test_stream_is_known_by_its_mark_and_without_one_by_its_creation_time():
    mark = streams.description(bytes(range(8)))
    assert streams.identity_of({"config": {"description": f"orders ({mark})"}, "created": "today"}) == mark
    assert streams.identity_of({"config": {}, "created": "today"}) == "today"


@pytest.mark.parametrize(
    ("edited", "expected"),
    [
        ({}, {}),
        ({"max_consumers": 5, "max_msg_size": 5, "description": "orders"}, {}),
        ({"num_replicas": 1}, {"num_replicas": "its num_replicas is 1, not 3"}),
        ({"duplicate_window": 30 * SECOND}, {}),
        (
            {"duplicate_window": 200 * SECOND},
            {"duplicate_window": f"its duplicate_window is {200 * SECOND}, not {120 * SECOND}"},
        ),
    ],
)
def test_existing_stream_may_differ_only_where_servers_set_their_own_limits(edited, expected):
    assert streams.differences(store(), streams.stream_config(store()) | edited) == expected


def test_duplicate_window_that_is_too_short_for_a_repeated_append_is_reported():
    existing = streams.stream_config(store()) | {"duplicate_window": 29 * SECOND}
    assert "only 29 s, so a repeated append may be stored twice" in streams.differences(store(), existing)["duplicate_window"]


@pytest.mark.parametrize(
    ("kind", "start", "policy", "first"),
    [
        ("log", "first", "all", None),
        ("log", "new", "new", None),
        ("log", 7, "by_start_sequence", 7),
        ("queue", "new", "all", None),
        ("queue", 7, "all", None),
    ],
)
def test_only_the_consumer_of_a_log_chooses_its_start(kind, start, policy, first):
    config = streams.consumer_config(store(kind=kind), "c", start)
    assert (config["deliver_policy"], config.get("opt_start_seq")) == (policy, first)


@pytest.mark.parametrize(
    ("kind", "edited"),
    [
        ("queue", {}),
        ("queue", {"max_deliver": -1, "filter_subject": "store.jobs.>"}),
        ("queue", {"filter_subjects": ["store.jobs.a", "store.jobs.>"]}),
        ("log", {"deliver_policy": "new"}),
    ],
)
def test_consumer_that_gets_every_message_has_no_fault(kind, edited):
    assert streams.consumer_faults(store(kind=kind), consumer(kind, **edited)) == []


@pytest.mark.parametrize(
    ("kind", "edited", "fault"),
    [
        ("queue", {"deliver_subject": "inbox"}, "deliver_subject pushes"),
        ("queue", {"ack_policy": "all"}, "ack_policy all"),
        ("queue", {"max_deliver": 3}, "max_deliver 3"),
        ("queue", {"headers_only": True}, "headers_only"),
        ("queue", {"filter_subject": "store.jobs.a"}, "its filter store.jobs.a skips"),
        ("queue", {"filter_subjects": ["store.jobs.a", "store.jobs.b"]}, "its filter store.jobs.a, store.jobs.b skips"),
        ("queue", {"deliver_policy": "new"}, "deliver_policy new"),
        ("log", {"deliver_policy": "last_per_subject"}, "deliver_policy last_per_subject"),
        ("queue", {"inactive_threshold": SECOND}, "inactive_threshold"),
        ("queue", {"mem_storage": True}, "mem_storage"),
        ("queue", {"backoff": [SECOND]}, "backoff"),
    ],
)
def test_each_setting_by_which_a_consumer_loses_messages_is_named(kind, edited, fault):
    (sentence,) = streams.consumer_faults(store(kind=kind), consumer(kind, **edited))
    assert fault in sentence


def test_paused_consumer_has_a_fault_until_its_pause_ends():
    paused = consumer(pause_until="noon")
    assert streams.consumer_faults(store(), paused | {"paused": True}) == ["it is paused until noon"]
    assert streams.consumer_faults(store(), paused) == []


def test_consumer_without_max_ack_pending_has_no_limit_of_unsettled_messages():
    assert streams.most_unsettled(consumer(max_ack_pending=50)) == 50
    assert streams.most_unsettled(consumer(max_ack_pending=-1)) == streams.most_unsettled(consumer()) > 10**9


def test_work_on_a_queue_is_that_of_its_consumer_and_without_one_all_messages_are_due():
    info = {
        "num_pending": 4,
        "num_waiting": 1,
        "delivered": {"consumer_seq": 12, "last_active": "noon"},
        "ack_floor": {"last_active": "dawn"},
    }
    assert streams.work_of({"messages": 9}, [info]) == Work(due=4, has_worker=True, activity="noon dawn", deliveries=12)
    assert streams.work_of({"messages": 9}, []) == Work(due=9)


@pytest.mark.parametrize("subject", ["$JS.ACK.jobs.c.2.7.9.1000.0", "$JS.ACK.domain.account.jobs.c.2.7.9.1000.0.token"])
def test_receipt_names_its_consumer_attempt_and_sequence_and_fits_only_its_stream(subject):
    assert streams.receipt_pattern("jobs").fullmatch(subject).groupdict() == {"consumer": "c", "attempt": "2", "sequence": "7"}
    assert not streams.receipt_pattern("other").fullmatch(subject)
