"""What a node knows of the deliveries of JetStream: which of them count, which receipts hold, and how large a pull may be."""

from __future__ import annotations

from math import inf

import pytest

from majula.store import nats_attempts
from majula.store.attempts import ALONE, OUT, SILENT, WAITING
from majula.store.nats_attempts import MAX_UNEXPLAINED, ConsumerAttempts, Receipt


@pytest.fixture
def table():
    return ConsumerAttempts(limit=5, crashed_mark=0)


def delivery(number, sequence=1, mark=1):
    return Receipt("subject", sequence, number, mark)


def deliver(table, number, *, sequence=1, mark=1, size_bytes=1, announces=True):
    """A pull brings a message, and a worker gets it. Returns its attempts."""
    receipt = delivery(number, sequence, mark)
    table.arrived(receipt, size_bytes)
    return table.given(receipt, announces=announces)


def cause_of_death(table, number):
    return table.arrived(delivery(number), size_bytes=1)[1]


def batch(table, now=0):
    return table.batch(limit=10, limit_bytes=1_000, now=now)


# --- pulls


@pytest.mark.parametrize(("sizes", "messages"), [([], 10), ([10], 10), ([10, 300], 3), ([5_000], 1)])
def test_pull_asks_for_as_many_messages_as_fit_if_each_is_the_largest_unsettled_one(table, sizes, messages):
    for sequence, size_bytes in enumerate(sizes, 1):
        deliver(table, 1, sequence=sequence, size_bytes=size_bytes)
    assert batch(table) == messages


def test_pulls_ask_for_one_message_while_a_large_one_is_expected(table):
    table.expect_large(until=60)
    assert [batch(table, now) for now in (59, 60)] == [1, 10]


@pytest.mark.parametrize(
    "leave",
    [
        lambda table: table.arrived(delivery(4), size_bytes=1),
        lambda table: table.settled(delivery(2), "done"),
        ConsumerAttempts.nothing_is_due,
    ],
    ids=["it arrives", "it is done", "another node has it"],
)
def test_pulls_ask_for_one_message_while_a_suspect_that_was_handed_back_is_due(table, leave):
    deliver(table, 1)
    deliver(table, 2)
    table.arrived(delivery(3), size_bytes=1)
    table.handed_back(delivery(3))
    assert batch(table) == 1
    leave(table)
    assert batch(table) == 10


def test_message_that_is_handed_back_spends_no_attempt_and_narrows_no_pull(table):
    table.arrived(delivery(1), size_bytes=1)
    table.handed_back(delivery(1))
    assert batch(table) == 10
    assert deliver(table, 2).count == 1


# --- counting


def test_deliveries_at_other_nodes_are_failures_but_never_the_last_one(table):
    assert cause_of_death(table, 9) == ""
    assert table.given(delivery(9), announces=True).failures == 8
    table.settled(delivery(9), "retry", "broken")
    assert cause_of_death(table, 10) == "broken"


def test_deliveries_at_other_nodes_are_postponements_if_this_node_has_seen_one(table):
    deliver(table, 1)
    table.settled(delivery(1), "postpone")
    attempts = deliver(table, 10)
    assert (attempts.count, attempts.failures) == (10, 0)


@pytest.mark.parametrize("number", [4, 6], ids=["next delivery", "after deliveries at other nodes"])
def test_silence_of_a_message_that_ran_alone_is_not_excused(table, number):
    for earlier in (1, 2, 3):
        deliver(table, earlier)
    table.settled(delivery(3), "alone")
    assert table.arrived(delivery(number), size_bytes=1)[0].is_suspect
    attempts = table.given(delivery(number), announces=True)
    assert (attempts.count, attempts.excused) == (number, 2)


def test_message_that_ran_alone_until_another_node_took_it_is_not_given_up_for_that_delivery():
    table = ConsumerAttempts(limit=4, crashed_mark=0)
    for number in (1, 2, 3):
        deliver(table, number, announces=False)
    assert deliver(table, 5).count == 5
    assert cause_of_death(table, 6) == ""


