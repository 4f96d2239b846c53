"""Frames that wait to be sent to one peer, in three lanes that are bounded together. `Peer` has the queues of its connections.

    control       heartbeats, frames between routers, traces: before all others
    interactive   before bulk
    bulk          only when nothing else waits, a little at a time

The socket asks `take` for the next bytes when it can write, so a frame of a higher lane overtakes what was queued before.

At the *mark* the peer counts as congested: gateways are told, and keep what they have for it. What was already under way to this
link is still accepted: publications up to three times the mark, everything else up to four times. Beyond that new frames are
dropped. The congestion ends when half the mark is left. The control lane has a limit of its own, because routers must get
through where other traffic stands still.
"""

from __future__ import annotations

from collections import deque

from majula.wire.mesh import BULK, CONTROL, LANE_MASK, TOPIC, HelloLink

TAKE_BYTES = 256 * 1024
"""Control and interactive frames that are handed over at once, for one system call."""
TOPIC_MARKS, OTHER_MARKS = 3, 4
"""Publications, and all other frames, are dropped beyond so many marks. With the default mark of 4 MiB that leaves room for the
8 MiB that an actor's outbox to the link may hold."""
CONTROL_BYTES = 8 << 20
"""Limit of the control lane: the whole state of a large mesh, in pieces."""


class SendQueue:
    """The queue of one connection.

    Args:
        mark_frames, mark_bytes: the peer is congested from either on.
        bulk_bytes: how much of the bulk lane is handed over at once, rounded up to whole frames.
    """

    __slots__ = (
        "_bulk",
        "_bulk_bytes",
        "_control",
        "_control_bytes",
        "_interactive",
        "_is_congested",
        "_mark_bytes",
        "_mark_frames",
        "bytes",
        "dropped_control",
        "dropped_other",
        "dropped_topic",
        "frames",
        "sent_bytes",
        "sent_frames",
    )

    def __init__(self, *, mark_frames: int, mark_bytes: int, bulk_bytes: int) -> None:
        self._mark_frames, self._mark_bytes, self._bulk_bytes = mark_frames, mark_bytes, bulk_bytes
        self._control: deque[bytes] = deque()
        self._interactive: deque[bytes] = deque()
        self._bulk: deque[bytes] = deque()
        self._control_bytes = 0
        self._is_congested = False
        self.bytes = self.frames = 0
        """What waits in the interactive and bulk lanes together."""
        self.sent_bytes = self.sent_frames = 0
        self.dropped_topic = self.dropped_other = self.dropped_control = 0

    def apply_settings(self, *, mark_frames: int, mark_bytes: int, bulk_bytes: int) -> None:
        """Apply new limits. Frames that wait already stay."""
        self._mark_frames, self._mark_bytes, self._bulk_bytes = mark_frames, mark_bytes, bulk_bytes

    def try_put(self, frame: bytes, flags: int) -> bool:
        """Queue a FORWARD frame in the lane that its flags name. False: the queue is full and the frame was dropped."""
        lane = flags & LANE_MASK
        if lane == CONTROL:
            return self.try_put_control(frame)
        if self._is_congested or self.bytes >= self._mark_bytes or self.frames >= self._mark_frames:
            self._is_congested = True
            marks = TOPIC_MARKS if flags & TOPIC else OTHER_MARKS
            if self.bytes >= marks * self._mark_bytes or self.frames >= marks * self._mark_frames:
                if flags & TOPIC:
                    self.dropped_topic += 1
                else:
                    self.dropped_other += 1
                return False
        self.bytes += len(frame)
        self.frames += 1
        (self._bulk if lane == BULK else self._interactive).append(frame)
        return True

    def try_put_control(self, frame: bytes) -> bool:
        """Queue a frame in the control lane. False: the lane is full and the frame was dropped."""
        if self._control_bytes >= CONTROL_BYTES:
            self.dropped_control += 1
            return False
        self._control_bytes += len(frame)
        self._control.append(frame)
        return True

    def take(self, limit_bytes: int = TAKE_BYTES) -> list[bytes]:
        """Remove the frames to write next, highest lane first; empty: nothing waits. The last may exceed the limit."""
        taken: list[bytes] = []
        if not self.frames and not self._control:
            return taken
        size = 0
        control = self._control
        while control and size < limit_bytes:
            frame = control.popleft()
            size += len(frame)
            taken.append(frame)
        self._control_bytes -= size
        control_size = size
        interactive = self._interactive
        while interactive and size < limit_bytes:
            frame = interactive.popleft()
            size += len(frame)
            taken.append(frame)
        if not taken:
            bulk, limit = self._bulk, min(self._bulk_bytes, limit_bytes)
            while bulk and size < limit:
                frame = bulk.popleft()
                size += len(frame)
                taken.append(frame)
            self.frames -= len(taken)
        elif size > control_size:
            self.frames = len(interactive) + len(self._bulk)
        self.bytes -= size - control_size
        self.sent_frames += len(taken)
        self.sent_bytes += size
        return taken

    def is_congested(self) -> bool:
        """Whether the mark was reached, and more than half of it still waits."""
        if self._is_congested and 2 * self.bytes <= self._mark_bytes and 2 * self.frames <= self._mark_frames:
            self._is_congested = False
        return self._is_congested

    @property
    def has_waiting(self) -> bool:
        """Whether `take` would return anything."""
        return bool(self._control or self._interactive or self._bulk)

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
        self.key, self.sealing_key = hello.key, hello.sealing_key
        self.link = hello.link
        self.number = number
        """Number of its first connection, counted by this link."""
        self.main = send_queue
        self.bulk: dict[int, SendQueue] = {}
        """Queues of the further connections, by their number within the link."""

    def try_put(self, frame: bytes, flags: int, spread: int) -> bool:
        """Queue a FORWARD frame. spread: equal for all frames that must stay in order."""
        if flags & LANE_MASK == BULK and self.bulk:
            queues = tuple(self.bulk.values())
            return queues[spread % len(queues)].try_put(frame, flags)
        return self.main.try_put(frame, flags)

    def is_congested(self) -> bool:
        """Whether any of its queues is congested."""
        if not self.bulk:
            return self.main.is_congested()
        # Every queue is asked, because each one notices only then that its congestion has ended.
        return any([self.main.is_congested(), *(queue.is_congested() for queue in self.bulk.values())])
