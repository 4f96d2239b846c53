"""The connections to neighbours: their figures and costs, what they cover, and when they are checked."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from majula import roles
from majula.messages import link
from majula.routing import neighbours as neighbours_module
from majula.routing.link_state import Adjacency, LinkState, link_cost
from majula.routing.neighbours import FIRST_RTT_MS, METERED_MS
from majula.routing.paths import Topology
from majula.wire.mesh import STALL

from .nodes import EAST, WEST, member, neighbours, up

FIGURES = link.Measured("b", 1, 0.0, 0.0, 0.0, 0, 0, 0, 0, 0, 0, 0, False)
ADJACENCY = Adjacency(3_000, 1)


def linked(*peers, **fields):
    mine = neighbours()
    for peer in peers:
        mine.up(EAST, replace(up(peer), **fields), 0.0)
    return mine


def test_rate_is_the_growth_between_the_last_two_measurements():
    mine = linked("b")
    rates = []
    for now, sent_bytes in ((1.0, 100), (3.0, 500), (3.0, 900)):
        mine.measured(EAST, replace(FIGURES, sent_bytes=sent_bytes), now)
        rates.append(mine.get("b").rate(lambda figures: figures.sent_bytes))
    assert rates == [0.0, 200.0, 0.0]


@pytest.mark.parametrize(("handshake_ms", "rtt_ms"), [(0.5, 0.5), (900.0, FIRST_RTT_MS)])
def test_slow_handshake_does_not_make_a_link_expensive(handshake_ms, rtt_ms):
    assert linked("b", rtt_ms=handshake_ms).get("b").cost == link_cost(rtt_ms=rtt_ms, loss=0.0, weight=1.0)


@pytest.mark.parametrize("is_own_meter", [True, False])
def test_link_with_a_meter_at_either_end_has_a_fixed_cost(is_own_meter):
    mine = linked("b")
    mine.is_metered = is_own_meter
    mine.measured(EAST, replace(FIGURES, least_rtt_ms=40.0, least_loss=0.5, is_metered=not is_own_meter), 1.0)
    assert mine.get("b").cost == link_cost(rtt_ms=METERED_MS, loss=0.0, weight=1.0)


def test_relay_adds_no_cost_to_a_link_that_is_no_shortcut():
    assert linked("b", way="relayed").get("b").cost == linked("b").get("b").cost


def test_link_that_leaves_the_relay_is_news_also_at_the_same_cost():
    mine = linked("b", way="relayed")
    assert mine.way_changed(EAST, link.WayChanged("b", 1, "direct", "b:9", ""), 1.0)
    assert (mine.announced_relayed(), mine.get("b").up.address) == ((), "b:9")


def test_connection_keeps_the_reason_for_its_relay():
    mine = linked("b")
    mine.way_changed(EAST, link.WayChanged("b", 1, "relayed", "", "both NATs are hard"), 1.0)
    assert (mine.is_relayed("b"), mine.get("b").why_relayed) == (True, "both NATs are hard")


@pytest.mark.parametrize("way", ["direct", "relayed"])
def test_stall_does_not_change_whether_a_link_counts_as_relayed(way):
    mine = linked("b", way=way)
    mine.stall(EAST, link.Stalled("b", 1, True), 1.0)
    assert not any(mine.measured(EAST, FIGURES, now) for now in (2.0, 60.0))


def test_figures_of_a_connection_that_is_not_used_are_no_news():
    mine = linked("b")
    mine.up(WEST, up("b"), 0.0)
    assert not mine.measured(WEST, replace(FIGURES, least_rtt_ms=500.0), 1.0)


def test_small_change_of_a_cost_is_not_announced_with_others():
    mine = linked("b")
    before = mine.adjacencies()
    mine.measured(EAST, replace(FIGURES, least_rtt_ms=0.2), 1.0)
    mine.costs_announced()
    assert mine.adjacencies() == before


def test_reports_about_an_unknown_connection_are_ignored():
    mine = linked("b")
    assert not mine.measured(WEST, FIGURES, 1.0)
    assert not mine.way_changed(WEST, link.WayChanged("b", 1, "relayed", "", ""), 1.0)
    assert mine.stall(WEST, link.Stalled("b", 1, True), 1.0) == mine.down(WEST, "b", 1, "closed", 1.0) == ([], False)
    mine.bulk_down(EAST, link.BulkDown("c", 1))
    assert not mine.has_switched


def test_repeated_report_of_a_stall_is_ignored():
    mine = linked("b")
    mine.stall(EAST, link.Stalled("b", 1, True), 1.0)
    assert mine.stall(EAST, link.Stalled("b", 1, True), 2.0) == ([], False)


def test_stall_of_a_connection_that_is_not_used_changes_no_link():
    mine = linked("b", is_dialed=False)
    mine.up(WEST, up("b", dialed=False), 0.0)
    assert mine.stall(WEST, link.Stalled("b", 1, True), 1.0) == ([], False)


def test_end_of_a_duplicate_closes_nothing_again():
    mine = linked("b")
    for connection in (2, 3):
        mine.up(WEST, up("b", connection), 0.0)
    assert mine.down(WEST, "b", 2, "duplicate", 1.0) == ([], False)


def test_link_does_not_switch_to_a_standby_that_is_stalled_too():
    mine = linked("b", is_dialed=False, capabilities=(STALL,))
    mine.up(WEST, replace(up("b", dialed=False), capabilities=(STALL,)), 0.0)
    for role in (WEST, EAST):
        mine.stall(role, link.Stalled("b", 1, True), 1.0)
    assert mine.avoid_stalls(9.0) == []


def test_link_does_not_switch_to_a_connection_of_a_node_that_knows_no_stalls():
    mine = linked("b", is_dialed=False)
    mine.up(WEST, up("b", dialed=False), 0.0)
    mine.stall(EAST, link.Stalled("b", 1, True), 1.0)
    assert mine.avoid_stalls(9.0) == []


def test_neighbour_whose_former_start_is_held_is_in_no_list_of_the_announcement():
    mine = linked("b", way="relayed")
    mine.stall(EAST, link.Stalled("b", 1, True), 1.0)
    mine.restarted.add("b")
    assert (mine.adjacencies(), mine.stalled(), mine.announced_relayed()) == ({}, [], ())


def test_link_is_unmetered_only_after_its_first_heartbeat():
    mine = linked("b", "c")
    mine.measured(EAST, FIGURES, 1.0)
    assert mine.unmetered() == []


@pytest.mark.parametrize(("is_dialed", "host"), [(False, "b"), (True, "")])
def test_other_links_hear_from_which_host_a_neighbour_has_dialed(is_dialed, host):
    effects, _ = neighbours().up(EAST, up("b", dialed=is_dialed), 0.0)
    assert [effect.message for effect in effects] == [link.Covered("b", False), link.Covered("b", True, host)]


@pytest.mark.parametrize(
    ("has_signaling", "is_dialed", "is_covered"), [(True, False, True), (True, True, False), (False, False, False)]
)
def test_signaling_link_is_covered_by_a_connection_that_it_has_accepted(has_signaling, is_dialed, is_covered):
    mine = member()
    mine.has_signaling = has_signaling
    effects, _ = mine.up(roles.SIGNALING_LINK, up("b", dialed=is_dialed), 0.0)
    assert [effect.message.is_covered for effect in effects if effect.role == roles.SIGNALING_LINK] == [is_covered]


def test_ordinary_link_is_not_covered_by_a_connection_that_it_has_accepted():
    effects, _ = member().up(EAST, up("b", dialed=False), 0.0)
    assert [effect.message.is_covered for effect in effects if effect.role == EAST] == [False]


def test_reason_of_an_end_is_forgotten_when_the_neighbour_is_back():
    mine = linked("b")
    mine.down(EAST, "b", 1, "silent", 1.0)
    mine.up(EAST, up("b", 2), 2.0)
    assert mine.ends == {}


def test_only_the_latest_ends_are_remembered(monkeypatch):
    monkeypatch.setattr(neighbours_module, "CHANNELS", 2)
    mine = linked(*"abc")
    for peer in "abc":
        mine.down(EAST, peer, 1, "silent", 1.0)
    assert list(mine.ends) == ["b", "c"]


def test_only_the_latest_links_through_the_server_are_remembered(monkeypatch):
    monkeypatch.setattr(neighbours_module, "CHANNELS", 2)
    mine = member()
    for peer in "abc":
        mine.up(roles.SIGNALING_LINK, up(peer), 0.0)
    assert list(mine.met_at_server) == ["b", "c"]


def test_channel_that_is_only_named_signaling_meets_nobody_at_a_server():
    mine = neighbours()
    mine.up(roles.SIGNALING_LINK, up("b"), 0.0)
    assert mine.met_at_server == {}


def test_beyond_the_limit_only_known_channels_are_updated(monkeypatch):
    monkeypatch.setattr(neighbours_module, "CHANNELS", 1)
    mine = neighbours()
    for role, state in ((EAST, "dialing"), (WEST, "dialing"), (EAST, "waiting")):
        mine.channel(role, link.Channel(role, state, ""))
    assert mine.channels == {EAST: link.Channel(EAST, "waiting", "")}


def test_state_of_a_channel_ends_with_its_link():
    mine = neighbours()
    mine.channel(EAST, link.Channel("east", "dialing", ""))
    mine.role_changed(EAST, 1, is_here=False)
    assert (mine.channels, mine.runs(EAST)) == ({}, False)


def test_all_links_but_the_automatic_one_must_report_their_channel():
    mine = neighbours()
    mine.role_changed(roles.AUTO_LINK, 1, is_here=True)
    mine.channel(EAST, link.Channel("east", "dialing", ""))
    assert not mine.has_heard()
    mine.channel(WEST, link.Channel("west", "dialing", ""))
    assert mine.has_heard()


@pytest.mark.parametrize(
    ("peers", "working", "stalled", "checks"),
    [
        ("bc", "mcx", "", []),
        ("bc", "mx", "", [link.Check("c", 1)]),
        ("bc", "cx", "", [link.Check("b", 1, is_doubted=True)]),
        ("bc", "mx", "c", [link.Check("c", 1, is_urgent=True)]),
        ("bc", "cx", "m", [link.Check("b", 1, is_urgent=True)]),
        ("b", "cx", "m", [link.Check("b", 1)]),
        ("bc", "", "mcx", []),
    ],
)
def test_neighbours_are_checked_if_another_node_no_longer_hears_them(peers, working, stalled, checks):
    before = Topology("m")
    before.set_adjacencies("b", dict.fromkeys("mcx", ADJACENCY))
    state = LinkState(b"", dict.fromkeys(working, ADJACENCY), {}, stalled=dict.fromkeys(stalled, ADJACENCY))
    assert [effect.message for effect in linked(*peers).check_lost("b", state, before)] == checks
