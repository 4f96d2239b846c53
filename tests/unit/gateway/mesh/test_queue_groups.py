"""A queue group whose members are cut off gets what it has missed, or its members are told. One member gets each message."""

import pytest

from majula.auth.remote_policy import RemoteRule
from majula.gateway.mesh.kept import KEPT_S
from majula.gateway.mesh.outages import COUNTED_S
from majula.gateway.settings import CATCH_UP_S, GatewayLimits
from majula.wire.frames import encode_frame, encode_run, find_frames
from majula.wire.headers import Publish, Slow
from majula.wire.mesh import TOPIC
from tests.unit.gateway.mesh.absent_nodes import UNKNOWN_LOSS, Lines, heard, loss
from tests.unit.gateway.mesh_world import LINK


def publish_within_a_turn(lines, *numbers):
    """Give the gateway a frame for each number, and do not end its loop turn."""
    chunk = b"".join(encode_frame(Publish("t"), encode_run([b"%d" % number])) for number in numbers)
    lines.switch.client_ingress.receive(lines.writer.session, chunk, find_frames(chunk, 0, len(chunk)), lines["a"].now)


class TestCatchingUp:
    def test_members_at_two_gateways_share_all_of_an_outage_in_order(self):
        lines = Lines(gateways=2)
        members = [lines.reader("b", queue="g", gateway=gateway) for gateway in (1, 2)]
        plain, other_group = lines.reader("b"), lines.reader("b", queue="h")
        lines.down.add("b")
        for second in range(120):
            if second == 20:
                lines.leave("b")
            if second == 80:
                lines.expire("b")
            lines.publish(second)
            lines.advance(1.0)
        lines.link("b")
        lines.publish(120)
        lines.sync("b")
        lines.publish(121)
        lines.advance(CATCH_UP_S)

        assert sorted(map(heard, members)) == [list(range(0, 122, 2)), list(range(1, 122, 2))]
        assert heard(plain) == heard(other_group) == list(range(122))

    def test_messages_in_flight_come_late_to_their_node_and_later_ones_go_to_a_member_elsewhere(self):
        lines = Lines()
        near, far = lines.reader("b", queue="g"), lines.reader("c", queue="g")
        lines.connect("a", "c", cost=50.0)
        lines.down.add("b")
        lines.publish(1)
        lines.leave("b")
        lines.publish(2)
        lines.expire("b")
        lines.link("b")
        lines.publish(3)
        lines.sync("b")
        lines.publish(4)
        assert (heard(near), heard(far)) == ([1, 4], [2, 3])

    def test_nothing_is_kept_while_the_publishers_node_has_a_member(self):
        lines = Lines()
        local, absent = lines.reader("a", queue="g"), lines.reader("b", queue="g")
        lines.leave("b")
        lines.expire("b")
        lines.publish(1)
        lines.come_back("b")
        assert (heard(local), heard(absent)) == ([1], [])

    def test_of_two_absent_nodes_the_one_that_has_left_last_gets_the_messages(self):
        lines = Lines()
        first, last = lines.reader("b", queue="g"), lines.reader("c", queue="g")
        lines.leave("b")
        lines.advance(1.0)
        lines.leave("c")
        lines.publish(1, 2)
        lines.come_back("b")
        lines.publish(3)
        lines.come_back("c")
        assert (heard(first), heard(last)) == ([3], [1, 2])

    def test_copy_of_a_message_that_had_arrived_reaches_no_second_member(self):
        lines = Lines()
        members = [lines.reader("b", queue="g") for _ in range(2)]
        lines.publish(1)
        lines.leave("b")
        lines.publish(2)
        lines.come_back("b")
        assert sorted(map(heard, members)) == [[1], [2]]

    def test_message_of_the_turn_in_which_the_node_leaves_is_kept_in_its_place(self):
        lines = Lines()
        member = lines.reader("b", queue="g")
        publish_within_a_turn(lines, 1)
        lines.switch.apply_forwarding({}, ["b"], lines["a"].now)
        publish_within_a_turn(lines, 2)
        lines.leave("b")
        lines.come_back("b")
        assert heard(member) == [1, 2]

    def test_node_gets_nothing_kept_that_it_is_denied_by_now(self):
        lines = Lines()
        member = lines.reader("b", "t", "secret", queue="g")
        lines.leave("b")
        lines.publish(1, topic="secret")
        lines.publish(2)
        lines.configure(remote_policy=(RemoteRule(("*",), ("*:*",), ("subscribe:secret",)),))
        lines.come_back("b")
        assert heard(member) == [2, loss(1)]

    def test_group_that_ended_in_the_outage_costs_nothing_afterwards(self):
        lines = Lines()
        member = lines.reader("b", queue="g")
        lines.leave("b")
        lines.expire("b")
        member.leave()
        lines.come_back("b")
        lines.forwards()
        lines.publish(1)
        lines.advance(5.0)
        assert lines.forwards() == []


