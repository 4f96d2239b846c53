"""When a store whose engine answers has a finding, and when that ends."""

from __future__ import annotations

import pytest

from majula.errors import Conflict, DiskFull, InvalidRequest, LimitReached, TooLarge, Unavailable
from majula.store.engine import Contents, HeldBack, Work
from majula.store.health import APPENDS, StoreHealth
from majula.store.operations import MAX_CONSUMERS, ConsumerLine
from majula.store.settings import StoreSettings

BROKEN = Unavailable("disk I/O error")


def health_of(**settings):
    return StoreHealth(StoreSettings(name="jobs", max_bytes=10_000, **settings))


def texts(health, now):
    return [one.text for one in (*health.failures(now), *health.limits(now))]


def codes(health, now):
    return [one.code for one in (*health.failures(now), *health.limits(now))]


def test_appends_that_keep_failing_are_named_with_the_reason_until_one_succeeds():
    health = health_of()
    health.failed(APPENDS, BROKEN, 0)
    assert texts(health, 50) == []
    health.failed(APPENDS, BROKEN, 60)
    health.measured(Contents(), 61)  # reading works
    assert texts(health, 61) == ["appends keep failing: disk I/O error"]
    health.succeeded(APPENDS)
    assert texts(health, 61) == []


def test_failure_that_sqlite_reports_between_two_reads_is_that_of_its_requests():
    health = health_of()
    health.failed(APPENDS, BROKEN, 0)
    assert health.is_of_requests(BROKEN.message) and not health.is_of_requests("the disk is full")
    health.not_measured()
    health.not_measured()
    assert not health.is_of_requests(BROKEN.message)


def test_consumer_that_works_does_not_hide_one_that_fails():
    health = health_of()
    for now in (0, 3):
        health.failed("late", BROKEN, now)
        health.succeeded("early")
        health.succeeded(APPENDS)
    assert texts(health, 3) == ["the fetches of late keep failing: disk I/O error"]
    assert texts(health, 124) == []


@pytest.mark.parametrize(
    ("engine", "error", "expected"),
    [
        ("nats", InvalidRequest("x"), []),
        ("nats", TooLarge("x"), []),
        ("nats", Conflict("x"), []),
        ("sqlite", DiskFull("x"), []),
        ("nats", DiskFull("x"), ["store_failing"]),
    ],
)
def test_mistakes_of_a_caller_and_what_the_engine_reports_are_no_failures(engine, error, expected):
    health = health_of(engine=engine)
    for now in (0, 3):
        health.failed(APPENDS, error, now)
    assert codes(health, 3) == expected


def test_failures_during_an_outage_end_with_it():
    health = health_of(engine="nats")
    for now in range(10):
        health.failed(APPENDS, BROKEN, now)
        health.not_measured()
    health.failed(APPENDS, BROKEN, 10)
    health.failed(APPENDS, BROKEN, 13)
    health.measured(Contents(), 14)
    assert codes(health, 14) == []


def test_queue_is_not_unattended_while_its_engine_does_not_answer():
    health = health_of()
    for now in range(302):
        health.measured(Contents(work=Work(due=1)), now)
    assert codes(health, 302) == ["queue_unattended"]
    health.not_measured()
    health.not_measured()
    assert codes(health, 304) == []


def test_queue_is_full_until_the_refused_message_would_fit():
    health = health_of()
    health.measured(Contents(messages=2, bytes=7_000), 0)
    assert codes(health, 0) == []
    health.failed(APPENDS, LimitReached("no room"), 0, size_bytes=3_500)
    assert (texts(health, 100), texts(health, 120)) == (["no room"], [])
    health.measured(Contents(messages=1, bytes=3_500), 101)
    assert codes(health, 101) == []


def test_one_huge_append_does_not_make_a_roomy_queue_full():
    health = health_of()
    health.measured(Contents(messages=30, bytes=3_000), 0)
    health.failed(APPENDS, LimitReached("no room"), 0, size_bytes=8_000)
    assert codes(health, 3) == []


