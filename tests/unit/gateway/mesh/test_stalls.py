"""What gateways do when a path stalls, and when it moves while frames are under way."""

from __future__ import annotations

from collections import deque
from itertools import product
from random import Random

import pytest
from msgspec.structs import replace

from majula.gateway.mesh import kept, reordering, topic_ingress
from majula.gateway.mesh.outages import RECOVERY_S
from majula.gateway.mesh.reordering import COPY_TIMEOUT_S, MOVED_TIMEOUT_S, Reordering
from majula.gateway.settings import CATCH_UP_S, GatewayLimits
from majula.wire.frames import TYPE_AT, frame_body, pack_frame, split_run
from majula.wire.headers import JSON, NOT_BEGUN, Call, Cancel, Fault, Publish, Register, Request, Result, Send, Slow, Subscribe
from majula.wire.mesh import AFTER_TYPE, SEQUENCE_WINDOW, TOPIC, After, Received, encode_forward_header, forward_frame
from tests.unit.gateway.mesh.moving_paths import Paths
from tests.unit.gateway.mesh_world import Mesh
from tests.unit.gateway.world import Node


@pytest.fixture
def paths():
    """A first publication has arrived, and then the path has stalled."""
    made = Paths()
    made.publish(0)
    assert made.received() == [0]
    made.stalled.add(0)
    return made


def kinds(client):
    return [type(header) for header in client.headers()]


@pytest.mark.parametrize("late_s", [0.0, 50.0])
def test_publications_on_a_stalled_path_come_by_the_new_one_in_order_and_once(paths, late_s):
    paths.publish(1, 2)
    paths.move(1)
    paths.publish(3)
    assert paths.received() == [1, 2, 3]
    paths.advance(late_s)
    paths.resume(0)
    assert paths.received() == []


@pytest.mark.parametrize("gateways", [1, 2])
def test_only_the_missing_call_is_sent_again_and_it_runs_once(gateways):
    paths = Paths(gateways)
    paths.near.send(Call(1, "f"), b"first")
    paths.stalled.add(0)
    paths.near.send(Call(2, "f"), b"second")
    paths.move(1)
    assert [body for _, body in paths.far.frames()] == [b"first", b"second"]
    paths.resume(0)
    assert (paths.far.frames(), paths.near.frames(), paths.figure("mesh_resent_total")) == ([], [], 1)


def test_result_on_a_stalled_path_comes_by_the_new_one(paths):
    paths.near.send(Register(0, "g"))
    paths.far.send(Call(7, "g"))
    paths.advance(3)  # The first call begins in doubt, as the question for its age is stalled.
    paths.near.send(Result(paths.near.only()[0].call, 1), b"result")
    paths.move(1)
    assert paths.far.only() == (Result(7, 1), b"result")


def test_copies_go_only_to_the_node_that_lacks_them(paths):
    paths["c"].client("other").send(Subscribe(0, "t"))
    paths.publish(1)
    paths.forwards()
    paths.move(1)
    assert paths.received() == [1]
    assert not any("c" in header.destinations for _, _, header, _ in paths.forwards())


def test_node_on_the_way_may_move_the_path_before_the_sender_knows(paths):
    paths.publish(1)
    paths.path = 1
    paths.publish(2)
    assert paths.received() == []
    paths.move(1)
    assert paths.received() == [1, 2]


def test_news_of_a_move_may_overtake_the_first_frames_on_the_new_path(paths):
    paths.publish(1)
    paths.path, paths.stalled = 1, {0, 1}
    paths.publish(2)
    paths.move(1)
    paths.under_way[1].reverse()
    paths.resume(1)
    assert paths.received() == [1, 2]


def test_sender_may_know_the_new_path_before_a_node_on_the_way(paths):
    paths.publish(1)
    paths.move(0)
    paths.publish(2)
    paths.path = 1
    paths.publish(3)
    paths.advance(0.3)
    assert paths.received() == [1, 2, 3]


def test_publication_waits_only_briefly_for_a_move_that_nobody_announces(paths):
    paths.publish(1)
    paths.path = 1
    paths.publish(2)
    paths.advance(MOVED_TIMEOUT_S)
    assert kinds(paths.far) == [Publish, Slow]


