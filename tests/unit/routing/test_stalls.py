"""What routers make of stalled links: where paths go, which nodes answer, and which connection is used."""

from __future__ import annotations

from itertools import product
from random import Random

import msgspec
import pytest

from majula import roles
from majula.messages import link
from majula.routing import announcer, listing
from majula.routing.dialing import BY_SERVER, FALLBACK_S
from majula.routing.health import health_of
from majula.routing.link_state import Adjacency, encode_links
from majula.routing.neighbours import Neighbours
from majula.routing.node import ALONE_S
from majula.routing.paths import Topology, shortest
from majula.routing.why import why
from majula.wire.mesh import STALL
from tests.simulation.mesh import ROLE, RoutingPlan, World, ends

TRIANGLE = ("01", "02", "12")


class Lines(World):
    """Nodes `n0`, `n1` ... whose links can stall. A link is named by the digits of its ends."""

    def __init__(self, *links):
        super().__init__(RoutingPlan(nodes=len(set("".join(links)))), None)
        self.held = {}
        for node in self.nodes.values():
            node.start(is_new_boot=True)
        for one, other in links:
            self.join(f"n{one}", f"n{other}", 0.001)
        self.run(6.0)

    def transmit(self, node, message):
        if (held := self.held.get(ends(node.name, message.peer))) is None:
            super().transmit(node, message)
        else:
            held.append((node, message))

    def silence(self, *links):
        self.held |= {ends(f"n{one}", f"n{other}"): [] for one, other in links}

    def notice(self, *links, is_stalled=True):
        """The first end of each link tells its router."""
        for near, far in links:
            node = self.nodes[f"n{near}"]
            node.core.link_message(ROLE, link.Stalled(f"n{far}", self.alive[ends(node.name, f"n{far}")], is_stalled), self.now)
            node.step()
            self.run(self.now + 0.1)

    def stall(self, name):
        self.silence(name)
        self.notice(name, name[::-1])

    def resume(self, name):
        for sent in self.held.pop(ends(f"n{name[0]}", f"n{name[1]}")):
            self.transmit(*sent)
        self.notice(name, name[::-1], is_stalled=False)

    def hop(self, name):
        """The next hop from the first node to the second, whether that is stalled, its moves and its losses."""
        hop = self.nodes[f"n{name[0]}"].core.reach.rows[f"n{name[1]}"]
        return hop.peer, hop.is_stalled, hop.moves, hop.losses


def test_nodes_behind_the_only_link_stay_and_lose_nothing():
    lines = Lines("01", "12")
    lines.stall("12")
    assert lines.hop("02") == lines.hop("20") == ("n1", True, 0, 0)
    assert lines.hop("01") == ("n1", False, 0, 0)
    lines.resume("12")
    assert lines.hop("02") == lines.hop("20") == ("n1", False, 0, 0)


def test_paths_avoid_a_stalled_link_and_return_to_it():
    lines = Lines(*TRIANGLE)
    lines.stall("01")
    assert lines.hop("01") == lines.hop("10") == ("n2", False, 1, 0)
    lines.resume("01")
    assert lines.hop("01") == ("n1", False, 2, 0)


def test_end_of_an_avoided_link_fails_no_call():
    lines = Lines(*TRIANGLE)
    lines.stall("01")
    lines.run(lines.now + 19.0)
    lines.cut("n0", "n1")
    lines.run(lines.now + 2.0)
    assert lines.hop("01") == ("n2", False, 1, 0)


def test_two_links_over_one_stalled_line_are_no_reason_to_move():
    lines = Lines(*TRIANGLE)
    lines.silence("01", "02")
    lines.notice("01", "10", "20", "02")
    assert [lines.hop(name) for name in ("01", "02", "10", "20")] == [(peer, True, 0, 0) for peer in ("n1", "n2", "n0", "n0")]


def test_path_moves_around_a_dead_node_also_far_from_both_ends():
    lines = Lines("01", "12", "13", "24", "34", "45")
    *_, moves, losses = lines.hop("05")
    lines.silence("12", "24")
    lines.notice("12", "42")
    assert lines.nodes["n0"].core.reach.topology.route("n5") == ("n0", "n1", "n3", "n4", "n5")
    assert lines.hop("05") == ("n1", False, moves + 1, losses)


def test_far_end_is_urged_to_check_its_quiet_link(monkeypatch):
    lines, checks = Lines(*TRIANGLE), []
    neighbours = lines.nodes["n1"].core.neighbours
    check = neighbours.check
    monkeypatch.setattr(neighbours, "check", lambda *nodes, **how: checks.extend(check(*nodes, **how)) or [])
    lines.silence("01")
    lines.notice("01")
    assert [(tell.message.peer, tell.message.is_urgent, tell.message.is_doubted) for tell in checks] == [("n0", True, False)]


