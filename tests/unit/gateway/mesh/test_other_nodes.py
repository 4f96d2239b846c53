"""What a gateway refuses from other nodes, and what it forgets about them."""

from majula.auth.remote_policy import RemoteRule
from majula.gateway.mesh import outages
from tests.sizes import sizes_of
from tests.unit.gateway.mesh.absent_nodes import Lines, heard
from tests.unit.gateway.mesh_world import total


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