@pytest.mark.parametrize(("detoured", "following"), list(product(["t", "both"], repeat=2)))
def test_link_may_return_from_a_stalled_detour_before_the_sender_knows(paths, detoured, following):
    paths.share("both")
    paths.stalled = {1}
    paths.move(1)
    paths.near.publish(detoured, b"1")
    paths.path = 0
    paths.near.publish(following, b"2")
    paths.move(0)
    assert paths.received() == [1, 2]


def test_copies_may_take_a_stalled_detour_too(paths):
    paths.publish(1, 2, 3)
    paths.stalled.add(1)
    paths.move(1)
    paths.pass_one(1)
    del paths.under_way[1][1]
    paths.resume(1)
    assert paths.received() == [1]
    paths.move(1)
    assert paths.received() == [2, 3]


def test_gap_before_the_last_copy_is_given_up_soon(paths):
    paths.publish(1, 2)
    paths.stalled.add(1)
    paths.move(1)
    paths.pass_one(1)
    paths.under_way[1].popleft()
    paths.resume(1)
    paths.advance(MOVED_TIMEOUT_S)
    assert kinds(paths.far) == [Publish, Slow]


@pytest.mark.parametrize("does_resume", [True, False])
def test_copies_wait_a_moment_for_originals_that_are_no_longer_kept(paths, monkeypatch, does_resume):
    monkeypatch.setattr(kept, "MAX_KEPT_BYTES", 2_000)
    paths.publish(*range(1, 30))
    paths.move(1)
    if does_resume:
        paths.resume(0)
    paths.advance(MOVED_TIMEOUT_S)
    received = [int(split_run(body)[0]) for header, body in paths.far.frames() if isinstance(header, Publish)]
    assert received == list(range(received[0], 30))
    assert (received[0] == 1) == does_resume


def test_path_that_keeps_dropping_delays_only_once(paths):
    def passes_gap():
        paths.far.frames()
        for paths.path in (0, 1):
            paths.publish(1)
        return Publish in kinds(paths.far)

    assert not passes_gap()
    for _ in range(4):
        paths.advance(3.0)
        assert passes_gap()
    paths.advance(6.0)
    assert not passes_gap()


@pytest.mark.parametrize("end", ["link", "node"])
def test_publication_does_not_wait_for_those_that_ended_with_their_link(paths, end):
    paths.publish(1)
    if end == "node":
        paths.cut("a", "b")
        paths.connect("b", "a", resends=True)
    paths.connect("a", "b", losses=1, resends=True)
    paths.path = 1
    paths.publish(2)
    assert Publish in kinds(paths.far)


def test_only_routes_that_overlap_name_their_predecessors():
    numbering = reordering.Numbering()
    taken = [numbering.take(tuple(nodes)) for nodes in ("b", "cd", "b", "cd", "bc", "bc", "c")]
    first = After(0, {})
    assert taken == [(1, first), (2, first), (2, None), (3, None), (5, After(2, {"c": 3})), (6, None), (7, None)]


def test_predecessors_of_many_nodes_are_bounded_and_never_too_high():
    numbering = reordering.Numbering()
    numbers = {node: numbering.take((node,))[0] for node in map(str, range(100))}
    _, after = numbering.take(tuple(numbers))
    assert after == After(1, dict(list(numbers.items())[-reordering.MAX_NAMED_NODES :]))


def test_node_that_is_not_named_still_waits_after_a_move(paths, monkeypatch):
    monkeypatch.setattr(reordering, "MAX_NAMED_NODES", 0)
    paths.share("both")
    paths.publish(1)
    paths.stalled.add(1)
    paths.move(1)
    paths.near.publish("both", b"2")
    paths.resume(1)
    assert paths.received() == [1, 2]


