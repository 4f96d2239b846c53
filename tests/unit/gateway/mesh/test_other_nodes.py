"""What a gateway refuses from other nodes, queues for them, and forgets about them."""

from majula.auth.remote_policy import RemoteRule
from majula.gateway.mesh import outages
from majula.gateway.settings import GatewayLimits
from majula.wire.frames import encode_frame
from majula.wire.headers import Slow
from tests.sizes import sizes_of
from tests.unit.gateway.mesh.absent_nodes import UNKNOWN_LOSS, Lines, heard, loss
from tests.unit.gateway.mesh_world import LINK, total


def test_denied_publication_does_not_reach_a_member_of_a_queue_group():
    lines = Lines(policy=(RemoteRule(("*",), ("*:*",), ("publish:secret",)),))
    member = lines.reader("b", "t", "secret", queue="g")
    lines.publish(1, topic="secret")
    lines.publish(2)
    assert heard(member) == [2]
    assert total(lines, "b", "mesh_denied_total") == 1


def test_unicast_of_a_replaced_gateway_takes_no_room_among_those_that_await_their_row():
    lines = Lines()
    member = lines.reader("b", queue="g")
    lines.connect("a", "b", queue_groups_catch_up=False)
    lines.connect("b", "a", gateways={"gateway:1": 2})
    lines.publish(1)
    assert heard(member) == []
    assert total(lines, "b", "mesh_former_lives_total") > 0
    assert total(lines, "b", "mesh_early") == 0


def test_count_of_a_forgotten_node_is_forgotten_too(monkeypatch):
    monkeypatch.setattr(outages, "MAX_ABSENT_NODES", 1)
    lines = Lines(4)
    for node in "bcd":
        lines.reader(node)
    lines.publish(1)
    for node in "bcd":
        lines.leave(node)
    assert sizes_of(lines.switch)["counts.PublicationCounts._totals"] == 1


def test_unknown_loss_stays_unknown_when_a_counted_one_joins_its_notice():
    lines = Lines()
    reader = lines.reader("b")
    for notice in (loss(1), UNKNOWN_LOSS, loss(2)):
        lines.switch.egress.answer(lines.switch.mesh.ingress("b"), encode_frame(notice), lines["a"].now)
    lines.settle()
    lines.advance(1.0)
    assert heard(reader) == [loss(1), Slow(3, between_nodes=True, count_unknown=True)]


def test_link_with_new_frames_is_offered_once():
    lines = Lines()
    lines.reader("b", "$SYS.link.up")
    for _ in range(2):
        lines.switch.publish_own("$SYS.link.up", b"1", lines["a"].now)
    assert lines.switch.mesh.take_links() == [LINK]
    assert lines.switch.mesh.take_links() == []


def test_one_very_large_frame_at_a_time_is_exempt_from_the_limit_of_a_queue():
    lines = Lines(limits=GatewayLimits(queue_bytes=10_000))  # A neighbour's queue has four times that.
    lines.reader("b")
    lines.is_blocked = True
    lines.publish(1, size=15_000)
    lines.publish(2, size=24_000)
    lines.publish(3, size=21_000)
    lines.publish(4, size=90_000)
    assert lines.figure("mesh_dropped_messages_total") == 1
    lines.publish(5, size=15_000)
    assert lines.figure("mesh_dropped_messages_total") == 2

    lines.is_blocked = False
    lines.settle()
    lines.publish(6, size=90_000)
    assert lines.figure("mesh_dropped_messages_total") == 2
