"""The one timer of an actor."""

from math import inf

import pytest

from majula.actorsystem.actor import MajulaActor
from tests.unit.actorsystem.hosted import Host


class Timed(MajulaActor):
    def __init__(self):
        self.times = []

    def on_timer(self, now):
        self.times.append(now)


@pytest.fixture
async def actor():
    timed = Timed()
    await Host(timed).start()
    return timed


@pytest.mark.parametrize(("fired_at", "seen"), [(100.9995, 101.0), (101.0, 101.0), (103.0, 103.0)])
async def test_actor_sees_the_time_of_the_loop_but_never_one_before_its_deadline(actor, fired_at, seen):
    actor.arm(101.0)
    actor.loop.fire(fired_at)
    assert (actor.times, actor.loop.pending()) == ([seen], [])


@pytest.mark.parametrize("never", [inf, None])
async def test_infinite_deadline_sets_no_timer_and_cancels_the_former_deadline(actor, never):
    actor.arm(never)
    assert actor.loop.pending() == []
    actor.arm(101.0)
    actor.arm(never)
    actor.loop.fire(101.0)
    assert (actor.times, actor.loop.pending()) == ([], [])


@pytest.mark.parametrize("deadline", [100.5, 105.0])
async def test_earlier_or_much_later_deadline_moves_the_timer(actor, deadline):
    actor.arm(101.0)
    actor.arm(deadline)
    assert actor.loop.pending() == [deadline]


async def test_slightly_later_deadline_keeps_the_timer_and_is_not_reported_early(actor):
    actor.arm(101.0)
    actor.arm(101.05)
    assert actor.loop.pending() == [101.0]
    actor.loop.fire(101.0)
    assert (actor.times, actor.loop.pending()) == ([], [101.05])
    actor.loop.fire(101.05)
    assert actor.times == [101.05]


async def test_actor_that_overrides_on_deadline_gets_the_deadline_itself():
    class Exact(Timed):
        def on_deadline(self, deadline):
            self.times.append(deadline)

    actor = Exact()
    await Host(actor).start()
    actor.arm(101.0)
    actor.loop.fire(103.0)
    assert actor.times == [101.0]
