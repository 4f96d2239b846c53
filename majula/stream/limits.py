"""Bounds and times of the streams of one role."""

from __future__ import annotations

import msgspec

TURN_BYTES = 64 << 10
"""What a stream sends before the next one has its turn, but on fast paths; and after a loss before an ACK comes."""

REQUEST_BYTES = 4_096
"""The longest request of an OPEN."""


class StreamLimits(msgspec.Struct, frozen=True):
    """Bounds of one end.

    streams: streams at once, with all nodes.
    window_bytes: of one stream and direction: at most so much is under way, and so much received but not read.
    total_bytes: of all streams, likewise. Beyond it a stream still has 64 KiB, so that none stands still because of others.
    hop_bytes: on the way to one next hop. Links drop what exceeds four times their mark, which is 4 MiB.
    without_path_s: a stream whose node is unreachable for so long is reset.
    silent_s: likewise if the node is reachable and the other role says nothing.
    is_bulk: all bytes take the bulk lane; else a stream begins in the interactive one.
    """

    streams: int = 4_096
    window_bytes: int = 1 << 20
    total_bytes: int = 256 << 20
    hop_bytes: int = 4 << 20
    without_path_s: float = 30.0
    silent_s: float = 10.0
    is_bulk: bool = False
