"""The places of a gateway's connections: the limit, the reserves, descriptors, and the finding."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.gateway.capacity import (
    MAX_DESCRIPTORS,
    MAX_RESERVED,
    MAX_RESERVED_ROLES,
    MAX_SPARES,
    Capacity,
    needed_descriptors,
    possible_connections,
)
from majula.gateway.settings import GatewayLimits, GatewaySettings
from majula.system.process import raise_descriptor_limit


def settings(limit, others=()):
    return GatewaySettings(1, limits=GatewayLimits(connections=limit), other_connections=others)


def capacity_of(limit, *, descriptors=MAX_DESCRIPTORS, others=(), sessions=()):
    capacity = Capacity(settings(limit), sessions)
    capacity.apply_settings(settings(limit, others), descriptors=descriptors)
    return capacity


def fill(capacity, reserve=None):
    taken = []
    while capacity.take(connection := object(), 0.0, reserve):
        taken.append(connection)
    return taken


def finding(capacity, now):
    return "".join(one.text for one in capacity.findings("gateway:1", now))


def test_each_kind_of_local_client_has_its_own_reserve():
    capacity = capacity_of(3)
    sizes = [len(fill(capacity, reserve)) for reserve in (None, "program", "command", "role")]
    assert sizes == [3, MAX_RESERVED, MAX_RESERVED, MAX_RESERVED_ROLES]


def test_a_place_that_is_freed_in_a_reserve_is_not_for_the_crowd():
    capacity = capacity_of(3)
    capacity.release(fill(capacity, "command")[-1])
    assert (len(fill(capacity)), len(fill(capacity, "command"))) == (0, 1)


def test_the_reserve_is_free_after_the_limit_was_lowered_far_below_the_count():
    capacity = capacity_of(500)
    fill(capacity)
    capacity.apply_settings(settings(1), descriptors=MAX_DESCRIPTORS)
    assert len(fill(capacity, "command")) == MAX_RESERVED


def test_a_reserve_is_whole_again_once_the_limit_covers_its_connections():
    capacity = capacity_of(1)
    count = len(fill(capacity, "command"))
    capacity.apply_settings(settings(count), descriptors=MAX_DESCRIPTORS)
    assert len(fill(capacity, "command")) == MAX_RESERVED


@given(st.lists(st.integers(1, 1_000_000), min_size=1, max_size=4))
def test_the_descriptors_that_a_warning_asks_for_are_enough(limits):
    assert possible_connections(limits[0], others=limits[1:], descriptors=needed_descriptors(limits)) == limits[0]


@pytest.mark.parametrize("descriptors", [256, 1_024, 10_240])
@pytest.mark.parametrize("others", [(), (10_000,)])
def test_full_gateways_leave_descriptors_for_their_process(descriptors, others):
    capacity = capacity_of(10_000, descriptors=descriptors, others=others)
    places = sum(len(fill(capacity, reserve)) for reserve in (None, "program", "command"))
    used = (1 + len(others)) * (places + sum(map(capacity.max_spares, MAX_SPARES)))
    assert descriptors / 2 < used <= descriptors - min(512, descriptors // 6)
    assert f"{descriptors} file descriptors allow only" in finding(capacity, 0.0)


def test_the_finding_lasts_while_the_gateway_is_full_and_shortly_after_a_refusal():
    capacity = capacity_of(2)
    taken = fill(capacity)
    assert "limits.connections (2)" in finding(capacity, 60.0)
    capacity.release(taken[0])
    assert finding(capacity, 1.0) and not finding(capacity, 60.0)


def test_a_raised_limit_ends_the_finding_at_once():
    capacity = capacity_of(2)
    fill(capacity)
    capacity.apply_settings(settings(3), descriptors=MAX_DESCRIPTORS)
    assert not finding(capacity, 0.0)


def test_sessions_without_connections_cause_the_finding_too():
    assert finding(capacity_of(2, sessions="ab"), 0.0)


def test_a_system_that_refuses_its_own_hard_limit_gives_nearly_all_that_it_has(monkeypatch):
    def refuse_as_macos_does(kind, limits):
        if limits[0] > 61_440:
            raise ValueError("not allowed to raise maximum limit")

    resource = pytest.importorskip("resource")
    monkeypatch.setattr(resource, "getrlimit", lambda kind: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", refuse_as_macos_does)
    assert 50_000 < raise_descriptor_limit(1 << 20) <= 61_440