def test_dead_message_keeps_its_cause_and_its_count_until_it_is_dropped():
    table = ConsumerAttempts(limit=1, crashed_mark=0)
    deliver(table, 1)
    table.settled(delivery(1), "alone")
    for number in (2, 7):
        attempts = deliver(table, number)
        assert (attempts.error, attempts.count) == (SILENT, 1)


@pytest.mark.parametrize(
    ("limit", "crashed_mark", "beyond", "is_known", "dies"),
    [
        (2, 2, 1, False, True),
        (2, 2, 0, False, False),
        (2, 2, 1, True, False),
        (2, 1, 1, False, False),
        (0, 2, 1, False, False),
    ],
    ids=["killer", "few deliveries", "seen since the crash", "stored since the crash", "unlimited attempts"],
)
def test_message_is_blamed_for_a_crash_only_at_first_sight_after_many_deliveries(limit, crashed_mark, beyond, is_known, dies):
    table = ConsumerAttempts(limit, crashed_mark)
    if is_known:
        deliver(table, 1)
    attempts, cause = table.arrived(delivery(limit + MAX_UNEXPLAINED + beyond), size_bytes=1)
    assert ("may kill its node" in cause, attempts.error) == (dies, cause)


@pytest.mark.parametrize(
    ("given_up_at", "number", "mark"),
    [(1, 1, 1), (3, 2, 1), (1, 2, 2)],
    ids=["consumer made anew", "consumer restored", "another message"],
)
def test_verdict_is_forgotten_when_the_servers_count_anew(table, given_up_at, number, mark):
    deliver(table, given_up_at)
    table.settled(delivery(given_up_at), "give_up", "broken")
    attempts = deliver(table, number, mark=mark)
    assert (attempts.error, attempts.count) == ("", number)


# --- verdicts


def test_signs_of_life_say_whether_a_message_runs_alone_until_it_is_returned(table):
    deliver(table, 1)
    stages = []
    for how in ("working", "alone", "working", "beside", "retry", "alone"):
        table.settled(delivery(1), how)
        stages.append(table.attempts_of(delivery(1)).stage)
    assert stages == [OUT, ALONE, ALONE, OUT, WAITING, WAITING]


@pytest.mark.parametrize(
    "overtake",
    [
        lambda table: deliver(table, 2),
        lambda table: table.attempts_of(delivery(2)),
        lambda table: table.arrived(delivery(3), size_bytes=1),
    ],
    ids=["fetched here", "settled here", "fetched at another node"],
)
def test_worker_that_was_overtaken_has_no_say(table, overtake):
    deliver(table, 1)
    overtake(table)
    assert table.attempts_of(delivery(1)) is None
    assert not table.can_be_returned(delivery(1))
    table.settled(delivery(1), "give_up", "too late")
    assert cause_of_death(table, 4) == ""


def test_delivery_that_no_worker_got_overtakes_nobody(table):
    deliver(table, 1)
    for number in (2, 3):
        table.arrived(delivery(number), size_bytes=1)
    assert table.can_be_returned(delivery(1))


def test_receipt_from_another_node_counts_its_delivery_and_the_earlier_ones_once(table):
    for _ in range(2):
        attempts = table.attempts_of(delivery(3))
        assert (attempts.count, attempts.stage, attempts.failures) == (3, OUT, 2)


@pytest.mark.parametrize("how", ["done", "drop"])
def test_finished_message_takes_no_further_verdict_unless_it_comes_again(table, how):
    deliver(table, 1)
    table.settled(delivery(1), how)
    assert table.vouches_for(delivery(1)) is None
    assert not table.can_be_returned(delivery(1))
    deliver(table, 2)
    assert table.can_be_returned(delivery(2))


def test_finished_message_does_not_silence_another_one_with_its_sequence(table):
    table.settled(delivery(1, mark=1), "done")
    assert table.can_be_returned(delivery(1, mark=2))


