"""What a router does at each event of its links, its neighbours and its operator."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from majula import roles
from majula.errors import NoSuchNode
from majula.identity.verdicts import Rejected
from majula.messages import link
from majula.routing import effects
from majula.routing.announcements import LINKS, STATE, Announcement
from majula.routing.dialing import BY_SERVER
from majula.routing.forwarding import FORWARDING
from majula.routing.intake import OTHER_START_S
from majula.routing.link_state import Load
from majula.routing.node import ALONE_S, CHECK_S
from majula.routing.reach import AWAY_S
from majula.routing.router_messages import AcknowledgedHere, Ping, Pong, decode_message, encode_message, read_batch
from majula.routing.settings import KnownPeer
from majula.routing.startup import COMPLETE_AT_LAST_S, OPEN_AT_LAST_S, OPEN_SOON_S, SILENT_AT_LAST_S
from majula.routing.syncing import MAX_SYNC_S, SYNC_TOKEN
from majula.tables.effects import CompleteVersion
from majula.wire.frames import PREFIX_BYTES, FrameReader
from majula.wire.mesh import HOPS, STALL, Trace, life, read_forward

from .nodes import EAST, WEST, blob, key, links, load, part, recognise_all, up
from .scripted import Router, messages

SIGNALING = roles.SIGNALING_LINK


def only(caused, kind):
    return [effect for effect in caused if isinstance(effect, kind)]


def announced(router):
    return router.core.origins.get("m").links


def figures(peer, rtt_ms=0.0, **fields):
    return link.Measured(peer, 1, rtt_ms, 0.0, 0.0, 0, 0, 0, 0, 0, 0, 0, False, least_rtt_ms=rtt_ms, **fields)


def settled(*peers, **settings):
    """Return a router that has completed its start, and reaches these neighbours."""
    router = Router(**settings)
    for peer in peers:
        router.meet(peer)
    router.wait(COMPLETE_AT_LAST_S + 0.5)
    return router


def member(**settings):
    router = settled(has_signaling=True, **settings)
    router.start(SIGNALING)
    return router


# --- links


def test_connection_to_this_node_itself_makes_no_neighbour():
    router = Router()
    router.tell(up("m"))
    assert router.core.neighbours.get("m") is None


def test_second_connection_is_closed_and_makes_the_first_one_checked():
    router = settled("x")
    caused = router.tell(up("x", 2), WEST)
    assert messages(caused, link.Close | link.Check) == [link.Close("x", 2, "duplicate"), link.Check("x", 1)]


@pytest.mark.parametrize(
    ("event", "checked"),
    [
        (link.Down("x", 1, "silent"), ["y"]),
        (link.Down("x", 1, "closed"), []),
        (link.Stalled("x", 1, True), ["x", "y"]),
        (link.Stalled("x", 2, True), []),
    ],
)
def test_silence_of_one_link_makes_the_dialed_ones_checked(event, checked):
    router = settled("x", "y")
    router.meet("z", is_dialed=False)
    assert [check.peer for check in messages(router.tell(event), link.Check)] == checked


def test_end_of_a_stall_makes_no_link_checked():
    router = settled("x", "y")
    router.tell(link.Stalled("x", 1, True))
    assert messages(router.tell(link.Stalled("x", 1, False)), link.Check) == []


@pytest.mark.parametrize("event", [link.Down("x", 1, "closed"), link.Stalled("x", 1, True)])
def test_links_hear_that_a_lost_neighbour_is_not_covered(event):
    router = settled("x")
    assert messages(router.tell(event), link.Covered) == [link.Covered("x", False)]


def test_new_link_role_hears_which_nodes_are_covered():
    assert messages(settled("x").start(WEST), link.Covered) == [link.Covered("x", True)]


def test_neighbours_of_a_restarted_link_role_are_unreachable_at_once():
    assert effects.Put(FORWARDING, "x", None) in settled("x").start(EAST, 2)


def test_stalled_link_switches_to_its_standby_without_a_further_event():
    router = settled()
    router.meet("x", capabilities=(STALL,))
    router.tell(link.Stalled("x", 1, True))
    router.wait(5.0)
    router.tell(replace(up("x"), capabilities=(STALL,)), WEST)
    router.wait(4.0)
    assert (router.core.reach.rows["x"].link, announced(router).adjacencies["x"].switches) == (WEST, 1)


@pytest.mark.parametrize("event", [figures("x", 5_000.0), link.WayChanged("x", 1, "direct", "", "")])
def test_changed_cost_is_announced(event):
    router = settled(auto_connect="traffic")
    router.meet("x", way="relayed")
    before = announced(router).adjacencies["x"].cost
    router.tell(event)
    router.wait(30.0)
    assert announced(router).adjacencies["x"].cost != before


def test_relayed_links_are_announced_with_the_further_server_that_has_admitted_the_node():
    router = member(relay="vps", uses_servers=True)
    router.core.set_servers({"vps": "vps:1", "vps2": "vps2:1"}, router.now)
    router.meet("x", SIGNALING, way="relayed")
    router.tell(link.Registered("vps2"), SIGNALING)
    router.wait(30.0)
    assert (announced(router).relayed, announced(router).relay) == (("x",), "vps2")


@pytest.mark.parametrize(("uses_servers", "standby"), [(True, ("vps", "vps2")), (False, ())])
def test_servers_are_announced_by_a_node_that_uses_them(uses_servers, standby):
    router = member(uses_servers=uses_servers)
    router.core.set_servers({"vps": "vps:1", "vps2": "vps2:1"}, router.now)
    router.wait(1.0)
    assert announced(router).standby == standby


@pytest.mark.parametrize("admission", [up("x"), link.Registered("x")])
def test_machine_is_no_longer_refused_by_a_node_that_admits_it(admission):
    router = Router()
    router.tell(link.Duplicated("m", "x", is_refused_here=True))
    assert router.core.duplicates.is_refused(router.now)
    router.tell(admission)
    assert not router.core.duplicates.is_refused(router.now)


@pytest.mark.parametrize("event", [link.Down("x", 1, "closed"), link.Stalled("x", 1, True)])
def test_missing_link_is_a_finding_only_some_seconds_after_the_loss(event):
    router = settled("x")
    router.tell(link.ChannelState(link.Channel("east", "dialing", "x:1")))
    router.tell(event)
    assert [len(list(router.core.findings(router.now + later_s))) for later_s in (ALONE_S - 1, ALONE_S)] == [0, 1]


@pytest.mark.parametrize(("is_metered", "is_link_metered", "count"), [(True, False, 1), (True, True, 0), (False, False, 0)])
def test_link_that_ignores_the_meter_is_a_finding(is_metered, is_link_metered, count):
    router = settled("x", is_metered=is_metered)
    router.tell(figures("x", is_metered=is_link_metered))
    assert len(list(router.core.findings(router.now))) == count


# --- dialing


def test_node_is_dialed_while_the_signaling_server_lists_it():
    router = member(auto_connect="all")
    caused = router.tell(link.Listed(("x",), True), SIGNALING) + router.wait(0.5)
    assert messages(caused, link.Dial) == [link.Dial("x", BY_SERVER)]
    assert messages(router.tell(link.Listed(("x",), False), SIGNALING), link.Undial) == [link.Undial("x")]


def test_located_node_is_dialed_in_the_same_step():
    router = member(auto_connect="traffic")
    assert messages(router.tell(link.Located(("x",)), SIGNALING), link.Dial) == [link.Dial("x", BY_SERVER)]


def test_requested_link_is_dialed_until_it_is_no_longer_wanted():
    router = member()
    router.core.want_link("x", router.now)
    assert messages(router.take(), link.Dial) == [link.Dial("x", BY_SERVER)]
    router.core.want_link("x", router.now, is_wanted=False)
    assert messages(router.take(), link.Undial) == [link.Undial("x")]


def test_restarted_signaling_link_is_told_the_requested_links_again():
    router = member()
    router.core.want_link("x", router.now)
    router.take()
    assert messages(router.start(SIGNALING, 2), link.Dial) == [link.Dial("x", BY_SERVER)]


def test_fallback_ends_in_the_step_in_which_the_registration_does():
    router = member(public_node="vps")
    router.tell(link.ChannelState(link.Channel("public", "dialing", "")), "link:public")
    caused = router.tell(link.ChannelState(link.Channel("signaling", "listening", "")), SIGNALING) + router.wait(1.0)
    assert messages(caused, link.Dial) == [link.Dial("vps", BY_SERVER)]
    caused = router.tell(link.ChannelState(link.Channel("signaling", "waiting", "")), SIGNALING)
    assert messages(caused, link.Undial) == [link.Undial("vps")]


def test_traffic_over_a_relayed_link_is_reported_to_the_signaling_link():
    router = member()
    router.meet("x", SIGNALING, way="relayed")
    router.meet("y")
    assert messages(router.tell(link.SentTo(("x", "y"))), link.SentTo) == [link.SentTo(("x",))]


def test_peer_that_is_added_to_the_settings_is_dialed():
    router = settled()
    router.start(roles.AUTO_LINK)
    router.core.configure(replace(router.core.settings, auto_connect="listed", peers=(KnownPeer("x", ("x:9",)),)), router.now)
    assert messages(router.wait(3.0), link.Dial) == [link.Dial("x", ("x:9",))]


def test_changed_settings_are_announced_and_reach_the_links():
    router = settled()
    router.core.configure(replace(router.core.settings, advertise=("m:9",), public_node="vps", is_metered=True), router.now)
    router.wait(1.0)
    neighbours = router.core.neighbours
    assert (announced(router).addresses, neighbours.public_node, neighbours.is_metered) == (("m:9",), "vps", True)


# --- keys


def test_first_key_of_a_node_is_reported_with_the_address_of_its_link():
    router = Router(recognise=lambda block: replace(recognise_all(block), is_new=True))
    caused = router.meet("x") + router.announce("x", links("y", 1))
    assert messages(caused, link.Seen) == [link.Seen("x", key("x"), "x:1"), link.Seen("y", key("y"), "")]


def test_known_key_is_not_reported():
    assert messages(Router().meet("x"), link.Seen) == []


@pytest.mark.parametrize(("node", "seen"), [("x", [link.Seen("x", key("x"), "x:1")]), ("nobody", [])])
def test_forgotten_key_is_reported_again_if_its_node_is_linked(node, seen):
    router = settled("x")
    router.core.key_forgotten(node, router.now)
    assert messages(router.take(), link.Seen) == seen


def test_known_keys_of_unknown_or_matching_nodes_change_nothing():
    router = settled("x")
    router.core.known({"x": key("x"), "y": key("y")}, router.now)
    assert router.take() == []


def test_refused_node_is_dropped_and_no_longer_dialed():
    router = member()
    router.core.want_link("x", router.now)
    router.meet("x", SIGNALING)
    router.meet("y")
    router.core.drop_refused(lambda node, _: Rejected("removed", "") if node == "x" else None, router.now)
    assert router.core.reach.rows.keys() == {"y"}
    assert messages(router.take(), link.Undial) == [link.Undial("x")]


@pytest.mark.parametrize(
    ("fields", "closes"), [({"boot_epoch": 2}, 1), ({}, 0), ({"boot_epoch": 2, "key": key("x", "other")}, 0)]
)
def test_neighbour_is_closed_only_if_another_start_with_its_key_announces(fields, closes):
    router = settled()
    router.meet("x", **fields)
    assert len(messages(router.wait(OTHER_START_S + 2 * CHECK_S), link.Close)) == closes


@pytest.mark.parametrize("remedy", ["announces", "connects again"])
def test_neighbour_stays_if_the_announcements_of_another_start_are_settled_in_time(remedy):
    router = settled()
    router.meet("x", boot_epoch=2)
    if remedy == "announces":
        router.announce("x", links("x", 1, {"m": 3_000}, epoch=life(2, 1), boot_epoch=2))
    else:
        router.tell(link.Down("x", 1, "closed"))
        router.connect("x")
    assert messages(router.wait(OTHER_START_S + 2 * CHECK_S), link.Close) == []
    assert "x" in router.core.reach.rows


def test_late_links_of_a_former_start_do_not_release_the_link_to_a_restarted_neighbour():
    router = settled("x")
    router.tell(link.Down("x", 1, "closed"))
    router.connect("x", boot_epoch=2)
    router.announce("x", links("x", 2, {"m": 3_000}))
    assert "x" not in router.core.reach.rows


def test_refused_claimant_learns_the_announced_host_of_a_holder_that_is_no_neighbour():
    router = settled("x")
    router.announce("x", links("x", 2, {"m": 3_000, "y": 3_000}), links("y", 1, {"x": 3_000}))
    (ping,) = only(router.tell(link.NodeKeyClaim(5, "y", 2)), effects.SendFrames)
    ((_, _, header),), _ = read_batch(ping.frames, roles.ROUTER)
    pong = Pong(decode_message(header).number)
    router.core.frame("y", 1, encode_message(pong)[PREFIX_BYTES:], router.now)
    assert messages(router.take(), link.Verdict) == [link.Verdict(5, True, "y")]


# --- announcements


def test_malformed_part_of_a_log_is_counted():
    router = settled("x")
    router.announce("x", blob(Announcement("x", life(1, 1), STATE, 1, b"\xc1", 1)))
    assert router.core.statistics()["refused_unsound"] == 1


def test_load_reaches_the_forwarding_table():
    router = settled("x")
    router.announce("x", load("x", 1, 0.75))
    assert router.core.reach.rows["x"].load == 0.75


def test_links_of_a_node_that_changes_them_too_often_are_accepted_later():
    router = settled("x")
    for sequence in range(2, 60):
        router.announce("x", links("x", sequence, {"m": 3_000}))
    assert router.core.origins.position(("x", LINKS))[1] < 59
    router.wait(30.0)
    assert router.core.origins.position(("x", LINKS))[1] == 59


def test_node_whose_log_never_comes_is_syncing_only_for_a_while():
    router = settled("x")
    assert router.core.reach.rows["x"].is_syncing
    router.wait(MAX_SYNC_S)
    assert not router.core.reach.rows["x"].is_syncing


def test_gateways_are_asked_again_if_they_have_not_acknowledged_a_new_node():
    router = settled("x")
    awaited = effects.AwaitAcknowledgement("mesh.interest", SYNC_TOKEN)
    assert awaited in router.announce("x", part("x", 1))
    router.core.unacknowledged(SYNC_TOKEN)
    assert awaited in router.wait(CHECK_S)


def test_gateways_are_not_asked_about_a_node_that_has_become_unreachable():
    router = settled("x")
    router.announce("x", part("x", 1))
    router.core.unacknowledged(SYNC_TOKEN)
    caused = router.tell(link.Down("x", 1, "closed")) + router.wait(2 * CHECK_S)
    assert only(caused, effects.AwaitAcknowledgement) == []


def test_request_for_an_announcement_with_the_own_id_ends_when_that_arrives():
    router = Router()
    router.connect("x")
    router.announce("x", offers=(("m", LINKS, life(5, 1), 9),))
    assert not router.core.flooding.is_synchronized()
    router.announce("x", links("m", 9, epoch=life(5, 1), secret="twin"))
    assert router.core.flooding.is_synchronized()


def test_subscriptions_of_an_expired_node_are_dropped():
    router = settled("x")
    router.announce("x", part("x", 1, [("interest", "a", b"1")]))
    router.tell(link.Down("x", 1, "closed"))
    removed = [put.table for put in only(router.wait(AWAY_S + 2 * CHECK_S), effects.Put) if put.value is None]
    assert (removed, router.core.reach.away) == (["mesh.interest"], {})


# --- messages between routers


@pytest.mark.parametrize(("away", "count"), [("", 1), ("after its answer", 0), ("during its answer", 0)])
def test_acknowledgement_of_a_node_is_void_if_that_was_unreachable(away, count):
    router = settled("x", "y")
    router.core.table_changed("node.interest", [("a", b"1")], (), router.now)
    router.core.table_complete(CompleteVersion("node.interest", 1, 1, True), router.now)
    router.take()
    router.wait(0.05)
    answer = encode_message(AcknowledgedHere("interest", *router.core.origins.position(("m", STATE))))[PREFIX_BYTES:]

    if away == "during its answer":
        router.tell(link.Down("x", 1, "closed"))
    router.core.frame("x", 1, answer, router.now)
    if away == "after its answer":
        router.tell(link.Down("x", 1, "closed"))
    if away:
        router.connect("x")
        router.wait(0.05)

    router.core.frame("y", 1, answer, router.now)
    assert len(only(router.take(), effects.SetAcknowledged)) == count


def test_malformed_message_of_a_router_is_counted():
    router = Router()
    router.core.frame("x", 1, b"\xc1", router.now)
    assert router.core.statistics()["frames_refused"] == 1


def test_ping_of_an_unreachable_node_gets_no_answer():
    router = settled()
    router.core.frame("x", 1, encode_message(Ping(5))[PREFIX_BYTES:], router.now)
    assert router.take() == []


def test_frames_to_other_routers_are_numbered_upwards():
    router = settled("x", "y")
    for target in "xyx":
        router.core.ping(object(), target, 1.0, router.now)
    chunk, spans = FrameReader(limit_bytes=1 << 20).feed(b"".join(effect.frames for effect in router.take()))
    assert [read_forward(chunk, span).sequence for span in spans] == [1, 2, 3]


def test_trace_leaves_by_the_link_of_its_path_and_its_return_is_the_answer():
    router = settled("x")
    router.core.trace("asker", "x", 1.0, router.now)
    (sent,) = router.take()
    (trace,), _ = read_batch(sent.frames, roles.ROUTER)
    assert (sent.role, trace) == (EAST, Trace(1, HOPS, "m", "x"))
    router.core.traced(replace(trace, is_reply=True))
    assert [answer.asker for answer in router.take()] == ["asker"]


def test_ping_fails_when_its_target_becomes_unreachable():
    router = settled("x")
    router.core.ping("asker", "x", 9.0, router.now)
    (answer,) = only(router.tell(link.Down("x", 1, "closed")), effects.Answer)
    assert isinstance(answer.answer, NoSuchNode)


@pytest.mark.parametrize(("peer", "closes"), [("x", [link.Close("x", 1, "disconnected")]), ("z", [])])
def test_disconnect_closes_the_connections_to_one_neighbour(peer, closes):
    router = settled("x", "y")
    assert router.core.disconnect(peer) == bool(closes)
    assert messages(router.take(), link.Close) == closes


# --- the start, and the timer


def test_lone_router_opens_its_tables_once_and_not_at_once():
    router = Router()
    assert effects.OpenTables() not in router.wait(OPEN_SOON_S / 2)
    assert only(router.wait(OPEN_SOON_S), effects.OpenTables | effects.OpenInterest) == [
        effects.OpenTables(),
        effects.OpenInterest(),
    ]
    assert effects.OpenTables() not in router.wait(2 * OPEN_AT_LAST_S)


def test_first_tables_have_a_node_that_has_linked_a_moment_before():
    router = Router()
    router.meet("x")
    router.tell(link.Down("x", 1, "closed"))
    router.tell(up("x", 2))
    router.now += OPEN_AT_LAST_S
    router.core.timer(router.now)
    caused = router.take()
    before_opening = caused[: caused.index(effects.OpenTables())]
    assert (FORWARDING, "x") in [(put.table, put.key) for put in only(before_opening, effects.Put)]


def test_restarted_router_waits_for_the_report_of_a_link_but_not_for_ever():
    router = Router(is_restarted=True)
    router.wait(SILENT_AT_LAST_S - 0.5)
    assert router.core.announcer.is_silent
    router.wait(1.0)
    assert not router.core.announcer.is_silent


def test_router_waits_for_the_offers_of_a_neighbour_but_not_for_ever():
    router = Router()
    router.connect("x")
    assert effects.OpenTables() not in router.wait(OPEN_AT_LAST_S - 0.5)
    assert effects.OpenTables() in router.wait(1.0)


def test_new_router_does_not_wait_for_the_announcements_of_far_nodes():
    router = Router()
    router.connect("x")
    caused = router.announce("x", links("x", 1, {"m": 3_000, "y": 3_000}))
    assert effects.OpenTables() in caused + router.wait(2 * OPEN_SOON_S)


@pytest.mark.parametrize(("is_restarted", "joined"), [(False, ["x"]), (True, [])])
def test_restarted_router_does_not_report_the_nodes_that_it_finds(is_restarted, joined):
    router = Router(is_restarted=is_restarted)
    caused = router.meet("x") + router.wait(1.0)
    assert "x" in router.core.reach.rows
    assert [event.fields["id"] for event in only(caused, effects.ReportEvent)] == joined


def test_loads_that_come_each_second_replace_the_timer():
    router = settled(auto_connect="all")
    for _ in range(3):
        router.now += CHECK_S
        router.core.load_changed(Load(0.0), router.now)
        router.take()
        assert router.core.next_deadline() > router.now + CHECK_S


def test_checks_go_on_while_loads_replace_the_timer():
    router = settled("x")
    for _ in range(int(MAX_SYNC_S)):
        router.now += CHECK_S
        router.core.load_changed(Load(0.0), router.now)
    assert not router.core.reach.rows["x"].is_syncing
