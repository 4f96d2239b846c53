"""A publication is rendered once for all sessions with the same encoding.

Most subscribers of a topic take the same frames from their outboxes, and get the same bytes (`RecentWrites`). If their frames
differ in part, they still share the work for each frame (`render_each_once`). An encoding is any value that is equal for
connections which render publications alike.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable
from itertools import groupby
from typing import cast

from majula.api.packages.publications import is_publication
from majula.gateway.fanout import SharedFrame
from majula.system.memory import budget
from majula.wire.frames import FOLLOWED_TYPE, TYPE_AT

# Both bounds leave room for a client's whole queue, which is written in parts of 64 KiB.
_MAX_WRITES = 128
_MAX_BYTES = budget(16 << 20)


def render_each_once(frames: list[bytes], encoding: Hashable, render: Callable[[list[bytes]], list[bytes]]) -> list[bytes]:
    """Return the texts that `render` makes of the frames. A shared frame keeps its texts for the next session."""
    if SharedFrame not in map(type, frames):
        return render(frames)
    texts: list[bytes] = []
    for kind, neighbours in groupby(frames, type):
        if kind is not SharedFrame:
            texts += render(list(neighbours))
            continue
        for frame in cast("Iterable[SharedFrame]", neighbours):
            rendered = frame.renderings.get(encoding)
            if rendered is None:
                rendered = frame.renderings[encoding] = render([frame])
            texts += rendered
    return texts


def _is_followed(frame: bytes) -> bool:
    return type(frame) is SharedFrame and frame[TYPE_AT] == FOLLOWED_TYPE


class RecentWrites:
    """The bytes that were last written for lists of publications."""

    def __init__(self) -> None:
        # The key has the identity of the first frame, because hashing would read it. The entry keeps that frame alive.
        self._writes: OrderedDict[tuple[Hashable, int], tuple[list[bytes], bytes, int]] = OrderedDict()
        self._bytes = 0

    def render(self, frames: list[bytes], encoding: Hashable, render: Callable[[list[bytes]], bytes]) -> bytes:
        """Return the bytes that `render` makes of the frames, or has made of them for another session."""
        if not frames:
            return b""
        key = (encoding, id(frames[0]))
        known = self._writes.get(key)
        if known is not None and known[0] == frames:
            return known[1]
        written = render(frames)
        # Other frames depend on the connection, and rendering them changes it.
        if known is None and (all(map(is_publication, frames)) or all(map(_is_followed, frames))):
            size = len(written) + sum(map(len, frames))
            while self._writes and (len(self._writes) >= _MAX_WRITES or self._bytes + size > _MAX_BYTES):
                _, (_, _, freed) = self._writes.popitem(last=False)
                self._bytes -= freed
            self._writes[key] = (frames, written, size)
            self._bytes += size
        return written

    def clear(self) -> None:
        """Free the memory."""
        self._writes.clear()
        self._bytes = 0


WRITES = RecentWrites()
"""One serves all connections of a process."""
