"""The guard for loops that run a simulated clock."""

import pytest

from tests.clocks import MAX_ROUNDS, Progress


@pytest.mark.parametrize("times", [[3.0], [3.0, 2.0]])
def test_loop_whose_clock_does_not_advance_fails(times):
    progress = Progress()
    with pytest.raises(AssertionError, match="stands still at 3"):
        for now in times * (MAX_ROUNDS + 1):
            progress.check(now)


def test_each_instant_may_take_many_rounds():
    progress = Progress()
    times = [1.0] * MAX_ROUNDS + [1.001] * MAX_ROUNDS
    assert [progress.check(now) for now in times] == times
