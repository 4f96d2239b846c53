"""How long the streams of tunnels wait for the other end, and what ends the wait."""

from __future__ import annotations

import pytest

from majula.errors import LimitReached
from majula.stream import Stream
from majula.stream.limits import TURN_BYTES
from majula.tunnel.settings import TunnelSettings
from majula.wire.streams import Epochs, Open
from tests.unit.stream.pair import Pair, body_of

MIB = 1 << 20


class Line(Pair):
    """Two tunnel actors, whose routers tell them the paths and each other's start."""

    def __init__(self, **settings: float) -> None:
        super().__init__(TunnelSettings(node_id="a", boot_epoch=1, **settings).stream_limits)
        self.mend()

    def login(self) -> tuple[Stream, Stream]:
        mine, theirs = self.open()
        mine.waits_long = theirs.waits_long = True
        return mine, theirs

    def stall(self) -> None:
        self.passes = lambda _: False

    def cut(self) -> None:
        self.stall()
        self.join(None)

    def mend(self) -> None:
        self.passes = lambda _: True
        self.a.streams.path_changed("b", "hop", 0, self.b.streams.epoch, self.now)
        self.b.streams.path_changed("a", "hop", 0, self.a.streams.epoch, self.now)

    def open_to_third_node(self) -> Stream:
        self.a.streams.path_changed("c", "c", 0, 1, self.now)
        return self.a.streams.open("c", b"", self.now)


@pytest.mark.parametrize("fail", [Line.cut, Line.stall])
def test_open_connection_waits_15_minutes(fail) -> None:
    line = Line()
    mine, theirs = line.login()
    fail(line)
    line.run(895.0)
    assert not line.a.closed and not line.b.closed
    line.run(10.0)
    assert (list(line.a.closed), list(line.b.closed)) == ([mine], [theirs])


def test_unacknowledged_bytes_arrive_as_soon_as_the_path_is_back() -> None:
    line = Line()
    mine, theirs = line.login()
    line.stall()
    mine.write(b"a" * 200_000, line.now)
    line.run(35.0)
    line.cut()
    line.run(100.0)
    line.mend()
    line.settle()
    assert line.b.received[theirs] == b"a" * 200_000


@pytest.mark.parametrize(("fail", "wait_s"), [(Line.cut, 30.0), (Line.stall, 20.0)])
def test_stream_that_is_not_open_or_not_patient_waits_briefly_from_its_own_beginning(fail, wait_s: float) -> None:
    line = Line()
    line.login()
    request, _ = line.open()
    fail(line)
    line.run(wait_s + 2.0)
    new = line.a.streams.open("b", b"", line.now)
    new.waits_long = True
    line.run(wait_s - 1.0)
    assert list(line.a.closed) == [request]
    line.run(3.0)
    assert list(line.a.closed) == [request, new]


@pytest.mark.parametrize("no_path_s", [5.0, 30.0, 60.0])
def test_explicit_time_applies_to_every_stream(no_path_s: float) -> None:
    line = Line(no_path_s=no_path_s)
    mine, _ = line.login()
    line.cut()
    new = line.a.streams.open("b", b"", line.now)
    line.run(no_path_s - 1.0)
    assert not line.a.closed
    line.run(2.0)
    assert list(line.a.closed) == [mine, new]


@pytest.mark.parametrize("step", [1, -1], ids=["restarted", "restored"])
def test_new_start_of_the_other_node_ends_the_wait_at_once(step: int) -> None:
    line = Line()
    line.restart("b")
    line.mend()
    mine, _ = line.login()
    line.cut()
    line.run(100.0)
    line.a.streams.path_changed("b", "hop", 0, line.b.streams.epoch + step, line.now)
    line.settle()
    assert line.a.closed == {mine: "the process at b that served this stream has ended"}


def test_node_that_is_back_without_the_role_ends_the_wait() -> None:
    line = Line()
    mine, _ = line.login()
    line.cut()
    line.a.streams.path_changed("b", "hop", 0, 0, line.now)
    line.run(22.0)
    assert list(line.a.closed) == [mine]


def test_idle_stream_that_the_other_end_has_reset_and_forgotten_ends_although_the_first_frames_are_lost() -> None:
    line = Line()
    mine, theirs = line.login()
    line.cut()
    theirs.reset("its right was withdrawn", line.now)
    line.run(100.0)
    line.a.streams.path_changed("b", "hop", 0, 1, line.now)
    line.settle()
    line.mend()
    line.run(1.5)
    assert line.a.closed == {mine: "the other end does not know this stream"}


def test_idle_stream_asks_no_more_once_the_other_end_has_answered() -> None:
    line = Line()
    line.login()
    line.cut()
    line.mend()
    line.run(2.0)
    line.sent.clear()
    line.run(10.0)
    assert {body.frames for body in line.sent} == {body_of(Epochs(1, 1))}


@pytest.mark.parametrize("fail", [Line.cut, Line.stall])
def test_newest_waiting_stream_gives_its_place_to_one_that_can_be_served(fail) -> None:
    line = Line(connections=3)
    _, second, third = (line.login()[0] for _ in range(3))
    with pytest.raises(LimitReached):
        line.open_to_third_node()
    fail(line)
    line.run(7.0)
    with pytest.raises(LimitReached):
        line.a.streams.open("b", b"", line.now)
    line.open_to_third_node()
    line.a.streams.receive("c", body_of(Epochs(1, 1), Open(2, MIB)), line.now)
    line.a.take_events(line.now)
    assert (list(line.a.closed), len(line.a.requested)) == ([third, second], 1)


def test_fullest_waiting_streams_give_up_their_buffer_only_when_a_working_one_lacks_room() -> None:
    line = Line(total_bytes=2 * MIB)
    ends = {size: line.login()[0] for size in (1, MIB // 2, 3 * MIB // 2)}
    line.cut()
    for size, stream in ends.items():
        stream.write(bytes(size), line.now)
    line.run(60.0)
    assert not line.a.closed
    working = line.open_to_third_node()
    assert not working.write(bytes(TURN_BYTES), line.now)
    line.a.streams.on_timer(line.now + 1.0)
    line.a.take_events(line.now)
    assert list(line.a.closed) == [ends[3 * MIB // 2]]
    assert working.write(bytes(TURN_BYTES), line.now)
