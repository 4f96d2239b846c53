"""One stream, as the program at one end uses it."""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

from majula.stream.inbound import Inbound
from majula.stream.outbound import Outbound

if TYPE_CHECKING:
    from majula.stream.peers import Peer
    from majula.stream.streams import Streams


class State(Enum):
    """What has happened to a stream."""

    OPENING = auto()
    """This end asked for it, and the other one has not answered."""
    REQUESTED = auto()
    """The other end asked for it, and the program here has not answered."""
    OPEN = auto()
    CLOSED = auto()


class Stream:
    """One end of a stream, made by `Streams`. After `Closed` its methods do nothing."""

    __slots__ = (
        "_streams",
        "began_at",
        "inbound",
        "is_in_doubt",
        "is_waiting",
        "kept_bytes",
        "number",
        "offered",
        "outbound",
        "peer",
        "request",
        "state",
        "waits_long",
        "way_bytes",
    )

    def __init__(
        self, streams: Streams, peer: Peer, number: int, state: State, *, window: int, request: bytes, offered: int, now: float
    ) -> None:
        self._streams = streams
        self.peer = peer
        self.number = number
        self.state = state
        self.request = request
        self.began_at = now
        self.offered = offered
        """What the other end lets this one send from the start."""
        self.outbound = Outbound(streams.limits)
        self.inbound = Inbound(window)
        self.is_waiting = False
        """Whether the program waits for `Writable`."""
        self.waits_long = False
        """Set by the program: once it is open, it waits `long_wait_s` for the other end."""
        self.is_in_doubt = False
        """Whether no ACK has come since the path changed. The other end may have given the stream up meanwhile."""
        self.kept_bytes = self.way_bytes = 0
        """What this stream adds to the sums of all streams, and of those to its node."""

    def __repr__(self) -> str:
        return f"<Stream {self.number} with {self.peer.node}: {self.state.name}>"

    @property
    def node(self) -> str:
        """The node at the other end."""
        return self.peer.node

    def accept(self, now: float) -> None:
        """Accept the stream that the other end has requested."""
        if self.state is State.REQUESTED:
            self.state = State.OPEN
            self._streams.accepted(self, now)

    def write(self, data: bytes, now: float) -> bool:
        """Send bytes. False: they are taken, but no more should be written before `Writable`."""
        if self.state is State.CLOSED or not data:
            return True
        assert not self.outbound.is_ended, "write after end"
        if self._streams.try_send(self, data, now):
            return True
        self.outbound.write(data, self.peer.flight, now)
        return self._streams.written(self, now)

    def consume(self, count: int, now: float) -> None:
        """The program has taken so many received bytes. The other end may send as many more."""
        self._streams.consumed(self, count, now)

    def end(self, now: float) -> None:
        """Send nothing more; bytes from the other end still come."""
        if self.state is not State.CLOSED and not self.outbound.is_ended:
            self.outbound.is_ended = True
            self._streams.written(self, now)

    def reset(self, reason: str, now: float, code: str = "") -> None:
        """End both directions at once. The other end is told reason and code; what has not arrived is lost."""
        if self.state is not State.CLOSED:
            self._streams.reset(self, reason, now, code)
