"""Announcements: what a node tells the whole mesh, signed by itself. They correspond to the LSAs of OSPF.

The announcements of one node form three *streams*, each with its own sequence:

- `LINKS`: its identity, neighbours and gateways. The newest one replaces all before it.
- `LOAD`: how busy it is. The newest one replaces all before it.
- `STATE`: a log of the changes of its tables `node.X`. `floor` is the first sequence that is still needed; earlier ones are
  obsolete.

The `epoch` tells which start of the router speaks. A later start has a higher one, whatever the clock says. A *position* is
(epoch, sequence), and the positions of one stream are ordered.

The encoded form is `msgpack | signature (64 bytes)`. It travels unchanged from node to node, and the signature covers
everything before it. So no node on the way can change an announcement, or announce anything for another node.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec import Struct

from majula.messages.base import DECODE_ERRORS

LINKS = 0
LOAD = 1
STATE = 2
STREAMS: Final = 3

SIGNATURE_BYTES: Final = 64
# 256 KiB of changes and some room for the other fields. Longer ones are ignored.
ANNOUNCEMENT_BYTES: Final = 320 * 1024
# No node has a longer id.
NAME_CHARACTERS: Final = 128

Position = tuple[int, int]
"""A position in a stream of announcements: (epoch, sequence)."""
NOWHERE: Final[Position] = (0, 0)
Key = tuple[str, int]
"""The key of a stream of announcements: (origin, stream)."""

# msgpack carries smaller numbers exactly in any language, and no node ever counts so far.
_MAX_NUMBER: Final = 1 << 63


class Announcement(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """One announcement.

    Args:
        origin: the node that announces.
        epoch, stream, sequence: its place among the announcements of its origin.
        payload: the content, by stream: see `link_state` and `replicas`.
        floor: for STATE: the lowest sequence of this epoch that is still needed; 0: announcements of earlier starts of the
            router are still needed too.
        asks: for STATE: tables whose holders are to acknowledge this announcement.
    """

    origin: str
    epoch: int
    stream: int
    sequence: int
    payload: bytes
    floor: int = 0
    asks: tuple[str, ...] = ()

    @property
    def key(self) -> Key:
        return self.origin, self.stream

    @property
    def position(self) -> Position:
        return self.epoch, self.sequence


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Announcement).decode


def announce(announcement: Announcement, sign: Callable[[bytes], bytes]) -> bytes:
    """The announcement, encoded and signed."""
    said = _encode(announcement)
    return said + sign(said)


def read(blob: bytes) -> Announcement | None:
    """Decode an announcement without checking its signature. None: it is malformed."""
    if not SIGNATURE_BYTES < len(blob) <= ANNOUNCEMENT_BYTES:
        return None
    try:
        found = _decode(blob[:-SIGNATURE_BYTES])
    except DECODE_ERRORS:
        return None
    is_possible = (
        0 < found.epoch < _MAX_NUMBER
        and 0 < found.sequence < _MAX_NUMBER
        and 0 <= found.floor <= found.sequence
        and 0 <= found.stream < STREAMS
        and len(found.asks) <= 8
        and len(found.origin) <= NAME_CHARACTERS
    )
    return found if is_possible else None


def is_signed(blob: bytes, key: bytes, verify: Callable[[bytes, bytes, bytes], bool]) -> bool:
    """Whether the owner of `key` has signed exactly this announcement."""
    return verify(key, blob[:-SIGNATURE_BYTES], blob[-SIGNATURE_BYTES:])
