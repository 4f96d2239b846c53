"""Which nodes a node dials, by which link, and when."""

from __future__ import annotations

from math import inf

import pytest
from msgspec.structs import replace

from majula import roles
from majula.messages import link
from majula.routing.dialing import BY_SERVER, DIAL_FIRST_S, DIAL_LISTED_S, DIAL_THEN_S, FALLBACK_S

from .nodes import EAST, member, neighbours, orders, partners_of, up

SIGNALING = roles.SIGNALING_LINK


def with_both_links(auto, *, listed=None, most=64):
    mine = neighbours(auto=auto, listed=listed, most=most)
    mine.has_signaling = True
    mine.role_changed(roles.AUTO_LINK, 1, is_here=True)
    mine.role_changed(SIGNALING, 1, is_here=True)
    return mine


def sent(mine, known, now):
    """Return the roles and messages of two rounds, between which every delay ends."""
    return [(effect.role, effect.message) for at in (now, now + 60) for effect in mine.dialer.dial(known, at)]


@pytest.mark.parametrize(
    ("peer", "listed", "is_metered", "due_at"),
    [
        ("z", {}, False, DIAL_FIRST_S / 2),
        ("a", {}, False, DIAL_THEN_S + DIAL_FIRST_S / 2),
        ("a", {"a": ()}, False, DIAL_FIRST_S / 2),
        ("a", {"a": ("a:9",)}, False, DIAL_LISTED_S / 2),
        ("a", {"a": ("a:9",)}, True, DIAL_FIRST_S / 2),
    ],
)
def test_delay_depends_on_the_ids_the_configuration_and_the_meter(peer, listed, is_metered, due_at):
    mine = with_both_links("all", listed=listed)
    mine.is_metered = is_metered
    mine.dialer.dial({peer: ("host:1",)}, 0.0)
    assert mine.dialer.next_deadline() == due_at


def test_node_without_an_address_is_dialed_ten_times_sooner():
    mine = with_both_links("listed", listed={"z": ()})
    mine.dialer.dial({}, 0.0)
    assert mine.dialer.next_deadline() == DIAL_FIRST_S / 20


@pytest.mark.parametrize("cause", ["dialed", "forgotten", "linked", "full"])
def test_deadline_ends_with_the_need_to_dial(cause):
    mine = with_both_links("all")
    known = {"z": ("z:1",)}
    mine.dialer.dial(known, 0.0)
    if cause == "dialed":
        mine.dialer.dial(known, DIAL_FIRST_S)
    elif cause == "forgotten":
        mine.dialer.dial({}, 0.0)
    elif cause == "linked":
        mine.up(EAST, up("z"), 0.0)
    else:
        mine.dialer.configure(auto_connect="all", max_links=0, listed={})
        mine.dialer.dial(known, 0.0)
    assert mine.dialer.next_deadline() == inf


def test_node_does_not_dial_itself_or_a_node_that_it_cannot_find():
    assert sent(with_both_links("all"), {"m": ("m:1",), "z": ()}, 0) == []


def test_listed_node_is_not_dialed_without_auto_connect():
    mine = with_both_links("none", listed={"z": ("z:1",)})
    assert (sent(mine, {}, 0), mine.dialer.listed_addresses("z")) == ([], ())


def test_changed_addresses_are_passed_on_once():
    mine = with_both_links("all")
    sent(mine, {"z": ("z:1",)}, 0)
    assert sent(mine, {"z": ("z:2",)}, 100) == [(roles.AUTO_LINK, link.Dial("z", ("z:2",)))]


def test_node_that_gets_an_address_moves_to_the_other_link():
    mine = with_both_links("listed", listed={"z": ()})
    sent(mine, {}, 0)
    assert sent(mine, {"z": ("z:1",)}, 100) == [(SIGNALING, link.Undial("z")), (roles.AUTO_LINK, link.Dial("z", ("z:1",)))]


def test_configured_address_comes_before_all_other_ways():
    mine = with_both_links("all", listed={"z": ("z:9",)})
    mine.dialer.at_server.add("z")
    mine.dialer.located(["z"], 0)
    mine.up(SIGNALING, up("z"), 0.0)
    mine.down(SIGNALING, "z", 1, "silent", 0.0)
    assert sent(mine, {"z": ("z:1",)}, 0) == [(roles.AUTO_LINK, link.Dial("z", ("z:9",)))]


def test_node_whose_last_link_was_no_link_of_the_server_is_dialed_at_its_address():
    mine = with_both_links("listed", listed={"z": ()})
    for role in (SIGNALING, EAST):
        mine.up(role, up("z"), 0.0)
        mine.down(role, "z", 1, "silent", 0.0)
    assert sent(mine, {"z": ("z:1",)}, 0) == [(roles.AUTO_LINK, link.Dial("z", ("z:1",)))]


def test_open_link_stays_when_the_server_has_lost_its_node():
    mine = with_both_links("all")
    mine.dialer.at_server.add("z")
    sent(mine, {}, 0)
    mine.up(SIGNALING, up("z"), 61.0)
    mine.dialer.at_server.clear()
    assert sent(mine, {}, 100) == []
    mine.down(SIGNALING, "z", 1, "silent", 200.0)
    assert sent(mine, {}, 200) == [(SIGNALING, link.Undial("z"))]


def test_channel_that_is_only_named_signaling_dials_nobody():
    mine = with_both_links("listed", listed={"z": ()})
    mine.has_signaling = False
    assert sent(mine, {}, 0) == []


