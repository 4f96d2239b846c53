"""Two ends of streams, joined by a wire that a test cuts, delays or looks at."""

from __future__ import annotations

from collections.abc import Callable

from majula.stream import Closed, Event, Opened, Outgoing, PeerEnded, Received, Requested, Stream, StreamLimits, Streams
from majula.wire.frames import PREFIX_BYTES, encode_frame, find_frames
from majula.wire.headers import Header
from majula.wire.streams import AnyStreamHeader, decode_stream_header
from tests.clocks import Progress


class End:
    """One role, and what its program has seen."""

    def __init__(self, name: str, *, epoch: int, limits: StreamLimits | None = None) -> None:
        self.name = name
        self.streams = Streams(epoch=epoch, limits=limits)
        self.requested: list[Stream] = []
        self.opened: list[Stream] = []
        self.received: dict[Stream, bytes] = {}
        self.ended: list[Stream] = []
        self.closed: dict[Stream, str] = {}
        self.codes: dict[Stream, str] = {}
        self.writable: list[Stream] = []
        self.is_reading = True

    def take_events(self, now: float) -> None:
        for event in self.streams.take_events():
            self.take(event, now)

    def take(self, event: Event, now: float) -> None:
        match event:
            case Requested(stream=stream):
                self.requested.append(stream)
            case Opened(stream=stream):
                self.opened.append(stream)
            case Received(stream=stream, data=data):
                self.received[stream] = self.received.get(stream, b"") + bytes(data)
                if self.is_reading:
                    stream.consume(len(data), now)
            case PeerEnded(stream=stream):
                self.ended.append(stream)
            case Closed(stream=stream, reason=reason, code=code):
                assert stream not in self.closed
                self.closed[stream] = reason
                self.codes[stream] = code
            case _:
                self.writable.append(event.stream)


class Pair:
    """The ends `a` and `b`. `passes` says which bodies arrive."""

    def __init__(self, limits: StreamLimits | None = None) -> None:
        self.now = 0.0
        self.limits = limits
        self.a, self.b = End("a", epoch=1, limits=limits), End("b", epoch=1, limits=limits)
        self.passes: Callable[[Outgoing], bool] = lambda _: True
        self.sent: list[Outgoing] = []
        self.join("hop")

    def join(self, hop: str | None, *, losses: int = 0) -> None:
        """Both learn a path."""
        for end, other in ((self.a, "b"), (self.b, "a")):
            end.streams.path_changed(other, hop, losses, 0, self.now)

    def restart(self, name: str, step: int = 1) -> End:
        """One end dies; a new one takes its place."""
        end = End(name, epoch=getattr(self, name).streams.epoch + step, limits=self.limits)
        end.streams.path_changed("b" if name == "a" else "a", "hop", 0, 0, self.now)
        setattr(self, name, end)
        return end

    def settle(self) -> None:
        """Carry frames until none is left, at the same moment."""
        progress = Progress()
        while self.step():
            progress.check(self.now)

    def step(self) -> bool:
        """Carry what both ends have to say now."""
        bodies = [(end, body) for end in (self.a, self.b) for body in end.streams.take_frames(self.now)]
        for end, body in bodies:
            self.sent.append(body)
            if self.passes(body):
                other = self.b if end is self.a else self.a
                other.streams.receive(end.name, body.frames, self.now)
        for end in (self.a, self.b):
            end.take_events(self.now)
        return bool(bodies)

    def run(self, seconds: float) -> None:
        """Let time pass."""
        until = self.now + seconds
        self.settle()
        progress = Progress()
        while True:
            progress.check(self.now)
            following = min(end.streams.next_deadline() for end in (self.a, self.b))
            if following > until:
                break
            self.now = max(self.now, following)
            self.a.streams.on_timer(self.now)
            self.b.streams.on_timer(self.now)
            self.settle()
        self.now = until

    def open(self, request: bytes = b"") -> tuple[Stream, Stream]:
        """A stream from `a`, accepted by `b`."""
        mine = self.a.streams.open("b", request, self.now)
        self.settle()
        theirs = self.b.requested[-1]
        theirs.accept(self.now)
        self.settle()
        return mine, theirs


def read(body: Outgoing) -> list[tuple[AnyStreamHeader, bytes]]:
    """The frames of a body, and their own bodies."""
    chunk = body.frames
    return [
        (decode_stream_header(chunk[start + PREFIX_BYTES : middle]), chunk[middle:end])
        for start, middle, end in find_frames(chunk, 0, len(chunk))
    ]


def body_of(*headers: tuple[Header, bytes] | Header) -> bytes:
    """A body with these frames."""
    return b"".join(encode_frame(*found) if isinstance(found, tuple) else encode_frame(found) for found in headers)
