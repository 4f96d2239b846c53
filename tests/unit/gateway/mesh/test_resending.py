"""Which gateways are asked after a move, for how long, and whose answers count."""

from math import inf

import pytest

from majula.gateway.mesh.kept import KEPT_S
from majula.gateway.mesh.peers import RUN_BYTES
from majula.gateway.settings import GatewayLimits
from majula.wire.headers import Call, Publish
from majula.wire.mesh import COPY, TOPIC, Moved
from tests.unit.gateway.mesh.lone_sender import TWO_GATEWAYS, LoneSender, headers_of
from tests.unit.gateway.mesh_world import LINK


def copies(forwards):
    return [header.topic for forward in forwards if forward.flags == COPY for header in headers_of(Publish, [forward])]


class TestQuestions:
    def test_move_without_kept_frames_asks_nothing_and_ends_after_a_second(self):
        sender = LoneSender()
        sender.move()
        assert sender.mesh.next_deadline() < inf
        sender.advance(2.0)
        assert (sender.take(), sender.mesh.next_deadline()) == ([], inf)

    def test_gateway_is_asked_about_unicasts_only_while_those_of_the_move_may_be_kept(self):
        sender = LoneSender()
        sender.move()
        asked = []
        for number in range(3):
            sender.call(number)
            sender.take()
            sender.advance(KEPT_S)
            asked.append(bool(sender.sent(Moved)))
        assert asked == [True, False, False]

    def test_each_question_is_repeated_at_its_own_pace(self):
        sender = LoneSender("bc")
        sender.mesh.request_received("b/gateway:1", sender.now)
        sender.advance(10.0)
        sender.mesh.request_received("c/gateway:1", sender.now)
        sender.advance(0.0)
        sender.take()
        sender.advance(0.25)
        assert [forward.destinations for forward in sender.take()] == [("c",)]

    @pytest.mark.parametrize("role", ["b/gateway:1", "c/gateway:1"])
    def test_older_or_unknown_gateway_is_not_asked(self, role):
        sender = LoneSender()
        sender.put_row(resends=False)
        sender.mesh.request_received(role, sender.now)
        sender.advance(1.0)
        assert sender.take() == []

    def test_gateway_that_has_ended_is_asked_no_more(self):
        sender = LoneSender()
        sender.mesh.request_received("b/gateway:1", sender.now)
        sender.advance(0.0)
        assert sender.sent(Moved)
        sender.put_row(gateways={"gateway:1": 2})
        sender.advance(10.0)
        assert sender.take() == []

    def test_copy_that_a_link_returns_is_asked_about_after_a_pause(self):
        sender = LoneSender()
        sender.call(1)
        sequence = sender.take()[0].sequence
        sender.move()
        sender.answer_all()
        sender.advance(2.0)
        sender.take()
        assert not sender.mesh.try_withdraw("b", "gateway:1", sequence, sender.now)
        sender.advance(0.1)
        assert sender.sent(Moved) == []
        sender.advance(0.15)
        assert len(sender.sent(Moved)) == 1

    @pytest.mark.parametrize("is_node_kept", [False, True])
    def test_frame_can_be_withdrawn_although_it_is_no_longer_kept(self, is_node_kept):
        sender = LoneSender()
        sender.call(1)
        sequence = sender.take()[0].sequence
        sender.advance(2 * KEPT_S)
        if is_node_kept:
            sender.call(2)
            sender.take()
        assert sender.mesh.try_withdraw("b", "gateway:1", sequence, sender.now)


class TestAnswers:
    @pytest.mark.parametrize(
        ("asked", "answering", "counts"),
        [
            ("gateway:2", ("b", "gateway:2"), True),
            ("gateway:2", ("b", "gateway:1"), False),
            ("", ("b", "gateway:1"), True),
            ("", ("b", "gateway:2"), False),
            ("", ("c", "gateway:1"), False),
        ],
    )
    def test_only_the_answer_of_the_gateway_that_was_asked_has_frames_sent_again(self, asked, answering, counts):
        sender = LoneSender("bc")
        sender.put_row(gateways=TWO_GATEWAYS)
        sender.call(1, to=sender.gateway("b", asked) if asked else sender.mesh.ingress("b"))
        sender.take()
        sender.move()
        sender.answer_all(by=sender.gateway(*answering))
        assert sender.sent(Call) == ([Call(1, "f")] if counts else [])

    def test_answer_to_a_question_from_before_an_absence_releases_no_copies(self):
        sender = LoneSender()
        sender.publish()
        sender.take()
        sender.move()
        (moved,) = sender.sent(Moved)
        sender.remove_row()
        sender.mesh.topics.give_up("b")
        sender.put_row()
        sender.publish(topic="new")
        sender.take()
        sender.answer(moved)
        assert sender.take() == []

    def test_only_the_ingress_is_told_how_many_messages_were_meant_for_its_predecessors(self):
        sender = LoneSender()
        sender.publish()
        sender.put_row(gateways={"gateway:1": 2, "gateway:2": 1})
        assert [sender.mesh.earlier_messages(sender.gateway("b", role)) for role in TWO_GATEWAYS] == [1, None]


