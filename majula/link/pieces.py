"""Joins the frames that the peer's `SendQueue` has cut into pieces."""

from __future__ import annotations

from majula.errors import ProtocolError, TooLarge
from majula.wire.frames import PREFIX_BYTES, TYPE_AT, Span, find_frames
from majula.wire.mesh import PIECE_TYPE, decode_piece

_HELD_FRAMES = 16
"""The most frames that may come in pieces at once: as many as the peer may have lines."""
_MAX_FRAMES = 4
"""All held frames together have the size of so many of the longest. Only the three lines of gateways carry long ones."""


class Pieces:
    """The incomplete frames of one connection.

    Args:
        limit_bytes: the longest frame.
    """

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes + PREFIX_BYTES
        self._held: dict[int, bytearray] = {}

    def join(self, chunk: bytes, spans: list[Span]) -> tuple[bytes, list[Span]]:
        """Join the PIECE frames of a chunk: each frame that was cut stands in the place of its last piece.

        Raises:
            ProtocolError, TooLarge: the pieces make no frame, or one beyond the limit.
        """
        for span in spans:
            if chunk[span[0] + TYPE_AT] == PIECE_TYPE:
                break
        else:
            return chunk, spans
        view = memoryview(chunk)
        frames: list[memoryview | bytearray] = []
        for start, body, end in spans:
            if chunk[start + TYPE_AT] != PIECE_TYPE:
                frames.append(view[start:end])
                continue
            piece = decode_piece(view[start + PREFIX_BYTES : body])
            held = self._held.setdefault(piece.line, bytearray())
            if len(self._held) > _HELD_FRAMES:
                raise ProtocolError(f"more than {_HELD_FRAMES} frames come in pieces at once")
            if len(held) + end - body > self._limit_bytes:
                raise TooLarge(f"a frame in pieces is over the limit of {self._limit_bytes}", limit_bytes=self._limit_bytes)
            if sum(map(len, self._held.values())) > _MAX_FRAMES * self._limit_bytes:
                raise ProtocolError(f"more than {_MAX_FRAMES} long frames come in pieces at once")
            held += view[body:end]
            if piece.is_last:
                if len(held) < PREFIX_BYTES or 4 + int.from_bytes(held[:4], "little") != len(held):
                    raise ProtocolError("these pieces are not one frame")
                frames.append(self._held.pop(piece.line))
        joined = b"".join(frames)
        return joined, find_frames(joined, 0, len(joined))