def test_stalled_node_keeps_its_functions_and_subscriptions_but_not_its_duties_and_groups():
    lines, tables = Lines("01"), ("candidates", "groups", "interest", "services")
    for table in tables:
        lines.nodes["n1"].core.table_changed(f"node.{table}", [("key", b"value")], (), lines.now)
    lines.nodes["n1"].step()
    lines.run(lines.now + 1.0)
    lines.stall("01")
    assert [table for table in tables if lines.nodes["n0"].tables[f"mesh.{table}"]] == ["interest", "services"]
    lines.resume("01")
    assert all(lines.nodes["n0"].tables[f"mesh.{table}"] for table in tables)


def test_candidates_stay_hidden_through_a_stall_and_are_shown_after_a_new_link():
    lines = Lines("01")
    far, tables = lines.nodes["n1"], lines.nodes["n0"].tables
    lines.notice("10")  # only one direction has failed
    far.core.table_changed("node.candidates", [("key", b"value")], (), lines.now)
    far.step()
    lines.run(lines.now + 1.0)
    assert not tables.get("mesh.candidates")
    for change in (lines.cut, lines.join):
        change("n0", "n1")
        lines.run(lines.now + 3.0)
    assert tables["mesh.candidates"]


def test_node_is_stalled_once_its_unused_other_path_ends():
    lines = Lines(*TRIANGLE)
    lines.notice("01")
    assert lines.hop("01")[:2] == ("n1", False)
    lines.cut("n1", "n2")
    lines.run(lines.now + 2.0)
    assert lines.hop("01")[:2] == ("n1", True)


def test_avoided_link_that_must_be_used_keeps_its_cost():
    lines = Lines("01")
    rows = lines.nodes["n0"].core.reach.rows
    before = rows["n1"].cost
    lines.notice("10")
    assert rows["n1"].cost == before


def test_new_start_of_a_stalled_node_is_admitted_at_once():
    lines = Lines("01")
    lines.stall("01")
    core = lines.nodes["n0"].core
    core.link_message(ROLE, link.NodeKeyClaim(7, "n1", 2), lines.now)
    assert link.Verdict(7, False) in [getattr(effect, "message", None) for effect in core.take_effects(lines.now)]


def test_synchronous_subscription_does_not_wait_for_a_stalled_node():
    lines = Lines("01", "02")
    lines.silence("01")
    node = lines.nodes["n0"]
    node.waiting[node.want("t", b"1", is_urgent=True)] = lines.now
    lines.run(lines.now + 1.0)
    assert node.waiting
    lines.notice("01")
    assert not node.waiting


def test_operator_sees_a_stall_everywhere():
    lines = Lines("01")
    lines.stall("01")
    core = lines.nodes["n0"].core
    assert [line.state for line in listing.links(core, peer="", when=str).links] == ["stalled"]
    assert health_of(core, "n1", lines.now)[0] == "silent"
    assert "stalled" in str(why(core, source="", target="n1", now=lines.now))
    assert (core.statistics()["nodes_reached"], core.statistics()["nodes_away"]) == (0, 1)
    assert not list(core.findings(lines.now))
    assert [finding.code for finding in core.findings(lines.now + ALONE_S)] == ["no_link"]


@pytest.mark.parametrize(
    ("is_sending", "is_receiving", "senders", "reason"),
    [
        (False, False, (), ""),
        (True, False, ("n0",), "packet loss limits TCP from n0"),
        (False, True, ("n1",), "packet loss limits TCP from n1"),
        (True, True, ("n0", "n1"), "packet loss limits TCP from n0 and n1"),
    ],
)
def test_operator_sees_whose_sending_is_limited_by_loss(is_sending, is_receiving, senders, reason):
    lines = Lines("01")
    core = lines.nodes["n0"].core
    (connection,) = core.neighbours.connections()
    figures = link.Measured("n1", connection.up.connection, 0.0, 0.0, 0.0, 0, 0, 0, 0, 0, 0, 0, False)
    figures = msgspec.structs.replace(figures, is_sending_limited=is_sending, is_receiving_limited=is_receiving)
    core.neighbours.measured(connection.role, figures, lines.now)
    (line,) = listing.links(core, peer="", when=str).links
    assert (line.loss_limited_senders, line.reason) == (senders, reason)


def test_to_an_older_node_a_stalled_link_is_announced_as_gone():
    lines = Lines("01", "12")
    lines.stall("12")
    assert list(lines.nodes["n0"].core.origins.get("n1").links.adjacencies) == ["n0"]