def test_older_node_gets_no_frame_that_it_would_refuse(paths):
    paths.share("both")
    paths.near.publish("both", b"1")
    paths.connect("a", "c", resends=False)
    paths.connect("a", "c", losses=1)
    paths.connect("a", "b", boot_epoch=2)
    paths.forwards()
    paths.near.publish("both", b"2")
    has_after = {header.destinations: frame_body(frame)[TYPE_AT] == AFTER_TYPE for _, _, header, frame in paths.forwards()}
    assert has_after == {("b",): True, ("c",): False}


@pytest.mark.parametrize("body", [b"\0", pack_frame(bytes([0x92, AFTER_TYPE, 0xC0]), b"")])
def test_malformed_predecessor_is_counted_and_holds_nothing_up(paths, body):
    paths.publish(1)
    name, forward, header, _ = paths.under_way[0][0]
    paths.deliver((name, forward, header, forward_frame(flags=TOPIC, sequence=9, rest=forward.rest, body=body)), "b")
    paths.resume(0)
    assert paths.received() == [1]
    assert paths["b"].switches[0].mesh_ingress.statistics()["mesh_wrong_total"] == 1


@pytest.mark.parametrize("bound", ["time", "bytes", "link"])
def test_wait_for_copies_that_never_come_is_bounded_and_the_loss_is_told(paths, monkeypatch, bound):
    paths.publish(1)
    paths.stalled.add(1)
    paths.move(1)
    paths.pass_one(1)
    paths.under_way[1].clear()
    paths.resume(1)
    paths.publish(2)
    assert paths.received() == []
    if bound == "bytes":
        monkeypatch.setattr(topic_ingress, "_MAX_REORDERED_BYTES", 1)
    elif bound == "link":
        paths.connect("b", "a", losses=1)
    paths.advance({"time": COPY_TIMEOUT_S, "bytes": 1.0, "link": RECOVERY_S}[bound])
    assert kinds(paths.far) == [Publish, Slow]


def test_late_copy_of_a_publication_that_followed_the_move_is_dropped(paths):
    paths.advance(2.0)
    paths.resume(0)
    paths.stalled = {1}
    paths.move(1)
    paths.publish(1)
    paths.pass_one(1)
    paths.pass_one(1)
    paths.advance(50.0)
    paths.resume(1)
    assert paths.received() == [1]


def test_newer_publication_waits_for_each_copy_on_a_path_that_stalls_too(paths):
    paths.stalled.add(1)
    paths.publish(1, 2)
    paths.move(1)
    paths.publish(3)
    paths.pass_one(1)
    for _ in range(3):
        paths.pass_one(1)
        paths.advance(15.0)
    assert paths.received() == [1, 2, 3]


def test_publication_on_another_path_does_not_wait_if_nothing_can_be_missing(paths):
    paths["c"].client("other").send(Subscribe(0, "gaps"))
    paths.path = 1
    paths.publish(1)
    assert paths.received() == [1]
    paths.move(2)
    paths.near.publish("gaps", b"")
    paths.publish(2)
    assert paths.received() == [2]


def test_first_call_after_a_move_is_sent_again_if_a_node_on_the_way_was_behind(paths):
    paths.move(0)
    paths.near.send(Call(1, "f"))
    paths.path = 1
    paths.advance(0.3)
    assert kinds(paths.far) == [Call]


def test_copy_that_a_congested_link_returns_is_sent_once_more():
    paths = Paths()
    paths.stalled = {0, 1}
    paths.near.send(Call(1, "f"))
    paths.move(1)
    paths.pass_one(1)
    paths.deliver(paths.under_way[1].popleft(), "a")
    paths.resume(1)
    assert paths.far.frames() == []
    paths.advance(0.3)
    assert (kinds(paths.far), paths.near.frames()) == ([Call], [])


def test_traffic_to_others_takes_no_numbers_of_a_node_and_its_numbers_never_repeat():
    paths = Paths()

    def number(call, node):
        paths.forwards()
        paths.near.send(Call(call, "whoami", provider="init", node=node))
        return paths.forwards()[0][1].sequence

    _, before, _, after = map(number, range(1, 5), "bbcb", strict=True)
    assert after == before + 1
    paths.cut("a", "b")
    paths.connect("a", "b")
    assert number(5, "b") > after


