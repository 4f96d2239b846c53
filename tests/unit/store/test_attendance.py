"""When a queue counts as unattended. `tests/cluster/store/test_unattended.py` has the figures of the real engines."""

from __future__ import annotations

import pytest

from majula.store.attendance import Attendance
from majula.store.engine import Contents, Work
from majula.store.operations import MAX_RETRY_S, MAX_UNSETTLED, ConsumerLine, FetchedMessage, SettleRequest
from majula.store.settings import StoreSettings


class Queue:
    def __init__(self, name="jobs", **settings):
        self.attendance = Attendance(StoreSettings(name=name, **settings))
        self.now = 0.0

    def after(self, seconds, *, unsettled=0, step_s=1, **work):
        """The text of the finding, when the engine has had these figures for so long."""
        for _ in range(int(seconds / step_s)):
            self.now += step_s
            line = ConsumerLine("workers", unsettled, unsettled)
            self.attendance.measured(Contents(consumers=(line,), work=Work(**work)), self.now)
        return "".join(one.text for one in self.attendance.findings())

    def fetch(self, *sequences, attempt=1):
        messages = [FetchedMessage(sequence, attempt, f"{sequence}.{attempt}", "job") for sequence in sequences]
        self.attendance.fetched(messages, self.now, self.now)

    def settle(self, how, *receipts, delay_s=0):
        self.attendance.settled(SettleRequest("workers", list(receipts), how, delay_s), self.now)


def test_five_minutes_count_from_when_a_job_is_due():
    queue = Queue()
    assert not queue.after(1_000)
    assert not queue.after(299, due=21)
    assert queue.after(2, due=21).startswith("21 jobs are due in the queue jobs")
    assert not queue.after(1)


@pytest.mark.parametrize("work", [Queue.fetch, lambda queue: queue.settle("working", "1.1")], ids=["fetch", "settle"])
def test_any_work_ends_the_warning_at_once_and_the_five_minutes_begin_again(work):
    queue = Queue()
    assert queue.after(301, due=5)
    work(queue)
    assert not queue.after(0)
    assert not queue.after(299, due=5)


def test_settle_without_receipts_is_no_work():
    queue = Queue()
    queue.after(301, due=5)
    queue.settle("done")
    assert queue.after(1, due=5)


def test_running_lease_is_work_however_seldom_it_is_renewed():
    assert not Queue(ack_s=3_600).after(3_000, due=5, unsettled=1, has_worker=True)


def test_time_in_which_the_store_did_not_run_does_not_count():
    queue = Queue()
    queue.after(2, due=1)
    assert not queue.after(86_400, step_s=86_400, due=1)


@pytest.mark.parametrize("settings", [{"kind": "log"}, {"name": "jobs-dead"}, {"forward": "other"}])
def test_only_a_queue_for_workers_needs_them(settings):
    assert not Queue(**settings).after(1_000, due=5)


# --- JetStream


def test_work_at_another_node_counts_and_its_lease_may_run_for_ack_s():
    queue = Queue(engine="nats", ack_s=1_000)
    for renewal in range(3):
        assert not queue.after(900, due=5, unsettled=1, activity=str(renewal))
    assert queue.after(402, due=5, unsettled=1, activity="2").startswith("5 jobs")


def test_retry_counts_from_the_end_of_its_pause_whatever_other_retries_wait_for():
    queue = Queue(engine="nats")
    queue.fetch(1, 2, 3)
    queue.settle("retry", "1.1", delay_s=1_000)
    queue.settle("postpone", "2.1", delay_s=80_000)
    queue.settle("done", "3.1")
    assert not queue.after(1_299, unsettled=2, deliveries=3)
    assert queue.after(2, unsettled=2, deliveries=3).startswith("1 job is due")
    queue.fetch(1, attempt=2)
    queue.settle("done", "1.2")
    assert not queue.after(1_000, unsettled=1, deliveries=4)


def test_job_of_a_dead_worker_counts_from_the_end_of_its_lease():
    queue = Queue(engine="nats", ack_s=30)
    queue.fetch(1)
    assert not queue.after(329, unsettled=1)
    assert queue.after(4, unsettled=1)


def test_retry_that_another_node_has_delivered_again_counts_only_after_the_longest_pause():
    queue = Queue(engine="nats")
    queue.fetch(1)
    queue.settle("retry", "1.1", delay_s=20)
    queue.after(25, unsettled=1, deliveries=1)
    elsewhere = {"unsettled": 1, "deliveries": 2, "activity": "later", "step_s": 3}
    assert not queue.after(MAX_RETRY_S, **elsewhere)
    assert queue.after(310, **elsewhere)


def test_empty_fetch_shows_that_no_earlier_retry_is_due():
    queue = Queue(engine="nats")
    queue.fetch(1)
    queue.settle("retry", "1.1", delay_s=1)
    queue.after(2, unsettled=1)
    queue.fetch()
    assert not queue.after(1_000, unsettled=1)