class TestCopies:
    @pytest.fixture
    def sender(self):
        """Three publications to `b` and `c` have left, and may be lost."""
        sender = LoneSender("bc")
        for topic in "xyz":
            sender.publish("bc", topic, size=RUN_BYTES)
        sender.take()
        sender.advance(1.0)
        sender.take()
        return sender

    def test_copies_leave_in_batches_with_pauses_and_are_counted(self, sender):
        sender.move()
        sender.answer_all()
        assert copies(sender.take_batch(limit_bytes=2 * RUN_BYTES)) == ["x", "y"]
        sender.advance(0.005)
        assert sender.take() == []
        sender.advance(0.01)
        assert copies(sender.take()) == ["z"]
        assert sender.figure("mesh_resent_total") == 4  # The last FORWARD had only a MARK.

    def test_copies_count_against_the_size_of_a_batch(self, sender):
        sender.put_row("c", peer="other", resends=False)
        sender.move()
        sender.answer_all()
        sender.publish("c", "new")
        assert [header.topic for header in headers_of(Publish, sender.take_batch(limit_bytes=3 * RUN_BYTES))] == list("xyz")

    def test_long_backlog_waits_for_the_answer_after_a_move(self, sender):
        sender.publish(topic="new", size=RUN_BYTES)
        sender.move()
        forwards = sender.take()
        assert headers_of(Publish, forwards) == []
        sender.answer(*headers_of(Moved, forwards))
        assert [header.topic for header in sender.sent(Publish)] == ["x", "y", "z", "new"]

    def test_long_backlog_stops_waiting_when_the_asked_node_stalls(self, sender):
        sender.publish("bc", "new", size=RUN_BYTES)
        sender.move()
        assert sender.sent(Publish) == []
        sender.put_row(is_stalled=True)
        assert sender.sent(Publish) == [Publish("new")]

    def test_copies_do_not_wait_for_the_first_answer_of_a_returning_node(self, sender):
        sender.remove_row("c")
        sender.put_row("c")
        assert sender.sent(Moved)
        sender.move()
        sender.answer_all()
        assert copies(sender.take()) == list("xyz")


class TestAbsences:
    def test_returning_node_stays_detached_until_it_answers_whatever_else_changes(self):
        sender = LoneSender()
        sender.mesh.topics.detach(sender.mesh.ingress("b"), sender.now)
        sender.put_row(cost=500.0)
        sender.publish()
        forwards = sender.take()
        assert headers_of(Publish, forwards) == []
        sender.answer(*headers_of(Moved, forwards))
        sender.answer_all()
        assert copies(sender.take()) == ["t"]

    def test_node_that_has_missed_nothing_is_asked_only_about_its_first_new_publication(self):
        sender = LoneSender()
        sender.remove_row()
        sender.put_row()
        sender.publish()
        assert sender.sent(Publish) == [Publish("t")]
        sender.advance(0.25)
        sender.answer_all()
        assert copies(sender.take()) == ["t"]

    def test_stopping_gateway_does_not_wait_for_a_returning_node_that_has_left_again(self):
        sender = LoneSender()
        sender.remove_row()
        sender.publish()
        sender.put_row()
        sender.take()
        assert sender.mesh.has_pending_frames()
        sender.remove_row()
        assert not sender.mesh.has_pending_frames()

    def test_stopping_gateway_does_not_wait_for_an_answer_that_leads_to_no_copies(self):
        sender = LoneSender()
        sender.mesh.request_received("b/gateway:1", sender.now)
        sender.advance(0.0)
        assert sender.sent(Moved)
        assert not sender.mesh.has_pending_frames()

    @pytest.mark.parametrize(("catch_up_s", "resends"), [(0, True), (30.0, False)])
    def test_nothing_is_kept_for_an_absent_node_that_cannot_catch_up(self, catch_up_s, resends):
        sender = LoneSender(catch_up_s=catch_up_s)
        sender.put_row(resends=resends)
        sender.remove_row()
        sender.publish()
        assert sender.figure("mesh_dropped_messages_total") == 1

    def test_absent_node_is_given_up_on_time_although_nothing_else_happens(self):
        sender = LoneSender(catch_up_s=30.0)
        sender.remove_row()
        sender.advance(30.0 + KEPT_S - 0.1)
        assert sender.mesh.topics.is_detached("b")
        sender.advance(0.2)
        assert not sender.mesh.topics.is_detached("b")

    def test_small_publications_for_an_absent_node_are_packed_together_within_a_second(self):
        sender = LoneSender()
        sender.remove_row()
        for _ in range(3):
            sender.publish()
        assert sender.figure("mesh_forwards_total") == 0
        sender.advance(1.0)
        assert sender.figure("mesh_forwards_total") == 1

    def test_limit_of_a_neighbours_queue_does_not_hold_for_an_absent_node(self):
        sender = LoneSender(limits=GatewayLimits(queue_bytes=1_000))
        sender.remove_row()
        for _ in range(10):
            sender.publish(size=1_000)
        assert (sender.figure("mesh_dropped_messages_total"), sender.mesh.take_slow()) == (0, [])

    def test_backlog_counts_as_kept_as_soon_as_its_node_is_absent(self):
        sender = LoneSender()
        sender.mesh.set_congested(LINK, "hub", True, TOPIC)
        sender.publish(size=1_000)
        sender.remove_row()
        assert sender.figure("mesh_kept_bytes") > 1_000