def test_move_onto_a_stalled_path_piles_up_few_questions(paths):
    paths.stalled.add(1)
    paths.move(1)
    paths.advance(kept.KEPT_S)
    assert 5 < len(paths.under_way[1]) < 15


def test_unanswered_move_is_given_up_with_the_last_kept_frame(paths):
    paths.move(0)
    paths.publish(1)
    paths.advance(CATCH_UP_S + 2 * kept.KEPT_S)
    paths.forwards()
    paths.advance(60.0)
    assert paths.forwards() == []


def test_older_node_is_not_asked_and_not_waited_for(paths):
    paths.connect("b", "a", resends=False)
    paths.connect("a", "b", resends=False)
    paths.publish(1)
    paths.forwards()
    paths.move(1)
    assert paths.forwards() == []
    paths.publish(2)
    assert paths.received() == [2]


def test_call_that_has_failed_with_its_link_is_not_sent_again(paths):
    paths.near.send(Call(1, "f"))
    paths.move(1, losses=1)
    assert paths.near.only()[0].fault.code == "provider_lost"
    assert paths.far.frames() == []


@pytest.mark.parametrize("is_returned_first", [True, False])
def test_call_is_either_refused_as_not_begun_or_sent_again(paths, is_returned_first):
    paths.near.send(Call(1, "f"))
    returned = paths.under_way[0].popleft()
    steps = [lambda: paths.deliver(returned, "a"), lambda: paths.move(1)]
    for step in steps if is_returned_first else reversed(steps):
        step()
    paths.settle()
    assert (kinds(paths.near), kinds(paths.far)) == (([Result], []) if is_returned_first else ([], [Call]))


@pytest.mark.parametrize("is_known", [True, False])
def test_another_ingress_gateway_gets_no_copies_of_what_the_first_one_has_delivered(is_known):
    paths = Paths(gateways=2)
    paths.publish(1)
    paths.near.send(Request(1, "node.info", JSON, "b"))
    paths.forwards()
    deliver = paths.deliver
    paths.deliver = lambda sent, to: deliver(sent, to, "gateway:2" if to == "b" else "")
    if is_known:
        paths.connect("a", "b", gateways={"gateway:2": 1})
    paths.stalled.add(0)
    paths.publish(2)
    paths.move(1)
    assert paths.received() == ([1, 2] if is_known else [1])
    assert not any(b"node.info" in frame for _, _, _, frame in paths.forwards())


def test_flood_to_another_node_is_bounded_and_displaces_nothing(paths, monkeypatch):
    monkeypatch.setattr(kept, "MAX_KEPT_BYTES", 20_000)
    paths.publish(1)
    paths["c"].client("other").send(Subscribe(0, "flood"))
    for _ in range(100):
        paths.near.publish("flood", bytes(1_000))
        assert paths.figure("mesh_kept_bytes") <= 20_000
    paths.move(1)
    assert paths.received() == [1]


def test_frames_are_kept_through_the_longest_stall_and_then_dropped(paths):
    paths.advance(19.0)
    paths.publish(1)
    paths.advance(19.0)
    paths.move(1)
    assert paths.received() == [1]
    paths.advance(CATCH_UP_S + 2 * kept.KEPT_S)
    assert paths.figure("mesh_kept_bytes") == 0


def test_answer_names_the_numbers_that_its_gateway_would_still_take():
    received = Received(1, 0, newest=20_000, seen=bytes([0b101, 0b1]))
    ages = (-1, 0, 1, 2, 8, 16, SEQUENCE_WINDOW - 1, SEQUENCE_WINDOW)
    assert [age for age in ages if received.lacks(20_000 - age)] == [-1, 1, 16, SEQUENCE_WINDOW - 1]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_nothing_is_lost_or_doubled_however_paths_move_and_overtake_each_other(seed):
    random, paths, count = Random(seed), Paths(), 0
    paths["c"].client("other").send(Subscribe(0, "gaps"))
    paths.share("both")
    paths.stalled = {0, 1, 2}
    for _ in range(300):
        path, draw = random.randrange(3), random.random()
        if draw < 0.25:
            paths.near.publish(random.choice(["t", "both"]), b"%d" % count)
            count += 1
        elif draw < 0.3:
            paths.near.publish("gaps", b"")
        elif draw < 0.35:
            paths.move(path)
        elif draw < 0.4:
            paths.path = path  # a link knows it before the gateway
        elif paths.under_way[path]:
            paths.pass_one(path)
        paths.advance(MOVED_TIMEOUT_S / 400)
    paths.move(paths.path)
    paths.resume(paths.path)
    assert paths.received() == list(range(count))
    for path in range(3):
        paths.resume(path)
    paths.advance(COPY_TIMEOUT_S)
    assert paths.received() == []


