"""What a gateway does when the tables about other gateways and nodes arrive or change."""

import pytest

from majula.gateway.mesh import early
from majula.gateway.mesh.early import LINKING_S
from majula.gateway.mesh.outages import RECOVERY_S
from tests.sizes import sizes_of
from tests.unit.gateway.clients import subscriber
from tests.unit.gateway.mesh.absent_nodes import UNKNOWN_LOSS, Lines, heard
from tests.unit.gateway.mesh.scripted_senders import Receiver
from tests.unit.gateway.world import Node


@pytest.mark.parametrize(("is_running", "numbers"), [(True, [0, 1, 2, 3]), (False, [])])
def test_other_gateway_of_the_node_gets_the_publications_from_before_the_table_of_subscriptions_in_order(is_running, numbers):
    node = Node(2, has_links=True)
    writer = node.client()
    for number in range(4):
        writer.publish("tu"[number % 2], b"%d" % number)
    if not is_running:
        node.switches[0].set_peer("gateway:2", None, node.now)
    reader = subscriber(node, ">", gateway=2, pattern=True)  # This is the first entry of the table.
    assert heard(reader) == numbers


class TestFirstSeconds:
    @pytest.fixture
    def lines(self):
        """`a` has just started. The other nodes are of a version that retransmits nothing."""
        lines = Lines(is_linked=False, has_links=True, resends=False)
        lines.at_b = lines.reader("b")
        lines.link("b")
        lines.tell_subscriptions("b")
        return lines

    def finish_syncing(self, lines):
        lines.connect("a", "b", is_syncing=False)
        lines.settle()

    def test_older_node_gets_the_first_publications_without_a_question_that_it_would_refuse(self, lines):
        lines.publish(1)
        lines.carries = lambda sent: sent[0] == "a"
        self.finish_syncing(lines)
        assert heard(lines.at_b) == [1]

    def test_node_gets_new_publications_at_once_although_the_first_ones_were_not_kept(self, lines, monkeypatch):
        monkeypatch.setattr(early, "MAX_EARLY_BYTES", 1)
        lines.publish(0, topic="unread")
        lines.publish(1)
        self.finish_syncing(lines)
        lines.publish(2)
        assert heard(lines.at_b) == [UNKNOWN_LOSS, 2]

    def test_row_that_cannot_be_read_holds_up_no_other_node(self, lines):
        lines.publish(1)
        lines.switch.apply_forwarding({"c": b"\xc1"}, [], lines["a"].now)
        self.finish_syncing(lines)
        assert heard(lines.at_b) == [1]

    def test_changed_load_of_a_known_node_costs_no_route(self, lines):
        self.finish_syncing(lines)
        lines.publish(1)
        lines.connect("a", "b", load=0.5)
        lines.publish(2)
        assert (heard(lines.at_b), lines.figure("header_misses_total")) == ([1, 2], 1)

    def test_nodes_that_link_later_are_not_listed_for_ever(self, lines):
        lines.advance(LINKING_S)
        lines.come_back("c")
        assert sizes_of(lines.switch)["early.EarlyPublications.known_nodes"] == 0


def test_notice_of_each_replaced_gateway_is_repeated_once_at_the_end_of_its_own_outage():
    receiver = Receiver(3)
    reader = subscriber(receiver.node, "t")
    for node in "ac":
        receiver.remove_row(node)
        receiver.put_row(node, gateways={"gateway:1": 2})
        assert heard(reader) == [UNKNOWN_LOSS]
        receiver.advance(2.0)

    for seconds in (RECOVERY_S - 4.0, 2.0):
        receiver.advance(seconds)
        assert heard(reader) == [UNKNOWN_LOSS]
    receiver.put_row("a", load=0.5)
    receiver.advance(2 * RECOVERY_S)
    assert heard(reader) == []
