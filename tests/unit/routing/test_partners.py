"""Which nodes link for elections, and how these links share `max_links` with those for traffic."""

from __future__ import annotations

from itertools import combinations

import msgspec
import pytest
from msgspec.structs import replace

from majula import roles
from majula.messages import link
from majula.routing.dialing import BY_SERVER, IDLE_S
from majula.routing.partners import LINKS_TO_VOTER, CandidateNodes, Partners, choose_partners
from majula.routing.paths import shortest
from majula.wire.mesh import HOPS

from .nodes import member, orders, partners_of, up
from .routers import core, listen, world

VOTERS = ("v1", "v2", "v3")


def names(count):
    return [f"n{at}" for at in range(count)]


def linked(nodes, voters=(), *, most=16):
    """The neighbours of each node once all have dialed their partners."""
    edges = {node: {} for node in (*nodes, *voters)}
    for node in nodes:
        for partner in choose_partners(node, nodes, voters)[:most]:
            edges[node][partner] = edges[partner][node] = 1
    return edges


def reached(edges, source, *, without=()):
    left = {node: {peer: 1 for peer in peers if peer not in without} for node, peers in edges.items()}
    return {node: path.hops for node, path in shortest(left, source).items()}


def entry(*nodes, voters=()):
    return msgspec.msgpack.encode(CandidateNodes(nodes, voters))


@pytest.mark.parametrize("count", [1, 2, 3, 4, 5])
def test_up_to_five_candidates_all_link_to_each_other(count):
    assert {len(peers) for peers in linked(names(count)).values()} == {count - 1}


@pytest.mark.parametrize("count", [17, 100, 400])
def test_each_of_many_candidates_has_at_most_six_links_and_reaches_all_within_the_hop_limit(count):
    edges = linked(names(count))
    assert max(map(len, edges.values())) <= 6
    hops = reached(edges, "n0")
    assert len(hops) == count
    assert 2 * max(hops.values()) <= HOPS  # so it holds between any two


def test_candidates_stay_connected_after_the_loss_of_any_three():
    nodes = names(12)
    edges = linked(nodes)
    for lost in combinations(nodes, 3):
        left = set(nodes).difference(lost)
        assert reached(edges, min(left), without=lost).keys() == left


def test_one_dial_for_each_node_connects_the_candidates():
    assert len(reached(linked(names(20), most=1), "n0")) == 20


def test_both_ends_want_each_link_between_candidates():
    nodes = names(30)
    assert all(set(choose_partners(node, nodes)) == peers.keys() for node, peers in linked(nodes).items())


def test_order_of_partners_is_the_same_in_all_versions():
    assert choose_partners("n0", names(30)) == ["n29", "n17", "n15", "n1", "n9"]


def test_new_candidate_changes_only_the_links_around_it():
    before, after = linked(names(100)), linked(names(101))
    assert {node for node in before if before[node] != after[node]} <= after["n100"].keys()


def test_few_backed_candidates_link_to_each_voter_and_not_to_each_other():
    nodes = names(LINKS_TO_VOTER)
    assert {tuple(choose_partners(node, nodes, VOTERS)) for node in nodes} == {VOTERS}


def test_many_backed_candidates_reach_each_voter_without_the_others_and_do_not_crowd_it():
    nodes = names(200)
    edges = linked(nodes, VOTERS)
    assert max(map(len, edges.values())) <= 6 + len(VOTERS)
    for voter in VOTERS:
        assert len(edges[voter]) == LINKS_TO_VOTER
        assert reached(edges, voter, without=set(VOTERS) - {voter}).keys() == {voter, *nodes}


def test_rings_close_around_excluded_nodes():
    partners = partners_of(*names(40))
    for node in names(38):
        partners.set_excluded(node, is_excluded=True)
    assert sorted(partners.first(16)) == ["n38", "n39"]
    partners.set_excluded("n0", is_excluded=False)
    assert sorted(partners.first(16)) == ["n0", "n38", "n39"]


def test_each_election_gets_one_partner_before_any_gets_two():
    partners = partners_of(*names(40))
    partners.table_changed({"other": entry("m", "z")}, ())
    assert "z" in partners.first(2)
    partners.table_changed({}, ["reports"])
    assert partners.first(2) == ["z"]


