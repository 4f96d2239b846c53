"""The router's part in the mesh as a whole: a few nodes on one clock, told by what is published and said."""

from __future__ import annotations

import itertools
from functools import partial

import pytest
from msgspec.structs import replace

from majula.errors import DeadlineExceeded, NoSuchNode
from majula.messages import link
from majula.routing import effects, listing
from majula.routing.announcements import LINKS
from majula.routing.forwarding import FORWARDING, FORWARDING_LINKS, decode_hop
from majula.routing.link_state import Load
from majula.routing.operations import PingAnswer, TraceAnswer, TraceHop
from majula.routing.reach import AWAY_S
from majula.routing.startup import OPEN_AT_LAST_S
from majula.routing.why import why
from majula.tables.mesh import mesh_key
from tests.simulation.mesh import ROLE, World

from .nodes import links
from .routers import busy, core, listen, load_of, world
from .scripted import Router


def happened(heard: list[effects.Effect]) -> list[tuple[str, object]]:
    return [(order.name, order.fields.get("id")) for order in heard if isinstance(order, effects.ReportEvent)]


def test_row_says_how_a_node_behind_another_is_reached() -> None:
    made = world((0, 1), (1, 2))
    hop = decode_hop(made.nodes["n0"].tables[FORWARDING]["n2"])
    assert (hop.peer, hop.link, hop.hops, hop.gateways) == ("n1", ROLE, 2, {"gateway:1": 1})


def test_changed_max_nodes_applies_to_the_next_node() -> None:
    made = world((0, 1))
    first = core(made.nodes["n0"])
    first.configure(replace(first.settings, max_nodes=2), made.now)
    made.join("n1", "n2", 0.001)
    made.run(made.now + 2.0)
    assert ["n2" in made.nodes[name].tables[FORWARDING] for name in ("n0", "n1")] == [False, True]


def test_row_says_which_start_of_its_tunnel_actor_a_node_has() -> None:
    made = world((0, 1), (1, 2))

    def tunnel(incarnation: int, *, is_here: bool = True) -> int:
        core(made.nodes["n2"]).role_changed("tunnel", incarnation, made.now, is_here=is_here)
        made.nodes["n2"].step()
        made.run(made.now + 1.0)
        return decode_hop(made.nodes["n0"].tables[FORWARDING]["n2"]).incarnation("tunnel")

    assert (tunnel(1), tunnel(1, is_here=False), tunnel(2)) == (1, 0, 2)


def test_row_says_which_start_of_each_member_of_a_group_a_node_has() -> None:
    made = world((0, 1), (1, 2))
    for role, incarnation, is_here in (("raft_group:a", 1, True), ("raft_group:b", 3, True), ("raft_group:a", 1, False)):
        core(made.nodes["n2"]).role_changed(role, incarnation, made.now, is_here=is_here)
    made.nodes["n2"].step()
    made.run(made.now + 1.0)
    hop = decode_hop(made.nodes["n0"].tables[FORWARDING]["n2"])
    assert (hop.incarnation("raft_group:a"), hop.incarnation("raft_group:b")) == (0, 3)


def test_load_of_a_node_is_known_everywhere_a_second_later_however_little_has_changed() -> None:
    made = world((0, 1), (1, 2))
    for calls in range(5):
        told = Load(0.0, cpu=0.01, calls=calls)
        busy(made, "n2", told)
        made.run(made.now + 1.1)
        assert load_of(made, "n0", "n2") == told


def test_tables_that_choose_providers_change_with_load_by_steps_only() -> None:
    made = world((0, 1))
    busy(made, "n1", Load(0.5))
    made.run(made.now + 1.1)
    heard = listen(made.nodes["n0"])
    busy(made, "n1", Load(0.55))
    made.run(made.now + 1.1)
    assert [order for order in heard if isinstance(order, effects.Put)] == []
    busy(made, "n1", Load(0.75))
    made.run(made.now + 1.1)
    assert decode_hop(made.nodes["n0"].tables[FORWARDING]["n1"]).load == 0.75


