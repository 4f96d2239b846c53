"""When copies of publications leave after a move, for which nodes, and what waits for them."""

from __future__ import annotations

import pytest

from majula.gateway.mesh.pacing import BYTES_PER_S
from majula.wire.headers import Subscribe
from majula.wire.mesh import TOPIC
from tests.unit.gateway.mesh.moving_paths import Fleet, Paths
from tests.unit.gateway.mesh_world import LINK


def test_one_copy_serves_all_nodes_behind_a_neighbour_that_lack_it():
    fleet = Fleet()
    fleet.stall([b"1"], heard_by="bc")
    fleet.stall([b"2", b"3"])
    fleet.move()
    fleet.answer(7)
    assert fleet.copies() == ["defgh", "bcdefgh", "bcdefgh"]
    assert fleet.all_have([b"1", b"2", b"3"])


def test_copies_do_not_wait_long_for_a_node_that_does_not_answer():
    fleet = Fleet()
    fleet.stall([b"1"])
    fleet.move()
    fleet.answer(6)
    fleet.advance(0.1)
    assert fleet.copies() == ["bcdefg"]
    fleet.answer(1)
    assert fleet.copies() == ["h"]
    assert fleet.all_have([b"1"])


@pytest.mark.parametrize("has_newer", [False, True])
def test_copies_wait_for_a_congested_link_and_then_leave_first_and_in_portions(has_newer):
    fleet, messages = Fleet(), [b"%1000d" % number for number in range(10)]
    fleet.stall(messages)
    fleet.egress.set_congested(LINK, "hub", True, TOPIC)
    fleet.move()
    fleet.answer(7)
    if has_newer:
        messages.append(b"newer")
        fleet.near.publish("t", b"newer")
        fleet.connect("a", "h", gateways={"gateway:1": 1, "gateway:2": 1})  # all routes are planned anew
    assert fleet.copies() == []
    fleet.egress.set_congested(LINK, "hub", False, TOPIC)
    portion = fleet.egress.take_batch(LINK, 2_000, fleet["a"].now)
    assert len(portion) == 2
    assert fleet.egress.take_batch(LINK, 2_000, fleet["a"].now) == []  # the link may be congested again
    fleet.egress.put_back(LINK, portion)
    fleet.advance(0.01)
    assert fleet.copies() == 10 * ["bcdefgh"]
    assert fleet.all_have(messages)


@pytest.mark.parametrize("change", ["path", "node"])
def test_copies_do_not_stay_behind_at_a_link_that_their_nodes_have_left(change):
    fleet = Fleet()
    fleet.stall([b"1"])
    fleet.move()
    fleet.is_blocked = True
    fleet.answer(7)
    fleet.egress.link_gone(LINK)
    assert fleet.egress.has_pending_frames()
    for name in fleet.members:
        if change == "path":
            fleet.connect("a", name, link="link:other")
        else:
            fleet.cut("a", name)
    fleet.egress.take_batch("link:other", 1 << 20, fleet["a"].now)
    assert not fleet.egress.has_pending_frames()


def test_further_answers_do_not_prolong_the_wait_of_copies():
    fleet = Fleet()
    fleet.stall([b"1"])
    fleet.move()
    for _ in range(2):
        fleet.answer(1)
        fleet.advance(0.06)
    assert fleet.copies() == ["bc"]


def test_publications_that_were_ready_wait_with_the_copies():
    fleet = Fleet()
    fleet.stall([b"1"])
    fleet.move()
    fleet.is_blocked = True
    fleet.near.publish("t", b"2")
    fleet.answer(1)
    assert fleet.egress.take_batch(LINK, 1 << 20, fleet["a"].now) == []


@pytest.mark.parametrize("other", [{"peer": "other"}, {"link": "link:other"}])
def test_copies_do_not_wait_for_a_node_behind_another_neighbour(other):
    fleet = Fleet()
    fleet.stall([b"1"])
    fleet.move()
    fleet.connect("a", "h", **other)
    fleet.answer(6)
    assert fleet.copies() == ["bcdefg"]


def test_copies_do_not_wait_for_a_node_that_has_gone():
    fleet = Fleet()
    fleet.stall([b"1"])
    fleet.move()
    fleet.answer(6)
    fleet.cut("a", "h")
    assert fleet.copies() == ["bcdefg"]


