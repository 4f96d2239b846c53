"""Frames that wait to be sent to one peer. `Peer` has the queues of its connections.

Heartbeats, frames between routers and traces (the control lane) go before all others. The rest waits in *lines*, which take
turns: one for publications, and two (interactive and bulk) for each kind of sender. A line that was empty has the next turn, so a
call passes what has piled up elsewhere. Bulk never overtakes interactive frames of its kind, which may open its stream.

The socket asks `take` for as much as leaves within some milliseconds. A longer frame is cut into pieces, which `pieces` joins.

At the *mark* a line is congested: its senders are told, and keep what they have. What was already under way to this link is still
accepted, until all lines together hold three times the mark (publications) or four times (everything else). The congestion ends
when half the mark is left. The control lane has a limit of its own, because routers must get through where other traffic stands
still. The MARKs among dropped publications are queued when there is room again (`dropped_marks`).
"""

from __future__ import annotations

from collections import deque
from typing import Final

from majula import roles
from majula.link.dropped_marks import DroppedMarks
from majula.wire.frames import encode_frame
from majula.wire.mesh import BULK, CONTROL, INTERACTIVE, LANE_MASK, TOPIC, HelloLink, Piece

TAKE_BYTES = 1 << 20
"""The most that is handed over at once, on the fastest paths."""
TOPIC_MARKS = 3
OTHER_MARKS = 4
"""The multiples of the mark at which the queue drops publications, and other frames.

With the default mark of 4 MiB, these leave room for the 8 MiB that an actor's outbox to the link may hold.
"""
CONTROL_BYTES = 8 << 20
"""Limit of the control lane: the whole state of a large mesh, in pieces."""

LINES: Final = (*((senders, lane) for senders in roles.WITH_TRAFFIC for lane in (INTERACTIVE, BULK)), (roles.GATEWAYS, TOPIC))
"""The lines of a queue, each as the role or prefix of its senders, and their lane or TOPIC."""
_PUBLICATIONS: Final = len(LINES) - 1
# In the control lane, these send only the greetings of their streams.
_GREETERS: Final = frozenset(number for number, (senders, _) in enumerate(LINES) if senders in roles.WITH_STREAMS)


def first_line(sender: str) -> int:
    """The number of a role's interactive line; its bulk line is the next. Other roles share the lines of gateways."""
    return next((number for number, (senders, _) in enumerate(LINES) if sender.startswith(senders)), 0)


class _Line:
    """One line of waiting frames. cut: bytes of the first frame that have left as pieces. bytes: what has not left. ahead: the
    line that goes first. large: bytes of one frame over the mark, which does not count against the frames behind it."""

    __slots__ = ("ahead", "bytes", "cut", "frames", "large", "number")

    def __init__(self, number: int, ahead: _Line | None) -> None:
        self.number = number
        self.ahead = ahead
        self.frames: deque[bytes] = deque()
        self.bytes = self.cut = self.large = 0