def test_subscriptions_of_a_node_stand_under_its_name_until_it_is_forgotten() -> None:
    made = world((0, 1), (1, 2))
    made.nodes["n2"].want("topic.x", b"1")
    made.run(3.0)
    assert made.nodes["n0"].tables["mesh.interest"] == {mesh_key("n2", "topic.x"): b"1"}
    made.cut("n1", "n2")
    made.run(6.0)
    assert made.nodes["n0"].tables["mesh.interest"] == {mesh_key("n2", "topic.x"): b"1"}
    assert "n2" not in made.nodes["n0"].tables[FORWARDING]
    made.run(6.0 + AWAY_S + 2.0)
    assert made.nodes["n0"].tables["mesh.interest"] == {}


def test_entries_that_a_node_had_before_it_was_cut_off_are_back_at_once_after_it() -> None:
    made = world((0, 1), (1, 2))
    made.nodes["n2"].want("topic.x", b"1")
    made.run(3.0)
    made.cut("n1", "n2")
    made.run(6.0)
    made.join("n1", "n2")
    made.run(6.5)
    assert made.nodes["n0"].tables["mesh.interest"] == {mesh_key("n2", "topic.x"): b"1"}


def test_node_that_starts_again_has_nothing_of_what_its_clients_wanted_before() -> None:
    made = world((0, 1))
    made.nodes["n1"].want("topic.x", b"1")
    made.run(3.0)
    made.kill("n1")
    made.nodes["n1"].wants.clear()
    made.start("n1")
    made.run(8.0)
    assert made.nodes["n0"].tables["mesh.interest"] == {}
    assert "n1" in made.nodes["n0"].tables[FORWARDING]


def test_router_that_dies_does_not_let_the_mesh_fall_apart_or_end_a_call() -> None:
    made = world((0, 1), (1, 2))
    made.nodes["n1"].want("topic.x", b"1")
    made.run(3.0)
    losses = core(made.nodes["n0"]).reach.rows["n2"].losses
    heard = listen(made.nodes["n0"])
    made.restart_router("n1")
    made.run(10.0)
    removed = [order for order in heard if isinstance(order, effects.Put) and order.value is None]
    assert removed == []
    assert happened(heard) == []
    assert core(made.nodes["n0"]).reach.rows["n2"].losses == losses
    assert list(made.problems()) == []


def test_routers_of_neighbours_that_die_at_once_show_what_others_have_within_a_second() -> None:
    made = world((0, 1), nodes=2)
    made.run(3.0)
    for name in made.nodes:
        made.restart_router(name)
    heard = [listen(node) for node in made.nodes.values()]
    made.run(made.now + 1.0)
    assert [effects.OpenTables() in orders for orders in heard] == [True, True]


def test_path_that_lost_a_link_says_so() -> None:
    made = world((0, 1), (1, 2), (0, 2))
    before = core(made.nodes["n0"]).reach.rows["n1"]
    made.cut("n0", "n1")
    made.run(5.0)
    after = core(made.nodes["n0"]).reach.rows["n1"]
    assert (before.peer, after.peer) == ("n1", "n2")
    assert after.losses > before.losses


def test_link_that_died_with_a_gateway_counts_as_lost_before_the_next_gateway_can_be_called() -> None:
    made = world((0, 1), nodes=2)
    made.cut("n0", "n1")
    made.run(4.0)
    core(made.nodes["n1"]).role_changed("gateway:1", 2, made.now, is_here=True)
    made.join("n0", "n1", 0.02)  # so slow that n0 first reaches n1 by its former announcement
    losses_by_gateway = {1: set(), 2: set()}
    while made.now < 5.0:
        made.run(made.now + 0.001)
        if row := made.nodes["n0"].tables[FORWARDING].get("n1"):
            hop = decode_hop(row)
            losses_by_gateway[hop.gateways["gateway:1"]].add(hop.losses)
    assert len(losses_by_gateway[2]) == 1
    assert max(losses_by_gateway[1]) < max(losses_by_gateway[2])


