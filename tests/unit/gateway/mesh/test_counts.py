"""When a gateway sends a MARK, and which counts it has."""

from math import inf

from majula.gateway.mesh.counts import PublicationCounts
from majula.gateway.mesh.peers import MeshRoute
from tests.sizes import sizes_of
from tests.unit.gateway.mesh.lone_sender import LoneSender


def publish(counts, node, now):
    route = MeshRoute(None, (node,), b"", knows_after=True)
    counts.add(route, now)
    route.uncounted += 1


def test_mark_is_due_once_and_a_second_after_a_publication():
    counts = PublicationCounts()
    publish(counts, "b", 10.0)
    assert [counts.take_due(now) for now in (10.9, 11.0)] == [set(), {"b"}]
    assert counts.mark_at == inf
    publish(counts, "c", 20.0)
    assert counts.take_due(21.0) == {"c"}


def test_mark_is_repeated_once_and_only_for_a_node_that_has_got_messages():
    counts = PublicationCounts()
    publish(counts, "b", 10.0)
    counts.take_due(11.0)
    for node in "bc":
        counts.repeat_mark(node, 20.0)
    assert [counts.take_due(now) for now in (20.9, 21.0)] == [set(), {"b"}]
    publish(counts, "c", 30.0)
    assert counts.take_due(31.0) == {"c"}


def test_metered_node_sends_a_lone_mark_once_after_a_minute():
    counts = PublicationCounts(is_metered=True)
    publish(counts, "b", 10.0)
    assert [counts.take_due(now) for now in (11.0, 70.9, 71.0)] == [set(), set(), {"b"}]
    assert counts.mark_at == inf


def test_total_includes_the_newest_message_and_holds_on_to_no_route():
    counts = PublicationCounts()
    publish(counts, "b", 10.0)
    assert counts.total("b") == 1
    counts.take_due(11.0)
    assert sizes_of(counts)["peers.MeshRoute"] == 0


def test_each_later_message_on_a_route_plans_a_mark_although_the_one_before_found_no_path():
    sender = LoneSender(catch_up_s=0)
    sender.remove_row()
    for _ in range(2):
        sender.publish()
        sender.now += 1.0
        assert sender.mesh.on_timer(sender.now) == ["b"]