def test_queue_at_its_limit_is_full_also_between_two_refusals():
    health = health_of()
    health.failed(APPENDS, LimitReached("no room"), 0, size_bytes=100)
    health.succeeded(APPENDS)
    assert (codes(health, 2), codes(health, 3)) == (["queue_full"], [])


@pytest.mark.parametrize(
    ("kind", "messages", "size", "expected"),
    [("queue", 99, 9_950, ["queue_full"]), ("queue", 95, 9_500, []), ("queue", 1, 6_000, []), ("log", 99, 9_950, [])],
)
def test_queue_without_room_for_its_usual_message_is_full_before_any_refusal(kind, messages, size, expected):
    health = health_of(kind=kind)
    health.measured(Contents(messages, size), 0)
    assert codes(health, 0) == expected


@pytest.mark.parametrize(
    ("delivered_per_s", "waiting", "unsettled", "expected"),
    [(0, 1, 1_000, ["consumer_stalled"]), (1, 1, 1_000, []), (0, 0, 1_000, []), (0, 1, 999, [])],
    ids=["stands still", "busy", "nothing waits", "has no worker"],
)
def test_consumer_stands_still_only_if_its_limit_keeps_messages_from_it(delivered_per_s, waiting, unsettled, expected):
    health = health_of()
    for now in range(6):
        assert codes(health, now) == []
        behind = waiting * (1 + now)  # appends go on
        line = ConsumerLine("workers", unsettled + behind, unsettled)
        health.measured(Contents(last_sequence=1_000 + delivered_per_s * now + behind, consumers=(line,)), now)
    assert codes(health, 5) == expected


@pytest.mark.parametrize(
    ("unsettled", "most", "delayed", "expected"),
    [(10, 10, 0, ["consumer_stalled"]), (1_500, 2_000, 0, []), (10, 10, 3, []), (10, 10, 2, ["consumer_stalled"])],
    ids=["low limit", "high limit", "all others are delayed", "one other is due"],
)
def test_consumer_is_judged_by_its_own_limit_and_by_the_messages_that_are_due(unsettled, most, delayed, expected):
    health = health_of()
    line = ConsumerLine("workers", unsettled + 3, unsettled, most_unsettled=most)
    for now in range(6):
        health.measured(Contents(last_sequence=unsettled + 3, consumers=(line,), delayed=delayed), now)
    assert codes(health, 5) == expected


def test_worker_is_named_once_when_it_has_been_failing_for_ten_seconds():
    health = health_of()
    held_back = (HeldBack("c", "ann at home", 40, 10), HeldBack("c", "ann at home", 40, 12), HeldBack("c", "bob at home", 9, 9.9))
    health.measured(Contents(held_back=held_back), 0)
    (text,) = texts(health, 0)
    assert text.startswith("the worker 'ann at home' of the consumer c has failed 40 times in a row")


def test_loss_is_a_finding_for_ten_minutes():
    health = health_of(kind="log")
    health.measured(Contents(unread_deleted=1_200, unread_deleted_ago_s=100), 1_000)
    assert texts(health, 1_499) == ["unread messages were deleted for `max_bytes` (1,200 so far)"]
    assert texts(health, 1_500) == []


@pytest.mark.parametrize(
    ("settings", "cause"),
    [
        ({"max_age_s": 60}, "`max_age_s`"),
        ({"kind": "log", "max_age_s": 60}, "`max_bytes` or `max_age_s`"),
        ({}, "their age"),
    ],
)
def test_loss_names_the_limits_that_can_delete_messages(settings, cause):
    health = health_of(**settings)
    health.measured(Contents(unread_deleted=1, unread_deleted_ago_s=0), 0)
    assert texts(health, 0) == [f"unread messages were deleted for {cause} (1 so far)"]


