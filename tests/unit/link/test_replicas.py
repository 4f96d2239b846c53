"""A name that lists all replicas: which addresses are dialed, and what becomes of their targets."""

from itertools import combinations
from math import inf
from random import Random

import pytest

from majula.link.dialing import QUICK_S, REBOOT_S, Dialer
from majula.link.replicas import MAX_DIALED, Replicas
from majula.link.targets import MAX_KEPT, Targets
from majula.messages import link
from majula.routing.dialing import DIAL_LISTED_S
from tests.unit.routing.nodes import EAST, WEST, dialed, neighbours

ALL = ("0.0.0.0",)
A, B, C, D = (f"192.0.2.{number}" for number in (8, 9, 10, 11))


def to_dial(own, found, own_hosts=ALL):
    return Replicas(lambda ip: ip in own).to_dial(found, own_hosts)


def links_of(count):
    """The addresses of so many replicas, and the pairs that are linked. Each gets its answer in another order."""
    ips = [f"192.0.2.{number}" for number in range(1, count + 1)]
    return ips, {frozenset((ip, other)) for ip in ips for other in to_dial([ip], Random(ip).sample(ips, count))}


def is_connected(ips, pairs):
    reached = {min(ips)}
    while more := {ip for pair in pairs if pair <= ips and pair & reached for ip in pair} - reached:
        reached |= more
    return reached == ips


# --- which addresses


@pytest.mark.parametrize("count", range(1, 10))
def test_each_pair_of_a_few_replicas_is_linked(count):
    ips, pairs = links_of(count)
    assert pairs == set(map(frozenset, combinations(ips, 2)))


@pytest.mark.parametrize("count", [10, 11, 40])
def test_many_replicas_stay_one_mesh_without_any_seven(count):
    ips, pairs = links_of(count)
    assert len(pairs) == MAX_DIALED * count
    for begin in range(4, count - 2):  # two gaps in the ring are the worst case
        assert is_connected(set(ips) - {*ips[:4], *ips[begin : begin + 3]}, pairs)


def test_no_two_of_three_replicas_dial_each_other():
    assert [to_dial([own], [C, A, B]) for own in (A, B, C)] == [[B], [C], [A]]


@pytest.mark.parametrize(
    ("own_hosts", "expected"), [(ALL, [B]), (("::",), ["2001:db8::9"]), (("::", *ALL), [B]), ((A,), [B]), ((), None)]
)
def test_replica_with_two_families_is_dialed_by_one_on_which_this_node_listens(own_hosts, expected):
    assert to_dial([A, "2001:db8::8"], ["2001:db8::9", "2001:db8::8", B, A], own_hosts) == expected


def test_no_address_of_this_node_is_dialed():
    assert (to_dial([A], [A]), to_dial([A, B], [A, B, C])) == ([], [C])


def test_name_of_another_machine_is_ordinary():
    assert to_dial([A], [B, C]) is None


@pytest.mark.parametrize(
    ("found", "expected"),
    [([A, C], [C, A]), (["2001:db8::9"], ["2001:db8::9"]), (["2001:db8::9", A], [A, "2001:db8::9"]), ([B], [B])],
    ids=["both_ways", "other_family", "own_family_first", "floating_address"],
)
def test_node_that_has_left_the_name_is_dialed_by_nobody_and_so_dials_each_address(found, expected):
    local = {B}
    replicas = Replicas(local.__contains__)
    assert replicas.to_dial([A, B, C], ALL) == [C]
    local.clear()
    assert replicas.to_dial(found, ALL) == expected


# --- their targets


@pytest.fixture
def targets():
    made = Targets("peers", connections=1, random=Random(1))
    made.dial("", ("peers:1",))
    return made


def due(targets, now=0.0):
    return {target.addresses[0].removesuffix(":1"): target.dialer for target, _ in targets.due(now)}


def connect(targets, dialer, peer, ip):
    targets.proved(dialer, peer, ip)
    dialer.opened(0, 0.0)


def end(targets, dialer, peer, code="closed"):
    dialer.failed(0, code, code, 1.0)
    targets.ended(dialer, peer)


def test_replicas_are_dialed_in_place_of_the_name(targets):
    named = due(targets)["peers"]
    targets.dial_replicas([B, C], 1)
    named.failed(0, "unreachable", "no address", 0.0)
    assert due(targets, 99.0).keys() == {B, C}


def test_connection_by_the_name_becomes_that_of_its_address(targets):
    named = due(targets)["peers"]
    connect(targets, named, "b", B)
    targets.dial_replicas([B, C], 1)
    assert due(targets).keys() == {C}
    end(targets, named, "b")
    assert due(targets, 99.0) == {B: named}


