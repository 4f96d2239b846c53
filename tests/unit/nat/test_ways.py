"""The two ends of a link look for a direct way, by a clock of our own."""

from collections import Counter
from itertools import count, pairwise

import pytest

from majula.nat.netcheck import Reachability
from majula.nat.ways import CANDIDATES, KEY_BYTES, Ways
from majula.wire.mesh import Addresses
from tests.netns.nat import Nat

A, B, ELSEWHERE = ("192.0.2.1", 1), ("192.0.2.2", 2), ("192.0.2.3", 3)
STRANGERS = [("203.0.113.1", port) for port in range(1, 1_001)]


def ends():
    """They have exchanged their addresses."""
    a, b = (
        Ways(7, key * KEY_BYTES, Reachability((own,), own, "none"), silence_s=3, allows_loopback=False, now=0)
        for key, own in ((b"a", A), (b"b", B))
    )
    for _ in ("ask", "answer"):
        of_a, of_b = a.take_frame(0), b.take_frame(0)
        for end, frame in ((a, of_b), (b, of_a)):
            end.receive_frame(frame, 0)
            end.take_openers(0)
    return a, b


def naming(candidates):
    return Addresses(b"b" * KEY_BYTES, tuple(candidates), "none", is_answer=True)


def run(a, since, until, answering=None):
    """Returns when a began a search, and how often it probed each address."""
    searches, probes, now = [], Counter(), since
    while (now := max(now, a.next_deadline())) < until:
        if (frame := a.take_frame(now)) and not frame.is_answer:
            searches.append(now)
        for target, probe in a.take_probes(now):
            probes[target] += 1
            if answering:
                a.receive(answering.receive(probe, A, now), target, now)
    return searches, probes


def test_end_that_is_asked_opens_its_nat_and_lets_the_other_probe_first():
    a, b = ends()
    a.own_changed(Reachability((ELSEWHERE,)), 2)
    b.receive_frame(a.take_frame(2), 2)
    assert [target for target, _ in b.take_openers(2)] == [ELSEWHERE]
    assert a.take_probes(2) == b.take_probes(2) == []
    a.receive_frame(b.take_frame(2), 2)
    assert [target for target, _ in a.take_probes(2)] == [B]
    assert set(run(b, 2, 4)[1]) == {ELSEWHERE}


def test_answer_to_a_former_address_begins_no_probes_before_the_peer_knows_the_new_one():
    a, b = ends()
    a.own_changed(Reachability((A,), None, "blocked"), 2)
    b.receive_frame(a.take_frame(2), 2)
    a.own_changed(Reachability((ELSEWHERE,)), 2)
    assert a.take_frame(2).candidates == (ELSEWHERE,)
    a.receive_frame(b.take_frame(2), 2)
    assert a.take_probes(2) == []
    assert set(run(a, 2, 2.9)[1]) == {B}  # before those of the peer


def test_end_that_does_not_know_its_address_yet_sends_nothing():
    a = Ways(7, b"a" * KEY_BYTES, Reachability(), silence_s=3, allows_loopback=False, now=0)
    a.receive_frame(naming([B]), 0)
    assert run(a, 0, 10) == ([], {})
    a.own_changed(Reachability((A,), A, "none"), 10)
    assert a.take_frame(10).candidates == (A,)


@pytest.mark.parametrize(
    ("their_nat", "probed"), [("stable", {ELSEWHERE}), ("none", {B, ELSEWHERE}), ("blocked", {B, ELSEWHERE})]
)
def test_end_whose_udp_is_blocked_leaves_the_nat_of_the_other_alone_until_it_knows_its_address(their_nat, probed):
    a = Ways(7, b"a" * KEY_BYTES, Reachability((A,), None, "blocked"), silence_s=3, allows_loopback=False, now=0)
    theirs = Addresses(b"b" * KEY_BYTES, (B, ELSEWHERE), their_nat, is_answer=True)
    a.receive_frame(theirs, 0)
    assert set(run(a, 0, 4)[1]) == probed
    a.own_changed(Reachability((A,), A, "none"), 4)
    a.receive_frame(theirs, 4)
    assert set(run(a, 4, 8)[1]) == {B, ELSEWHERE}