def test_nodes_that_come_go_and_stay_away_are_told() -> None:
    made = world(nodes=2)
    heard = listen(made.nodes["n0"])
    made.join("n0", "n1", 0.001)
    made.run(4.0)
    made.cut("n0", "n1")
    made.run(6.0 + AWAY_S + 2.0)
    assert happened(heard) == [("node.joined", "n1"), ("node.unreachable", "n1"), ("node.left", "n1")]
    assert core(made.nodes["n0"]).origins.get("n1") is None


def test_all_roles_get_the_path_to_a_new_node_at_once_and_gateways_last() -> None:
    made = world((0, 1))
    heard = listen(made.nodes["n0"])
    made.join("n1", "n2", 0.001)
    made.run(made.now + 2.0)
    flushed = [order.table for order in heard if isinstance(order, effects.Flush)]
    assert flushed[:2] == [FORWARDING_LINKS, FORWARDING]


def test_link_that_ended_long_before_is_not_why_a_node_is_away_now() -> None:
    made = world((0, 1), (1, 2), (0, 2))
    made.cut("n0", "n2")
    made.run(made.now + 4.0)
    heard = listen(made.nodes["n0"])
    made.cut("n0", "n1")
    made.run(made.now + 4.0)
    reasons = {order.fields["id"]: order.fields["reason"] for order in heard if isinstance(order, effects.ReportEvent)}
    assert str(reasons["n1"]).startswith("the link to it has ended")
    assert reasons["n2"] == "no path leads to it any more"


def test_interest_is_acknowledged_when_every_node_that_can_be_reached_acts_by_it() -> None:
    made = world((0, 1), (1, 2))
    node = made.nodes["n0"]
    heard = listen(node)
    node.waiting[node.version + 1] = made.now
    version = node.want("topic.x", b"1", is_urgent=True)
    assert not [order for order in heard if isinstance(order, effects.SetAcknowledged)]
    made.run(made.now + 1.0)
    assert version in [order.complete.version for order in heard if isinstance(order, effects.SetAcknowledged)]
    assert made.missed == 0
    for other in ("n1", "n2"):
        assert mesh_key("n0", "topic.x") in made.nodes[other].tables["mesh.interest"]


def test_acknowledged_interest_means_that_other_gateways_know_the_restarted_gateway_behind_it() -> None:
    made = world((0, 1), nodes=2)
    node, other = made.nodes["n1"], made.nodes["n0"]
    other.serve()
    made.run(made.now + 1.0)
    core(node).role_changed("gateway:1", 1, made.now, is_here=False)
    node.step()
    made.run(made.now + 0.5)
    heard = listen(node)
    core(node).role_changed("gateway:1", 2, made.now, is_here=True)
    node.step()
    version = node.want("topic.x", b"1", is_urgent=True)
    while version not in [order.complete.version for order in heard if isinstance(order, effects.SetAcknowledged)]:
        assert made.now < 5.0
        made.run(made.now + 0.0001)
    assert other.gateway is not None
    hop = other.gateway.hop("n1")
    assert hop is not None
    assert hop.gateways == {"gateway:1": 2}


def test_router_that_starts_anew_says_nothing_is_acknowledged_before_it_knows_who_can_be_reached() -> None:
    made = world((0, 1), nodes=2)
    made.run(3.0)
    made.restart_router("n0")
    heard = listen(made.nodes["n0"])
    version = made.nodes["n0"].want("topic.x", b"1", is_urgent=True)
    while version not in [order.complete.version for order in heard if isinstance(order, effects.SetAcknowledged)]:
        assert made.now < 4.0
        made.run(made.now + 0.001)
    assert mesh_key("n0", "topic.x") in made.nodes["n1"].tables["mesh.interest"]


