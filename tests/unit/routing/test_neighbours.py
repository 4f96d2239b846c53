"""Connections to neighbours: which one stays, and whom a node dials by itself."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from majula import roles
from majula.messages import link
from majula.routing.dialing import BY_SERVER, DIAL_FIRST_S, DIAL_THEN_S, FALLBACK_S, IDLE_S
from majula.routing.neighbours import RELAYED_S, Neighbours
from majula.routing.settings import AutoConnect
from tests.unit.routing.nodes import EAST, WEST, dialed, member, neighbours, orders, up


def closed(tells: list[object]) -> list[tuple[str, int]]:
    found = []
    for tell in tells:
        message = getattr(tell, "message", None)
        if isinstance(message, link.Close):
            found.append((tell.role, message.connection))  # type: ignore[attr-defined]
    return found


def test_of_two_connections_the_one_that_the_smaller_id_dialed_stays_on_both_ends() -> None:
    for node, peer in (("a", "b"), ("b", "a")):
        for first_is_own in (True, False):
            mine = neighbours(node)
            mine.up(EAST, up(peer, dialed=first_is_own), 0.0)
            tells, _ = mine.up(WEST, up(peer, dialed=not first_is_own), 1.0)
            connection = mine.get(peer)
            assert connection is not None
            assert connection.up.is_dialed == (node < peer)
            assert len(closed([*tells])) == 1


def test_newer_start_of_a_node_wins_whoever_dialed() -> None:
    mine = neighbours("a")
    mine.up(EAST, up("b", dialed=True, boot=1), 0.0)
    tells, is_moved = mine.up(WEST, up("b", dialed=False, boot=2), 1.0)
    assert is_moved
    assert closed([*tells]) == [(EAST, 1)]


def test_of_two_that_this_side_dialed_the_older_stays_and_of_two_that_came_this_side_closes_none() -> None:
    mine = neighbours("a")
    mine.up(EAST, up("b", dialed=True), 0.0)
    tells, is_moved = mine.up(WEST, up("b", dialed=True), 1.0)
    assert (closed([*tells]), is_moved) == ([(WEST, 1)], False)
    mine.up(EAST, up("c", 2, dialed=False), 0.0)
    tells, is_moved = mine.up(WEST, up("c", 2, dialed=False), 1.0)
    assert (closed([*tells]), is_moved) == ([], False)


def test_other_links_hear_that_a_node_is_covered_and_that_it_is_no_longer() -> None:
    mine = neighbours()
    tells, _ = mine.up(EAST, up("b"), 0.0)
    assert [(tell.role, tell.message) for tell in tells] == [
        (EAST, link.Covered("b", False)),
        (WEST, link.Covered("b", True)),
    ]
    tells, is_moved = mine.down(EAST, "b", 1, "silent", 5.0)
    assert is_moved
    assert {(tell.role, tell.message) for tell in tells} == {(EAST, link.Covered("b", False)), (WEST, link.Covered("b", False))}
    assert mine.ends["b"] == ("silent", 5.0)


def test_link_role_that_dies_takes_its_connections_along() -> None:
    mine = neighbours()
    mine.up(EAST, up("b"), 0.0)
    mine.up(WEST, up("c"), 0.0)
    _, moved = mine.role_changed(EAST, 1, is_here=False)
    assert moved == {"b"}
    assert set(mine.peers()) == {"c"}


def test_second_connection_takes_over_when_the_first_ends() -> None:
    mine = neighbours("a")
    mine.up(EAST, up("b", dialed=False), 0.0)
    mine.up(WEST, up("b", dialed=False), 1.0)
    _, is_moved = mine.down(EAST, "b", 1, "closed", 2.0)
    connection = mine.get("b")
    assert is_moved
    assert connection is not None
    assert connection.role == WEST


def test_adjacency_is_another_one_after_the_link_came_again_and_the_same_for_another_life_of_the_router() -> None:
    mine, next_life = neighbours(), neighbours()
    for life in (mine, next_life):
        life.up(EAST, up("b", 4), 0.0)
    assert mine.adjacencies() == next_life.adjacencies()
    before = mine.adjacencies()["b"].number
    mine.down(EAST, "b", 4, "closed", 1.0)
    mine.up(EAST, up("b", 5), 2.0)
    assert mine.adjacencies()["b"].number != before


def measured(rtt_ms: float, loss: float = 0.0) -> link.Measured:
    return link.Measured("b", 1, rtt_ms, loss, 0.0, 0, 0, 0, 0, 0, 0, 0, False, least_rtt_ms=rtt_ms, least_loss=loss)


def test_round_trips_that_tremble_are_no_news() -> None:
    mine = neighbours()
    mine.up(EAST, up("b"), 0.0)
    assert not any(mine.measured(EAST, measured(rtt_ms), 1.0) for rtt_ms in (0.2, 0.9, 1.6, 0.4))


def test_link_that_has_become_slow_or_loses_is_news_and_dearer() -> None:
    for figures in (measured(80.0), measured(0.3, loss=0.5)):
        mine = neighbours()
        mine.up(EAST, up("b"), 0.0)
        before = mine.adjacencies()["b"].cost
        assert mine.measured(EAST, figures, 1.0)
        mine.costs_announced()
        assert mine.adjacencies()["b"].cost > 3 * before


def test_weight_makes_a_channel_dearer() -> None:
    mine = neighbours()
    mine.up(EAST, up("b", weight=1.0), 0.0)
    mine.up(WEST, up("c", weight=10.0), 0.0)
    costs = {peer: adjacency.cost for peer, adjacency in mine.adjacencies().items()}
    assert costs["c"] == 10 * costs["b"]


def test_nobody_is_dialed_unless_configured() -> None:
    assert dialed(neighbours(auto="none"), {"z": ("z:1",)}, 60.0) == {}


def test_smaller_id_dials_first() -> None:
    known: dict[str, tuple[str, ...]] = {"a": ("a:1",), "z": ("z:1",)}
    found = dialed(neighbours("m", auto="all"), known, 60.0)
    assert found["z"] <= DIAL_FIRST_S
    assert found["a"] >= DIAL_THEN_S


def test_listed_means_those_that_the_configuration_names_by_addresses_it_names_or_others_tell() -> None:
    mine = neighbours("m", auto="listed", listed={"p": (), "q": ("q:9",)})
    assert set(dialed(mine, {"p": ("p:1",), "z": ("z:1",)}, 60.0)) == {"p", "q"}


def test_as_many_are_dialed_as_allowed() -> None:
    mine = neighbours("a", auto="all", most=3)
    assert len(dialed(mine, {f"n{number}": ("x:1",) for number in range(20)}, 60.0)) == 3


def test_linked_node_is_not_dialed_and_one_that_is_forgotten_no_longer() -> None:
    mine = neighbours("a", auto="all")
    mine.up(EAST, up("b"), 0.0)
    assert set(dialed(mine, {"b": ("b:1",), "c": ("c:1",)}, 60.0)) == {"c"}
    assert [tell.message for tell in mine.dialer.dial({"b": ("b:1",)}, 61.0)] == [link.Undial("c")]


@pytest.mark.parametrize(("auto", "listed"), [("listed", {"z": ()}), ("all", {})])
def test_node_met_at_the_server_is_dialed_there_again_though_it_announces_an_address(auto, listed):
    mine, known = neighbours(auto=auto, listed=listed), {"z": ("192.168.1.2:1",)}
    mine.has_signaling = True
    mine.role_changed(roles.AUTO_LINK, 1, is_here=True)
    mine.role_changed(roles.SIGNALING_LINK, 1, is_here=True)
    mine.dialer.at_server.add("z")
    mine.up(roles.SIGNALING_LINK, up("z"), 0.0)
    mine.down(roles.SIGNALING_LINK, "z", 1, "silent", 1.0)
    tells = mine.dialer.dial(known, 1.0) + mine.dialer.dial(known, 60.0)
    assert [(tell.role, tell.message) for tell in tells] == [(roles.SIGNALING_LINK, link.Dial("z", BY_SERVER))]


def test_link_for_traffic_lasts_while_programs_send() -> None:
    mine = member()
    assert orders(mine, 0) == []
    mine.dialer.sent_to("x", 10, its_links=1)
    assert orders(mine, 10) == [link.Dial("x", BY_SERVER)]
    mine.up(roles.SIGNALING_LINK, up("x"), 14)
    mine.dialer.sent_to("x", 100, its_links=50)
    assert orders(mine, IDLE_S + 50) == []
    assert orders(mine, IDLE_S + 100) == [link.Undial("x")]


@pytest.mark.parametrize(("auto", "is_dialed"), [("traffic", True), ("all", True), ("listed", False), ("none", False)])
def test_located_node_is_dialed_at_once_if_the_node_chooses_its_links(auto: AutoConnect, is_dialed: bool) -> None:
    mine = member(auto)
    mine.dialer.located(["a"], 0)
    assert [tell.message for tell in mine.dialer.dial({}, 0)] == ([link.Dial("a", BY_SERVER)] if is_dialed else [])


def test_link_to_a_located_node_lasts_while_the_server_is_away_and_ten_minutes_more() -> None:
    mine = member()
    mine.dialer.located(["x"], 0)
    assert orders(mine, 0) == [link.Dial("x", BY_SERVER)]
    mine.up(roles.SIGNALING_LINK, up("x"), 1)
    assert orders(mine, 5 * IDLE_S) == []
    mine.dialer.located([], 6 * IDLE_S)
    assert orders(mine, 6.5 * IDLE_S) == []
    assert orders(mine, 7 * IDLE_S) == [link.Undial("x")]


def test_only_a_channel_that_dials_misses_a_link() -> None:
    mine = neighbours()
    mine.channel("link:in", link.Channel("in", "listening", "127.0.0.1:1"))
    mine.channel("link:taken", link.Channel("taken", "waiting", "127.0.0.1:2", "address in use"))
    mine.channel(roles.AUTO_LINK, link.Channel("auto", "waiting", "127.0.0.1:3", "of a node that has left", 1.0))
    assert mine.missed() == []
    mine.channel(EAST, link.Channel("east", "waiting", "127.0.0.1:4", "Connection refused", 1.0))
    assert mine.missed() == ["channel east does not reach 127.0.0.1:4 (Connection refused)"]


def test_each_missed_peer_of_the_file_has_the_reason_of_its_last_attempt() -> None:
    mine = neighbours(auto="listed", listed={"x": ("x:1",), "y": ("y:1", "y:2"), "z": ("z:1",)})
    mine.role_changed(roles.AUTO_LINK, 1, is_here=True)
    orders(mine, 0)
    orders(mine, 2)
    mine.channel(roles.AUTO_LINK, link.Channel("auto", "refused", "y:1, y:2", "wrong_token", 1.0))
    mine.channel(roles.AUTO_LINK, link.Channel("auto", "waiting", "x:1", "Connection refused", 1.0))
    reasons = [text.partition(" of mesh.peers is not reached")[::2] for text in mine.missed()]
    assert reasons == [("x", " (Connection refused)"), ("y", " (wrong_token)"), ("z", "")]


def test_traffic_dials_neither_the_peer_of_a_channel_nor_a_node_with_many_links() -> None:
    mine = member()
    mine.dialer.sent_to("vps", 0, its_links=1)
    mine.dialer.sent_to("x", 0, its_links=3)
    mine.down(EAST, "vps", 1, "silent", 0)
    assert orders(mine, 0) == []


def test_traffic_keeps_to_max_links_and_a_node_that_has_left_frees_its_place() -> None:
    mine = member()
    for node in "xyz":
        mine.dialer.sent_to(node, 0, its_links=1)
    assert orders(mine, 0) == [link.Dial("x", BY_SERVER), link.Dial("y", BY_SERVER)]
    assert orders(mine, 10, ("y", "z")) == [link.Undial("x"), link.Dial("z", BY_SERVER)]


def test_link_for_traffic_beats_two_channels_only_while_it_is_direct() -> None:
    mine = member()
    mine.up(roles.SIGNALING_LINK, replace(up("x"), way="relayed"), 0)

    def is_preferred() -> bool:
        mine.costs_announced()
        return mine.adjacencies()["x"].cost < 2 * mine.adjacencies()["vps"].cost

    assert not is_preferred()
    assert mine.way_changed(roles.SIGNALING_LINK, link.WayChanged("x", 1, "direct", "", ""), 1.0)
    assert is_preferred()
    mine.way_changed(roles.SIGNALING_LINK, link.WayChanged("x", 1, "relayed", "", ""), 2.0)
    assert mine.measured(roles.SIGNALING_LINK, replace(measured(0.3), peer="x"), 2.0 + RELAYED_S)
    assert not is_preferred()


def narrow_member(channel_state: str = "waiting", server_state: str = "listening") -> Neighbours:
    made = neighbours(auto="traffic", most=0)
    made.has_signaling, made.public_node = True, "vps"
    for name, state in (("public", channel_state), ("signaling", server_state)):
        made.role_changed(f"link:{name}", 1, is_here=True)
        made.channel(f"link:{name}", link.Channel(name, state, ""))
    return made


def test_member_dials_its_public_node_by_the_relay_until_its_channel_takes_over() -> None:
    mine = narrow_member()
    assert mine.dialer.dial({}, 0.0) == []
    assert [tell.message for tell in mine.dialer.dial({}, FALLBACK_S)] == [link.Dial("vps", BY_SERVER)]
    tells, _ = mine.up(roles.SIGNALING_LINK, up("vps"), 2.0)
    tells += mine.role_changed("link:public", 2, is_here=True)[0]
    assert {tell.message for tell in tells} == {link.Covered("vps", False)}
    assert closed([*mine.up("link:public", up("vps"), 3.0)[0]]) == [(roles.SIGNALING_LINK, 1)]
    assert [tell.message for tell in mine.dialer.dial({}, 3.0)] == [link.Undial("vps")]


def test_channel_has_a_longer_head_start_among_many_members_unless_it_has_lost_before() -> None:
    mine, known = narrow_member(), {f"d{number}": () for number in range(50)}
    assert mine.dialer.dial(known, 0.0) + mine.dialer.dial(known, 14.0) == []
    assert [tell.message for tell in mine.dialer.dial(known, 15.0)] == [link.Dial("vps", BY_SERVER)]
    mine.up(roles.SIGNALING_LINK, up("vps"), 16.0)
    mine.down(roles.SIGNALING_LINK, "vps", 1, "draining", 20.0)
    mine.role_changed(roles.SIGNALING_LINK, 2, is_here=True)
    mine.channel(roles.SIGNALING_LINK, link.Channel("signaling", "listening", ""))
    assert mine.dialer.dial(known, 20.0) == []
    assert [tell.message for tell in mine.dialer.dial(known, 20.0 + FALLBACK_S)] == [link.Dial("vps", BY_SERVER)]


@pytest.mark.parametrize("states", [("connected", "listening"), ("waiting", "waiting")])
def test_member_needs_no_relay_if_its_channel_is_connected_and_has_none_without_the_server(states: tuple[str, str]) -> None:
    mine = narrow_member(*states)
    assert mine.dialer.dial({}, 0.0) + mine.dialer.dial({}, 60.0) == []
