"""The token bucket, the round-trip estimator and the streak of failures."""

import pytest

from majula.rates import Bucket, FailureStreak, RoundTrip


@pytest.mark.parametrize("now", [0.0, 0.1, 1e8])
@pytest.mark.parametrize(("per_s", "burst"), [(5, 5), (60, 40), (100, 200)])
def test_bucket_gives_exactly_its_burst_whatever_the_clock_shows(now, per_s, burst):
    bucket = Bucket(per_s, burst)
    assert sum(bucket.try_take(now) for _ in range(2 * burst)) == burst
    assert bucket.tokens(now + 2 / per_s) == 2
    assert bucket.tokens(now + 60) == burst


def test_round_trip_follows_rfc_6298():
    rtt = RoundTrip()
    assert rtt.timeout_s(unmeasured_s=1.0) == 1.0
    rtt.sample(8.0)
    assert (rtt.smoothed_s, rtt.variation_s) == (8.0, 4.0)
    rtt.sample(16.0)
    assert (rtt.smoothed_s, rtt.variation_s) == (9.0, 5.0)
    assert rtt.timeout_s(unmeasured_s=1.0) == 29.0


@pytest.mark.parametrize(
    ("failures", "now", "is_problem"),
    [((), 0, False), ((0, 1, 2), 9, False), ((0, 3), 3, True), ((0, 3), 33, True), ((0, 3), 34, False), ((0, 31), 31, False)],
    ids=["none", "a restart", "lasting", "remembered", "forgotten", "far apart"],
)
def test_failures_are_a_problem_while_they_last(failures, now, is_problem):
    streak = FailureStreak()
    for at in failures:
        streak.add(at)
    assert streak.is_problem(now) == is_problem


def test_success_ends_the_problem_and_the_next_failure_is_none():
    streak = FailureStreak()
    streak.add(0)
    streak.add(5)
    streak.end()
    assert not streak.is_problem(5)
    streak.add(6)
    assert not streak.is_problem(6)