def test_address_that_has_left_the_name_keeps_its_connection_and_is_not_dialed_again(targets):
    targets.dial_replicas([B, C], 1)
    dialers = due(targets)
    connect(targets, dialers[B], "b", B)
    dialers[C].failed(0, "unreachable", "", 0.0)
    assert targets.dial_replicas([], 1) == []
    assert targets.link_of(dialers[B], 0, b"first") == targets.link_of(dialers[B], 1, b"other")  # it is still a target
    end(targets, dialers[B], "b")
    assert (due(targets, 99.0), targets.next_deadline()) == ({}, inf)


def test_connections_that_are_no_longer_wanted_are_bounded(targets):
    for number in range(MAX_KEPT + 1):
        ip = f"192.0.2.{number}"
        assert targets.dial_replicas([ip], 1) == []
        connect(targets, due(targets)[ip], f"n{number}", ip)
    assert targets.dial_replicas([], 1) == ["192.0.2.0"]


def test_replica_that_has_dialed_this_node_is_not_dialed(targets):
    router = neighbours()
    tells, _ = router.up(EAST, link.Up("b", 1, False, 1, bytes(32), bytes(32), f"{B}:40000"), 0.0)
    (covered,) = [tell.message for tell in tells if tell.role == WEST]
    targets.cover(covered.peer, covered.is_covered, covered.host)
    targets.dial_replicas([B, C], 1)
    assert due(targets).keys() == {C}
    targets.cover("b", False)
    assert due(targets).keys() == {B}


def test_replica_with_two_addresses_is_dialed_at_the_second_only_when_the_first_has_failed(targets):
    targets.dial_replicas([B, C], 1)
    dialers = due(targets)
    connect(targets, dialers[B], "b", B)
    end(targets, dialers[C], "b", "duplicate")
    assert due(targets, 99.0) == {}
    end(targets, dialers[B], "b")
    assert C in due(targets, 99.0)


def test_replica_that_returns_elsewhere_does_not_cover_its_former_address(targets):
    targets.dial_replicas([B], 1)
    dialer = due(targets)[B]
    connect(targets, dialer, "b", B)
    end(targets, dialer, "b")
    due(targets, 2.0)[B].failed(0, "unreachable", "", 2.0)
    targets.cover("b", True, D)
    assert due(targets, 99.0).keys() == {B}


def test_stopped_channel_dials_no_new_replica(targets):
    targets.stop()
    targets.dial_replicas([B], 1)
    assert due(targets) == {}


def missed(targets):
    router = neighbours()
    ((_, channel),) = targets.changed(0.0)
    router.channel(EAST, channel)
    return channel.reason, router.missed()


def test_lone_replica_misses_no_link_and_says_why_it_has_none(targets):
    targets.dial_replicas([], 1)
    assert missed(targets) == ("the name has no address but that of this node", [])


def test_only_a_lone_replica_counts_as_alone_and_no_other_channel_that_waits(targets):
    targets.dial_replicas([], 1)
    ((_, lone),) = targets.changed(0.0)
    router = neighbours()
    router.channel(WEST, link.Channel("signaling", "waiting", "ws://127.0.0.1:1/ws", "Connection refused"))
    assert router.count_alone() == 0
    router.channel(EAST, lone)
    assert router.count_alone() == 1


def test_restarted_router_is_told_the_state_of_the_replicas_again(targets):
    targets.dial_replicas([], 1)
    ((name, channel),) = targets.changed(0.0)
    name.reported = (channel.state, channel.reason)
    assert list(targets.changed(0.0)) == []
    targets.router_restarted(0.0)
    assert list(targets.changed(0.0)) == [(name, channel)]


def test_replica_that_is_refused_misses_its_link(targets):
    targets.dial_replicas([B, C], 1)
    due(targets)[C].failed(0, "wrong_token", "wrong_token", 0.0, was_refused=True)
    assert missed(targets)[1] == [f"channel peers does not reach peers:1 ({C}: wrong_token)"]


# --- listed replicas


@pytest.mark.parametrize("is_eager", [True, False])
def test_eager_dialer_expects_a_peer_for_a_while_after_its_first_attempt_and_after_a_cover(is_eager):
    dialer = Dialer(connections=1, random=Random(1), is_eager=is_eager)

    def is_quick(now):
        dialer.due(now)
        return max(dialer.failed(0, "unreachable", "", now) for _ in range(10)) <= QUICK_S

    assert (is_quick(0.0), is_quick(REBOOT_S)) == (is_eager, False)
    dialer.cover(True)
    dialer.cover(False)
    assert is_quick(2 * REBOOT_S) == is_eager


@pytest.mark.parametrize("is_metered", [False, True])
def test_listed_address_is_dialed_within_a_second_unless_the_node_is_metered(is_metered):
    router = neighbours(auto="listed", listed={"b": ("b.peers:1",)})
    router.is_metered = is_metered
    assert (dialed(router, {}, 60.0)["b"] <= DIAL_LISTED_S) != is_metered
