"""The send buffer: messages become runs; runs and other frames become one write per turn of the event loop.

Messages collect in a batch, whose frames are built together. Only consecutive messages for one topic share a frame, so the order
of one publisher is kept. The outbox calls `schedule_flush` once when it is no longer empty, and `flush` when a whole batch waits.
`take` returns all that waits.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Literal

from majula.api.sdk.interests import warn_publisher
from majula.api.sdk.payloads import Encode, check_headers
from majula.errors import TooLarge
from majula.topics.names import check_topic
from majula.wire.frames import PREFIX_BYTES, encode_header, find_frames, pack_message, pack_runs, split_run
from majula.wire.headers import RAW, RETAIN, Encoding, Publish
from majula.wire.sizes import MAX_MESSAGE_BYTES, call_limit, too_large
from majula.wire.values import encode_value

BUFFER_BYTES = 8 << 20

RUN_BYTES = 65_536
"""A batch, and so a run, is closed at this size. A longer one would only delay its first message."""

FRAMES_AT_ONCE = 24
"""After this many calls or results the outbox is flushed before the end of the loop's turn. Otherwise a client with 64 calls in
flight, its gateway and the provider each work on all 64 while the two others wait: 54 k calls/s instead of 96 k on two cores."""

_MAX_HEADS = 1_024

Added = Literal[0, 1, 2]
REFUSED: Added = 0
QUEUED: Added = 1
FLUSHED: Added = 2
"""The message was queued, and a whole batch was written. The publisher yields to the event loop now, in case it never waits
otherwise."""

_Key = str | tuple[str, Encoding, int, tuple[tuple[str, str], ...] | None]
"""Topic, encoding, flags and headers of a run; the topic alone for bytes without flags and headers."""


class Outbox:
    """The bounded buffer between the program and its connection. Messages wait here while there is no connection.

    Args:
        limit_bytes: size of the buffer. When it is full, `add` and `put` refuse; nothing is dropped. One *large* frame, of more
            than half this size, waits beside the buffer. So any allowed message passes, and leaves the room to the others.
        encode: encodes a payload.
    """

    def __init__(self, *, limit_bytes: int, encode: Encode = encode_value) -> None:
        self._limit_bytes = limit_bytes
        self.message_bytes = MAX_MESSAGE_BYTES  # until a gateway states its limit
        self._schedule_flush: Callable[[], None] = _wait
        self._flush: Callable[[], None] = _wait
        self._encode = encode
        self._is_scheduled = False
        self._pieces: list[bytes] = []
        self._bound: list[int] = []  # indexes of the pieces that are valid in this session only
        self._ready_bytes = 0  # in _pieces
        self._large_bytes = 0  # of the frame that waits beside the buffer
        self._is_large_bound = False
        self._known_heads: dict[_Key, bytes] = {}
        self._batch: list[bytes] = []  # payloads
        self._heads: list[bytes] = []  # of each run in the batch
        self._starts: list[int] = []  # where each run begins in the batch
        self._key: _Key | None = None  # of the last run
        self._granted_bytes = 0  # what the batch may hold after its first header
        self._room_bytes = 0  # what is left of it
        self.published = 0
        self.retained = 0
        """A count that grows with each message that has `retain`."""
        self.retained_at = 0.0
        """When the last such message was published, or has left this buffer."""
        self.has_retained = False
        """Whether such a message waits."""
        self._taken = 0  # of the published messages

    def attach(self, *, schedule_flush: Callable[[], None], flush: Callable[[], None]) -> None:
        """Set what writes the frames. Until then, messages wait.

        Args:
            schedule_flush: called once when something waits, until the next `take`.
            flush: called when a whole batch waits; may call `take`.
        """
        self._schedule_flush = schedule_flush
        self._flush = flush

    @property
    def waiting_messages(self) -> int:
        """Number of published messages that were not taken yet."""
        return self.published - self._taken + len(self._batch)

    @property
    def waiting_bytes(self) -> int:
        """About the number of bytes that `take` would return."""
        return self._ready_bytes + self._granted_bytes - self._room_bytes

    def add(self, topic: str, payload: object, retain: bool = False, headers: dict[str, str] | None = None) -> Added:
        """Queue one message.

        Raises:
            InvalidRequest: the topic, a header or the payload cannot be sent.
            TooLarge: the payload is over `message_bytes`.
        """
        if type(payload) is bytes and not retain and headers is None:
            key: _Key = topic
            data = payload
        else:
            encoding, data = self._encode(payload)
            key = (topic, encoding, RETAIN if retain else 0, tuple(headers.items()) if headers else None)
            if retain:
                self.retained_at = time.monotonic()
                self.retained += 1
                self.has_retained = True
        room = self._room_bytes - 4 - len(data)
        if room < 0:
            return self._begin_batch(topic, key, data)
        if key != self._key:
            head = self._known_heads.get(key) or self._make_head(topic, key)
            room -= PREFIX_BYTES + len(head)
            if room < 0:
                return self._begin_batch(topic, key, data)
            self._key = key
            self._heads.append(head)
            self._starts.append(len(self._batch))
        self._room_bytes = room
        self._batch.append(data)
        return QUEUED

    def frame_of(self, topic: str, payload: object, retain: bool, headers: dict[str, str] | None) -> bytes:
        """Return the frame of one message, and queue nothing. Any thread may call this. Raises as `add`."""
        if type(payload) is bytes and not retain and headers is None:  # as in `add`, which has no time for a call
            key: _Key = topic
            data = payload
        else:
            encoding, data = self._encode(payload)
            key = (topic, encoding, RETAIN if retain else 0, tuple(headers.items()) if headers else None)
            if retain:
                self.retained_at = time.monotonic()
                self.retained += 1
        self.check_size(data)
        head = self._known_heads.get(key) or self._make_head(topic, key)
        return pack_message(head, data)

    def count_written(self, messages: int) -> None:
        """Count messages that were published past this buffer."""
        self.published += messages
        self._taken += messages

    def check_size(self, data: bytes, function: str = "") -> None:
        """Check the size of a payload, or of the arguments of `function`.

        Raises:
            TooLarge: a payload over `message_bytes`, or arguments over the limit of their function.
        """
        if len(data) > self.message_bytes and len(data) > call_limit(function, self.message_bytes):
            raise too_large("the message", len(data), self.message_bytes)

    def apply_limit(self, message_bytes: int) -> list[TooLarge]:
        """Take the limit of a new session, before any frame of it is queued. Returns an error for each waiting message that is
        over the limit and was removed. Longer runs are split, because a gateway refuses a run as a whole."""
        is_lower = message_bytes < self.message_bytes
        self.message_bytes = message_bytes
        if not is_lower:
            return []
        self.end_session()
        data = b"".join(self._pieces)
        self._pieces.clear()
        refused: list[TooLarge] = []
        for start, body, end in find_frames(data, 0, len(data)):
            if end - body <= 4 + message_bytes:
                self._pieces.append(data[start:end])
                continue
            for message in split_run(data, body, end):
                if len(message) > message_bytes:
                    refused.append(too_large("the message", len(message), message_bytes))
                else:
                    self._pieces += pack_runs([data[start + PREFIX_BYTES : body]], [0], [message])
        self.published -= len(refused)
        self._ready_bytes = sum(map(len, self._pieces))
        if self._large_bytes > 4 + message_bytes:
            self._large_bytes = 0
        return refused

    def has_room(self, size: int) -> bool:
        """Whether a message of this size would be queued now."""
        return self._is_large(size) or self.waiting_bytes - self._large_bytes + size <= self._limit_bytes

    def _is_large(self, size: int) -> bool:
        """Whether a frame of this size would wait beside the buffer."""
        return 2 * size > self._limit_bytes >= 0 and not self._large_bytes

    def put(self, frame: bytes, *, reserve: bool = False, at_once: bool = False) -> bool:
        """Queue one frame of the current session; False: no room, nothing was queued.

        Args:
            reserve: use the reserve for answers that a peer waits for; the limit is doubled.
            at_once: flush now, because the caller waits for this frame alone.
        """
        size = len(frame)
        limit_bytes = self._limit_bytes
        if reserve:
            limit_bytes *= 2
        if 2 * size > self._limit_bytes >= 0 and not self._large_bytes:
            self._large_bytes = size
            self._is_large_bound = True
        elif self.waiting_bytes - self._large_bytes + size > limit_bytes:
            return False
        if self._batch:
            self._close_batch()
        self._bound.append(len(self._pieces))
        self._pieces.append(frame)
        self._ready_bytes += size
        if at_once or len(self._bound) >= FRAMES_AT_ONCE:
            self._flush()
        elif not self._is_scheduled:
            self._is_scheduled = True
            self._schedule_flush()
        return True

    def take(self) -> bytes:
        """All waiting frames as the bytes to write; empty if there are none."""
        if self._batch:
            self._close_batch()
        self._is_scheduled = False
        self._taken = self.published
        if self.has_retained:
            self.has_retained = False
            self.retained_at = time.monotonic()
        pieces = self._pieces
        if not pieces:
            return b""
        data = pieces[0] if len(pieces) == 1 else b"".join(pieces)
        pieces.clear()
        self._bound.clear()
        self._ready_bytes = self._large_bytes = 0
        return data

    def end_session(self) -> None:
        """The connection is lost: drop the frames of its session, keep publications."""
        if self._batch:
            self._close_batch()
        for index in reversed(self._bound):
            self._ready_bytes -= len(self._pieces[index])
            del self._pieces[index]
        self._bound.clear()
        if self._is_large_bound:
            self._large_bytes = 0
        self._is_scheduled = bool(self._pieces)

    def close(self) -> None:
        """Drop what waits and refuse everything from now on."""
        self._limit_bytes = -1
        self._clear_batch()
        self.take()

    def _begin_batch(self, topic: str, key: _Key, data: bytes) -> Added:
        """Queue a message for which no batch has room. The limits are checked here; the room of the new batch is within all."""
        size = 4 + len(data)
        self.check_size(data)
        if not self.has_room(size):
            return REFUSED
        head = self._known_heads.get(key) or self._make_head(topic, key)
        verdict: Added = QUEUED
        if self._batch:
            self._close_batch()
            if self._ready_bytes >= RUN_BYTES:
                self._flush()
                verdict = FLUSHED
        self._key = key
        self._heads = [head]
        self._starts = [0]
        self._batch = [data]
        if self._is_large(size):
            self._large_bytes = size
            self._is_large_bound = False
        free_bytes = self._limit_bytes + self._large_bytes - self._ready_bytes
        self._granted_bytes = max(size, min(RUN_BYTES, 4 + self.message_bytes, free_bytes))
        self._room_bytes = self._granted_bytes - size
        if not self._is_scheduled:
            self._is_scheduled = True
            self._schedule_flush()
        if size >= RUN_BYTES:
            self._close_batch()
            self._flush()
            verdict = FLUSHED
        return verdict

    def _make_head(self, topic: str, key: _Key) -> bytes:
        """The encoded header of a run; checked here, so that a bad topic is the publisher's error at once."""
        check_topic(topic)
        encoding, flags, items = (RAW, 0, None) if isinstance(key, str) else key[1:]
        warn_publisher(topic)
        if items is not None:
            check_headers(items)
        head = encode_header(Publish(topic, encoding, flags, headers=dict(items) if items else None))
        if len(self._known_heads) >= _MAX_HEADS:
            self._known_heads.clear()
        self._known_heads[key] = head
        return head

    def _close_batch(self) -> None:
        self._pieces += pack_runs(self._heads, self._starts, self._batch)
        self._ready_bytes += PREFIX_BYTES + len(self._heads[0]) + self._granted_bytes - self._room_bytes
        self.published += len(self._batch)
        self._clear_batch()

    def _clear_batch(self) -> None:
        self._batch.clear()
        self._granted_bytes = self._room_bytes = 0


def _wait() -> None:
    """Do nothing: before `attach`, the frames wait."""
