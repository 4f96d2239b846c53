"""The MARKs of publications that a full queue has dropped.

A node learns of lost publications from the next MARK of their sender. Nothing follows the last MARK of a burst, so a link must
not lose that one. A MARK has the sender's totals, and therefore the newest one of each route is enough.

The owner of the queue sends the kept frames as soon as it has room, and before any later publication.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

from majula.errors import MajulaError
from majula.wire.frames import PREFIX_BYTES, PUBLISH_TYPE, TYPE_AT, find_frames, frame_span, pack_frame
from majula.wire.mesh import FORWARD_TYPE, MARK_TYPE, TOPIC, read_forward

# A FORWARD with only a MARK has about 100 bytes, so this serves 10,000 senders. Beyond it the oldest frame is lost.
MAX_MARK_BYTES: Final = 1 << 20


class DroppedMarks:
    """The newest dropped MARK of each route, for one queue."""

    def __init__(self) -> None:
        # The key is the repeating part of the header, which names the sender and the destinations.
        self._frames: OrderedDict[bytes, bytes] = OrderedDict()
        self._bytes = 0

    def keep(self, frame: bytes) -> None:
        """Take any dropped frame. If it is a FORWARD with a MARK, keep it without its publications."""
        if len(frame) <= TYPE_AT or frame[TYPE_AT] != FORWARD_TYPE:
            return
        span = frame_span(frame)
        _, body_at, _ = span
        try:
            forward = read_forward(frame, span)
            if not forward.flags & TOPIC:
                return
            spans = find_frames(frame, body_at, len(frame))
        except MajulaError:
            return  # A peer may send any body, and nothing has read this one yet.

        # An AFTER stays too, because the receiver orders the FORWARD by it.
        remaining = [frame[start:end] for start, _, end in spans if frame[start + TYPE_AT] != PUBLISH_TYPE]
        if any(inner[TYPE_AT] == MARK_TYPE for inner in remaining):
            self._put(forward.rest, pack_frame(frame[PREFIX_BYTES:body_at], b"".join(remaining)))

    def frames(self) -> list[bytes]:
        """Return the kept FORWARDs in the order in which they were dropped."""
        return list(self._frames.values())

    def _put(self, route: bytes, frame: bytes) -> None:
        replaced = self._frames.pop(route, b"")
        self._frames[route] = frame
        self._bytes += len(frame) - len(replaced)
        while self._bytes > MAX_MARK_BYTES:
            _, oldest = self._frames.popitem(last=False)
            self._bytes -= len(oldest)
