"""Simulated outages of a service: holding providers back is no worse than turning it off."""

from math import inf
from random import Random

import pytest

from tests.unit.gateway.rpc.fleet import LAYOUTS, Fleet, Scene

pytestmark = pytest.mark.slow


def all_in_use_after_s(fleet):
    """Return how long after the return of the last copy each copy has had a call."""
    back_at = fleet.scene.all_back_at
    return max(min((at for at in copy.served_at if at >= back_at), default=inf) for copy in fleet.copies) - back_at


def compare(scene):
    held = Fleet(scene)
    plain = Fleet(scene, provider_failures=0)
    assert held.failures(since=scene.all_back_at) <= plain.failures(since=scene.all_back_at), scene
    # While the copies return, chance decides which calls meet one that is still away.
    assert held.failures() <= 1.02 * plain.failures() + 3, scene
    return held, plain


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("seed", range(6))
def test_all_copies_are_soon_in_use_after_a_shared_outage(layout, seed):
    chance = Random(f"{layout} {seed}")
    scene = Scene(
        seed,
        copies=chance.choice([3, 6, 12]),
        layout=layout,
        callers=chance.choice([3, 6]),
        load=chance.choice([0.3, 0.5, 0.7]),
        outage_s=chance.choice([1, 4, 15, 30]),
        spread_s=chance.choice([0.1, 2, 6]),
        hangs=chance.random() < 0.2,
    )
    held, plain = compare(scene)
    assert all_in_use_after_s(held) <= all_in_use_after_s(plain) + 4, scene


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize(("copies", "spared"), [(3, 1), (9, 3)])
def test_copies_that_return_soon_relieve_those_that_had_no_outage(layout, copies, spared):
    compare(Scene(copies=copies, spared=spared, layout=layout, callers=3, timeout_s=10))


@pytest.mark.parametrize(("seed", "layout", "spread_s"), [(26, "two gateways", 0.1), (90, "one gateway", 6)])
def test_copies_are_soon_in_use_although_the_spared_one_has_had_a_longer_queue_before(seed, layout, spread_s):
    compare(Scene(seed, copies=3, layout=layout, callers=3, load=0.7, outage_s=30, spread_s=spread_s, spared=1))