def test_link_that_has_ended_dials_nobody():
    mine = with_both_links("all")
    mine.role_changed(roles.AUTO_LINK, 1, is_here=False)
    assert sent(mine, {"z": ("z:1",)}, 0) == []


def test_only_the_restarted_link_is_told_its_nodes_again():
    mine = with_both_links("listed", listed={"y": (), "z": ("z:1",)})
    sent(mine, {}, 0)
    mine.role_changed(roles.AUTO_LINK, 2, is_here=True)
    assert sent(mine, {}, 100) == [(roles.AUTO_LINK, link.Dial("z", ("z:1",)))]


@pytest.mark.parametrize(("restarted", "count"), [(SIGNALING, 0), (EAST, 2)])
def test_reports_of_the_signaling_link_end_with_it(restarted, count):
    mine = with_both_links("all")
    mine.dialer.at_server.add("y")
    mine.dialer.located(["z"], 0)
    mine.role_changed(restarted, 2, is_here=True)
    assert len(sent(mine, {}, 0)) == count


def test_each_request_dials_at_once_also_beyond_max_links():
    mine = with_both_links("none", most=0)
    for _ in range(2):
        mine.dialer.request("z")
        assert [effect.message for effect in mine.dialer.dial({}, 0.0)] == [link.Dial("z", BY_SERVER)]


def test_request_ends_the_attempts_at_an_address():
    mine = with_both_links("all")
    sent(mine, {"z": ("z:1",)}, 0)
    mine.dialer.request("z")
    assert sent(mine, {"z": ("z:1",)}, 100) == [(roles.AUTO_LINK, link.Undial("z")), (SIGNALING, link.Dial("z", BY_SERVER))]


def test_node_behind_a_stalled_link_is_dialed():
    mine = with_both_links("all")
    mine.up(EAST, up("z"), 0.0)
    mine.stall(EAST, link.Stalled("z", 1, True), 0.0)
    assert sent(mine, {"z": ("z:1",)}, 0) == [(roles.AUTO_LINK, link.Dial("z", ("z:1",)))]


def test_located_node_that_never_linked_is_given_up_when_the_server_is_back():
    mine = member()
    mine.dialer.located(["x"], 0)
    orders(mine, 0)
    mine.dialer.located([], 10)
    assert orders(mine, 10) == [link.Undial("x")]


def test_located_node_that_has_dialed_this_one_is_not_dialed_when_the_server_is_back():
    mine = member()
    mine.up(SIGNALING, up("x", dialed=False), 0)
    mine.dialer.located(["x"], 0)
    mine.dialer.located([], 10)
    mine.down(SIGNALING, "x", 1, "closed", 10)
    assert orders(mine, 10) == []


def test_requested_node_makes_no_room_for_a_partner():
    mine = member()
    mine.dialer.sent_to("x", 0, its_links=1)
    mine.dialer.sent_to("y", 1, its_links=1)
    mine.dialer.request("x")
    orders(mine, 1)
    mine.dialer.keep_partners(partners_of("z"), 10)
    assert orders(mine, 10) == [link.Undial("y"), link.Dial("z", BY_SERVER)]


def test_partner_displaces_no_shortcut_below_max_links():
    mine = member()
    mine.dialer.configure(auto_connect="traffic", max_links=4, listed={})
    for node in "xy":
        mine.dialer.sent_to(node, 0, its_links=1)
    orders(mine, 0)
    mine.dialer.keep_partners(partners_of("z"), 10)
    assert orders(mine, 10) == [link.Dial("z", BY_SERVER)]


def test_lower_max_links_ends_no_shortcut():
    mine = member()
    for node in "xy":
        mine.dialer.sent_to(node, 0, its_links=1)
    orders(mine, 0)
    mine.dialer.configure(auto_connect="traffic", max_links=1, listed={})
    assert orders(mine, 10) == []


@pytest.mark.parametrize(("auto", "has_signaling"), [("all", True), ("traffic", False)])
def test_only_a_node_that_dials_for_traffic_asks_for_direct_links_to_partners(auto, has_signaling):
    mine = member(auto)
    mine.has_signaling = has_signaling
    mine.up(SIGNALING, replace(up("x"), way="relayed"), 0)
    assert mine.dialer.keep_partners(partners_of("x"), 0) == []


def test_member_without_a_public_channel_needs_no_fallback():
    mine = with_both_links("none")
    mine.public_node = "vps"
    mine.channel(SIGNALING, link.Channel("signaling", "listening", ""))
    assert sent(mine, {}, 0) == []


def test_listed_public_node_is_dialed_at_its_address_without_the_head_start_of_a_fallback():
    mine = with_both_links("listed", listed={"vps": ("vps:1",)})
    mine.public_node = "vps"
    mine.dialer.dial({}, 0.0)
    assert mine.dialer.next_deadline() < FALLBACK_S


def test_stalled_link_is_missed_only_by_the_node_that_has_dialed_it():
    mine = neighbours()
    for peer, is_dialed in (("x", True), ("y", False)):
        mine.up(EAST, up(peer, dialed=is_dialed), 0.0)
        mine.stall(EAST, link.Stalled(peer, 1, True), 0.0)
    assert mine.missed() == ["the link to x is stalled"]


def test_channel_in_its_first_attempt_has_no_answer_yet():
    mine = neighbours()
    mine.channel(EAST, link.Channel("east", "dialing", "x:1"))
    assert mine.missed() == ["channel east does not reach x:1 (no answer yet)"]
