"""One direction of a stream at its sender: the bytes that are not acknowledged yet, and when they are repeated.

    acked .......... cursor .......... written
      under way        not sent yet

The other end drops what follows a gap, as paths keep the order and a broken one loses everything from some byte on. It says so in
its ACK, and the cursor goes back to `acked`. Then 64 KiB are sent, and with each ACK twice as much.

If no ACK comes in time, this end asks for one. It does not repeat the bytes at once, as they may only wait for a slow link.

A stream begins in the interactive lane, for as many bytes as the path carries in a moment. So typing does not wait behind
downloads. Frames of the two lanes overtake each other. Therefore the lane changes only when everything is acknowledged.
"""

from __future__ import annotations

from collections import deque
from math import inf

from majula.rates import FadingSum, RoundTrip
from majula.stream.flight import RATE_S, Flight
from majula.stream.limits import TURN_BYTES, StreamLimits
from majula.wire.mesh import BULK, INTERACTIVE

PAUSE_S = 1.0
"""A stream that has sent nothing for so long is interactive again."""

TIMEOUT_FIRST_S = 1.0
TIMEOUT_LEAST_S = 0.5
"""The shortest timeout, which is longer than the pauses of a busy loop.

Links lose almost nothing unnoticed, so that a longer wait costs little.
"""
MAX_TIMEOUT_S = 10.0

_JOINED_BYTES = 4_096
_ENDLESS = 1 << 63
# On a busy machine the processes on the way wait about so long for a processor, however short the path is.
_SCHEDULING_S = 0.005
_FAST_BYTES = 16 << 20  # in `RATE_S`; for a slower stream the first window covers that wait


