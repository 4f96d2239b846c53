"""Catching up while other things happen: drains, repeated stalls, events of the node, and many other nodes."""

import pytest

from majula.gateway.mesh import early, kept
from majula.gateway.mesh.early import LINKING_S
from majula.gateway.mesh.reordering import COPY_TIMEOUT_S
from majula.link.send_queue import SendQueue
from majula.wire.mesh import COPY, TOPIC
from tests.clocks import Progress
from tests.sizes import sizes_of
from tests.unit.gateway.mesh.absent_nodes import UNKNOWN_LOSS, Lines, heard, loss
from tests.unit.gateway.mesh_world import LINK


def test_old_frames_of_present_nodes_do_not_push_out_what_an_absent_one_lacks(monkeypatch):
    monkeypatch.setattr(kept, "MAX_KEPT_BYTES", 1_000_000)
    lines = Lines(8)
    readers = {node: lines.reader(node, node) for node in "bcdefgh"}
    lines.leave("b")
    for number in range(24):
        for node in readers:
            lines.publish(number, topic=node, size=8_000)
        lines.advance(5.0)
    lines.come_back("b")
    lines.advance(10.0)
    assert heard(readers["b"]) == list(range(24))


def test_nodes_that_come_and_go_add_no_history_for_the_others():
    lines = Lines()
    lines.reader("b")
    for number in range(5):
        lines.leave("c")
        lines.publish(number)
        lines.come_back("c")
    assert sizes_of(lines.switch)["kept.KeptFrames._histories"] == 1


def test_repeated_stalls_do_not_hold_the_frames_behind_a_gap_for_ever():
    lines = Lines()
    reader = lines.reader("b")
    lines.publish(0)
    lines.down.add("b")  # A full link drops a frame, so no copy comes.
    lines.publish(1)
    lines.down.clear()
    lines.publish(2)
    for _ in range(int(COPY_TIMEOUT_S / 4.0) + 2):
        lines.connect("b", "a", is_stalled=True)
        lines.advance(1.0)
        lines.connect("b", "a", is_stalled=False)
        lines.advance(4.0)
    assert heard(reader) == [0, 2, loss(1)]


def test_draining_receiver_is_not_idle_before_it_has_passed_on_its_backlog():
    lines = Lines(gateways=2)
    reader = lines.reader("b", gateway=2)
    ingress = lines["b"].switches[0]
    lines.leave("b")
    lines.publish(*range(30), size=100_000)
    lines.link("b")
    lines.advance(0.1)
    ingress.drain(lines["b"].now)
    lines.settle()
    assert not ingress.is_idle()
    lines.advance(1.0)
    assert ingress.is_idle()
    assert heard(reader) == list(range(30))


def test_draining_publisher_is_not_idle_between_the_two_answers_of_a_returning_node():
    lines = Lines()
    reader = lines.reader("b")
    lines.leave("b")
    lines.publish(1)
    answers = []
    lines.carries = lambda sent: sent[0] == "a" or answers.append(sent)
    lines.link("b")
    progress = Progress()
    while not lines.switch.is_idle():
        progress.check(lines["a"].now)
        lines.deliver(answers.pop(0), "a")
        lines.settle()
    assert heard(reader) == [1]


def test_event_that_waits_for_the_link_during_the_replay_causes_no_notice():
    lines = Lines(is_linked=False, has_links=True)
    reader = lines.reader("b", "t", "$SYS.link.up")
    lines.publish(1, 2, 3)
    lines.link("b")
    lines.tell_subscriptions("b")
    lines.switch.mesh.set_congested(LINK, "hub", True, TOPIC)
    lines.switch.publish_own("$SYS.link.up", b"0", lines["a"].now)
    lines.sync("b")
    lines.switch.mesh.set_congested(LINK, "hub", False, TOPIC)
    lines.settle()
    lines.advance(10.0)
    assert heard(reader) == [0, 1, 2, 3]


@pytest.mark.parametrize("leaves", [False, True])
def test_notice_of_missed_first_publications_outlasts_a_path_that_fails(monkeypatch, leaves):
    monkeypatch.setattr(early, "MAX_EARLY_BYTES", 1)
    lines = Lines(is_linked=False, has_links=True)
    reader = lines.reader("b")
    lines.publish(0, topic="other")
    lines.publish(1)
    lines.link("b")
    lines.tell_subscriptions("b")
    if leaves:
        lines.leave("b")
        lines.advance(LINKING_S)
        lines.come_back("b")
    else:
        lines.down.add("b")
        lines.sync("b")
        lines.down.clear()
    lines.advance(10.0)
    assert heard(reader) == [UNKNOWN_LOSS]


def test_copies_of_many_small_publications_fit_into_the_queue_of_a_link():
    lines = Lines(2)
    reader = lines.reader("b")
    lines.down.add("b")
    lines.publish(*range(3_200))  # 160 a second while the link is stalled
    lines.leave("b")
    queue = SendQueue(mark_frames=1_000, mark_bytes=4 << 20)
    lines.carries = lambda sent: queue.try_put(sent[3], sent[1].flags)
    lines.link("b")
    for _ in range(30):
        queue.take()
        lines.advance(0.01)
    assert queue.dropped == 0
    assert heard(reader) == list(range(3_200))


def test_copies_for_a_node_do_not_grow_with_the_number_of_absent_nodes():
    def copied_bytes(absent):
        lines = Lines(8)
        for node in absent:
            lines.reader(node)
            lines.leave(node)
        lines.publish(1)
        lines.come_back("b")
        return sum(len(frame) for _, forward, _, frame in lines.forwards() if forward.flags == COPY)

    assert copied_bytes("bcdefgh") == copied_bytes("b") > 0


def test_many_tiny_messages_are_paced_by_their_number():
    lines = Lines(2)
    reader = lines.reader("b")
    reader.reads = False  # only when the test asks
    lines.leave("b")
    for _ in range(100):
        lines.writer.publish("t", *[b"1"] * 1_000)
    lines.link("b")
    received = []
    for _ in range(8):
        lines.advance(0.5)
        received += heard(reader)
    assert received == [1] * 100_000


def test_publisher_that_was_stopped_for_a_day_sends_nothing_so_late():
    lines = Lines(2)
    reader = lines.reader("b")
    lines.down.add("b")
    lines.publish(1)
    lines.advance(2.0)
    for node in lines.nodes.values():
        node.now += 86_400.0
    lines.advance(0.0)
    lines.come_back("b", losses=1)
    lines.advance(10.0)
    assert heard(reader) == [loss(1)]


@pytest.mark.parametrize("is_absent", [True, False])
def test_node_is_told_of_events_that_were_dropped_during_its_outage(is_absent):
    lines = Lines(2)
    reader = lines.reader("b", "$SYS.client.joined")
    lines.down.add("b")
    lines.connect("a", "b", is_stalled=True)
    if is_absent:
        lines.leave("b")
    lines.switch.event_gaps.announce("$SYS.client.joined", 5, lines["a"].now)
    lines.leave("b")
    lines.come_back("b")
    assert heard(reader) == [UNKNOWN_LOSS]
