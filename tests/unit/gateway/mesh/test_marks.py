"""When a MARK is sent: a second after a publication, or from a metered node without a packet of its own."""

from __future__ import annotations

from majula.wire.headers import Publish, Slow
from tests.unit.gateway.clients import subscriber
from tests.unit.gateway.mesh_world import Mesh


def lose(mesh, writes, topic):
    mesh.carries = lambda sent: False
    writes.publish(topic, b"lost")
    mesh.carries = lambda sent: True


def test_loss_is_told_although_another_route_begins_before_the_mark():
    mesh = Mesh(3)
    reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
    subscriber(mesh["c"], "u")
    writes.publish("t", b"1")
    lose(mesh, writes, "t")
    writes.publish("u", b"2")
    mesh.advance(1.1)
    assert reads.headers() == [Publish("t"), Slow(1, between_nodes=True)]


def test_readings_of_a_metered_node_take_one_forward_each_and_the_next_one_tells_of_a_loss():
    mesh = Mesh(2, is_metered=True)
    reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
    mesh.sent.clear()
    for _ in range(12):
        writes.publish("t", b"1")
        mesh.advance(10.0)
    assert (len(mesh.sent), reads.headers()) == (12, [Publish("t")] * 12)
    lose(mesh, writes, "t")
    mesh.advance(10.0)
    writes.publish("t", b"2")
    assert reads.headers() == [Slow(1, between_nodes=True), Publish("t")]


def test_last_loss_of_a_metered_node_is_told_after_a_minute_whatever_it_publishes_to_others():
    mesh = Mesh(3, is_metered=True)
    reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
    subscriber(mesh["c"], "u")
    writes.publish("t", b"1")
    lose(mesh, writes, "t")
    for _ in range(7):
        writes.publish("u", b"2")
        mesh.advance(9.0)
    assert reads.headers() == [Publish("t"), Slow(1, between_nodes=True)]