def test_only_the_returned_delivery_of_the_same_message_was_returned(table):
    deliver(table, 1)
    table.settled(delivery(1), "retry")
    deliver(table, 2)
    receipts = [delivery(1), delivery(2), delivery(1, mark=2), delivery(1, sequence=2)]
    assert [table.was_returned(receipt) for receipt in receipts] == [True, False, False, False]


@pytest.mark.parametrize(("how", "is_repeatable"), [("retry", False), ("give_up", True)])
def test_return_can_be_repeated_until_the_servers_confirm_it_and_that_of_a_dead_message_always(table, how, is_repeatable):
    deliver(table, 1)
    table.settled(delivery(1), how)
    assert table.can_be_returned(delivery(1))
    table.return_confirmed(delivery(1))
    assert table.can_be_returned(delivery(1)) == is_repeatable


# --- downtimes


def test_heartbeat_without_a_downtime_leaves_the_lease_to_the_servers(table):
    deliver(table, 1)
    table.renew(delivery(1), 30, is_after_downtime=False)
    assert table.withhold(delivery(2), now=10, reports_until=-inf) == 0


def test_message_that_its_worker_has_returned_is_not_withheld(table):
    deliver(table, 1)
    table.settled(delivery(1), "retry")
    assert table.withhold(delivery(2), now=0, reports_until=10) == 0


def test_withheld_delivery_does_not_count_and_leaves_the_verdict_to_the_former_worker(table):
    assert table.withhold(delivery(3), now=0, reports_until=10) == 10
    table.settled(delivery(2), "retry")
    attempts = deliver(table, 4)
    assert (attempts.count, attempts.failures) == (3, 2)


def test_worker_that_reports_after_a_downtime_and_then_falls_silent_has_had_a_silence(table):
    table.withhold(delivery(2), now=0, reports_until=10)
    table.renew(delivery(1), 30, is_after_downtime=True)
    attempts = deliver(table, 3)
    assert (attempts.excused, attempts.postponed) == (1, 0)


# --- what a node remembers


def test_node_vouches_only_for_the_message_that_it_knows_under_a_sequence(table):
    deliver(table, 1)
    receipts = [delivery(1), delivery(1, mark=2), delivery(1, sequence=2)]
    assert [table.vouches_for(receipt) for receipt in receipts] == [True, False, None]


@pytest.mark.parametrize(("doubted", "vouched"), [([2, 99], [True, False]), (None, [False, False])])
def test_node_does_not_vouch_for_a_doubted_message_until_it_sees_it_again(table, doubted, vouched):
    for sequence in (1, 2):
        deliver(table, 1, sequence=sequence)
    table.doubt(doubted)
    assert [table.vouches_for(delivery(1, sequence)) for sequence in (1, 2)] == vouched
    deliver(table, 2, sequence=2)
    assert table.vouches_for(delivery(2, sequence=2))


def test_messages_that_the_servers_report_as_finished_are_forgotten(table):
    for sequence in (1, 2, 3):
        deliver(table, 1, sequence=sequence)
    table.finished_up_to(2)
    assert [table.vouches_for(delivery(1, sequence)) for sequence in (1, 2, 3)] == [None, None, True]


def test_node_forgets_the_unsettled_message_that_it_has_used_least_recently(table, monkeypatch):
    monkeypatch.setattr(nats_attempts, "_REMEMBERED", 2)
    for sequence in (1, 2):
        deliver(table, 1, sequence=sequence)
    table.settled(delivery(1, sequence=1), "working")
    deliver(table, 1, sequence=3)
    assert [table.vouches_for(delivery(1, sequence)) for sequence in (1, 2, 3)] == [True, None, True]


def test_node_remembers_only_the_latest_finished_messages(table, monkeypatch):
    monkeypatch.setattr(nats_attempts, "MAX_UNSETTLED", 2)
    for sequence in (1, 2, 3):
        table.settled(delivery(1, sequence), "done")
    assert [table.can_be_returned(delivery(1, sequence)) for sequence in (1, 2, 3)] == [True, False, False]