class Outbound:
    """The sender's side of one direction."""

    __slots__ = (
        "_at",
        "_at_offset",
        "_backoff",
        "_burst",
        "_chunks",
        "_first",
        "_lane_end",
        "_limits",
        "_recent",
        "_recovered_at",
        "_rtt",
        "_sampled_at",
        "_sampled_to",
        "_sent_at",
        "acked",
        "credit",
        "cursor",
        "is_ended",
        "lane",
        "path_bytes",
        "retry_at",
        "sent",
        "window",
        "written",
    )

    def __init__(self, limits: StreamLimits) -> None:
        self.acked = self.cursor = self.written = 0
        self.sent = 0
        """The highest that `cursor` ever was. An END counts as one byte after the last one."""
        self.credit = -1
        """How far the other end lets this one send; -1: the stream is not open yet."""
        self.is_ended = False
        self._limits = limits
        self.lane = BULK if limits.is_bulk else INTERACTIVE
        self.retry_at = inf
        """When to call `on_timer`."""
        self.path_bytes = 0
        """What is acknowledged in one round trip."""
        self.window = limits.window(0)
        """How many bytes may be under way."""
        self._recent = FadingSum(RATE_S)
        self._lane_end = _ENDLESS
        self._chunks: deque[bytes] = deque()
        self._first = 0  # offset of the first chunk
        self._at = self._at_offset = 0  # index and offset of the chunk that holds the cursor
        self._burst = self.window
        self._recovered_at = 0  # what was sent before the last loss; gaps below it are that loss
        self._backoff = 0
        self._sampled_to = 0
        self._sampled_at = inf
        self._rtt = RoundTrip()
        self._sent_at = -inf

    def resize(self, limits: StreamLimits) -> None:
        """Follow the limits and `path_bytes`. After a loss, the burst still grows step by step."""
        self._limits = limits
        window = limits.window(self.path_bytes)
        self._burst = window if self._burst == self.window else min(self._burst, window)
        self.window = window

    @property
    def is_done(self) -> bool:
        """Whether everything has arrived, the end too."""
        return self.is_ended and self.acked > self.written

    def write(self, data: bytes, flight: Flight, now: float) -> None:
        """Add bytes."""
        if self.acked == self.written and now - self._sent_at > PAUSE_S and not self._limits.is_bulk:
            self.lane = INTERACTIVE
            self._lane_end = self.written + flight.moment_bytes(now)
        self.written += len(data)
        chunks = self._chunks
        if self._at < len(chunks) and len(chunks[-1]) + len(data) <= _JOINED_BYTES:
            chunks[-1] += data  # many short writes while nothing can be sent
        else:
            chunks.append(data)

    def try_write_sent(self, data: bytes, flight: Flight, now: float) -> bool:
        """`write` and `take` in one, for the caller to send these bytes. False: nothing was done, as they would have to wait."""
        end = self.written + len(data)
        if self.cursor != self.written or end > self.credit or end > self.acked + self._burst or end >= self._lane_end:
            return False
        if now - self._sent_at > PAUSE_S or not flight.try_add(len(data), self._limits.hop_bytes, now):
            return False  # after a pause, `write` chooses the lane
        self._chunks.append(data)
        self._at += 1
        self._at_offset = self.cursor = self.written = end
        self._was_sent(now)
        return True

    # --- to the other end

    def is_ready(self) -> bool:
        """Whether `take` has something to return."""
        if self.cursor == self.written and not self.is_ended:
            return False  # the common case after each turn
        return self.cursor < self._last() or self._owes_end()

    def take(self, room: int, now: float) -> tuple[int, int, list[bytes | memoryview], bool]:
        """The next bytes: offset, length, parts, and whether further ones wait for their ACK, or would."""
        offset = self.cursor
        last = self._last()
        size = min(last - offset, room)
        if size <= 0:
            return offset, 0, [], False
        is_asking = offset + size < self.written or offset + size == self._lane_end
        parts: list[bytes | memoryview] = []
        left = size
        while left:
            chunk = self._chunks[self._at]
            skip = self.cursor - self._at_offset
            taken = min(left, len(chunk) - skip)
            parts.append(chunk if taken == len(chunk) else memoryview(chunk)[skip : skip + taken])
            self.cursor += taken
            left -= taken
            if skip + taken == len(chunk):
                self._at += 1
                self._at_offset += len(chunk)
        self._was_sent(now)
        return offset, size, parts, is_asking

    def take_end(self, now: float) -> bool:
        """Whether an END is to be sent now, at `written`."""
        if not self._owes_end():
            return False
        self.cursor += 1
        self._was_sent(now)
        return True

    def _last(self) -> int:
        return min(self.written, self.credit, self.acked + self._burst, self._lane_end)

    def _owes_end(self) -> bool:
        return self.is_ended and self.cursor == self.written and self.credit >= 0

    def _was_sent(self, now: float) -> None:
        self._sent_at = now
        if self.cursor > self.sent:
            self.sent = self.cursor
            if self._sampled_at == inf:
                self._sampled_to = self.cursor
                self._sampled_at = now
        if self.retry_at == inf:
            self.arm(now)

    # --- from the other end

    def acknowledge(self, received: int, limit: int, flight: Flight, now: float, *, has_gap: bool) -> None:
        """Take in an ACK. `received` is not above `sent`. One that reports a gap may withdraw credit."""
        self.credit = limit if has_gap and received >= self.acked else max(self.credit, limit)
        if received > self.acked:
            if received >= self._sampled_to and self._sampled_at < inf:
                self._rtt.sample(now - self._sampled_at)
                flight.round_trip(now - self._sampled_at)
                self._sampled_at = inf
            flight.delivered(received - self.acked, now)
            recent_bytes = self._recent.add(received - self.acked, now)
            self.path_bytes = flight.in_round_trip(recent_bytes, _SCHEDULING_S if recent_bytes > _FAST_BYTES else 0.0)
            self.resize(self._limits)
            self.acked = received
            chunks = self._chunks
            while chunks and self._first + len(chunks[0]) <= received:
                self._first += len(chunks.popleft())
                self._at -= 1
            if self.cursor < received:
                self.cursor = received
                self._at = 0
                self._at_offset = self._first
            self._burst = min(self._burst * 2, self.window)
            self._backoff = 0
            if received >= self._lane_end:
                self.lane = BULK
                self._lane_end = _ENDLESS
            self.retry_at = inf
        is_beyond_credit = min(self.cursor, self.written) > self.credit
        if has_gap and (self.acked >= self._recovered_at or is_beyond_credit) and self.cursor > self.acked:
            self.repeat()
        self.arm(now)

    def repeat(self) -> None:
        """Send everything that is not acknowledged again: it is lost, or the path is another."""
        self._recovered_at = self.sent
        self.cursor = self.acked
        self._at = 0
        self._at_offset = self._first
        self._burst = min(TURN_BYTES, self.window)
        self._sampled_at = self.retry_at = inf

    def forget_timeouts(self) -> None:
        """The path is new: begin with the shortest timeout."""
        self._backoff = 0

    # --- time

    def arm(self, now: float) -> None:
        """Start the timer if this end waits for an ACK: of what is under way, or with more credit."""
        if self.retry_at == inf and (self.cursor > self.acked or 0 <= self.credit <= self.cursor < self.written):
            self.retry_at = now + self._timeout_s()

    def on_timer(self, now: float) -> None:
        """`retry_at` has come. The caller sends an empty DATA at `cursor`, which asks what has arrived."""
        self._backoff += 1
        self._recovered_at = 0  # what was repeated is perhaps lost, too
        self.retry_at = now + self._timeout_s()

    def _timeout_s(self) -> float:
        usual_s = self._rtt.timeout_s(unmeasured_s=TIMEOUT_FIRST_S)
        usual_s = max(TIMEOUT_LEAST_S, usual_s)
        return max(usual_s, min(MAX_TIMEOUT_S, usual_s * 2.0 ** min(self._backoff, 8)))
