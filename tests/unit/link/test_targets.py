"""Whom a link dials, and what its router hears of it."""

from __future__ import annotations

from random import Random

import pytest

from majula.link.dialing import QUICK_ATTEMPTS, Dialer
from majula.link.targets import Targets
from majula.messages import link


@pytest.fixture
def targets() -> Targets:
    return Targets("auto", connections=2, random=Random(1))


def due(targets: Targets, now: float = 0.0) -> list[tuple[str, int]]:
    return [(target.expects, slot) for target, slot in targets.due(now)]


def dialer(targets: Targets, now: float = 0.0) -> Dialer:
    """Of the one peer that is to be dialed."""
    ((target, _),) = targets.due(now)
    return target.dialer


def tell(targets: Targets) -> list[link.Channel]:
    """The router hears it."""
    found = list(targets.changed(0.0))
    for target, channel in found:
        target.reported = (channel.state, channel.reason)
    return [channel for _, channel in found]


def test_each_peer_is_dialed_once_until_that_has_ended(targets: Targets) -> None:
    targets.dial("a", ("192.0.2.1:1",))
    targets.dial("b", ("192.0.2.2:1",))
    assert due(targets) == [("a", 0), ("b", 0)]
    assert due(targets, 99.0) == []


def test_peer_with_other_addresses_is_not_dialed_twice_at_once(targets: Targets) -> None:
    targets.dial("a", ("192.0.2.1:1",))
    assert due(targets) == [("a", 0)]
    targets.dial("a", ("192.0.2.9:1",))
    assert due(targets, 99.0) == []


def test_peer_that_is_covered_is_dialed_when_it_is_no_longer(targets: Targets) -> None:
    targets.dial("a", ("192.0.2.1:1",))
    targets.cover("a", True)
    assert due(targets) == []
    targets.cover("a", False)
    assert due(targets) == [("a", 0)]


def test_peer_without_a_name_is_covered_as_who_was_there_last(targets: Targets) -> None:
    targets.dial("", ("192.0.2.1:1",))
    targets.cover("a", True)
    used = dialer(targets)
    used.failed(0, "duplicate", "", 0.0)
    assert targets.next_deadline() < float("inf")
    targets.ended(used, "a")
    assert targets.next_deadline() == float("inf")


def test_new_router_has_to_say_again_who_is_covered_and_hears_everything(targets: Targets) -> None:
    targets.dial("a", ("192.0.2.1:1",))
    targets.cover("a", True)
    tell(targets)
    targets.router_restarted(0.0)
    assert 0.0 < targets.next_deadline() < float("inf")
    assert [channel.address for channel in tell(targets)] == ["192.0.2.1:1"]


def test_further_connections_bear_the_id_of_the_first_one(targets: Targets) -> None:
    targets.dial("a", ("192.0.2.1:1",))
    used = dialer(targets)
    assert targets.link_of(used, 0, b"first") == b"first"
    assert targets.link_of(used, 1, b"another") == b"first"
    assert targets.link_of(None, 0, b"of who came") == b"of who came"


def test_router_hears_what_has_changed_and_not_how_time_passes(targets: Targets) -> None:
    targets.dial("a", ("192.0.2.1:1", "192.0.2.2:1"))
    assert tell(targets) == [link.Channel("auto", "waiting", "192.0.2.1:1, 192.0.2.2:1", "", 0.0)]
    assert list(targets.changed(50.0)) == []
    dialer(targets)
    assert [channel.state for channel in tell(targets)] == ["dialing"]


def test_peer_that_is_needed_no_longer_is_not_dialed_again(targets: Targets) -> None:
    targets.dial("a", ("192.0.2.1:1",))
    used = dialer(targets)
    assert targets.undial("a") is used
    used.failed(0, "removed", "", 0.0)
    assert used.next_deadline() == targets.next_deadline() == float("inf")
    assert targets.undial("a") is None


def test_redial_begins_a_new_link_that_names_the_same_dialer(targets: Targets) -> None:
    targets.dial("a", ("192.0.2.1:1",))
    used = dialer(targets)
    assert targets.link_of(used, 0, b"1" * 16) == b"1" * 16
    targets.dial("a", ("192.0.2.2:1",))
    assert targets.link_of(used, 0, b"2" * 16) == b"1" * 8 + b"2" * 8


def test_after_a_sleep_attempts_begin_at_once_and_follow_quickly_for_a_while(targets: Targets) -> None:
    targets.dial("b", ("b:1",))
    waiting = dialer(targets)
    for _ in range(10):
        waiting.failed(0, "unreachable", "", 0.0)
    targets.woke()
    assert due(targets) == [("b", 0)]
    pauses_s = [waiting.failed(0, "unreachable", "", 0.0) for _ in range(QUICK_ATTEMPTS + 1)]
    assert max(pauses_s[:-1]) <= 1.0 < pauses_s[-1]


@pytest.mark.parametrize(("took_s", "is_soon"), [(5.0, True), (0.1, False)])
def test_only_a_peer_that_does_not_answer_at_all_is_dialed_again_soon(targets: Targets, took_s: float, is_soon: bool) -> None:
    targets.dial("b", ("b:1",))
    for now in range(0, 1_000, 100):
        pause_s = dialer(targets, now).failed(0, "unreachable", "", now + took_s)
    assert (pause_s <= 2.0) is is_soon