class TestNotices:
    def test_member_is_told_if_nothing_is_kept(self):
        lines = Lines(catch_up_s=0)
        member = lines.reader("b", queue="g")
        lines.down.add("b")
        lines.publish(1)
        lines.leave("b")
        lines.publish(2, 3)
        lines.come_back("b")
        assert heard(member) == [loss(3)]

    def test_member_is_told_after_an_outage_of_any_length(self):
        lines = Lines()
        member = lines.reader("b", queue="g")
        lines.leave("b")
        lines.expire("b")
        lines.advance(CATCH_UP_S + KEPT_S + COUNTED_S)
        for number in range(3):
            lines.publish(number)
            lines.advance(60.0)
        lines.come_back("b")
        assert UNKNOWN_LOSS in heard(member)
        assert lines.figure("mesh_dropped_messages_total") == 1

    def test_older_node_gets_unicasts_and_is_told_of_what_was_published_in_its_absence(self):
        lines = Lines()
        member = lines.reader("b", queue="g")
        lines.connect("a", "b", queue_groups_catch_up=False)
        lines.publish(1)
        assert not any(forward.flags & TOPIC for _, forward, _, _ in lines.forwards())
        lines.leave("b")
        lines.publish(2, 3)
        lines.come_back("b", queue_groups_catch_up=False)
        assert heard(member) == [1, loss(2)]

    def test_member_at_another_gateway_is_told_if_the_queue_for_that_gateway_is_full(self):
        lines = Lines(gateways=2, limits=GatewayLimits(queue_messages=1))
        member = lines.reader("a", queue="g", gateway=2)
        publish_within_a_turn(lines, *range(10))
        lines.settle()
        items = heard(member)
        lost = sum(item.dropped_messages for item in items if isinstance(item, Slow))
        assert lost + sum(isinstance(item, int) for item in items) == 10


class TestRoutes:
    def test_nodes_that_take_turns_get_one_forward_each(self):
        lines = Lines()
        members = [lines.reader(node, queue="g") for node in "bc"]
        publish_within_a_turn(lines, *range(100))
        lines.settle()
        assert sorted(header.destinations for _, _, header, _ in lines.forwards()) == [("b",), ("c",)]
        lines.advance(5.0)
        assert sorted(map(heard, members)) == [list(range(0, 100, 2)), list(range(1, 100, 2))]

    @pytest.mark.parametrize(("congested", "expected"), [("b", ([], [1])), ("bc", ([1], []))])
    def test_message_avoids_a_congested_link_and_waits_if_all_are_congested(self, congested, expected):
        lines = Lines()
        near, far = lines.reader("b", queue="g"), lines.reader("c", queue="g")
        lines.connect("a", "b", peer="b")
        lines.connect("a", "c", peer="c", cost=50.0)
        for node in congested:
            lines.switch.mesh.set_congested(LINK, node, True, TOPIC)
        lines.publish(1)
        for node in congested:
            lines.switch.mesh.set_congested(LINK, node, False, TOPIC)
        lines.settle()
        assert (heard(near), heard(far)) == expected

    def test_node_without_a_member_passes_nothing_on(self):
        lines = Lines()
        gone, elsewhere = lines.reader("b", queue="g"), lines.reader("c", queue="g")
        plain = lines.reader("b", "u")
        lines.leave("c")
        lines.advance(1.0)
        lines.leave("b")
        lines.publish(1)
        gone.leave()
        lines.come_back("b")
        assert (heard(elsewhere), heard(plain)) == ([], [])
