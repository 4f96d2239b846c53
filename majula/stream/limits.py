"""Bounds and times of the streams of one role."""

from __future__ import annotations

import msgspec

TURN_BYTES = 64 << 10
"""What may be under way in any case: to a node whose path is not measured yet, and of a stream after a loss."""

FIRST_WINDOW_BYTES = 1 << 20
"""The usual `first_bytes`."""

REQUEST_BYTES = 4_096
"""The longest request of an OPEN."""


class StreamLimits(msgspec.Struct, frozen=True):
    """Bounds of one end.

    streams: streams at once, with all nodes.
    window_bytes: the largest window of one stream and direction. So much is under way at most, or received but not read.
    total_bytes: the bound on all windows together. Beyond it a stream still has 64 KiB, so that others cannot stall it.
    first_bytes: the window of a stream whose path holds next to nothing, or whose reader stands still.
    hop_bytes: the most bytes on the way to one next hop, beyond what the paths hold. This waits in links, whose mark is 4 MiB.
    without_path_s: a stream whose node is unreachable for so long is reset.
    silent_s: a stream is reset if the node is reachable and the other role says nothing for so long.
    long_wait_s: an open stream that `waits_long` outlasts both for so long, unless the role does not run on a reachable node.
    is_bulk: all bytes take the bulk lane; else a stream begins in the interactive one.
    """

    streams: int = 4_096
    window_bytes: int = 16 << 20
    total_bytes: int = 256 << 20
    hop_bytes: int = 4 << 20
    without_path_s: float = 30.0
    silent_s: float = 20.0
    long_wait_s: float = 0.0
    is_bulk: bool = False
    first_bytes: int = FIRST_WINDOW_BYTES

    def window(self, path_bytes: int) -> int:
        """The window of a stream that moves so much in one round trip. It leaves room to double that in the next one."""
        return min(self.first_bytes + 2 * path_bytes, self.window_bytes)
