"""The frame by which a tunnel actor tells another one that its node stops. It is alone in the body of a FORWARD."""

from __future__ import annotations

from typing import Annotated

import msgspec

from majula.wire.frames import PREFIX_BYTES
from majula.wire.headers import Header

DRAINING_TYPE = 58

_Count = Annotated[int, msgspec.Meta(ge=0)]


class Draining(Header, frozen=True, array_like=True, tag=DRAINING_TYPE):
    """The sender stops when its streams for visitors have ended. It says so several times a second.

    epoch: which start of the sender, as in EPOCHS. left_ms: until it resets those streams.
    """

    epoch: _Count
    left_ms: _Count


_decode = msgspec.msgpack.Decoder(Draining).decode


def read_draining(chunk: bytes, at: int, end: int) -> Draining | None:
    """Decode the DRAINING in the body of a FORWARD, `chunk[at:end]`. None: it has other frames or is malformed."""
    type_at = at + PREFIX_BYTES + 1  # after the length of the header's array
    if type_at >= end or chunk[type_at] != DRAINING_TYPE:
        return None
    try:
        return _decode(chunk[at + PREFIX_BYTES : end])
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
