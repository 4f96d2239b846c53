"""The bounded queue of frames to one peer, in two lanes. Pure.

Control frames (messages) have priority over data frames (batches), so they wait for at most one chunk of data. The order within a
lane is kept. A lane refuses frames while it has its limit or more, and `writable_again` reports when it is down to half of it. A
lane below its limit accepts a frame of any length, so it has at most the limit plus one frame.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final

CONTROL_HIGH_BYTES: Final = 16 * 1024 * 1024
DATA_HIGH_BYTES: Final = 8 * 1024 * 1024
CHUNK_BYTES: Final = 256 * 1024
"""Small frames are joined up to this size for one write. No frame can overtake those of a chunk."""


class _Lane:
    __slots__ = ("bytes", "frames", "high", "refused")

    def __init__(self, high: int) -> None:
        self.frames: deque[bytes] = deque()
        self.bytes = 0
        self.high = high
        self.refused = False


class Outbox:
    """The queue to one peer.

    Args:
        control_high, data_high: limit of each lane in bytes.
    """

    __slots__ = ("_chunk", "_control", "_data", "_flight", "_offset", "watch")

    def __init__(self, control_high: int = CONTROL_HIGH_BYTES, data_high: int = DATA_HIGH_BYTES) -> None:
        self._control = _Lane(control_high)
        self._data = _Lane(data_high)
        self._flight: Sequence[bytes] = ()  # the frames of the chunk
        self._chunk = b""
        self._offset = 0  # written bytes of the chunk
        self.watch = False
        """Whether `wrote` returns the written frames, for senders that wait for one."""

    def try_put_control(self, frame: bytes) -> bool:
        """Queue a control frame. False: the lane is full."""
        lane = self._control
        if lane.bytes >= lane.high:
            lane.refused = True
            return False
        lane.bytes += len(frame)
        lane.frames.append(frame)
        return True

    def try_put_data(self, frame: bytes) -> bool:
        """Queue a data frame. False: the lane is full."""
        lane = self._data
        if lane.bytes >= lane.high:
            lane.refused = True
            return False
        lane.bytes += len(frame)
        lane.frames.append(frame)
        return True

    def put_begun(self, frame: bytes, written: int) -> None:
        """Keep a frame whose first bytes were written past this outbox, which is empty."""
        self._flight = (frame,)
        self._chunk = frame
        self._offset = written

    @property
    def pending_bytes(self) -> int:
        """Bytes that are not written yet."""
        return self._control.bytes + self._data.bytes + len(self._chunk) - self._offset

    def lanes(self) -> tuple[tuple[str, int, int, int], ...]:
        """Name, bytes, frames and limit of each lane, without the chunk that is being written."""
        return tuple(
            (name, lane.bytes, len(lane.frames), lane.high) for name, lane in (("control", self._control), ("data", self._data))
        )

    def next_chunk(self) -> bytes | memoryview:
        """The bytes to write next; empty: none. Call `wrote` after each write."""
        if self._chunk:
            return memoryview(self._chunk)[self._offset :] if self._offset else self._chunk
        lane = self._control if self._control.frames else self._data
        frames = lane.frames
        if not frames:
            return b""
        if lane.bytes <= CHUNK_BYTES:
            taken = list(frames)
            frames.clear()
            lane.bytes = 0
        else:
            taken = [frames.popleft()]
            size = 0
            size = len(taken[0])
            while frames and size + len(frames[0]) <= CHUNK_BYTES:
                taken.append(frames.popleft())
                size += len(taken[-1])
            lane.bytes -= size
        self._flight = taken
        self._chunk = taken[0] if len(taken) == 1 else b"".join(taken)
        return self._chunk

    def wrote(self, count: int) -> Sequence[bytes]:
        """Note that `count` bytes of the chunk were written. Returns the completely written frames if `watch` is set."""
        self._offset += count
        if self._offset < len(self._chunk):
            return ()
        out = self._flight if self.watch else ()
        self._flight = ()
        self._chunk = b""
        self._offset = 0
        return out

    def writable_again(self) -> bool:
        """Whether to tell senders that there is room again.

        It is true once after a refusal, when that lane is down to half its limit.
        """
        again = False
        for lane in (self._control, self._data):
            if lane.refused and lane.bytes <= lane.high // 2:
                lane.refused = False
                again = True
        return again

    def unsent(self) -> list[bytes]:
        """Remove and return all frames that were not completely written, control frames first. For a peer that is gone."""
        frames: list[bytes] = []
        begun = 0
        for frame in self._flight:
            begun += len(frame)
            if begun > self._offset:
                frames.append(frame)
        self._flight = ()
        self._chunk = b""
        self._offset = 0
        for lane in (self._control, self._data):
            frames += lane.frames
            lane.frames.clear()
            lane.bytes = 0
        return frames