def test_way_that_has_begun_without_the_server_is_watched_once_the_peer_has_sent_its_key():
    a, b = (Ways(7, key * KEY_BYTES, Reachability(), silence_s=3, allows_loopback=False, now=0) for key in (b"a", b"b"))
    a.begin_direct(B, 0.01, 0)
    b.begin_direct(A, 0.01, 0)
    b.receive_frame(a.take_frame(0), 0)
    assert (run(a, 0, 2), a.confirmed) == (([], {}), B)
    a.receive_frame(b.take_frame(2), 2)
    assert (run(a, 2, 20, answering=b)[0], a.confirmed) == ([], B)
    run(a, 20, 40)
    assert a.way == "both"


def test_openers_go_further_only_after_routers_have_forgotten_the_last_search():
    a, _ = ends()
    ttls = []
    for now in (5, 15, 35, 75, 155, 315, 615):
        a.receive_frame(naming([B]), now)
        ttls.append(a.opener_ttl)
    assert ttls == [2, 2, 2, 2, 3, 4, 2]


def test_shortest_round_trip_wins():
    a, b = ends()
    a.receive_frame(naming([B, ELSEWHERE]), 0)
    a.receive(b.receive(dict(a.take_probes(0))[B], A, 0), B, 0.09)
    assert a.confirmed == B
    a.receive(b.receive(dict(a.take_probes(0.1))[ELSEWHERE], A, 0.1), ELSEWHERE, 0.11)
    assert a.confirmed == ELSEWHERE


def test_silent_way_is_doubled_by_the_relay_until_it_answers_or_is_given_up():
    a, b = ends()
    steps = [(0, 0.1, b, "direct"), (0.1, 0.99, None, "direct"), (0.99, 1.01, None, "both"), (1.01, 2, b, "direct")]
    for since, until, answering, way in [*steps, (2, 22, None, "both")]:
        run(a, since, until, answering)
        assert (a.way, bool(a.why_relayed("a", "b"))) == (way, way != "direct")
    a.receive_frame(naming([B]), 22)
    run(a, 22, 28)
    assert a.way == "relayed"


def test_way_is_direct_again_without_a_search_after_the_whole_line_has_stalled():
    a, b = ends()
    run(a, 0, 2, b)
    run(a, 2, 22)
    run(a, 22, 22.6, b)
    assert a.confirmed == B


@pytest.mark.parametrize(("sender", "uses_relay", "way"), [(B, False, "direct"), (B, True, "both"), (ELSEWHERE, False, "both")])
def test_datagrams_on_the_way_stand_in_for_answers_unless_the_peer_uses_the_relay(sender, uses_relay, way):
    a, b = ends()
    run(a, 0, 2, b)
    for now in range(4, 20):
        if uses_relay:
            a.peer_used_relay(now / 2)
        a.heard(sender, now / 2)
        run(a, now / 2, (now + 1) / 2)
    assert a.way == way


def test_silent_way_moves_to_a_remembered_address_without_a_search():
    a, b = ends()
    run(a, 0, 2, b)
    run(a, 2, 4)
    a.try_remembered([B, ELSEWHERE], 4)
    probe = dict(a.take_probes(4))[ELSEWHERE]
    a.try_remembered([B, ELSEWHERE], 4.1)
    assert ELSEWHERE not in dict(a.take_probes(4.1))
    a.receive(b.receive(probe, A, 4.1), ELSEWHERE, 4.2)
    assert a.confirmed == ELSEWHERE


def test_searches_go_on_without_end_and_begin_anew_with_another_address():
    a, _ = ends()
    searches, _ = run(a, 0, 1_000)
    assert [later - earlier for earlier, later in pairwise([0, *searches])] == [5, 10, 20, 40, 80, 160, 300, 300]
    a.own_changed(Reachability((ELSEWHERE,)), 1_000)
    assert run(a, 1_000, 1_010)[0] == [1_000, 1_005]


