"""Windows follow the path: a wire with a rate and a delay, in simulated time."""

from collections import deque

import pytest

from majula.stream import Received, StreamLimits
from majula.stream.inbound import Inbound
from majula.tunnel.settings import TunnelSettings
from tests.unit.stream.pair import Pair

MIB = 1 << 20
PIECE = bytes(64 << 10)


class Path(Pair):
    """Streams from `a`, which always have more to send. `queued_bytes`: the most that has waited for the wire."""

    def __init__(self, rate, rtt_s, limits=None, streams=1):
        super().__init__(limits)
        self.rate, self.rtt_s = rate, rtt_s
        self.ends = dict(self.open() for _ in range(streams))
        self.read = dict.fromkeys(self.ends.values(), 0)
        self.stalled = set()
        self.queued_bytes = self._free_at = 0
        self._wires = {"a": deque(), "b": deque()}

    def rate_during(self, seconds):
        before, until = sum(self.read.values()), self.now + seconds
        while self.now < until:
            self._step()
        return (sum(self.read.values()) - before) / seconds

    def _step(self):
        self.now += self.rtt_s / 20
        for mine in self.ends:
            while not mine.is_waiting:
                mine.write(PIECE, self.now)
        for end, other in ((self.a, self.b), (self.b, self.a)):
            wire = self._wires[end.name]
            end.streams.on_timer(self.now)
            for body in end.streams.take_frames(self.now):
                if end is self.a:
                    self._free_at = max(self._free_at, self.now) + body.size / self.rate
                    self.queued_bytes = max(self.queued_bytes, (self._free_at - self.now) * self.rate)
                wire.append(((self._free_at if end is self.a else self.now) + self.rtt_s / 2, body))
            while wire and wire[0][0] <= self.now:
                other.streams.receive(end.name, wire.popleft()[1].frames, self.now)
            for event in other.streams.take_events():
                if isinstance(event, Received) and event.stream not in self.stalled:
                    self.read[event.stream] += len(event.data)
                    event.stream.consume(len(event.data), self.now)


@pytest.mark.slow
@pytest.mark.parametrize(("rate", "rtt_s"), [(125e3, 0.02), (2.5e6, 0.03), (60e6, 0.1), (5e6, 0.6), (200e6, 0.01)])
def test_one_stream_fills_the_path_and_no_link(rate, rtt_s):
    path = Path(rate, rtt_s)
    path.rate_during(30 * rtt_s)
    assert path.rate_during(20 * rtt_s) > 0.9 * rate
    assert path.queued_bytes < 3 * MIB  # links are congested at 4 MiB


def test_many_streams_keep_less_than_a_second_of_a_slow_path_waiting():
    path = Path(125e3, 0.05, streams=10)
    path.rate_during(20)
    assert path.queued_bytes < 125e3
    assert min(path.read.values()) > 0.7 * max(path.read.values())


def test_explicit_window_stays_a_cap():
    path = Path(60e6, 0.1, StreamLimits(window_bytes=2 * MIB))
    path.rate_during(3)
    assert 0.7 * 2 * MIB < path.rate_during(2) * 0.1 <= 2 * MIB


def test_windows_grow_within_the_total():
    path = Path(60e6, 0.1, StreamLimits(total_bytes=3 * MIB), streams=4)
    path.rate_during(3)
    assert path.a.streams.kept_bytes <= 3 * MIB + 4 * len(PIECE)


def test_stalled_reader_holds_its_first_window_beside_a_fast_one():
    path = Path(60e6, 0.1, streams=2)
    path.stalled.add(path.b.requested[0])
    path.rate_during(3)
    assert path.rate_during(1) > 0.9 * 60e6
    assert path.b.streams.unread_bytes < 2 * MIB


def test_windows_shrink_when_the_path_gets_slow():
    path = Path(30e6, 0.1)
    path.rate_during(3)
    path.rate = 1e6
    path.rate_during(10)
    path.queued_bytes = 0
    assert path.rate_during(2) > 0.9e6
    assert path.queued_bytes < 0.5e6


def test_stalled_readers_beyond_the_total_leave_the_path_to_one_that_reads_and_go_on_later():
    path = Path(5e6, 0.02, StreamLimits(total_bytes=8 * MIB), streams=100)
    path.stalled.update(path.b.requested[1:])
    path.rate_during(5)
    assert path.rate_during(2) > 1e6  # it has 64 KiB in each round trip
    assert path.b.streams.unread_bytes < 8 * MIB + 100 * 2 * len(PIECE)

    for stream in path.stalled:
        stream.consume(stream.inbound.unread, path.now)
    path.stalled.clear()
    path.rate_during(4)
    assert all(path.read.values())


def test_lack_of_room_withdraws_the_credit_at_once_and_reading_brings_it_back():
    pair = Pair(StreamLimits(total_bytes=2 * len(PIECE), is_bulk=True))
    mine, theirs = pair.open()
    pair.b.is_reading = False
    for _ in range(2):
        mine.write(PIECE, pair.now)
        pair.run(1)
    mine.write(b"short", pair.now)  # it asks for no ACK
    pair.settle()
    assert (mine.outbound.credit, mine.way_bytes) == (2 * len(PIECE), 0)

    theirs.consume(theirs.inbound.unread, pair.now)
    pair.settle()
    assert pair.b.received[theirs] == 2 * PIECE + b"short"


def test_withdrawal_takes_back_bytes_that_were_repeated_already():
    pair = Pair(StreamLimits(total_bytes=2 * len(PIECE), is_bulk=True))
    mine, _ = pair.open()
    pair.b.is_reading = False
    for _ in range(2):
        mine.write(PIECE, pair.now)
        pair.run(1)
    pair.passes = lambda _: False
    mine.write(b"lost", pair.now)
    pair.settle()
    pair.passes = lambda _: True
    pair.join("other")
    pair.settle()
    assert (mine.outbound.credit, mine.way_bytes) == (2 * len(PIECE), 0)


@pytest.mark.slow
def test_small_total_holds_the_windows_of_a_stalled_crowd_whose_sender_knows_no_withdrawal(monkeypatch):
    monkeypatch.setattr(Inbound, "withdraw_credit", lambda self: None)
    path = Path(20e6, 0.02, TunnelSettings(node_id="b", boot_epoch=1, total_bytes=16 * MIB).stream_limits, streams=100)
    path.stalled.update(path.b.requested[1:])
    path.rate_during(3)
    assert path.rate_during(1) > 1e6


@pytest.mark.slow
def test_smallest_first_window_grows_to_fill_a_distant_path():
    path = Path(5e6, 0.1, TunnelSettings(node_id="b", boot_epoch=1, total_bytes=16 * MIB).stream_limits)
    path.rate_during(5)
    assert path.rate_during(2) > 0.9 * 5e6