@pytest.mark.parametrize("starts_s", list(itertools.product((0.0, 0.5, 1.0), repeat=3)))
def test_routers_that_restart_together_keep_the_far_node_in_their_tables_and_wait_for_it(starts_s) -> None:
    made = world((0, 1), (1, 2))
    began = made.now
    for node, start_s in zip(made.nodes.values(), starts_s, strict=True):
        node.stop()
        made.at(began + start_s, partial(made.restart_router, node.name))
    made.run(began + starts_s[2] + 0.001)
    near = made.nodes["n2"]
    heard = listen(near)
    version = near.want("topic.x", b"1", is_urgent=True)

    while version not in [order.complete.version for order in heard if isinstance(order, effects.SetAcknowledged)]:
        assert made.now < began + OPEN_AT_LAST_S
        made.run(made.now + 0.001)
        assert effects.OpenTables() not in heard or "n0" in near.tables[FORWARDING]
    assert mesh_key("n2", "topic.x") in made.nodes["n0"].tables["mesh.interest"]


def test_a_restarted_router_opens_its_tables_although_a_linked_node_never_announces() -> None:
    made = world((0, 1), (1, 2))
    for node in made.nodes.values():
        node.stop()
    made.restart_router("n1")
    made.restart_router("n2")
    heard = listen(made.nodes["n2"])
    made.run(made.now + OPEN_AT_LAST_S + 0.5)
    assert effects.OpenTables() in heard


def test_hundred_waiters_share_few_questions() -> None:
    made = world((0, 1))
    made.sent.clear()
    node = made.nodes["n0"]
    for number in range(100):
        node.waiting[node.version + 1] = made.now
        node.want(f"topic.{number}", b"1", is_urgent=True)
    made.run(made.now + 1.0)
    assert node.waiting == {}
    assert made.sent["n0", "n1"] < 12


def test_lonely_node_waits_for_nobody() -> None:
    made = world(nodes=1)
    node = made.nodes["n0"]
    heard = listen(node)
    version = node.want("topic.x", b"1", is_urgent=True)
    assert [order.complete.version for order in heard if isinstance(order, effects.SetAcknowledged)] == [version]


def test_node_without_links_sleeps() -> None:
    made = world(nodes=1)
    made.run(20.0)
    assert core(made.nodes["n0"]).next_deadline() == float("inf")


def ask(made: World, target: str, *, what: str = "ping") -> object:
    node = made.nodes["n0"]
    heard = listen(node)
    if what == "ping":
        core(node).ping(7, target, 2.0, made.now)
    else:
        core(node).trace(7, target, 2.0, made.now)
    node.step()
    made.run(made.now + 3.0)
    return next(order.answer for order in heard if isinstance(order, effects.Answer))


def test_ping_is_answered_by_the_other_router() -> None:
    answer = ask(world((0, 1), (1, 2)), "n2")
    assert isinstance(answer, PingAnswer)
    assert (answer.target, answer.hops) == ("n2", 2)
    assert 3.9 < answer.rtt_ms < 5.0


def test_node_reaches_itself_without_a_link() -> None:
    made = world(nodes=1)
    assert ask(made, "n0") == PingAnswer("n0", 0.0)
    assert ask(made, "n0", what="trace") == TraceAnswer("n0", 0.0, (TraceHop("n0", 0.0),))


def test_ping_of_nobody_is_refused_at_once() -> None:
    assert isinstance(ask(world((0, 1)), "nobody"), NoSuchNode)


def test_ping_of_a_node_that_has_just_died_ends_in_one_clear_error() -> None:
    made = world((0, 1), (1, 2))
    made.nodes["n2"].stop()
    assert isinstance(ask(made, "n2"), DeadlineExceeded)


def test_why_tells_the_path_with_its_costs() -> None:
    made = world((0, 1), (1, 2))
    found = why(core(made.nodes["n0"]), source="", target="n2", now=made.now)
    assert found.path == ("n0", "n1", "n2")
    assert "n0 reaches n2 over 2 links" in found.words[0]


def test_why_tells_which_channel_fails_and_for_what_reason() -> None:
    made = world(nodes=1)
    channel = link.Channel("east", "waiting", "10.0.0.7:9000", "connection refused", 2.5)
    core(made.nodes["n0"]).link_message(ROLE, link.ChannelState(channel), made.now)
    found = why(core(made.nodes["n0"]), source="", target="n9", now=made.now)
    assert not found.is_reachable
    assert any("east" in words and "connection refused" in words and "2.5 s" in words for words in found.words)