def test_node_remembers_only_so_many_deliveries():
    queue = Queue(engine="nats")
    queue.fetch(*range(MAX_UNSETTLED + 5))
    assert f"{MAX_UNSETTLED:,} jobs" in queue.after(340, unsettled=MAX_UNSETTLED + 5)


def test_delivery_that_was_settled_at_another_node_is_not_counted():
    queue = Queue(engine="nats")
    queue.fetch(1, 2, 3)
    assert queue.after(340, unsettled=1).startswith("1 job is due")


def test_job_of_a_dead_worker_counts_from_the_end_of_its_lease_also_if_the_worker_has_renewed_it():
    queue = Queue(engine="nats", ack_s=30)
    queue.fetch(1)
    queue.after(20, unsettled=1)
    queue.settle("working", "1.1")
    assert not queue.after(329, unsettled=1)
    assert queue.after(4, unsettled=1)


def test_job_that_is_fetched_after_an_empty_fetch_counts_when_its_lease_ends():
    queue = Queue(engine="nats")
    queue.fetch()
    queue.fetch(1)
    assert queue.after(340, unsettled=1)


def test_verdict_on_a_job_that_was_fetched_at_another_node_is_work_and_leaves_no_due_time():
    queue = Queue(engine="nats")
    assert queue.after(301, due=1)
    queue.settle("retry", "7.1")
    assert not queue.after(340, unsettled=1)


def test_work_at_another_node_ends_the_warning():
    queue = Queue(engine="nats")
    assert queue.after(301, due=5)
    assert not queue.after(1, due=5, activity="later")
    assert not queue.after(299, due=5, activity="later")
    assert queue.after(1, due=5, activity="later")


def test_delivery_that_shows_right_after_a_fetch_of_this_node_outdates_none_of_its_retries():
    queue = Queue(engine="nats")
    queue.after(10)
    queue.fetch(1)
    queue.settle("retry", "1.1")
    assert queue.after(340, unsettled=1, deliveries=1)


@pytest.mark.parametrize(("engine", "unsettled"), [("nats", 0), ("sqlite", 1)])
def test_due_jobs_count_at_once_if_the_engine_shows_that_no_lease_runs(engine, unsettled):
    assert Queue(engine=engine, ack_s=1_000).after(301, due=5, unsettled=unsettled)


def test_new_and_unsettled_jobs_are_all_due_after_the_longest_pause():
    queue = Queue(engine="nats")
    queue.after(340, due=5, unsettled=2)
    assert queue.after(MAX_RETRY_S, step_s=MAX_RETRY_S, due=5, unsettled=2).startswith("7 jobs")


# --- new jobs behind retries


def starved(queue, seconds, *, retries_per_s=0, new_per_s=0, appended_per_s=0):
    """The codes of the findings, when a queue with a backlog and a worker has had these rates for so long."""
    last, due, deliveries = getattr(queue, "figures", (9_000, 5_000, 0))
    for _ in range(seconds):
        queue.now += 1
        last += appended_per_s
        due += appended_per_s - new_per_s
        deliveries += retries_per_s + new_per_s
        work = Work(due, has_worker=True, deliveries=int(deliveries))
        queue.attendance.measured(Contents(last_sequence=last, work=work), queue.now)
    queue.figures = last, due, deliveries
    return [one.code for one in queue.attendance.findings()]


def test_jetstream_that_delivers_only_retries_for_five_minutes_is_reported_until_a_new_job_passes():
    queue = Queue(engine="nats")
    assert not starved(queue, 1_000)
    assert not starved(queue, 299, retries_per_s=4, appended_per_s=1)
    assert starved(queue, 3, retries_per_s=4, appended_per_s=1) == ["new_jobs_starved"]
    assert not starved(queue, 1, retries_per_s=4, new_per_s=1)
    assert not starved(queue, 299, retries_per_s=4)


def test_starvation_ends_when_the_retries_have_ended():
    queue = Queue(engine="nats")
    assert starved(queue, 400, retries_per_s=4)
    assert not starved(queue, 300)


def test_few_retries_or_an_empty_backlog_are_no_starvation():
    queue = Queue(engine="nats")
    assert not starved(queue, 900, retries_per_s=0.01)
    starved(queue, 1, new_per_s=5_000)
    assert not starved(queue, 900, retries_per_s=4)


def test_starvation_is_counted_anew_for_a_new_consumer():
    queue = Queue(engine="nats")
    assert starved(queue, 1_000, retries_per_s=4)
    last, due, _ = queue.figures
    queue.figures = last, due, 0
    assert not starved(queue, 2_000, retries_per_s=0)
    assert not starved(queue, 299, retries_per_s=4)
    assert starved(queue, 2, retries_per_s=4)


def test_retries_count_only_from_when_a_new_job_waits_behind_them():
    queue = Queue(engine="nats")
    starved(queue, 1, new_per_s=5_000)
    starved(queue, 900, retries_per_s=4)
    assert not starved(queue, 299, retries_per_s=4, appended_per_s=1)
