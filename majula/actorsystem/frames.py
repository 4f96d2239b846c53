"""The frames on an actor's socket. Pure.

    u32 length of the rest | u8 kind | u32 target's local id | u32 source's local id | payload          (little-endian)

The local id distinguishes the actors of one process: 0 is its first actor, others are hosted. The process that opens a connection
sends HELLO with its name first.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final

HELLO: Final = 0
"""The name of the process that opened the connection, UTF-8. Only the first frame of a connection can be one."""
MESSAGE: Final = 1
"""One `Message` as msgpack."""
FRAMES: Final = 2
"""An opaque batch."""
PLAIN: Final = 3
"""A pickled message of Thespian; see `pickling`."""
RETURNED: Final = 4
"""A MESSAGE whose target does not exist, back to its source."""

HEADER: Final = struct.Struct("<IBII")
_AFTER_LENGTH: Final = HEADER.size - 4

SCRATCH_BYTES: Final = 256 * 1024
"""Maximum of one read, so that a busy connection does not delay the others."""

_OWN_BUFFER_BYTES: Final = 64 * 1024
"""A longer frame gets its own buffer, and the socket is read directly into it. With the shared buffer, each read would copy the
beginning of the frame again."""

_FIRST_BYTES: Final = 2 * 1024 * 1024
"""The largest buffer that a frame gets by its announced length alone. It has room for a full batch of a gateway. A longer frame
gets all its memory when so much of it has arrived."""

FRAME_BYTES_LIMIT: Final = 256 * 1024 * 1024
"""Maximum length of a frame; a greater one is invalid. Thespian's tests send 20 MB."""

HELLO_BYTES_LIMIT: Final = 256
"""Maximum length of the first frame, so that an unknown peer cannot make this process allocate more."""


class FrameError(Exception):
    """The peer sent an invalid frame. Close the connection, as the next frame cannot be found."""


def encode(kind: int, target: int, source: int, payload: bytes) -> bytes:
    """Encode a frame."""
    return HEADER.pack(len(payload) + _AFTER_LENGTH, kind, target, source) + payload


def parse(frame: bytes) -> tuple[int, int, int, bytes]:
    """Kind, target, source and payload of a frame that `encode` made, for unsent frames of an outbox."""
    _, kind, target, source = HEADER.unpack_from(frame)
    return kind, target, source, frame[HEADER.size :]


class ActorFrameReader:
    """Splits the stream of one connection into frames.

    Use: read into `buffer()`, then iterate over all `frames(count)`. Payloads are views into the buffer, valid until the next
    `buffer()` of any reader with the same scratch buffer.

    Args:
        scratch: a buffer of at least SCRATCH_BYTES, shared by all readers of a process. Incomplete frames are copied out of it.
        limit_bytes: maximum length of a frame; may be changed between frames.
    """

    __slots__ = ("_filled", "_frame_bytes", "_large", "_large_view", "_scratch", "_tail", "limit_bytes")

    def __init__(self, scratch: memoryview, limit_bytes: int = FRAME_BYTES_LIMIT) -> None:
        self.limit_bytes = limit_bytes
        self._scratch = scratch
        self._tail = b""
        self._large: bytearray | None = None
        self._large_view = memoryview(b"")
        self._filled = self._frame_bytes = 0

    def buffer(self) -> memoryview:
        """The buffer for the next read."""
        if self._large is not None:
            return self._large_view[self._filled : self._filled + 4 * SCRATCH_BYTES]
        kept = len(self._tail)
        if kept:
            self._scratch[:kept] = self._tail
            return self._scratch[kept:]
        return self._scratch

    def frames(self, count: int) -> Iterator[tuple[int, int, int, memoryview]]:
        """Kind, target, source and payload of each complete frame, after `count` bytes were read into the buffer.

        Raises:
            FrameError: invalid length.
        """
        if self._large is not None:
            self._filled += count
            if self._filled < len(self._large):
                return
            if self._filled < self._frame_bytes:
                # A new buffer: the caller still has a view of this one, so it cannot be resized.
                self._use_buffer(self._large_view, self._frame_bytes)
                return
            view = self._large_view
            self._large = None
            self._large_view = memoryview(b"")
            _, kind, target, source = HEADER.unpack_from(view)
            yield kind, target, source, view[HEADER.size :]
            return
        scratch = self._scratch
        end = len(self._tail) + count
        self._tail = b""
        at = 0
        unpack_from = HEADER.unpack_from
        header_bytes = HEADER.size
        while end - at >= header_bytes:
            length, kind, target, source = unpack_from(scratch, at)
            following = at + 4 + length
            if following > end:
                if length > self.limit_bytes:
                    raise FrameError(f"a frame of {length} bytes, the limit is {self.limit_bytes}")
                if length > _OWN_BUFFER_BYTES:
                    self._frame_bytes = 4 + length
                    self._use_buffer(scratch[at:end], min(self._frame_bytes, _FIRST_BYTES))
                    return
                break
            if length < _AFTER_LENGTH:
                raise FrameError(f"a frame of {length} bytes is shorter than its header")
            yield kind, target, source, scratch[at + header_bytes : following]
            at = following
        if at < end:
            self._tail = bytes(scratch[at:end])

    def _use_buffer(self, begun: memoryview, size: int) -> None:
        """Receive the rest of a long frame in a buffer of its own."""
        self._large = bytearray(size)
        self._large_view = memoryview(self._large)
        self._filled = len(begun)
        self._large_view[: self._filled] = begun
