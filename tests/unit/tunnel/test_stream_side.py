"""What a connection does with its stream."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from majula.actors.tunnel import linger
from majula.actors.tunnel.stream_side import StreamSide
from majula.actors.tunnel.tcp import TunnelSocket
from majula.stream import StreamLimits
from majula.tunnel.failures import BROKEN_OFF, Failure, failure_of_reset
from majula.tunnel.request import TunnelRequest
from tests.unit.stream.pair import Pair


class Streams:
    """In place of `LinkedStreams`."""

    now = 0.0
    is_awake = False

    def wake(self) -> float:
        self.is_awake = True
        return self.now


@pytest.mark.parametrize(
    "use",
    [
        lambda side: side.accept(TunnelSocket(print, print)),
        lambda side: side.write(b"x"),
        lambda side: side.end(),
        lambda side: side.reset(Failure("enough")),
        lambda side: side.resume(),
    ],
    ids=["accept", "write", "end", "reset", "resume"],
)
def test_each_use_of_a_stream_is_sent_in_this_turn(use: Callable[[StreamSide], None]) -> None:
    pair = Pair()
    pair.a.streams.open("b", b"", pair.now)
    pair.settle()
    streams = Streams()
    use(StreamSide(streams, pair.b.requested[0], TunnelRequest("127.0.0.1:80"), None))  # type: ignore[arg-type]
    assert streams.is_awake


@pytest.mark.parametrize("is_reading", [True, False])
async def test_reset_waits_for_more_than_a_window_unless_nobody_reads(monkeypatch, is_reading: bool) -> None:
    monkeypatch.setattr(linger, "LINGER_S", 3_600.0 if is_reading else 0.01)
    pair, data = Pair(), bytes(3 << 20)
    pair.b.is_reading = is_reading
    mine, theirs = pair.open()
    side = StreamSide(Streams(), mine, TunnelRequest("127.0.0.1:80"), None)  # type: ignore[arg-type]
    side.write(data)
    side.reset_after_data(BROKEN_OFF)
    async with asyncio.timeout(30.0):
        while theirs not in pair.b.closed:
            pair.run(0.05)
            await asyncio.sleep(0)  # a turn of the loop
    assert (pair.b.received[theirs] == data) is is_reading
    assert failure_of_reset(pair.b.closed[theirs], pair.b.codes[theirs]).follows_data is is_reading
    assert not pair.b.ended


@pytest.mark.parametrize("is_for_visitors", [False, True])
def test_request_of_a_visitor_does_not_wait_as_long_as_a_login(is_for_visitors: bool) -> None:
    pair = Pair(StreamLimits(without_path_s=1.0, long_wait_s=900.0))
    mine, _ = pair.open()
    StreamSide(Streams(), mine, TunnelRequest("127.0.0.1:80", is_for_visitors=is_for_visitors), None)  # type: ignore[arg-type]
    pair.join(None)
    pair.run(2.0)
    assert (mine in pair.a.closed) is is_for_visitors
