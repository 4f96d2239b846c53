"""Spreads the publications that were held up between nodes over some seconds.

The publications of two minutes cross a link in a moment. Delivered as fast, they would overflow the queue of a subscriber that
easily keeps up with their usual rate. The pace follows the size of the queues at this node. It does not depend on what any
subscriber reads, so that a slow one delays no other.

New publications wait behind their sender's backlog. Time earns the credit for the backlog, and each new one earns its own.
None of the latter is lost, so the backlog shrinks at the pace. The credit is spent in *steps*, each of which fits the queues.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from math import inf
from typing import Final, NamedTuple

from majula.errors import ProtocolError
from majula.gateway.settings import GatewaySettings
from majula.wire.frames import count_run, find_frames

BURST_BYTES: Final = 1 << 20
"""At most so many bytes are delivered at once. That is a quarter of a subscriber's usual queue."""
BYTES_PER_S: Final = 2 << 20
"""The highest pace. It is eight times the highest rate at which a sender can keep the publications of two minutes."""
MIN_BYTES_PER_S: Final = 256 << 10
"""The lowest pace. New publications wait behind a backlog, and the largest one takes about two minutes at this pace."""
# A burst takes this part of a queue. The rest is for other publishers, and for a subscriber that pauses.
_QUEUE_PART: Final = 4
# The time between two deliveries from a backlog.
_STEP_S: Final = 0.02
# Until the credit is used up, each step is shorter than the last. So the steps overtake a sender of any rate.
_STEP_FACTOR: Final = 0.8
_MIN_STEP_S: Final = 0.0001  # about one turn of the loop
# The memory of a waiting body beside its bytes.
_ENTRY_BYTES: Final = 128
# A subscriber needs time for each message, so a smaller one counts as one of this size.
_MIN_MESSAGE_BYTES: Final = 64


class Pace(NamedTuple):
    """How much may be delivered at once, and in a second."""

    burst_bytes: int
    burst_messages: int
    bytes_per_s: int


class _Piece(NamedTuple):
    """Whole frames of one body. Their weight counts against the pace and the limit."""

    frames: bytes
    weight: int
    messages: int


