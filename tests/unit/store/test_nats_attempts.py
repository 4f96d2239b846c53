"""Which messages of JetStream a node withholds after a downtime."""

from __future__ import annotations

from math import inf

import pytest

from majula.store.nats_attempts import MAX_UNEXPLAINED, ConsumerAttempts, Receipt


def delivery(number):
    return Receipt("subject", sequence=1, number=number, mark=1)


@pytest.fixture
def reported():
    """A worker has reported its first delivery after a downtime."""
    table = ConsumerAttempts(limit=5, crashed_mark=0)
    table.attempts_of(delivery(1))
    table.renew(delivery(1), 30, is_after_downtime=True)
    return table


def test_lease_that_has_lasted_over_a_downtime_follows_later_heartbeats(reported):
    reported.renew(delivery(1), 50, is_after_downtime=False)
    assert reported.withhold(delivery(2), now=40, reports_until=-inf) == 10


def test_next_delivery_does_not_inherit_that_lease(reported):
    reported.settled(delivery(1), "postpone")
    reported.arrived(delivery(2), size_bytes=1)
    reported.given(delivery(2), announces=True)
    assert reported.withhold(delivery(3), now=20, reports_until=-inf) == 0


def test_job_that_may_kill_its_node_is_not_withheld():
    table = ConsumerAttempts(limit=1, crashed_mark=2)
    receipt = delivery(2 + MAX_UNEXPLAINED)
    assert table.withhold(receipt, now=0, reports_until=10) == 0
    assert "may kill its node" in table.arrived(receipt, size_bytes=1)[1]


def test_withheld_job_for_which_nobody_reports_has_had_no_silence_and_no_failure():
    table = ConsumerAttempts(limit=5, crashed_mark=0)
    assert table.withhold(delivery(2), now=0, reports_until=10) == 10
    table.arrived(delivery(3), size_bytes=1)
    assert table.given(delivery(3), announces=True).failures == 0
    assert not table.arrived(delivery(4), size_bytes=1)[0].is_suspect
