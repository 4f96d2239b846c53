"""Whom a channel lets begin a handshake, which connection stays, and when it is tried again."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.link.admission import ADDRESSES, HALF_OPEN, HALF_OPEN_ADDRESS, ConnectionAdmission
from majula.link.dialing import MAX_PAUSE_S, Backoff, Dialer
from majula.link.resolution import ExistingConnection, resolve

from .pair import hello

KEY = hello("a").key


def admission(*, per_s: int = 5, networks: Sequence[str] = ()) -> ConnectionAdmission:
    return ConnectionAdmission(per_s=per_s, networks=networks, now=0.0)


def test_so_many_connections_are_taken_in_a_second_and_no_more() -> None:
    found = admission(per_s=5)
    reasons = []
    for number in range(10):
        reasons.append(found.admit(f"10.0.0.{number}", 0.0))
        found.handshake_ended(f"10.0.0.{number}")
    assert reasons == [""] * 5 + ["too_often"] * 5
    assert found.admit("10.0.0.1", 0.2) == ""
    assert found.refused == {"too_often": 5}


def attempts(found: ConnectionAdmission, knocks: Sequence[tuple[float, str]]) -> list[tuple[float, str]]:
    """Who got in, and when; each handshake ends at once."""
    entered = []
    for at, address in sorted(knocks):
        if not found.admit(address, at):
            found.handshake_ended(address)
            entered.append((at, address))
    return entered


def flood(address: str, *, per_s: int, until: int) -> list[tuple[float, str]]:
    return [(number / per_s, address) for number in range(per_s * until)]


@pytest.mark.parametrize("per_s", [1, 5, 50])
def test_an_address_that_knocks_all_the_time_keeps_nobody_else_out(per_s: int) -> None:
    honest = [(1.003 + number * 1.25 / per_s, f"10.1.0.{number}") for number in range(60)]
    entered = attempts(admission(per_s=per_s), honest + flood("192.0.2.1", per_s=20 * per_s, until=80 // per_s + 2))
    assert [one for one in entered if one[1] != "192.0.2.1"] == honest


def test_a_network_of_ipv6_is_one_stranger_whatever_address_it_takes() -> None:
    honest = [(1.003 + number / 4, f"2001:db8:{number + 1:x}::1") for number in range(40)]
    strangers = [(at, f"2001:db8::{number % 60_000 + 1:x}") for number, (at, _) in enumerate(flood("", per_s=100, until=12))]
    assert [one for one in attempts(admission(), honest + strangers) if one in honest] == honest


def test_neighbours_on_one_cable_are_told_apart_by_their_whole_address() -> None:
    honest = [(1.003 + number / 4, f"fe80::{number + 2:x}%eth0") for number in range(40)]
    assert [one for one in attempts(admission(), honest + flood("fe80::1%eth0", per_s=100, until=12)) if one in honest] == honest


def test_an_address_alone_has_the_whole_rate() -> None:
    assert len(attempts(admission(per_s=5), flood("10.0.0.1", per_s=100, until=60))) == pytest.approx(5 * 60, abs=5)


@given(st.lists(st.tuples(st.floats(0.0, 20.0), st.integers(0, 30)), max_size=100), st.integers(1, 8))
def test_nobody_s_share_is_more_than_the_configured_rate(knocks: list[tuple[float, int]], per_s: int) -> None:
    entered = attempts(admission(per_s=per_s), [(at, f"10.0.0.{number}") for at, number in knocks])
    # From any of them to any later one: the bucket's content and what has come in since, at most.
    owed = 0.0
    for before, (at, _) in zip([(0.0, ""), *entered], entered, strict=False):
        owed = max(0.0, owed - (at - before[0]) * per_s) + 1.0
        assert owed <= max(per_s, 2) + 1e-3  # the bucket counts in thousandths


def test_addresses_are_remembered_up_to_a_bound_and_who_knocks_most_is_not_forgotten() -> None:
    found, now = admission(), 0.0
    for number in range(ADDRESSES + 100):
        now = number / 1_000
        found.admit("192.0.2.1", now)
        found.admit(f"10.0.{number >> 8}.{number & 255}", now)
    assert found.addresses == ADDRESSES
    assert [found.admit(address, now + 0.25) for address in ("192.0.2.1", "10.1.0.1")] == ["too_often", ""]


@pytest.mark.parametrize(
    ("address", "reason"),
    [
        ("10.1.2.3", ""),
        ("::ffff:10.1.2.3", ""),
        ("fe80::1%eth0", ""),
        ("192.0.2.7", ""),
        ("192.0.2.8", "not_listed"),
        ("2001:db8::1", "not_listed"),
        ("not an address", "not_listed"),
    ],
)
def test_the_white_list_names_addresses_and_networks(address: str, reason: str) -> None:
    assert admission(networks=["10.0.0.0/8", "192.0.2.7", "fe80::/10"]).admit(address, 0.0) == reason


def test_who_is_not_on_the_list_uses_up_nothing_of_the_others() -> None:
    found = admission(per_s=1, networks=["10.0.0.0/8"])
    for _ in range(100):
        found.admit("192.0.2.8", 0.0)
    assert found.admit("10.0.0.1", 0.0) == ""


def test_handshakes_under_way_are_bounded_per_address_and_in_all() -> None:
    found = admission(per_s=100_000)
    reasons = [found.admit("10.0.0.1", 0.0) for _ in range(HALF_OPEN_ADDRESS + 1)]
    assert reasons[-2:] == ["", "too_many"]
    for number in range(HALF_OPEN - HALF_OPEN_ADDRESS):
        assert found.admit(f"10.1.{number // 250}.{number % 250}", 0.0) == ""
    assert found.admit("10.2.0.1", 0.0) == "too_many"
    found.handshake_ended("10.0.0.1")
    assert found.admit("10.2.0.1", 0.0) == ""


def test_who_is_turned_away_is_told_once_a_minute_with_how_often() -> None:
    found = admission()
    assert [found.refusals_to_report("10.0.0.1", at) for at in (0.0, 1.0, 59.0, 60.0)] == [1, 0, 0, 3]


def test_only_a_successor_with_another_key_takes_the_place_by_its_epoch() -> None:
    newer = hello("a", boot_epoch=2)
    assert resolve(newer, ExistingConnection(b"former key", 1, b"o" * 16, 0.0), heartbeat_s=0.33) == "replaces"
    assert resolve(newer, ExistingConnection(b"former key", 3, b"o" * 16, 0.9), heartbeat_s=0.33) == "duplicate"
    assert resolve(newer, ExistingConnection(KEY, 1, b"o" * 16, 0.0), heartbeat_s=0.33) == "duplicate"


def test_of_one_start_the_older_connection_stays_while_it_lives() -> None:
    assert resolve(hello("a"), ExistingConnection(KEY, 1, b"o" * 16, 0.5), heartbeat_s=0.33) == "duplicate"
    assert resolve(hello("a"), ExistingConnection(KEY, 1, b"o" * 16, 0.7), heartbeat_s=0.33) == "replaces"


def test_a_further_connection_belongs_to_the_link_that_it_names() -> None:
    assert resolve(hello("a", connection=1), ExistingConnection(KEY, 1, b"l" * 16, 0.0), heartbeat_s=0.33) == "bulk"
    assert resolve(hello("a", connection=1), ExistingConnection(KEY, 1, b"o" * 16, 0.0), heartbeat_s=0.33) == "stray"
    assert resolve(hello("a", connection=1), None, heartbeat_s=0.33) == "stray"


@given(st.integers(0, 1 << 32))
def test_pauses_grow_to_ten_seconds_and_differ_by_half(seed: int) -> None:
    backoff = Backoff(Random(seed))
    for number in range(20):
        max_s = min(MAX_PAUSE_S, 0.1 * 2**number)
        assert max_s / 2 <= backoff.failed() <= max_s


def test_pauses_stay_within_a_second_only_while_the_peer_is_expected() -> None:
    backoff = Backoff(Random(1))
    assert max(backoff.failed(is_expected=True) for _ in range(20)) <= 1.0 < backoff.failed()


def test_a_connection_that_stood_begins_the_count_anew() -> None:
    backoff = Backoff(Random(1))
    for _ in range(10):
        backoff.failed()
    assert backoff.failed(open_s=60.0) <= 0.1


def test_the_pause_does_not_grow_with_flaps_of_a_connection_that_stood() -> None:
    backoff = Backoff(Random(1))
    assert all(backoff.failed(open_s=0.5) <= 0.1 for _ in range(100))


def test_a_connection_that_ends_as_soon_as_it_stands_is_tried_again_within_a_second_and_not_at_once() -> None:
    backoff = Backoff(Random(1))
    for _ in range(10):
        backoff.failed()
    for _ in range(100):
        assert 0.4 <= backoff.failed(open_s=0.01) <= 0.8


def dialer(connections: int = 1) -> Dialer:
    return Dialer(connections=connections, random=Random(1))


def test_a_peer_is_dialed_at_once_and_not_twice_at_a_time() -> None:
    found = dialer()
    assert found.due(0.0) == [0]
    assert found.due(0.0) == []
    assert found.state() == "dialing"


def test_a_peer_that_may_be_rebooting_is_dialed_each_second_for_two_minutes_unless_it_refuses() -> None:
    found = dialer()
    found.opened(0, 0.0)
    found.failed(0, "eof", "it has closed", 100.0)
    assert max(found.failed(0, "unreachable", "", now) for now in range(101, 220)) <= 1
    assert found.failed(0, "untrusted", "", 219.0) >= 5
    assert found.failed(0, "unreachable", "", 220.0) >= 5


def test_after_a_failure_it_waits_and_says_why() -> None:
    found = dialer()
    found.due(0.0)
    pause_s = found.failed(0, "unreachable", "connection refused", 0.0)
    assert found.due(pause_s / 2) == []
    assert (found.state(), found.reason) == ("waiting", "connection refused")
    assert found.next_deadline() == pause_s
    assert found.due(pause_s) == [0]


def test_a_refusal_that_would_only_be_repeated_is_tried_again_late() -> None:
    found = dialer()
    found.due(0.0)
    assert found.failed(0, "duplicate", "another connection", 0.0, was_refused=True) >= MAX_PAUSE_S / 2
    assert found.state() == "refused"
    found.due(100.0)
    assert found.failed(0, "unreachable", "connection refused", 100.0) < MAX_PAUSE_S / 2


def test_losing_to_the_peers_own_connection_is_no_failure_unless_that_one_never_opens() -> None:
    found, lost = dialer(), []
    for is_covered in (True, True, False, False):
        found.hurry()
        found.due(0.0)
        found.failed(0, "duplicate", "another connection", 0.0)
        lost.append(found.has_lost_to_another)
        found.cover(is_covered)
        found.cover(False)
    assert lost == [True, True, True, False]


def test_a_peer_that_another_link_has_is_not_dialed_until_it_has_it_no_longer() -> None:
    found = dialer()
    found.cover(True)
    assert found.due(0.0) == []
    assert (found.state(), found.next_deadline(), found.next_try_s(0.0)) == ("covered", inf, -1.0)
    found.cover(False)
    assert found.due(0.0) == [0]


def test_a_router_that_starts_has_two_seconds_to_say_again_that_a_peer_is_covered() -> None:
    found = dialer()
    found.cover(True)
    found.router_restarted(10.0)
    assert found.next_deadline() == 12.0
    found.cover(True)
    assert found.next_deadline() == inf


def test_further_connections_are_dialed_while_the_first_stands() -> None:
    found = dialer(3)
    assert found.due(0.0) == [0]
    found.opened(0, 0.0)
    assert found.due(0.0) == [1, 2]
    found.failed(1, "closed", "", 0.0)
    found.failed(0, "closed", "", 0.0)
    assert 1 not in found.due(100.0)


def test_a_further_connection_that_is_wanted_no_longer_stays_until_it_ends() -> None:
    found = dialer(2)
    for _ in range(2):
        for number in found.due(0.0):
            found.opened(number, 0.0)
    found.resize(1)
    found.failed(1, "closed", "", 1.0)
    assert found.due(100.0) == []
    found.resize(2)
    assert found.due(100.0) == [1]


def test_who_is_stopped_dials_no_more() -> None:
    found = dialer()
    found.stop()
    assert found.next_deadline() == inf