class SendQueue:
    """The queue of one connection.

    Args:
        mark_frames, mark_bytes: a line is congested from either on.

    Attributes:
        may_cut: whether the peer joins pieces.
        congested: the numbers of the congested lines.
        has_traffic: a frame was queued that an idle link would not carry. The reader resets it.
    """

    __slots__ = (
        "_control",
        "_control_bytes",
        "_dropped_marks",
        "_lines",
        "_mark_bytes",
        "_mark_frames",
        "_turns",
        "bytes",
        "congested",
        "dropped_control",
        "dropped_other",
        "dropped_topic",
        "frames",
        "has_traffic",
        "may_cut",
        "sent_bytes",
        "sent_frames",
    )

    def __init__(self, *, mark_frames: int, mark_bytes: int) -> None:
        self._mark_frames = mark_frames
        self._mark_bytes = mark_bytes
        self._control: deque[bytes] = deque()
        self._control_bytes = 0
        self._lines: dict[int, _Line] = {}
        self._turns: deque[_Line] = deque()  # the lines that have frames
        self._dropped_marks: DroppedMarks | None = None  # only while publications are dropped
        self.may_cut = self.has_traffic = False
        self.congested: set[int] = set()
        self.bytes = self.frames = 0
        """What waits in all lines together."""
        self.sent_bytes = self.sent_frames = 0
        self.dropped_topic = self.dropped_other = self.dropped_control = 0

    def apply_settings(self, *, mark_frames: int, mark_bytes: int) -> None:
        """Apply new limits. Frames that wait already stay."""
        self._mark_frames = mark_frames
        self._mark_bytes = mark_bytes
        if self._dropped_marks is not None:
            self._queue_dropped_marks(self._dropped_marks)

    def try_put(self, frame: bytes, flags: int, first: int = 0) -> bool:
        """Queue a FORWARD frame. first: the `first_line` of its sender. False: the queue is full and the frame was dropped."""
        lane = flags & LANE_MASK
        if lane == CONTROL:
            return self.try_put_control(frame, is_routine=first in _GREETERS)
        if flags & TOPIC:
            number = _PUBLICATIONS
        elif lane == BULK:
            number = first + 1
        else:
            number = first
        line = self._lines.get(number) or self._line(number)
        frames = line.frames
        if line.bytes >= self._mark_bytes or len(frames) >= self._mark_frames:
            self.congested.add(number)
            if self._is_full(line):
                if flags & TOPIC:
                    self._drop_publications(frame)
                else:
                    self.dropped_other += 1
                return False
        if not frames:
            self._turns.appendleft(line)
            self.has_traffic = True
        size = len(frame)
        self.bytes += size
        self.frames += 1
        line.bytes += size
        if size > self._mark_bytes and not line.large:
            line.large = size
        frames.append(frame)
        return True

    def try_put_control(self, frame: bytes, *, is_routine: bool = False) -> bool:
        """Queue a frame in the control lane. is_routine: nobody waits for it. False: the lane is full; the frame was dropped."""
        self.has_traffic |= not is_routine
        if self._control_bytes >= CONTROL_BYTES:
            self.dropped_control += 1
            return False
        self._control_bytes += len(frame)
        self._control.append(frame)
        return True

    def take(self, limit_bytes: int = TAKE_BYTES) -> list[bytes]:
        """Remove the frames to write next; empty: nothing waits. The last may exceed the limit."""
        taken: list[bytes] = []
        size = 0
        control = self._control
        turns = self._turns
        if control:
            while control and size < limit_bytes:
                taken.append(control.popleft())
                size += len(taken[-1])
            self._control_bytes -= size
            self.sent_frames += len(taken)
        while turns and size < limit_bytes:
            line = turns.popleft()
            if line.ahead is None or not line.ahead.frames:
                size += self._take_turn(line, taken, limit_bytes - size, limit_bytes)
            if line.frames:
                turns.append(line)
            if self.congested and 2 * line.bytes <= self._mark_bytes and 2 * len(line.frames) <= self._mark_frames:
                self.congested.discard(line.number)
        self.sent_bytes += size
        if self._dropped_marks is not None:
            self._queue_dropped_marks(self._dropped_marks)
        return taken

    def _is_full(self, line: _Line) -> bool:
        """Whether a further frame for this line is dropped."""
        if line.bytes < self._mark_bytes and len(line.frames) < self._mark_frames:
            return False
        marks = TOPIC_MARKS if line.number == _PUBLICATIONS else OTHER_MARKS
        return self.bytes - min(line.large, line.bytes) >= marks * self._mark_bytes or self.frames >= marks * self._mark_frames

    def _drop_publications(self, frame: bytes) -> None:
        self.dropped_topic += 1
        if self._dropped_marks is None:
            self._dropped_marks = DroppedMarks()
        self._dropped_marks.keep(frame)

    def _queue_dropped_marks(self, dropped: DroppedMarks) -> None:
        """Queue all of them as soon as a publication would be accepted, so that none overtakes them."""
        line = self._lines[_PUBLICATIONS]
        if self._is_full(line):
            return
        self._dropped_marks = None
        for frame in dropped.frames():
            if not line.frames:
                self._turns.append(line)
            line.frames.append(frame)
            line.bytes += len(frame)
            self.bytes += len(frame)
            self.frames += 1

    def _line(self, number: int) -> _Line:
        """The line with this number, made when it is first needed: a node may have thousands of peers."""
        if number not in self._lines:
            self._lines[number] = _Line(number, self._line(number - 1) if LINES[number][1] == BULK else None)
        return self._lines[number]

    def _take_turn(self, line: _Line, taken: list[bytes], room_bytes: int, piece_bytes: int) -> int:
        """Move frames from a line to `taken`. Returns their bytes, without the headers of pieces."""
        frames = line.frames
        count = len(frames)
        size = 0
        while frames and size < room_bytes:
            frame = frames[0]
            if line.cut or (len(frame) > piece_bytes and self.may_cut):
                body = memoryview(frame)[line.cut : line.cut + piece_bytes]
                line.cut = (line.cut + len(body)) % len(frame)
                taken.append(encode_frame(Piece(line.number, is_last=not line.cut), body))
                size += len(body)
            else:
                taken.append(frame)
                size += len(frame)
            if not line.cut:
                frames.popleft()
        count -= len(frames)
        if not frames:
            line.large = 0
        line.bytes -= size
        self.bytes -= size
        self.frames -= count
        self.sent_frames += count
        return size

    @property
    def has_waiting(self) -> bool:
        """Whether `take` would return anything."""
        return bool(self._control or self._turns)

    @property
    def waiting_bytes(self) -> int:
        """Bytes in all lanes."""
        return self.bytes + self._control_bytes

    @property
    def waiting_frames(self) -> int:
        """Frames in all lanes."""
        return self.frames + len(self._control)

    @property
    def dropped(self) -> int:
        """Frames that were dropped because the queue was full."""
        return self.dropped_topic + self.dropped_other + self.dropped_control


class Peer:
    """One connected node.

    The further connections of its link carry the same `link` id and only the bulk lane. Bulk frames from one node to another
    always take the same connection, so they stay in order.
    """

    __slots__ = ("boot_epoch", "bulk", "capabilities", "key", "link", "main", "node_id", "number", "sealing_key")

    def __init__(self, hello: HelloLink, number: int, send_queue: SendQueue) -> None:
        self.node_id = hello.node_id
        self.boot_epoch = hello.boot_epoch
        self.capabilities = hello.capabilities
        self.key = hello.key
        self.sealing_key = hello.sealing_key
        self.link = hello.link
        self.number = number
        """Number of its first connection, counted by this link."""
        self.main = send_queue
        self.bulk: dict[int, SendQueue] = {}
        """Queues of the further connections, by their number within the link."""

    def try_put(self, frame: bytes, flags: int, first: int, spread: int) -> bool:
        """Queue a FORWARD frame on one of the peer's connections, by `SendQueue.try_put`.

        spread: equal for all frames that must stay in order.
        """
        if flags & LANE_MASK == BULK and self.bulk:
            queues = tuple(self.bulk.values())
            return queues[spread % len(queues)].try_put(frame, flags, first)
        return self.main.try_put(frame, flags, first)

    def congested(self) -> set[int]:
        """The numbers of the lines that are congested in any of its queues."""
        if not self.bulk:
            return self.main.congested
        return self.main.congested.union(*(queue.congested for queue in self.bulk.values()))