def test_original_that_comes_a_whole_stall_after_its_copy_is_dropped(paths):
    paths.advance(2.0)
    paths.resume(0)
    paths.stalled = {0}
    paths.move(0)
    paths.publish(1)
    paths.path = 1
    paths.pass_one(0)  # only MOVED gets through the former path
    paths.advance(40.0)
    paths.resume(0)
    assert paths.received() == [1]


def enter_at(paths, role):
    paths.deliver = lambda sent, to: Paths.deliver(paths, sent, to, sent[2].receiver or (role if to == "b" else ""))


def two_gateways():
    paths = Paths(gateways=2)
    paths.publish(0)
    assert paths.received() == [0]
    return paths


def test_restart_of_a_gateway_that_is_not_the_ingress_loses_nothing():
    paths = two_gateways()
    paths.stalled.add(0)
    paths.publish(1)
    paths.connect("a", "b", gateways={"gateway:1": 1, "gateway:2": 2})
    paths.move(1)
    paths.publish(2)
    paths.resume(0)
    assert paths.received() == [1, 2]


def test_call_that_has_run_by_its_copy_does_not_run_at_the_next_life_of_its_gateway(paths):
    paths.near.send(Call(1, "f"), b"pay")
    paths.move(1)
    assert kinds(paths.far) == [Call]
    restarted = paths.nodes["b"] = Node(1, GatewayLimits(), node_id="b", boot_epoch=2, now=paths["a"].now)
    paths.connect("b", "a")
    provider = restarted.client("far")
    provider.send(Register(0, "f"))
    paths.resume(0)
    assert provider.frames() == []
    assert restarted.switches[0].mesh_ingress.statistics()["mesh_former_lives_total"] > 0


def test_restarted_node_does_not_wait_for_the_copies_of_a_move_before_its_restart(paths):
    paths.publish(1)
    paths.stalled.add(1)
    paths.move(1)
    restarted = paths.nodes["b"] = Node(1, GatewayLimits(), node_id="b", boot_epoch=2, now=paths["a"].now)
    paths.connect("b", "a")
    paths.connect("a", "b", boot_epoch=2)
    paths.far = restarted.client("far")
    paths.far.send(Subscribe(0, "t"))
    paths.resume(1)
    paths.publish(2)
    assert paths.received() == [2]


def test_older_node_is_not_told_for_which_life_a_call_is():
    mesh = Mesh()
    mesh["a"].client("near").send(Call(1, "whoami", provider="init", node="b"))
    assert {header.role for _, _, header, _ in mesh.forwards()} == {"gateway:1"}


def test_publication_that_has_come_as_a_copy_does_not_come_again_by_the_next_ingress():
    paths = two_gateways()
    paths.stalled.add(0)
    paths.publish(1)
    paths.move(1)
    paths.advance(2.0)
    assert paths.received() == [1]
    enter_at(paths, "gateway:2")
    paths.connect("a", "b", gateways={"gateway:2": 1})
    paths.advance(1.0)
    paths.resume(0)
    paths.advance(MOVED_TIMEOUT_S)
    assert paths.received() == []


def test_former_ingress_delivers_before_the_new_one():
    paths = two_gateways()
    first, second = (switch.mesh_ingress for switch in paths["b"].switches)
    enter_at(paths, "gateway:2")
    second.ingress_changed(paths["b"].now)
    paths.publish(1)
    paths.connect("a", "b", gateways={"gateway:2": 1})
    paths.advance(0.5)
    enter_at(paths, "gateway:1")
    first.ingress_changed(paths["b"].now)
    second.ingress_changed(paths["b"].now)
    paths.connect("a", "b", gateways={"gateway:1": 2, "gateway:2": 1})
    paths.publish(2)
    assert paths.received() == [1, 2]