@pytest.mark.parametrize("links", [("01", "13", "12"), (*TRIANGLE, "13")])
def test_stall_on_the_path_to_an_older_node_counts_as_a_loss(monkeypatch, links):
    def encode(state):
        return encode_links(msgspec.structs.replace(state, stalled=None) if b"n3" in state.introduction else state)

    monkeypatch.setattr(announcer, "encode_links", encode)
    lines = Lines(*links)
    lines.stall("01")
    assert (lines.hop("01")[-1], lines.hop("03")[-1]) == (0, 1)


@pytest.mark.parametrize("seed", range(10))
def test_incremental_paths_are_the_shortest_whichever_ends_stall(seed):
    random, topology = Random(seed), Topology("a")
    for _ in range(150):
        peers = random.sample("abcdef", 4)
        links = {peer: Adjacency(random.randint(1, 3), 1) for peer in peers}
        topology.set_adjacencies(random.choice("abcdef"), links, peers[: random.randrange(3)])
        if topology.is_stale():
            topology.compute(0.0)
        assert topology.paths == shortest({node: topology.edges(node) for node in "abcdef"}, "a")


# --- another channel to the same neighbour

PUBLIC, OTHER = "link:public", "link:other"


def up(*, is_dialed=True):
    return link.Up("vps", 1, is_dialed, 1, bytes(32), bytes(32), "vps:1", capabilities=(STALL,))


def orders(tells):
    return [(tell.role, type(tell.message)) for tell in tells if not isinstance(tell.message, link.Covered)]


@pytest.fixture
def member():
    """Its link to its server has stalled at second 10."""
    made = Neighbours("home", auto_connect="traffic", max_links=8, listed={}, draw=lambda: 0.5)
    made.has_signaling, made.public_node = True, "vps"
    for role, state in ((PUBLIC, "connected"), (OTHER, "covered"), (roles.SIGNALING_LINK, "listening")):
        made.role_changed(role, 1, is_here=True)
        made.channel(role, link.Channel(role, state, ""))
    made.up(PUBLIC, up(), 0.0)
    tells, _ = made.stall(PUBLIC, link.Stalled("vps", 1, True), 10.0)
    assert [tell.message for tell in tells if tell.role == OTHER] == [link.Covered("vps", False)]
    return made


def used(member):
    adjacency = member.adjacencies()["vps"]
    return member.get("vps").role, adjacency.number, adjacency.switches


@pytest.mark.parametrize("role", [OTHER, roles.SIGNALING_LINK])
def test_link_switches_to_a_connection_that_answers_at_once_and_back(member, role):
    _, number, _ = used(member)
    assert orders(member.up(role, up(), 11.3)[0]) == []
    assert (used(member), member.stalled()) == ((role, number, 1), [])
    assert orders(member.stall(PUBLIC, link.Stalled("vps", 1, False), 15.0)[0]) == [(role, link.Close)]
    assert used(member) == (PUBLIC, number, 2)


def test_connection_that_comes_later_stands_by_for_two_seconds(member):
    member.up(OTHER, up(), 14.0)
    for now, role in ((15.9, PUBLIC), (16.0, OTHER)):
        member.avoid_stalls(now)
        assert member.get("vps").role == role


@pytest.mark.parametrize("up_at", [10.1, 14.0])
@pytest.mark.parametrize(("ended", "left"), [(PUBLIC, OTHER), (OTHER, PUBLIC)])
def test_link_outlasts_the_end_of_either_connection(member, up_at, ended, left):
    _, number, _ = used(member)
    member.up(OTHER, up(is_dialed=False), up_at)
    assert not member.down(ended, "vps", 1, "closed", 15.0)[1]
    assert used(member)[:2] == (left, number)


def test_channel_that_returns_after_its_connection_has_ended_continues_the_link(member):
    _, number, _ = used(member)
    member.up(roles.SIGNALING_LINK, up(), 11.3)
    member.down(PUBLIC, "vps", 1, "silent", 30.0)
    assert not member.up(PUBLIC, msgspec.structs.replace(up(), connection=2), 40.0)[1]
    assert used(member) == (PUBLIC, number, 2)


def test_switch_moves_all_paths_over_its_link_and_loses_none():
    lines = Lines("01", "12")
    lines.stall("12")
    between = lines.nodes["n1"]
    between.core.link_message(OTHER, msgspec.structs.replace(up(), peer="n2"), lines.now)
    between.step()
    lines.run(lines.now + 0.1)
    assert between.core.reach.rows["n2"].link == OTHER
    assert (lines.hop("02"), lines.hop("01")) == (("n1", False, 1, 0), ("n1", False, 0, 0))


