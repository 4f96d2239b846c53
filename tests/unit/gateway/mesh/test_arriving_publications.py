"""How a gateway checks, orders and counts the publications of another node."""

import pytest

from majula.gateway.mesh import topic_ingress
from majula.gateway.mesh.pacing import BURST_BYTES
from majula.gateway.mesh.reordering import COPY_TIMEOUT_S
from majula.gateway.permissions import KEPT_HEADER_BYTES
from majula.wire.headers import Call
from majula.wire.mesh import After, Mark, Moved, Received
from tests.unit.gateway.clients import subscriber
from tests.unit.gateway.mesh.absent_nodes import UNKNOWN_LOSS, heard, loss
from tests.unit.gateway.mesh.scripted_senders import Receiver, allowing, publication


@pytest.fixture
def receiver():
    return Receiver()


@pytest.fixture
def reader(receiver):
    return subscriber(receiver.node, "t")


class TestRights:
    def test_topic_that_was_allowed_is_denied_as_soon_as_the_policy_changes(self, receiver, reader):
        receiver.set_policy(allowing("publish:t"))
        receiver.publish(1, 2)
        receiver.set_policy(allowing("publish:u"))
        receiver.publish(3)
        assert heard(reader) == [1, 2]

    def test_allowed_publication_for_a_queue_group_lets_no_denied_one_pass(self, receiver):
        receiver.set_policy(allowing("publish:t"))
        members = [subscriber(receiver.node, topic, queue="g") for topic in ("t", "secret")]
        receiver.unicast(publication(1, queue="g"), publication(2, topic="secret", queue="g"))
        assert [heard(member) for member in members] == [[1], []]

    def test_events_of_a_node_need_no_allowance(self, receiver):
        receiver.set_policy(allowing("call:*"))
        watcher = subscriber(receiver.node, "$SYS.link.up")
        receiver.topic(1, publication(1, topic="$SYS.link.up"))
        assert heard(watcher) == [1]

    def test_allowed_headers_are_cached_up_to_a_number_and_a_size(self, receiver, reader, monkeypatch):
        monkeypatch.setattr(topic_ingress, "KEPT_HEADERS", 3)
        receiver.set_policy(allowing("publish:t"))
        cached = []
        for sequence, size in enumerate((KEPT_HEADER_BYTES, 1, 2, 3, 4), 1):
            receiver.topic(sequence, publication(sequence, headers={"note": "x" * size}))
            cached.append(receiver.size("topic_ingress.Publisher.allowed_headers"))
        assert (cached[0], max(cached)) == (0, 3)
        assert heard(reader) == [1, 2, 3, 4, 5]


