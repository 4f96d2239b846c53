"""Which connections a tick sweeps."""

import pytest

from majula.gateway.sweeps import Sweeps


def sweep(now):
    """The sweep of a connection."""


@pytest.fixture
def sweeps():
    sweeps = Sweeps()
    sweeps.wake(sweep)
    return sweeps


def test_a_connection_is_left_out_while_it_sleeps_and_then_swept_at_each_tick(sweeps):
    sweeps.sleep(sweep, 10.2)
    assert [sweeps.due(now) for now in (10.0, 10.5, 11.0)] == [[], [sweep], [sweep]]


def test_a_late_tick_finds_the_connections_of_the_ticks_that_were_left_out(sweeps):
    sweeps.sleep(sweep, 10.0)
    assert sweeps.due(1_000.0) == [sweep]


def test_a_connection_can_be_woken_early(sweeps):
    sweeps.sleep(sweep, 10.0)
    sweeps.wake(sweep)
    assert sweeps.due(1.0) == [sweep]


def test_only_the_last_time_to_wake_counts(sweeps):
    sweeps.sleep(sweep, 10.0)
    sweeps.sleep(sweep, 20.0)
    assert [sweeps.due(now) for now in (10.0, 20.0)] == [[], [sweep]]


@pytest.mark.parametrize("last_tick_at", [5.0, 15.0])
def test_a_removed_connection_is_never_swept_again(sweeps, last_tick_at):
    sweeps.sleep(sweep, 10.0)
    sweeps.due(last_tick_at)
    sweeps.remove(sweep)
    assert sweeps.due(1_000.0) == []
