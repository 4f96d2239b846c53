"""The bounded queue of frames for one client.

The switch puts whole frames in; the transport takes them out as fast as the client reads. Beyond the limits of the settings the
newest publications are dropped, and a SLOW frame tells the client at the place of the gap. Control frames (answers) have a
reserve beyond these limits, because each request must be answered. A client that lets the reserve fill up too is disconnected.
Results take only a small part of the queue. The others wait in its `overflow`, and so do large calls without room.
One *large* frame, of more than half the queue, does not count. So any allowed message passes, and leaves the room to the others.

    try_put    a publication: False if it was dropped
    fits       whether a call has room
    put        a control frame: False if the client is to be disconnected
    put_later  frames that are fetched when they are taken
    take       frames to write now
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence

from msgspec import Struct

from majula.gateway.overflow import CALLS, Overflow
from majula.gateway.settings import GatewayLimits
from majula.wire.frames import encode_slow
from majula.wire.headers import Slow

# Twice the limit of one message: two answers of the largest size always fit.
_RESERVE_MESSAGES = 2
# The age of the oldest frame is known to a second. So there is one mark a second, at most eleven of them, instead of a time a
# frame.
_MARK_S = 1.0
# Results may take a sixteenth of the queue.
_RESULTS_PART = 16


class OutboxStatistics(Struct, frozen=True):
    """The figures of one outbox in `status`."""

    bytes: int
    messages: int
    dropped_messages: int
    dropped_bytes: int
    is_full: bool


class Outbox:
    """The queue of one client.

    Args:
        limits: `queue_*`, `message_bytes` and `silent_s` are used.
        now: loop time in seconds.
    """

    __slots__ = (
        "_age_s",
        "_backlog",
        "_counts",
        "_dropped_bytes",
        "_dropped_messages",
        "_frames",
        "_large_bytes",
        "_large_until",
        "_limit_bytes",
        "_limit_messages",
        "_marks",
        "_moved_at",
        "_next_mark_at",
        "_reopen_bytes",
        "_reserve_bytes",
        "_total_dropped_bytes",
        "_total_dropped_messages",
        "backlog",
        "bytes",
        "given",
        "is_full",
        "messages",
        "on_full",
        "on_taken",
        "overflow",
        "result_limit_bytes",
        "taken",
    )

    def __init__(self, limits: GatewayLimits, now: float) -> None:
        self.bytes = 0
        self.messages = 0
        self.is_full = False
        self.backlog = 0
        """The largest number of frames that `put_later` may still add."""
        self.overflow: Overflow | None = None
        """The overflow beside this outbox. `Overflows` sets it while frames wait there."""
        self.result_limit_bytes = limits.queue_bytes // _RESULTS_PART
        """A result is put in only if the queue stays within this size."""
        self._backlog: deque[Iterator[bytes]] = deque()
        self._frames: list[bytes] = []
        self._counts: list[int] = []  # messages in each of `_frames`
        self._limit_bytes = limits.queue_bytes
        self._large_bytes = self._large_until = 0  # the frame that does not count, and `taken` when it has left
        self._limit_messages = limits.queue_messages
        self._age_s = limits.queue_age_s
        self._reserve_bytes = limits.queue_bytes + _RESERVE_MESSAGES * limits.message_bytes
        # It accepts publications again at half: a client that is a little too slow then has few long gaps instead of thousands of
        # short ones.
        self._reopen_bytes = limits.queue_bytes // 2
        self._marks: list[tuple[float, int]] = []  # (time, frames ever put in before it)
        self._next_mark_at = now
        self.taken = 0
        """Frames ever taken."""
        self.given = 0
        """Messages in the frames ever taken. A frame other than a publication counts as one."""
        self.on_full: Callable[[], None] | None = None
        """Called when `is_full` is set. It must not use the outbox."""
        self.on_taken: Callable[[], None] | None = None
        """Called by `take` after frames were taken. It must not use the outbox."""
        self._moved_at = now
        self._dropped_messages = 0
        self._dropped_bytes = 0
        self._total_dropped_messages = 0
        self._total_dropped_bytes = 0

    @property
    def waiting(self) -> int:
        """Frames in the queue."""
        return len(self._frames)

    def __len__(self) -> int:
        """Frames in the queue, a due SLOW frame, those of `put_later` and those in the overflow."""
        queued = len(self._frames) + self.backlog
        if self._dropped_messages > 0:
            queued += 1
        if self.overflow is not None:
            queued += len(self.overflow)
        return queued

    def try_put(self, frame: bytes, messages: int, now: float) -> bool:
        """Put in a publication of so many messages. False: it was dropped and counted."""
        if self.is_full:
            return self._drop(frame, messages)
        if now >= self._next_mark_at:
            self._mark(now)
        size = self.bytes + len(frame)
        count = self.messages + messages
        if size > self._limit_bytes or count > self._limit_messages:
            # An empty queue accepts any frame, whatever the limits are.
            if self._frames and (count > self._limit_messages or self._counted(len(frame)) > self._limit_bytes):
                return self._drop(frame, messages)
            self._note_large(len(frame))
        if self.is_full:  # `_mark` has found that the oldest frame is too old
            return self._drop(frame, messages)
        self.bytes = size
        self.messages = count
        self._frames.append(frame)
        self._counts.append(messages)
        return True

    def try_put_all(self, frames: Sequence[bytes], counts: list[int], size: int, messages: int, now: float) -> bool:
        """Put in several publications, whose totals are `size` and `messages`. False: not all have room, and nothing was done."""
        if now >= self._next_mark_at:
            self._mark(now)
        size += self.bytes
        messages += self.messages
        if self.is_full or size > self._limit_bytes or messages > self._limit_messages:
            return False
        self.bytes = size
        self.messages = messages
        self._frames += frames
        self._counts += counts
        return True

    def fits(self, size: int) -> bool:
        """Whether a call of `size` bytes has room. Then use `put`."""
        if self.overflow is not None and self.overflow.lane_bytes[CALLS]:
            return False  # calls keep their order
        return self._has_room(size)

    def _has_room(self, size: int) -> bool:
        return not self.is_full and (self.bytes + size <= self._limit_bytes or self._counted(size) <= self._limit_bytes)

    def put(self, frame: bytes, now: float) -> bool:
        """Put in a control frame. False: the reserve is full too, so disconnect the client."""
        if now >= self._next_mark_at:
            self._mark(now)
        size = self.bytes + len(frame)
        if size > self._limit_bytes:
            if self._counted(len(frame)) > self._reserve_bytes:
                return False
            self._note_large(len(frame))
        self.bytes = size
        self._frames.append(frame)
        self._counts.append(0)
        return True

    def put_later(self, frames: Iterator[bytes], count: int) -> None:
        """Add frames (retained values) that are fetched when they are taken, so that any number of them needs no room. They
        follow the frames in the queue, and may follow frames that are put in later."""
        self._backlog.append(frames)
        self.backlog += count

    def count_dropped(self, messages: int, size: int = 0) -> None:
        """Count messages that were dropped before they were put in. SLOW reports them like others."""
        self._dropped_messages += messages
        self._dropped_bytes += size

    def take(self, limit_bytes: int, now: float) -> list[bytes]:
        """The next frames, at least `limit_bytes` if so much waits."""
        frames = self._take_queued(limit_bytes, now)
        overflow = self.overflow
        if overflow is None:
            return frames
        merged = overflow.merge(frames, self.taken, limit_bytes, self._may_leave)
        if merged:
            overflow.moved_at = now
            self.given += len(merged) - len(frames)
        return merged

    def _may_leave(self, size: int) -> bool:
        """Whether a frame of this size may leave the overflow now."""
        return True

    def _take_queued(self, limit_bytes: int, now: float) -> list[bytes]:
        if self._dropped_messages:
            self._tell()
        if self.backlog:
            self._fetch(limit_bytes)
        self._moved_at = now
        frames = self._frames
        if self.bytes <= limit_bytes:
            if frames:
                self._frames = []
                self.given += self.messages + self._counts.count(0)
                self._counts.clear()
                self.taken += len(frames)
                self._marks.clear()
                self._next_mark_at = now
                self.bytes = self.messages = 0
                if self.on_taken is not None:
                    self.on_taken()
            self.is_full = False
            return frames
        size = at = 0
        while size < limit_bytes:
            size += len(frames[at])
            at += 1
        counts = self._counts[:at]
        messages = sum(counts)
        self.bytes -= size
        self.messages -= messages
        self.given += messages + counts.count(0)
        self.taken += at
        taken = frames[:at]
        del frames[:at]
        del self._counts[:at]
        marks = self._marks
        while len(marks) > 1 and marks[1][1] <= self.taken:
            del marks[0]
        if self.bytes <= self._reopen_bytes and self.messages <= self._limit_messages // 2:
            self.is_full = False
        if self.on_taken is not None:
            self.on_taken()
        return taken

    def discard(self) -> int:
        """Drop all frames of a session that ends, and return how many messages they had. They do not count as taken."""
        messages = self.messages
        self._frames = []
        self._counts.clear()
        self._backlog.clear()
        self.bytes = self.messages = self.backlog = 0
        self._large_until = 0
        return messages

    def moved(self, now: float) -> None:
        """The client has read some of the taken frames."""
        self._moved_at = now

    def silent_s(self, now: float) -> float:
        """Seconds for which the client has read nothing although frames wait; 0: none wait."""
        return now - self._moved_at if self._frames else 0.0

    def statistics(self) -> OutboxStatistics:
        return OutboxStatistics(
            self.bytes + (0 if self.overflow is None else sum(self.overflow.lane_bytes)),
            self.messages,
            self._total_dropped_messages + self._dropped_messages,
            self._total_dropped_bytes + self._dropped_bytes,
            self.is_full,
        )

    def _counted(self, size: int) -> int:
        """The bytes in the queue with one more frame, without the large frame."""
        if self.taken < self._large_until:
            return self.bytes - self._large_bytes + size
        return self.bytes if 2 * size > self._limit_bytes else self.bytes + size

    def _note_large(self, size: int) -> None:
        """A frame is about to be put in."""
        if self.taken >= self._large_until and 2 * size > self._limit_bytes:
            self._large_bytes = size
            self._large_until = self.taken + len(self._frames) + 1

    def _drop(self, frame: bytes, messages: int) -> bool:
        if not self.is_full:
            self._set_full()
        self._dropped_messages += messages
        self._dropped_bytes += len(frame)
        return False

    def _set_full(self) -> None:
        self.is_full = True
        if self.on_full is not None:
            self.on_full()

    def _fetch(self, limit_bytes: int) -> None:
        while self.bytes <= limit_bytes:
            if not self._backlog:
                self.backlog = 0
                return
            frame = next(self._backlog[0], None)
            if frame is None:
                self._backlog.popleft()
                continue
            self._frames.append(frame)
            self._counts.append(0)
            self.bytes += len(frame)

    def _tell(self) -> None:
        """Put a SLOW frame at the gap: dropped frames are newer than waiting ones and older than later ones."""
        frame = encode_slow(Slow(self._dropped_messages, self._dropped_bytes))
        self._frames.append(frame)
        self._counts.append(0)
        self.bytes += len(frame)
        self._total_dropped_messages += self._dropped_messages
        self._total_dropped_bytes += self._dropped_bytes
        self._dropped_messages = self._dropped_bytes = 0

    def _mark(self, now: float) -> None:
        """Once a second at most: remember the time of a frame, and check the age of the oldest one."""
        self._next_mark_at = now + _MARK_S
        if not self._frames:
            self._moved_at = now
            self._marks.clear()
        elif self._marks and now - self._marks[0][0] > self._age_s:
            self._set_full()
            return  # no publications get in, so no new mark is needed
        self._marks.append((now, self.taken + len(self._frames)))
