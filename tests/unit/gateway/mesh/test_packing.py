"""How frames for other nodes are packed into FORWARDs and batches, and when they wait for a link."""

import pytest

from majula.gateway.mesh import topic_egress
from majula.gateway.mesh.peers import RUN_BYTES
from majula.gateway.overflow import BULK_BYTES
from majula.wire.frames import encode_frame
from majula.wire.headers import Call, Ping, Publish, Result
from majula.wire.mesh import BULK, INTERACTIVE, TOPIC
from tests.unit.gateway.mesh.lone_sender import OTHER_LINK, LoneSender, headers_of, unpack
from tests.unit.gateway.mesh_world import LINK

LARGE = BULK_BYTES + 1


def lanes_and_calls(forwards):
    """The lane of each FORWARD with calls or results, and their numbers."""
    numbers = [(forward.flags, [header.call for header in headers_of(Call | Result, [forward])]) for forward in forwards]
    return [(lane, calls) for lane, calls in numbers if calls]


class TestLanes:
    def test_large_frame_takes_the_bulk_lane_alone_and_keeps_its_place(self):
        sender = LoneSender()
        sender.call(1, 2)
        sender.call(3, size=LARGE)
        sender.call(4, size=LARGE)
        sender.call(5)
        forwards = sender.take()
        assert lanes_and_calls(forwards) == [(INTERACTIVE, [1, 2]), (BULK, [3]), (BULK, [4]), (INTERACTIVE, [5])]
        assert all(forward.headers for forward in forwards)

    def test_small_frames_of_the_overflow_and_the_outbox_share_forwards_of_a_bounded_size(self):
        sender = LoneSender()
        sender.overflow(1, 2, size=RUN_BYTES // 2)
        sender.call(3, 4, size=RUN_BYTES // 2)
        sender.overflow(5, size=100)
        assert lanes_and_calls(sender.take()) == [(INTERACTIVE, [1, 2]), (INTERACTIVE, [3, 4]), (INTERACTIVE, [5])]


class TestBatches:
    def test_calls_fill_a_whole_batch_if_no_publication_waits(self):
        sender = LoneSender()
        sender.call(*range(1, 11), size=RUN_BYTES)
        sizes = [len(headers_of(Call, sender.take_batch(limit_bytes=4 * RUN_BYTES))) for _ in range(4)]
        assert sizes == [4, 4, 2, 0]

    def test_backlog_of_publications_leaves_in_batches_of_the_size_that_the_link_asks_for(self):
        sender = LoneSender()
        for _ in range(10):
            sender.publish(size=RUN_BYTES)
        sizes = [len(headers_of(Publish, sender.take_batch(limit_bytes=4 * RUN_BYTES))) for _ in range(4)]
        assert sizes == [4, 4, 2, 0]

    def test_link_is_offered_again_for_each_later_frame(self):
        sender = LoneSender()
        for number in (1, 2):
            sender.call(number)
            assert sender.mesh.has_pending_frames()
            assert sender.sent(Call) == [Call(number, "f")]
            assert not sender.mesh.has_pending_frames()

    @pytest.mark.parametrize(("has_ended", "expected"), [(False, [1, 2]), (True, [2])])
    def test_refused_batch_goes_first_unless_its_link_has_ended(self, has_ended, expected):
        sender = LoneSender()
        sender.call(1)
        sender.mesh.put_back(LINK, sender.mesh.take_batch(LINK, 1 << 20, sender.now))
        sender.call(2)
        if has_ended:
            sender.mesh.link_gone(LINK)
        assert [call.call for call in sender.sent(Call)] == expected


class TestRoutes:
    def test_publications_to_the_same_nodes_share_a_forward_however_the_nodes_are_listed(self):
        sender = LoneSender("bc")
        sender.publish("cb")
        sender.take()
        sender.publish("cb")
        sender.publish("bc")
        (forward,) = sender.take()
        assert (forward.destinations, forward.headers) == (("b", "c"), [Publish("t"), Publish("t")])

    def test_routes_are_cached_up_to_a_limit_and_until_a_path_changes(self, monkeypatch):
        monkeypatch.setattr(topic_egress, "_MAX_ROUTES", 2)
        sender = LoneSender("bcd")
        cached = []
        for node in "bcd":
            sender.publish(node)
            cached.append(sender.figure("mesh_ways"))
        assert cached == [1, 2, 1]
        sender.take()
        sender.put_row(peer="other", resends=False)
        assert sender.figure("mesh_ways") == 0


class TestCongestion:
    def test_publications_that_were_offered_already_wait_when_the_link_reports_congestion(self):
        sender = LoneSender()
        sender.publish()
        sender.mesh.set_congested(LINK, "hub", True, TOPIC)
        assert sender.take() == []
        sender.mesh.set_congested(LINK, "hub", False, TOPIC)
        assert sender.sent(Publish) == [Publish("t")]

    def test_outbox_is_full_while_the_present_next_hop_is_congested(self):
        sender = LoneSender()
        sender.mesh.set_congested(LINK, "hub", True, INTERACTIVE)
        assert sender.gateway().outbox.is_full
        sender.put_row(gateways={"gateway:1": 2})
        assert sender.gateway().outbox.is_full
        sender.put_row(peer="other")
        assert not sender.gateway().outbox.is_full

    @pytest.mark.parametrize(("link", "peer"), [(LINK, "other"), (OTHER_LINK, "hub")])
    def test_overflow_is_offered_again_only_by_news_of_its_own_next_hop(self, link, peer):
        sender = LoneSender()
        sender.mesh.set_congested(LINK, "hub", True, INTERACTIVE)
        sender.overflow(1)
        assert sender.sent(Result) == []
        sender.mesh.set_congested(link, peer, False, INTERACTIVE)
        assert sender.mesh.take_links() == []
        sender.mesh.set_congested(LINK, "hub", False, INTERACTIVE)
        assert sender.sent(Result) == [Result(1, 1)]

    def test_pause_stops_results_for_a_moment_and_ends_by_itself(self):
        sender = LoneSender()
        outbox = sender.gateway().outbox
        sender.mesh.pause(sender.gateway(), sender.now)
        assert outbox.result_limit_bytes == 0
        sender.advance(0.25)
        sender.take()
        assert outbox.result_limit_bytes > 0

    def test_end_of_a_pause_offers_only_the_gateways_that_were_paused(self):
        sender = LoneSender("bc")
        sender.put_row("c", link=OTHER_LINK)
        for node, link in (("b", LINK), ("c", OTHER_LINK)):
            sender.mesh.pause(sender.gateway(node), sender.now)
            sender.advance(0.25)
            assert sender.mesh.take_links() == [link]


class TestAtOnce:
    @pytest.fixture
    def sender(self):
        """A first call has left, and the link takes each FORWARD at once. `written` has those FORWARDs."""
        sender = LoneSender("bc")
        sender.call(1)
        sender.take()
        sender.written = []

        def take_at_once(link, forward):
            sender.written.append(unpack(forward))
            return True

        sender.mesh.send_to_link = take_at_once
        return sender

    @staticmethod
    def write_now(sender, size=0):
        return sender.gateway().write_now(encode_frame(Call(2, "f"), bytes(size)))

    def test_frame_leaves_at_once_with_the_next_number(self, sender):
        assert self.write_now(sender)
        sender.call(3)
        (first,) = sender.written
        (second,) = sender.take()
        assert (first.headers, second.sequence) == ([Call(2, "f")], first.sequence + 1)

    def test_frame_that_the_link_refuses_is_not_kept(self, sender):
        kept_bytes = sender.figure("mesh_kept_bytes")
        sender.mesh.send_to_link = lambda link, forward: False
        assert not self.write_now(sender)
        assert sender.figure("mesh_kept_bytes") == kept_bytes

    @pytest.mark.parametrize("is_packed", [False, True])
    def test_frame_does_not_overtake_those_that_wait_for_its_link(self, sender, is_packed):
        sender.call(1, to=sender.gateway("c"))
        if is_packed:
            sender.mesh.put_back(LINK, sender.mesh.take_batch(LINK, 1 << 20, sender.now))
        assert not self.write_now(sender)
        sender.take()
        assert self.write_now(sender)

    def test_first_frame_for_a_link_is_queued(self, sender):
        sender.put_row(link=OTHER_LINK, resends=False)
        assert not self.write_now(sender)

    def test_frames_that_leave_at_once_count_against_the_window(self, sender):
        size = RUN_BYTES * 2 // 5
        assert [self.write_now(sender, size) for _ in range(3)] == [True, True, False]
        sender.call(3, size=RUN_BYTES)
        sender.take()
        sender.call(*range(4, 19), size=RUN_BYTES)
        (ping,) = sender.sent(Ping)
        assert ping.number >> 1 > 16 * RUN_BYTES + 2 * size