class TestInvalidFrames:
    @pytest.mark.parametrize("has_waited", [False, True])
    @pytest.mark.parametrize("frame", [Call(1, "f"), Mark({"b": -1}), Mark({"b": 1 << 63})])
    def test_frame_that_is_no_publication_or_valid_mark_is_counted_and_stops_no_other_forward(
        self, receiver, reader, frame, has_waited
    ):
        if not has_waited:
            receiver.publish(1)
        receiver.topic(2, frame)
        receiver.publish(3, 1)
        assert (heard(reader), receiver.figure("mesh_wrong_total")) == ([1, 3], 1)

    def test_first_forward_with_the_number_zero_holds_up_no_other(self, receiver, reader):
        receiver.topic(0)
        receiver.publish(1)
        assert heard(reader) == [1]

    @pytest.mark.parametrize("size", [0, BURST_BYTES * 2 // 3], ids=["small", "paced"])
    def test_forged_numbers_that_still_wait_do_not_silence_the_sender_again(self, receiver, reader, size):
        receiver.publish(1_000)
        receiver.advance(50.0)
        receiver.publish(2_000, 2_001, 2_002, size=size)
        receiver.publish(1)
        receiver.advance(2.0)
        receiver.publish(2)
        assert heard(reader) == [1_000, 2_000, 2_001, 2_002, 1, 2]


class TestOrder:
    def test_gap_that_was_closed_in_time_does_not_shorten_the_wait_at_the_next_one(self, receiver, reader):
        receiver.publish(2, 1)
        receiver.advance(2.0)
        receiver.publish(4, 3)
        assert heard(reader) == [1, 2, 3, 4]

    def test_duplicate_of_a_publication_that_has_waited_is_dropped_also_after_a_long_silence(self, receiver, reader):
        receiver.publish(1)
        receiver.advance(60.0)
        receiver.publish(3, 2, 3)
        assert (heard(reader), receiver.figure("mesh_late_total")) == ([1, 2, 3], 1)

    def test_numbers_that_went_to_other_nodes_neither_delay_nor_pace_a_publication(self, receiver, reader):
        for sequence in (10, 20, 30):
            receiver.topic(sequence, After(sequence - 10, {}), publication(sequence, size=BURST_BYTES * 2 // 3))
        assert heard(reader) == [10, 20, 30]

    @pytest.mark.parametrize("renewal", ["progress", "lost link"])
    def test_wait_in_an_endless_outage_begins_anew_with_progress_or_a_lost_link(self, receiver, reader, renewal):
        receiver.put_row("a", losses=1, is_syncing=True)
        receiver.publish(3)
        receiver.advance(COPY_TIMEOUT_S - 5)
        if renewal == "progress":
            receiver.publish(1)
            assert heard(reader) == [1]
        else:
            receiver.put_row("a", losses=2)
        receiver.advance(COPY_TIMEOUT_S - 5)
        assert heard(reader) == []
        receiver.advance(6)
        assert heard(reader) == [3]

    def test_time_of_a_stall_does_not_count_against_the_wait_for_missing_publications(self, receiver, reader):
        receiver.put_row("a", is_stalled=True)
        receiver.publish(2)
        receiver.advance(2 * COPY_TIMEOUT_S)
        receiver.publish(1)
        assert heard(reader) == [1, 2]


class TestFirstMark:
    """The first MARK of a sender counts five messages that have not come. The gateway asks whether they were meant for it."""

    def mark(self, receiver, sequence=1, **fields):
        receiver.topic(sequence, Mark({"b": 5}), **fields)

    def explain(self, receiver, earlier_messages, **fields):
        receiver.unicast(Received(1, 0, 0, b"", earlier_messages), **fields)
        receiver.advance(1.0)

    def change_ingress(self, receiver):
        """Another gateway is the node's ingress gateway for a moment."""
        for incarnation in (1, None):
            receiver.switch.set_peer("gateway:0", incarnation, receiver.node.now)

    @pytest.mark.parametrize(("earlier_messages", "lost"), [(0, 5), (2, 3), (5, 0), (None, 0)])
    def test_messages_that_were_not_meant_for_a_predecessor_are_lost(self, receiver, reader, earlier_messages, lost):
        self.mark(receiver)
        self.explain(receiver, earlier_messages)
        assert heard(reader) == ([loss(lost)] if lost else [])
        assert receiver.figure("mesh_missing_messages_total") == lost

    def test_sender_without_a_row_is_asked_when_it_becomes_reachable(self, receiver):
        receiver.remove_row("a")
        self.mark(receiver)
        receiver.advance(1.0)
        assert receiver.answers(Moved) == []
        receiver.put_row("a")
        receiver.advance(0.1)
        assert receiver.answers(Moved) != []

    def test_answer_of_another_life_explains_nothing(self, receiver, reader):
        self.mark(receiver, boot_epoch=2)
        self.explain(receiver, 0, boot_epoch=1)
        assert heard(reader) == []

    def test_question_ends_with_the_life_that_has_sent_the_mark(self, receiver, reader):
        self.mark(receiver)
        receiver.put_row("a", boot_epoch=2)
        receiver.publish(1, boot_epoch=2)
        self.explain(receiver, 0, boot_epoch=2)
        assert heard(reader) == [1]

    def test_messages_that_another_ingress_gateway_may_have_got_are_not_lost(self, receiver, reader):
        receiver.publish(1)
        self.change_ingress(receiver)
        self.mark(receiver, 2)
        self.explain(receiver, 0)
        assert heard(reader) == [1]

    @pytest.mark.parametrize(("ingress_for_s", "notices"), [(1.0, []), (20.0, [UNKNOWN_LOSS])])
    def test_messages_for_a_predecessor_may_be_lost_only_if_the_mark_comes_long_after_the_takeover(
        self, receiver, reader, ingress_for_s, notices
    ):
        receiver.advance(60.0)
        self.change_ingress(receiver)
        receiver.advance(ingress_for_s)
        self.mark(receiver)
        self.explain(receiver, 5)
        assert heard(reader) == notices
