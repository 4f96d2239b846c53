"""What is known of the same role on another node, while streams connect the two and a little longer."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import TYPE_CHECKING

from msgspec import Struct

from majula.stream.flight import Flight, Hop
from majula.wire.frames import encode_frame
from majula.wire.mesh import BULK, INTERACTIVE
from majula.wire.streams import Epochs

if TYPE_CHECKING:
    from majula.stream.stream import Stream

FINISHED = 4_096
FINISHED_S = 60.0
"""How long a finished stream is remembered: longer than any frame is under way.

An end that has waited longer for its path gets a RESET for an unknown stream.
"""
GREETING_S = 4
"""The time between two greetings. Earlier versions reset their streams after 10 s without a frame."""


class Path(Struct, frozen=True):
    """How a node is reached.

    hop: the next node on the way. losses: grows with each loss of frames on the way. has_role: the node says that the role runs.
    """

    hop: str
    losses: int
    has_role: bool


class Finished(Struct):
    """A stream that is over here, and perhaps not at the other end.

    answer: the frame that answers everything which still comes. is_reset: it is a RESET. is_owed: it is repeated until the other
    end answers.
    """

    answer: bytes
    at: float
    is_reset: bool
    is_owed: bool


class Peer:
    """The other role.

    Args:
        own_epoch: which start of the role at this end.
    """

    __slots__ = (
        "ack_at",
        "asking",
        "epoch",
        "expected",
        "finished",
        "flight",
        "former_epoch",
        "frames",
        "greet_at",
        "greeting",
        "hop",
        "is_greeting",
        "lost_at",
        "node",
        "owing",
        "own_epoch",
        "path",
        "streams",
        "turns",
        "unheard",
    )

    def __init__(self, node: str, own_epoch: int, now: float) -> None:
        self.node = node
        self.own_epoch = own_epoch
        self.epoch = 0
        """Which start of the role; 0: unknown."""
        self.former_epoch = 0
        """The role's start before `epoch`. Its number is higher if the node was restored."""
        self.greeting = self.expected = b""
        """The EPOCHS for it, and those that it sends once it knows this end."""
        self.know_epoch(0)
        self.path: Path | None = None
        self.hop: Hop | None = None
        self.flight = Flight(Hop())
        self.turns: dict[int, dict[Stream, None]] = {INTERACTIVE: {}, BULK: {}}
        """By lane, the streams that have something to send, in the order of their turns."""
        self.lost_at = now
        """Since when there is no path, if there is none."""
        self.unheard = 0
        """Seconds on a path without a frame from it."""
        self.streams: dict[int, Stream] = {}
        self.finished: dict[int, Finished] = {}
        """The finished streams by number, the oldest first."""
        self.frames: dict[int, bytes] = {}
        """OPEN, OPENED, RESET or the last ACK to be sent, by the number of the stream. A later one replaces the earlier."""
        self.is_greeting = False
        """Whether EPOCHS is to be sent, even alone."""
        self.greet_at = now
        """When EPOCHS is sent next as a sign of life."""
        self.owing: dict[Stream, None] = {}
        """The streams of which an ACK is to be sent, at `ack_at` at the latest."""
        self.ack_at = inf
        self.asking: dict[Stream, None] = {}
        """The streams that ask what has arrived, after a timeout."""

    @property
    def is_away(self) -> bool:
        """Whether its streams wait: there is no path, or its greeting is overdue."""
        return self.hop is None or self.unheard > GREETING_S + 1

    def away_s(self, now: float) -> float:
        """For how long there has been no path, or else no frame."""
        return now - self.lost_at if self.hop is None else self.unheard

    def know_epoch(self, epoch: int) -> None:
        """This is the start of the role that frames are meant for from now on."""
        self.former_epoch = self.epoch
        self.epoch = epoch
        self.greeting = encode_frame(Epochs(self.own_epoch, epoch))
        self.expected = encode_frame(Epochs(epoch, self.own_epoch))

    def finish(self, number: int, finished: Finished) -> None:
        """Remember a stream that is over."""
        self.finished.pop(number, None)
        self.finished[number] = finished
        if len(self.finished) > FINISHED:
            del self.finished[next(iter(self.finished))]

    def forget_finished(self, now: float) -> None:
        """Forget streams that ended long ago."""
        while self.finished:
            number = next(iter(self.finished))
            if self.finished[number].at + FINISHED_S > now:
                return
            del self.finished[number]

    def owed(self) -> Iterator[tuple[int, bytes]]:
        """The resets that the other end has not answered."""
        return ((number, finished.answer) for number, finished in self.finished.items() if finished.is_owed)