@pytest.mark.parametrize(("engine", "reason"), [("nats", "10 of its messages (max_ack_pending)"), ("sqlite", "its workers hold")])
def test_stalled_consumer_is_explained_by_the_limit_of_its_engine(engine, reason):
    health = health_of(engine=engine)
    contents = Contents(last_sequence=11, consumers=(ConsumerLine("workers", 11, 10, most_unsettled=10),))
    for now in (0, 5):
        health.measured(contents, now)
    assert reason in texts(health, 5)[0]
    health.measured(Contents(last_sequence=11, consumers=(ConsumerLine("workers", 1, 0),)), 6)
    for now in (7, 11):
        health.measured(contents, now)
    assert texts(health, 11) == []


def test_nearly_full_queue_is_described_by_its_last_refusal_if_there_was_one():
    health = health_of()
    health.measured(Contents(messages=99, bytes=9_950), 0)
    assert "the queue jobs is full (10000 bytes)" in texts(health, 0)[0]
    health.failed(APPENDS, LimitReached("the account is full"), 0, size_bytes=100)
    assert texts(health, 1_000) == ["the account is full"]


@pytest.mark.parametrize(("succeeded", "expected"), [(APPENDS, []), ("workers", ["queue_full"])])
def test_only_an_append_that_succeeds_shows_that_a_queue_has_space_again(succeeded, expected):
    health = health_of()
    health.measured(Contents(messages=2, bytes=7_000), 0)
    health.failed(APPENDS, LimitReached("full"), 0, size_bytes=3_500)
    health.succeeded(succeeded)
    assert codes(health, 10) == expected


def test_limit_that_refuses_fetches_is_a_failure_and_no_full_queue():
    health = health_of()
    for now in (0, 3):
        health.failed("workers", LimitReached("too many consumers"), now)
    assert codes(health, 3) == ["store_failing"]


def test_failures_outlast_single_missed_measurements():
    health = health_of()
    for now in (0, 3):
        health.measured(Contents(), now)
        health.not_measured()
        health.failed(APPENDS, BROKEN, now)
    assert codes(health, 3) == ["store_failing"]


def test_problem_of_jetstream_is_never_that_of_its_requests():
    health = health_of(engine="nats")
    health.failed(APPENDS, BROKEN, 0)
    assert not health.is_of_requests(BROKEN.message)


def test_only_so_many_failing_consumers_are_tracked_besides_appends_until_they_are_forgotten():
    health = health_of()
    names = [f"c{number}" for number in range(MAX_CONSUMERS)]
    for now in (0, 3):
        for name in (*names, "surplus", APPENDS):
            health.failed(name, BROKEN, now)
    assert [finding.subject for finding in health.failures(3)] == [*names, APPENDS]
    health.measured(Contents(), 200)
    for now in (200, 203):
        health.failed("surplus", BROKEN, now)
    assert [finding.subject for finding in health.failures(203)] == ["surplus"]


def letters_of(name, contents, kind="queue"):
    health = StoreHealth(StoreSettings(name=name, kind=kind))
    health.measured(contents, 0)
    return [finding.text for finding in health.dead_letters()]


def test_dead_letters_are_named_with_their_number_and_the_next_commands():
    commands = "see `majula store peek jobs-dead`, then run `majula store retry jobs` or `majula store purge jobs-dead`"
    assert letters_of("jobs-dead", Contents(messages=1_200)) == [f"1,200 dead letters: {commands}"]
    assert "`majula store retry -- -x`" in letters_of("-x-dead", Contents(messages=1))[0]
    assert letters_of("jobs-dead", Contents()) == letters_of("jobs", Contents(messages=1)) == []


@pytest.mark.parametrize(("backlogs", "counts"), [((), ["5 dead letters"]), ((0, 1), ["1 dead letter"]), ((0,), [])])
def test_log_of_dead_letters_counts_those_that_are_not_consumed(backlogs, counts):
    consumers = tuple(ConsumerLine(f"c{backlog}", backlog, 0) for backlog in backlogs)
    found = letters_of("jobs-dead", Contents(messages=5, consumers=consumers), kind="log")
    assert [text.partition(":")[0] for text in found] == counts