def test_connection_to_a_new_start_takes_over_at_once(member):
    member.up(OTHER, msgspec.structs.replace(up(), boot_epoch=2), 14.0)
    assert member.get("vps").role == OTHER


def stalled_end(name, peer, *, is_dialed):
    made = Neighbours(name, auto_connect="none", max_links=8, listed={}, draw=lambda: 0.5)
    made.up(PUBLIC, msgspec.structs.replace(up(is_dialed=is_dialed), peer=peer), 0.0)
    made.stall(PUBLIC, link.Stalled(peer, 1, True), 10.0)
    return made


@pytest.mark.parametrize(("first", "second", "up_first"), list(product("ab", "ab", ["", "a", "b", "ab"])))
def test_ends_close_exactly_one_connection(first, second, up_first):
    """first, second: who has dialed. up_first: who sees the second connection before the first one resumes."""
    closed = set()
    for name, peer in ("ab", "ba"):
        at = stalled_end(name, peer, is_dialed=name == first)
        steps = [
            (at.up, OTHER, msgspec.structs.replace(up(is_dialed=name == second), peer=peer)),
            (at.stall, PUBLIC, link.Stalled(peer, 1, False)),
        ]
        for call, role, message in steps if name in up_first else reversed(steps):
            closed |= {role for role, _ in orders(call(role, message, 14.0)[0])}
    assert len(closed) == 1


def test_one_of_two_standbys_is_closed_when_the_first_connection_ends():
    closes = []
    for name, peer in ("ab", "ba"):
        at = stalled_end(name, peer, is_dialed=name == "a")
        for role in ("link:x", "link:y") if name == "a" else ("link:y", "link:x"):
            closes += orders(at.up(role, msgspec.structs.replace(up(is_dialed=name == "a"), peer=peer), 14.0)[0])
        closes += orders(at.avoid_stalls(16.0) + at.down(PUBLIC, peer, 1, "silent", 30.0)[0] + at.avoid_stalls(99.0))
    assert closes == [("link:y", link.Close)]


def test_standby_that_takes_over_from_an_ended_connection_closes_the_other_one(member):
    member.up(OTHER, up(), 14.0)
    member.up("link:third", up(), 14.0)
    assert orders(member.down(PUBLIC, "vps", 1, "silent", 15.0)[0]) == [("link:third", link.Close)]
    assert member.get("vps").role == OTHER


def test_third_connection_takes_over_and_the_stalled_one_stays(member):
    member.up(OTHER, up(), 14.0)
    member.up("link:third", up(), 14.0)
    member.avoid_stalls(16.0)
    assert orders(member.down(OTHER, "vps", 1, "closed", 17.0)[0]) == []
    assert member.get("vps").role == "link:third"


def test_standby_that_resumes_does_not_take_a_working_link(member):
    member.up(OTHER, up(is_dialed=False), 14.0)
    for role, is_stalled in ((OTHER, True), (PUBLIC, False), (OTHER, False)):
        member.stall(role, link.Stalled("vps", 1, is_stalled), 15.0)
    assert member.get("vps").role == PUBLIC


def test_connection_that_resumes_stays(member):
    member.up(OTHER, up(), 14.0)
    assert orders(member.stall(PUBLIC, link.Stalled("vps", 1, False), 15.0)[0]) == [(OTHER, link.Close)]


def test_member_tries_the_relay_for_as_long_as_its_channel_is_stalled(member):
    assert member.dialer.dial({}, 10.0) == []
    assert [tell.message for tell in member.dialer.dial({}, 10.0 + FALLBACK_S)] == [link.Dial("vps", BY_SERVER)]
    member.stall(PUBLIC, link.Stalled("vps", 1, False), 12.0)
    assert [tell.message for tell in member.dialer.dial({}, 12.0)] == [link.Undial("vps")]


def test_shortcut_costs_more_only_when_it_stays_relayed_on_a_line_that_works(member):
    role, figures = roles.SIGNALING_LINK, link.Measured("pi", 1, 0.0, 0.0, 0.0, 0, 0, 0, 0, 0, 0, 0, False)
    member.up(role, msgspec.structs.replace(up(), peer="pi"), 0.0)
    for second, way in enumerate(["relayed", "direct"] * 10 + ["relayed"]):
        assert not member.way_changed(role, link.WayChanged("pi", 1, way, "", ""), second)
    member.stall(role, link.Stalled("pi", 1, True), 21.0)
    assert not any(member.measured(role, figures, second) for second in range(21, 31))
    member.stall(role, link.Stalled("pi", 1, False), 30.0)
    assert [member.measured(role, figures, second) for second in (34.0, 35.0)] == [False, True]