def test_searches_of_a_metered_link_become_hourly():
    a, _ = ends()
    a.is_metered = True
    searches, _ = run(a, 0, 13_000)
    assert [later - earlier for earlier, later in pairwise(searches)][-3:] == [2_560, 3_600, 3_600]


def test_forged_and_reflected_datagrams_change_nothing():
    a, b = ends()
    own, probe = a.take_probes(0)[0][1], b.take_probes(0)[0][1]
    for valid in (probe, b.receive(own, A, 0)):
        for at, byte in enumerate(valid):
            for forged in (valid[:at] + bytes([byte ^ 1]) + valid[at + 1 :], valid[:at], valid + b"x", own):
                assert a.receive(forged, B, 0) is None
    assert (a.way, a.is_peer(B), a.take_probes(0)) == ("relayed", False, [])


@pytest.mark.parametrize("later_s", [0, 1_000])
def test_replayed_probe_is_not_answered(later_s):
    a, b = ends()
    ((_, probe),) = a.take_probes(0)
    assert b.receive(probe, A, 0)
    run(a, 0, later_s, b)
    assert b.receive(probe, ELSEWHERE, later_s) is None
    assert not b.is_peer(ELSEWHERE)


def test_answer_counts_once_and_only_from_the_probed_address():
    a, b = ends()
    answer = b.receive(a.take_probes(0)[0][1], A, 0)
    a.receive(answer, ELSEWHERE, 0)
    assert a.way == "relayed"
    a.receive(answer, B, 0)
    run(a, 0, 2)
    a.receive(answer, B, 2)
    assert a.way == "both"


@pytest.mark.parametrize(("rtt_s", "way"), [(3.5, "direct"), (11, "relayed")])
def test_slow_answer_counts_and_a_late_one_does_not(rtt_s, way):
    a, b = ends()
    a.receive(b.receive(a.take_probes(0)[0][1], A, 0), B, rtt_s)
    assert a.way == way


def test_source_of_a_probe_is_probed_once_and_not_used_without_an_answer():
    a, b = ends()
    a.receive(b.take_probes(0)[0][1], ELSEWHERE, 0)
    assert run(a, 0, 60)[1][ELSEWHERE] == 1
    assert a.way == "relayed"


def test_a48_answer_is_no_longer_than_its_probe_and_is_not_answered():
    a, b = ends()
    ((_, probe),) = a.take_probes(0)
    answer = b.receive(probe, A, 0)
    assert len(answer) <= len(probe)
    assert a.receive(answer, B, 0) is None


def test_a50_candidates_that_are_not_one_other_machine_are_never_probed():
    a, _ = ends()
    hosts = ["127.8.9.1", "::1", "::ffff:127.0.0.1", "255.255.255.255", "224.0.0.1", "ff02::1", "0.1.2.3", "::", "fe80::1", "x"]
    a.receive_frame(naming([*((host, 9) for host in hosts), (B[0], 0), (B[0], 65_536), B]), 0)
    assert set(run(a, 0, 5)[1]) == {B}


@pytest.mark.parametrize(("named", "most"), [([ELSEWHERE] * 1_000, 5), (STRANGERS, 5 * CANDIDATES)])
def test_a50_silent_stranger_gets_few_probes_and_none_after_the_search(named, most):
    a, _ = ends()
    a.receive_frame(naming(named), 0)
    assert 0 < run(a, 0, 2)[1].total() <= most
    assert not run(a, 2, 1_000)[1]


def test_a50_endless_searches_keep_to_a_budget_that_leaves_room_for_the_real_peer():
    a, b = ends()
    sent = 0
    for step in range(1_001):
        a.receive_frame(naming(STRANGERS), step / 10)
        sent += len(a.take_probes(step / 10))
    assert sent <= 160 + 100
    a.receive(b.take_probes(0)[0][1], B, 100)
    assert [target for target, _ in a.take_probes(100)] == [B]