def test_why_tells_how_a_refused_key_is_mended() -> None:
    made = world(nodes=2)
    core(made.nodes["n0"]).origins.refusals["other_key"] += 1
    found = why(core(made.nodes["n0"]), source="", target="n9", now=made.now)
    assert any("majula node forget" in words for words in found.words)


def test_lists_show_nodes_that_cannot_be_reached_and_channels_without_a_link() -> None:
    made = world((0, 1))
    made.cut("n0", "n1")
    made.run(5.0)
    node = core(made.nodes["n0"])
    node.link_message(ROLE, link.ChannelState(link.Channel("sim", "dialing", "n1:1")), made.now)
    lines = {line.node: line for line in listing.nodes(node, clients=3, when=str).nodes}
    assert (lines["n0"].is_self, lines["n0"].clients) == (True, 3)
    assert (lines["n1"].is_reachable, lines["n1"].next_hop) == (False, "")
    assert [(line.channel, line.state) for line in listing.links(node, peer="", when=str).links] == [("sim", "dialing")]


def test_other_node_with_our_id_and_another_key_is_an_alarm_that_names_both() -> None:
    router = Router()
    router.meet("x")
    heard = router.announce("x", links("m", 9, epoch=1 << 40, secret="twin"))
    alarms = [order.fields for order in heard if isinstance(order, effects.ReportEvent) and order.name == "node.duplicate_id"]
    assert [(alarm["id"], alarm["other"]) for alarm in alarms] == [("m", "m:1")]


def test_link_to_a_restarted_node_does_not_make_its_former_start_reachable() -> None:
    made = world((0, 1))
    made.join("n1", "n2", 0.1)  # the link is up well before the first announcement has crossed it
    made.run(6.0)
    made.kill("n2")
    made.run(12.0)
    heard = [listen(made.nodes[name]) for name in ("n0", "n1")]
    made.start("n2")
    made.run(18.0)
    for orders in heard:
        puts = [order for order in orders if isinstance(order, effects.Put) and (order.table, order.key) == (FORWARDING, "n2")]
        assert {decode_hop(put.value).boot_epoch for put in puts} == {made.nodes["n2"].boot_epoch}


def test_what_an_earlier_life_with_a_larger_epoch_has_said_is_overtaken() -> None:
    made = world((0, 1))
    made.kill("n1")
    node = made.nodes["n1"]
    node.boot_epoch = 5
    made.start("n1")
    made.run(6.0)
    made.kill("n1")
    node.boot_epoch = 1  # the count of its starts was lost, its key was not
    made.start("n1")
    made.run(14.0)
    assert "n1" in core(made.nodes["n0"]).reach.rows
    assert list(made.problems()) == []


def test_announcement_of_a_forgotten_member_is_back_before_a_successor_can_link() -> None:
    """The successor learns from it which epoch the other nodes hold."""
    made = world((0, 1), (1, 2))
    made.kill("n2")
    made.run(4.33)  # between two repairs of gaps
    authority = core(made.nodes["n1"])
    held = authority.origins.get("n2")
    held.introduction = replace(held.introduction, issued_at=1)
    authority.key_forgotten("n2", made.now)
    assert authority.origins.get("n2") is None
    made.nodes["n1"].step()
    made.run(made.now + 0.03)
    assert authority.origins.position(("n2", LINKS)) == held.position(LINKS)


def test_successor_with_a_lower_epoch_reaches_nodes_beyond_its_neighbour() -> None:
    made = world((0, 1), (1, 2))
    made.kill("n2")
    made.nodes["n2"].boot_epoch = 5
    made.start("n2")
    made.run(6.0)
    made.kill("n2")
    made.run(10.0 + AWAY_S)
    made.nodes["n2"].boot_epoch = 1
    made.start("n2")
    made.run(20.0 + AWAY_S)
    assert "n2" in core(made.nodes["n0"]).reach.rows