def test_copies_that_have_not_left_wait_for_the_answer_to_the_next_move():
    fleet = Fleet()
    fleet.stall([b"1"])
    fleet.egress.set_congested(LINK, "hub", True, TOPIC)
    fleet.move()
    fleet.answer(7)
    fleet.move()
    fleet.egress.set_congested(LINK, "hub", False, TOPIC)
    fleet.settle()
    assert fleet.copies() == []
    fleet.answer(7)
    assert fleet.all_have([b"1"])


def test_small_backlog_does_not_wait_for_answers():
    fleet = Fleet()
    fleet.stall([b"1"], heard_by="b")
    fleet.egress.set_congested(LINK, "hub", True, TOPIC)
    fleet.stall([b"2"])
    fleet.move(peer="other")
    assert fleet.members["b"].messages() == [b"1", b"2"]


@pytest.mark.parametrize("next_hop", ["b", "c"])
def test_all_that_a_stalled_link_and_its_gateway_hold_reaches_a_subscriber_that_keeps_up(next_hop):
    paths = Paths()
    paths.stalled = {0, 1}
    egress = paths["a"].switches[0].mesh
    for number in range(26):
        if number == 12:
            egress.set_congested(LINK, "b", True, TOPIC)
        paths.near.publish("t", b"%1000000d" % number)
    paths.move(1, peer=next_hop)
    egress.set_congested(LINK, "b", False, TOPIC)
    paths.settle()
    received = []
    while paths.under_way[1]:
        paths.pass_one(1)
        received += paths.received()
        paths.advance(0.01)
    paths.advance(12_000_000 / BYTES_PER_S)
    assert received + paths.received() == list(range(26))


@pytest.mark.parametrize(("is_stalled", "waits_s"), [(False, 5.0), (True, 0.0)])
def test_backlog_waits_only_for_a_while_and_not_for_a_stalled_node(is_stalled, waits_s):
    fleet, backlog = Fleet(), [bytes(100_000)]
    fleet.stall([b"1"])
    fleet.egress.set_congested(LINK, "hub", True, TOPIC)
    fleet.stall(backlog)
    fleet.connect("a", "h", is_stalled=is_stalled)
    fleet.move(peer="other")
    fleet.answer(6)
    assert bool(fleet.copies()) == is_stalled
    fleet.advance(waits_s)
    assert fleet.members["b"].messages() == [b"1", *backlog]


def test_backlog_for_a_node_whose_path_has_stayed_waits_for_no_answer():
    fleet, backlog = Fleet(), bytes(100_000)
    fleet.members["b"].send(Subscribe(0, "video"))
    fleet.stall([b"1"], heard_by="b")
    fleet.egress.set_congested(LINK, "hub", True, TOPIC)
    fleet.near.publish("video", backlog)
    fleet.connect("a", "h", moves=1, gateways={"gateway:1": 1, "gateway:2": 1})
    fleet.egress.set_congested(LINK, "hub", False, TOPIC)
    fleet.settle()
    assert fleet.members["b"].messages() == [b"1", backlog]


@pytest.mark.parametrize("answers", [1, 7])
def test_stopping_gateway_waits_for_its_copies(answers):
    fleet = Fleet()
    fleet.stall([b"1"])
    fleet.egress.set_congested(LINK, "hub", True, TOPIC)
    fleet.move()
    fleet.answer(answers)
    assert fleet.egress.has_pending_frames()


@pytest.mark.parametrize("is_stalled", [False, True])
def test_stopping_gateway_waits_for_a_congested_link_unless_it_is_stalled(is_stalled):
    paths = Paths()
    switch = paths["a"].switches[0]
    paths.connect("a", "b", is_stalled=is_stalled)
    switch.mesh.set_congested(LINK, "b", True, TOPIC)
    paths.publish(1)
    assert switch.is_idle() == is_stalled


def test_backlog_waits_anew_if_the_path_moves_while_copies_wait():
    fleet = Fleet()
    fleet.stall([b"1"])
    fleet.move()
    fleet.answer(1)
    fleet.near.publish("t", bytes(100_000))
    fleet.move()
    fleet.forwards()
    fleet.advance(1.0)
    assert not any(forward.flags & TOPIC for _, forward, _, _ in fleet.forwards())