def test_link_to_a_partner_lasts_without_traffic_and_ten_minutes_longer_than_the_candidacy():
    mine, partners = member(), partners_of("x")
    mine.dialer.keep_partners(partners, 0)
    assert orders(mine, 0) == [link.Dial("x", BY_SERVER)]
    mine.up(roles.SIGNALING_LINK, up("x"), 4)
    mine.dialer.keep_partners(partners, 5 * IDLE_S)
    assert orders(mine, 5 * IDLE_S) == []
    partners.table_changed({}, ["reports"])
    mine.dialer.keep_partners(partners, 5.5 * IDLE_S)
    assert orders(mine, 5.5 * IDLE_S) == []
    assert orders(mine, 6 * IDLE_S) == [link.Undial("x")]


def test_at_max_links_the_idlest_shortcut_makes_room_for_a_partner_and_does_not_take_it_back():
    mine = member()
    mine.dialer.sent_to("x", 0, its_links=1)
    mine.dialer.sent_to("y", 1, its_links=1)
    assert len(orders(mine, 1)) == 2
    mine.dialer.keep_partners(partners_of("z"), 10)
    assert [tell.message for tell in mine.dialer.dial(dict.fromkeys("xyz", ()), 10)] == [link.Undial("x")]
    mine.dialer.sent_to("x", 10, its_links=1)
    assert orders(mine, 10) == [link.Dial("z", BY_SERVER)]


def test_partners_leave_a_quarter_of_max_links_to_the_busiest_traffic():
    mine, partners = member(), Partners("m")
    mine.dialer.configure(auto_connect="traffic", max_links=4, listed={})
    partners.table_changed({node: entry("m", node) for node in "abcd"}, ())
    known = dict.fromkeys("abcdxy", ())
    told = []
    for now in range(0, 50, 10):
        mine.dialer.sent_to("x", now, its_links=1)
        if now:
            mine.dialer.keep_partners(partners, now)
        else:
            mine.dialer.sent_to("y", now, its_links=1)
        told += [tell.message for at in (now, now + 5) for tell in mine.dialer.dial(known, at)]
    assert {one.peer for one in told if isinstance(one, link.Dial)} == set("abcxy")
    assert [one.peer for one in told if isinstance(one, link.Undial)] == ["y"]


def test_partner_that_has_dialed_this_node_displaces_no_shortcut():
    mine = member()
    for node in "xy":
        mine.dialer.sent_to(node, 0, its_links=1)
    assert len(orders(mine, 0)) == 2
    mine.up(roles.SIGNALING_LINK, up("z", dialed=False), 10)
    mine.dialer.keep_partners(partners_of("z"), 10)
    assert orders(mine, 10) == []


@pytest.mark.parametrize("auto", ["none", "listed"])
def test_node_that_does_not_choose_its_links_dials_no_partner(auto):
    mine = member(auto)
    mine.dialer.keep_partners(partners_of("x"), 0)
    assert orders(mine, 0) == []


def test_relayed_link_to_a_partner_is_named_for_a_port_search():
    mine = member()
    mine.up(roles.SIGNALING_LINK, replace(up("x"), way="relayed"), 0)
    assert [tell.message for tell in mine.dialer.keep_partners(partners_of("x", "y"), 0)] == [link.SentTo(("x",))]


@pytest.mark.parametrize(("metered", "dialed"), [("", {"n2", "n3"}), ("n2", {"n3"}), ("n1", set())])
def test_metered_node_neither_dials_partners_nor_is_dialed(metered, dialed):
    made = world((0, 1), (0, 2), (0, 3), nodes=4)
    for name, node in made.nodes.items():
        router = core(node)
        router.configure(replace(router.settings, auto_connect="traffic", is_metered=name == metered), made.now)
        node.step()
    made.run(made.now + 2)
    mine, heard = core(made.nodes["n1"]), listen(made.nodes["n1"])
    mine.neighbours.has_signaling = True
    mine.role_changed(roles.SIGNALING_LINK, 1, made.now, is_here=True)
    mine.partners.table_changed({"plain": entry("n0", "n1", "n2"), "backed": entry("n1", voters=("n2", "n3"))}, ())
    made.nodes["n1"].step()
    made.run(made.now + 10)
    messages = [getattr(order, "message", None) for order in heard]
    assert {one.peer for one in messages if isinstance(one, link.Dial)} == dialed