def test_new_subscriber_does_not_hide_the_predecessor_of_a_fleet():
    numbering, fleet = reordering.Numbering(), tuple(map(str, range(50)))
    last, _ = numbering.take(fleet)
    _, after = numbering.take((*fleet, "new"))
    assert after == After(last, {"new": 0})


def test_original_and_copy_that_both_wait_are_delivered_once(paths):
    paths.publish(1, 2)
    paths.stalled.add(1)
    paths.move(1)
    paths.pass_one(1)
    for path in (0, 1):
        paths.deliver(paths.under_way[path].pop(), "b")
    paths.resume(1)
    assert paths.received() == [1, 2]


def test_new_ingress_that_the_sender_knows_does_not_wait():
    paths = two_gateways()
    enter_at(paths, "gateway:2")
    paths.connect("a", "b", gateways={"gateway:2": 1})
    paths.move(1)
    paths.publish(1)
    assert paths.received() == [1]


@pytest.mark.parametrize("restart", [{"gateways": {"gateway:1": 2}}, {"boot_epoch": 2}])
def test_restarted_ingress_does_not_wait_for_what_went_to_its_former_life(paths, restart):
    paths.publish(1)
    paths.connect("a", "b", **restart)
    paths.path = 1
    paths.publish(2)
    assert Publish in kinds(paths.far)


def test_ingress_that_returns_does_not_wait_for_what_another_one_has_delivered():
    paths = two_gateways()
    enter_at(paths, "gateway:2")
    paths.publish(1)
    paths.advance(MOVED_TIMEOUT_S)
    enter_at(paths, "gateway:1")
    paths["b"].switches[0].mesh_ingress.ingress_changed(paths["b"].now)
    paths.far.frames()
    paths.publish(2)
    assert paths.received() == [2]


def test_late_moved_does_not_let_a_late_original_pass_for_new(paths):
    paths.publish(1)
    paths.move(0)
    paths.publish(2)
    paths.move(1)
    assert paths.received() == [1, 2]
    paths.advance(50.0)
    paths.resume(0)
    assert paths.received() == []


def test_move_with_a_loss_still_names_the_predecessor(paths):
    paths.publish(1)
    paths.move(0, losses=1)
    paths.path = 1
    paths.publish(2)
    paths.advance(0.3)
    assert paths.received() == [1, 2]


def test_restart_of_the_sender_releases_what_waits(paths):
    paths.publish(1, 3)
    name, forward, header, frame = paths.under_way[0].pop()
    paths.path = 1
    paths.publish(2)
    rest = encode_forward_header(replace(header, life=header.life + 1))
    paths.deliver((name, forward, header, forward_frame(flags=TOPIC, sequence=1, rest=rest, body=frame_body(frame))), "b")
    paths.settle()
    assert paths.received() == [2, 3]


def test_frame_without_predecessor_releases_earlier_ones_and_their_bytes():
    waiting = Reordering(1, 0.0)
    waiting.receive(3, 2, b"", 0.0, is_copy=False)
    assert (waiting.receive(4, 0, b"", 0.0, is_copy=False), waiting.bytes) == ([(3, b""), (4, b"")], 0)


def test_first_copy_may_be_newer_than_the_move():
    waiting = Reordering(1, 0.0)
    waiting.moved(3, 0.0)
    assert waiting.receive(5, 0, b"", 0.0, is_copy=True)


def test_late_moved_lowers_nothing_and_originals_renew_the_wait():
    waiting = Reordering(1, 0.0)
    waiting.moved(3, 0.0)
    waiting.moved(2, 0.0)
    waiting.receive(2, 1, b"", 5.0, is_copy=False)
    assert waiting.until == 5.0 + COPY_TIMEOUT_S


# --- every path stalls


def stall(mesh, node="b"):
    mesh.connect("a", node, is_stalled=True)
    mesh.settle()