class Pacer[S]:
    """Token buckets for the bodies of FORWARDs that are in order, and wait for their delivery. All senders share them.

    Attributes:
        backlogs: the pieces of each sender's bodies. The senders are served round-robin.
        bytes: the weight of all waiting pieces.
        due_at: when to call `take_due`.
    """

    def __init__(self) -> None:
        self.backlogs: dict[S, deque[_Piece]] = {}
        self.bytes = 0
        self.due_at = inf
        self._credit_bytes = 0.0
        self._credit_messages = 0.0
        self._credited_at = -inf
        self._new_bytes = 0  # the credit of the new publications since then
        self._new_messages = 0
        self._waits_for_step = False
        self._step_s = _STEP_S
        self._step_ends_at = -inf
        self._step_bytes = 0  # what the present step has delivered
        self._step_messages = 0

    def add(self, sender: S, body: bytes, pace: Pace, *, is_new: bool = False) -> None:
        """Put a body at the end of its sender's backlog.

        A new one, which was not held up, brings the credit for its own delivery. So the backlog shrinks at any rate.
        """
        backlog = self.backlogs.setdefault(sender, deque())
        for piece in _cut(body, pace):
            backlog.append(piece)
            self.bytes += piece.weight
            if is_new:
                self._new_bytes += piece.weight
                self._new_messages += piece.messages

    def take_due(self, pace: Pace, limit_bytes: int, now: float) -> Iterator[tuple[S, bytes]]:
        """Yield the frames that the pace allows now, and further ones while more than `limit_bytes` wait."""
        self._refill(pace, now)
        self._waits_for_step = False
        while self.backlogs:
            sender, backlog = next(iter(self.backlogs.items()))
            if self.bytes <= limit_bytes:
                if not self._has_credit_for(backlog[0], pace):
                    self._step_s = _STEP_S
                    self.due_at = now + _STEP_S
                    return
                if not self._fits_step(backlog[0], pace, now):
                    self._waits_for_step = True
                    self.due_at = self._step_ends_at
                    return
            piece = backlog.popleft()
            del self.backlogs[sender]
            if backlog:
                self.backlogs[sender] = backlog  # The sender goes behind all others.
            self.bytes -= piece.weight
            self._pay_for(piece, now)
            yield sender, piece.frames

        self.due_at = inf
        # What is left must not speed up the next catch-up.
        self._step_s = _STEP_S
        self._credit_bytes = min(self._credit_bytes, pace.burst_bytes)
        self._credit_messages = min(self._credit_messages, pace.burst_messages)

    def _refill(self, pace: Pace, now: float) -> None:
        """Add the credit of the time and of the new publications since the last call."""
        elapsed_s = now - self._credited_at
        self._credited_at = now
        earned_bytes = elapsed_s * pace.bytes_per_s
        # Each step may bring a whole burst of messages. A slower pace would take hours with a queue for few of them.
        earned_messages = elapsed_s / _STEP_S * pace.burst_messages
        if self._waits_for_step:
            # The buckets may be full, but the backlog must go on shrinking. A pause of this process earns only one burst.
            earned_bytes = min(earned_bytes, pace.burst_bytes)
            earned_messages = min(earned_messages, pace.burst_messages)
        else:
            earned_bytes = min(earned_bytes, max(pace.burst_bytes - self._credit_bytes, 0))
            earned_messages = min(earned_messages, max(pace.burst_messages - self._credit_messages, 0))
        self._credit_bytes += earned_bytes + self._new_bytes
        self._credit_messages += earned_messages + self._new_messages
        self._new_bytes = 0
        self._new_messages = 0

    def _has_credit_for(self, piece: _Piece, pace: Pace) -> bool:
        # A frame that is larger than a burst waits for full buckets, so that it finds the queues empty.
        has_bytes = self._credit_bytes >= min(piece.weight, pace.burst_bytes)
        has_messages = self._credit_messages >= min(piece.messages, pace.burst_messages)
        return has_bytes and has_messages

    def _fits_step(self, piece: _Piece, pace: Pace, now: float) -> bool:
        """Return whether the step stays within a burst, or has only this piece. Much credit must not be spent at once."""
        if now >= self._step_ends_at:
            return True
        return self._step_bytes + piece.weight <= pace.burst_bytes and self._step_messages + piece.messages <= pace.burst_messages

    def _pay_for(self, piece: _Piece, now: float) -> None:
        # The debt is bounded. Otherwise a long pause would follow a huge message, or the pieces that were beyond the limit.
        self._credit_bytes = max(self._credit_bytes - piece.weight, -BURST_BYTES)
        self._credit_messages = max(self._credit_messages - piece.messages, 0)
        if now >= self._step_ends_at:
            self._step_ends_at = now + self._step_s
            self._step_s = max(self._step_s * _STEP_FACTOR, _MIN_STEP_S)
            self._step_bytes = 0
            self._step_messages = 0
        self._step_bytes += piece.weight
        self._step_messages += piece.messages

    def take_all(self, sender: S) -> list[bytes]:
        """Remove and return the whole backlog of a sender, whatever the pace allows."""
        backlog = self.backlogs.pop(sender, deque())
        self.bytes -= sum(piece.weight for piece in backlog)
        return [piece.frames for piece in backlog]


def pace_for(settings: GatewaySettings) -> Pace:
    """Return the pace for the smallest queue of the node, because the ingress gateway delivers to all gateways."""
    queue_bytes = min((settings.limits.queue_bytes, *settings.other_queue_bytes))
    queue_messages = min((settings.limits.queue_messages, *settings.other_queue_messages))
    # A queue takes about a second to fill, so a subscriber may pause for most of that time.
    bytes_per_s = min(queue_bytes, BYTES_PER_S)
    return Pace(
        burst_bytes=min(queue_bytes // _QUEUE_PART, BURST_BYTES),
        burst_messages=max(queue_messages // _QUEUE_PART, 1),
        bytes_per_s=max(bytes_per_s, MIN_BYTES_PER_S),
    )


def _cut(body: bytes, pace: Pace) -> list[_Piece]:
    """Halve a body between its frames until each piece fits a burst, or is one frame."""
    piece = _weigh(body)
    is_too_large = piece.weight > pace.burst_bytes or piece.messages > pace.burst_messages
    # A body without messages may be invalid, and then its frames cannot be found.
    if not is_too_large or not piece.messages:
        return [piece]
    spans = find_frames(body, 0, len(body))
    if len(spans) == 1:
        return [piece]
    middle, _, _ = spans[len(spans) // 2]
    return _cut(body[:middle], pace) + _cut(body[middle:], pace)


def _weigh(frames: bytes) -> _Piece:
    """Return these frames as one piece."""
    try:
        # Only a PUBLISH has a body. A MARK or an AFTER has no run that could be counted.
        messages = sum(count_run(frames, begin, end) for _, begin, end in find_frames(frames, 0, len(frames)) if begin < end)
    except ProtocolError:
        messages = 0  # The body is invalid, and is refused when it is delivered.
    weight = max(len(frames), messages * _MIN_MESSAGE_BYTES) + _ENTRY_BYTES
    return _Piece(frames, weight, messages)
