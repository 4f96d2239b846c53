"""A gateway sends results only as fast as the gateway of the other node acknowledges them."""

import pytest

from majula.gateway.mesh import window
from majula.gateway.mesh.peers import RUN_BYTES
from majula.gateway.mesh.window import WINDOW_BYTES, Window
from majula.gateway.overflow import BULK_BYTES
from majula.wire.frames import encode_frame
from majula.wire.headers import Call, Ping, Result
from majula.wire.mesh import BULK, INTERACTIVE
from tests.unit.gateway.mesh.lone_sender import LoneSender, headers_of

MIB = 1 << 20


def pinged(sent):
    """A window that has followed so many bytes by a PING, at the time 0."""
    made = Window()
    made.sent = sent
    assert made.take_ping(0.0)
    return made


class TestWindow:
    def test_ping_follows_the_first_frame_and_then_each_mebibyte_but_no_silence(self):
        lane = pinged(1)
        lane.sent += MIB - 1
        assert not lane.take_ping(60.0)
        lane.sent += 1
        assert [lane.take_ping(60.0) for _ in range(2)] == [True, False]

    def test_window_is_filled_by_the_unacknowledged_and_the_waiting_bytes(self):
        lane = pinged(WINDOW_BYTES)
        assert not lane.accepts()
        lane.acknowledge(10)
        assert (lane.accepts(9), lane.accepts(10)) == (True, False)

    def test_late_pong_does_not_narrow_the_window(self):
        lane = pinged(WINDOW_BYTES + 10)
        lane.acknowledge(20)
        lane.acknowledge(10)
        assert lane.accepts()

    def test_pong_acknowledges_no_bytes_that_were_not_sent(self):
        lane = pinged(10)
        lane.acknowledge(100 * WINDOW_BYTES)
        lane.sent += WINDOW_BYTES
        assert not lane.accepts()

    def test_full_window_repeats_its_ping_each_second(self):
        lane = pinged(WINDOW_BYTES)
        lane.acknowledge(0)
        assert [now for now in (0.5, 1.0, 1.5, 2.0) if lane.take_ping(now)] == [1.0, 2.0]
        assert not lane.accepts()

    def test_gateway_that_has_never_answered_has_no_window_until_it_answers_a_rare_ping(self):
        lane = pinged(WINDOW_BYTES)
        assert not lane.take_ping(1.0)
        assert lane.accepts()
        lane.sent += 15 * MIB
        assert not lane.take_ping(2.0)
        lane.sent += MIB
        assert lane.take_ping(2.0)
        lane.acknowledge(WINDOW_BYTES)
        assert not lane.accepts()


class TestLanes:
    @pytest.fixture
    def sender(self, monkeypatch):
        """The windows are small, and the other gateway has answered their first PINGs."""
        monkeypatch.setattr(window, "WINDOW_BYTES", 4 * RUN_BYTES)
        monkeypatch.setattr(window, "_PING_BYTES", 2 * RUN_BYTES)
        sender = LoneSender()
        sender.call(1)
        for ping in sender.sent(Ping):
            sender.mesh.receive_pong(sender.gateway(), ping.number)
        return sender

    def test_first_frame_is_followed_by_a_ping_in_each_lane_that_counts_the_bytes_of_that_lane(self):
        sender = LoneSender()
        sender.call(1, size=100)
        size = len(encode_frame(Call(1, "f"), bytes(100)))
        _, *pings = sender.take()
        assert [(ping.flags, ping.headers) for ping in pings] == [(INTERACTIVE, [Ping(2 * size)]), (BULK, [Ping(1)])]

    @pytest.mark.parametrize(("size", "in_flight"), [(RUN_BYTES, 4), (BULK_BYTES + 1, 2)])
    def test_results_wait_for_a_full_window_and_follow_its_pong_at_once(self, sender, size, in_flight):
        sender.overflow(*range(in_flight + 1), size=size)
        forwards = sender.take()
        assert len(headers_of(Result, forwards)) == in_flight
        sender.mesh.receive_pong(sender.gateway(), headers_of(Ping, forwards)[-1].number)
        assert sender.sent(Result) == [Result(in_flight, 1)]

    def test_new_results_are_admitted_to_the_outbox_only_while_the_window_is_open(self, sender):
        outbox = sender.gateway().outbox
        sender.call(2, 3, 4, 5, size=RUN_BYTES)
        pings = sender.sent(Ping)
        assert (len(pings), outbox.result_limit_bytes) == (2, 0)
        sender.mesh.receive_pong(sender.gateway(), pings[-1].number)
        assert outbox.result_limit_bytes > 0

    def test_lost_pong_is_asked_for_again(self, sender):
        sender.overflow(*range(5), size=RUN_BYTES)
        sender.take()
        sender.advance(1.0)
        (ping,) = sender.sent(Ping)
        sender.mesh.receive_pong(sender.gateway(), ping.number)
        assert sender.sent(Result) == [Result(4, 1)]

    def test_ingress_gets_no_pings_and_has_no_window(self, sender):
        ingress = sender.mesh.ingress("b")
        sender.call(*range(5), to=ingress, size=RUN_BYTES)
        assert sender.sent(Ping) == []
        assert ingress.outbox.fits(RUN_BYTES)