def farther_provider(mesh):
    mesh.connect("a", "c", cost=500.0)
    other = mesh["c"].client("other")
    other.send(Register(0, "f"))
    return other


@pytest.mark.parametrize("idempotent", [False, True])
def test_calls_to_the_only_provider_wait_for_the_end_of_a_stall(paths, idempotent):
    paths.near.send(Call(1, "f", idempotent=idempotent))
    stall(paths)
    paths.near.send(Call(2, "f", idempotent=idempotent))
    paths.resume(0)
    assert (kinds(paths.far), paths.near.frames()) == ([Call, Call], [])


def test_new_and_idempotent_calls_go_to_a_provider_that_answers_and_plain_ones_wait(paths):
    other = farther_provider(paths)
    paths.near.send(Call(1, "f"), b"plain")
    paths.near.send(Call(2, "f", idempotent=True), b"idempotent")
    stall(paths)
    paths.near.send(Call(3, "f"), b"new")
    assert [body for _, body in other.frames()] == [b"idempotent", b"new"]
    paths.resume(0)
    assert (paths.far.only()[1], paths.near.frames()) == (b"plain", [])


def test_call_does_not_move_to_a_provider_that_is_stalled_too(paths):
    other = farther_provider(paths)
    paths.near.send(Call(1, "f", idempotent=True))
    stall(paths, "c")
    stall(paths)
    paths.resume(0)
    assert (kinds(paths.far), other.frames()) == ([Call], [])


def test_provider_that_was_full_comes_before_a_stalled_one(paths):
    other = farther_provider(paths)
    stall(paths)
    paths.near.send(Call(1, "f"))
    other.send(Result(other.only()[0].call, 0, Fault("overloaded", "", NOT_BEGUN)))
    paths.near.send(Call(2, "f"))
    assert kinds(other) == [Call]


@pytest.mark.parametrize("has_moved", [True, False])
def test_private_message_follows_a_client_that_has_left_a_stalled_node_and_otherwise_waits(has_moved):
    paths = Paths()
    sender, bob = paths["a"].client("ann", speaks_flows=False), paths["b"].client("bob", speaks_flows=False)
    sender.send(Request(1, "messages.send", JSON), b'{"client": "bob", "message": 1}')
    paths.advance(2.0)
    assert kinds(bob) == [Send]
    paths.stalled.add(0)
    stall(paths)
    if has_moved:
        bob = paths["c"].client("bob", speaks_flows=False)
    sender.send(Request(2, "messages.send", JSON), b'{"client": "bob", "message": 2}')
    paths.advance(10.0)
    paths.resume(0)
    assert kinds(bob) == [Send]


def test_queue_group_prefers_a_member_that_answers(paths):
    other = farther_provider(paths)
    for member in (paths.far, other):
        member.send(Subscribe(0, "work", queue="g"))
    stall(paths)
    paths.near.publish("work", b"1")
    assert other.messages() == [b"1"]


def test_store_leases_no_job_to_a_stalled_worker(paths):
    paths.near.send(Register(0, "@store.jobs.fetch"))
    paths.near.send(Register(0, "@store.jobs.append"))
    paths.far.send(Call(1, "@store.jobs.fetch"))
    paths.far.send(Call(2, "@store.jobs.append"))
    paths.advance(3)  # The first call begins in doubt, as the question for its age is stalled.
    fetch, _ = paths.near.headers()
    stall(paths)
    assert paths.near.headers() == [Cancel(fetch.call)]
    paths.resume(0)
    assert paths.far.only()[0].fault.code == "unavailable"


def test_private_message_finds_a_client_whose_node_answers_late(paths):
    sender, bob = paths["a"].client("ann", speaks_flows=False), paths["b"].client("bob", speaks_flows=False)
    sender.send(Request(1, "messages.send", JSON), b'{"client": "bob", "message": 5}')
    delayed = deque([0] * 7)
    for _ in range(50):
        paths.advance(0.1)
        delayed.append(len(paths.under_way[0]) - sum(delayed))
        for _ in range(delayed.popleft()):
            paths.pass_one(0)
    assert kinds(bob) == [Send]