def resting():
    """The way of a has last answered at 0.1."""
    a, b = ends()
    run(a, 0, 0.2, b)
    a.follow(3, 0.2, is_quiet=True)
    return a, b


def test_heartbeats_that_are_acknowledged_in_time_cost_no_probes():
    a, b = resting()
    probes = 0
    for now in range(5, 605, 5):
        for since, until, is_quiet in ((now, now + 0.1, False), (now + 0.1, now + 5, True)):
            a.follow(3, since, is_quiet=is_quiet)
            probes += run(a, since, until, b)[1].total()
            assert a.way == "direct"
    assert 25 <= probes <= 30


def test_way_that_has_failed_while_resting_is_left_as_soon_after_the_first_traffic_as_a_busy_one():
    a, _ = resting()
    a.follow(3, 15, is_quiet=False)
    assert run(a, 15, 15.99)[1][B] > 1
    assert a.way == "direct"
    run(a, 15.99, 16.01)
    assert a.way == "both"


def test_traffic_after_a_rest_does_not_change_the_way():
    a, b = resting()
    a.follow(3, 15, is_quiet=False)
    assert run(a, 15, 20, b)[0] == []
    assert a.way == "direct"


@pytest.mark.parametrize(("answers", "way"), [(True, "direct"), (False, "both")])
def test_resting_end_replies_through_the_relay_at_once_until_its_way_answers(answers, way):
    a, b = resting()
    a.peer_used_relay(15)
    assert (a.way, a.needs_relay) == ("direct", True)
    run(a, 15, 16.1, b if answers else None)
    assert (a.way, a.needs_relay) == (way, not answers)


def test_resting_way_outlasts_one_lost_probe_but_not_silence():
    a, b = resting()
    assert run(a, 1, 20.01)[1] == {B: 1}
    assert run(a, 20.01, 30, b) == ([], {B: 1})
    run(a, 30, 42)
    assert a.way == "both"


@pytest.mark.parametrize(("lifetime_s", "is_kept"), [(30, True), (15, False)])
def test_resting_way_keeps_mappings_of_30_s_and_notices_when_shorter_ones_expire(lifetime_s, is_kept):
    a, b = ends()
    nat, ways = Nat("port-restricted", A[0], count(1)), set()
    inner, now = ("10.0.0.2", 9), 0
    a.follow(3, 0, is_quiet=True)
    while (now := max(now, a.next_deadline())) < 600:
        nat.pass_time(now, lifetime_s)
        if a.take_frame(now):
            a.receive_frame(naming([B]), now)
        for target, probe in a.take_probes(now):
            if nat.outward(inner, target) == A:  # the NAT of b admits no other source
                a.receive(b.receive(probe, A, now), target, now)
        ways.add(a.way)
    assert ways == ({"direct"} if is_kept else {"direct", "both", "relayed"})


@pytest.mark.parametrize(
    ("own", "theirs", "words"),
    [
        ((None, "blocked"), (B, "stable"), "UDP does not leave the network of a"),
        ((None, "blocked"), (B, "blocked"), "the server answers neither node"),
        ((None, "unknown"), (B, "changing"), "the kind of NAT of a is not known"),
        ((("2001:db8::1", 1), "none"), (B, "changing"), "a knows its public address only for IPv6"),
        (((B[0], 9), "stable"), (B, "stable"), "both have the public address 192.0.2.2"),
        ((A, "stable"), (B, "changing"), "that of a filters by port"),
        ((A, "stable"), (B, "stable"), "a firewall drops it, or a NAT takes another port"),
    ],
)
def test_reason_names_only_what_the_checks_have_shown(own, theirs, words):
    a = Ways(7, b"a" * KEY_BYTES, Reachability((("10.0.0.2", 1),), *own), silence_s=3, allows_loopback=False, now=0)
    a.receive_frame(Addresses(b"b" * KEY_BYTES, (theirs[0],), theirs[1], is_answer=True), 0)
    run(a, 0, 2)
    assert words in a.why_relayed("a", "b")
