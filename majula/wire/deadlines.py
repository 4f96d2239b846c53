"""What gateways of different nodes exchange so that a late call does not begin (`majula.gateway.mesh.deadlines`).

A *stamp* is the sender's monotonic clock in whole ticks, as ten decimal digits. A CALL between nodes has it in its last field,
`source_node`, which every receiver overwrites. Versions up to 0.4.0 would have to decode each CALL that had one field more.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Annotated, Final

import msgspec

from majula.errors import ProtocolError
from majula.wire.frames import encode_frame
from majula.wire.headers import Cancel, Header

CLOCK_TYPE: Final = 66

TICK_S: Final = 0.25
"""The calls of one tick have the same stamp, so the receiver examines only the first of them."""

_STAMP_DIGITS: Final = 10  # for 79 years since the boot
STAMP_BYTES: Final = 1 + _STAMP_DIGITS
"""The size of an encoded stamp."""

_CLIENT_FIRST_S: Final = 0.5  # The client's own timer is to fire first, so that its error does not depend on a race.

_Milliseconds = Annotated[int, msgspec.Meta(ge=0)]


class Clock(Header, frozen=True, array_like=True, tag=CLOCK_TYPE):
    """In a FORWARD between gateways: asks the sender of a stamp for its monotonic clock, or answers that.

    asked_ms: the clock of the asking gateway. answered_ms: the clock of the answering one; None: this is the question.
    """

    asked_ms: _Milliseconds
    answered_ms: _Milliseconds | None = None


_decode_clock = msgspec.msgpack.Decoder(Clock).decode


def decode_clock(data: bytes) -> Clock:
    """Decode a CLOCK.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return _decode_clock(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"this CLOCK is malformed: {error}") from None


def make_stamp(now: float) -> str:
    """Return the stamp of a frame that is sent now."""
    return str(int(now // TICK_S)).zfill(_STAMP_DIGITS)


def read_stamp(stamp: str) -> float | None:
    """Return when the tick of a stamp began, by the sender's clock, or None if the text is not a stamp."""
    if not stamp.isdecimal() or len(stamp) != _STAMP_DIGITS:
        return None
    return int(stamp) * TICK_S


@lru_cache(maxsize=1)
def encode_stamp(tick: float) -> bytes:
    """Return the last bytes of a CALL header that is sent in this tick, which is `now // TICK_S`."""
    return msgspec.msgpack.encode(make_stamp(tick * TICK_S))


def request_limit_s(own_limit_s: float, timeout_ms: int) -> float:
    """Return after how long a gateway gives up a request. The client's `timeout_ms`, if it has one, can only shorten that."""
    if timeout_ms <= 0:
        return own_limit_s
    return min(own_limit_s, timeout_ms / 1000 + _CLIENT_FIRST_S)


def cancel_ask_frame(number: int) -> bytes:
    """Return the CANCEL for an ASK. Its number is negative, because calls have the positive ones."""
    return encode_frame(Cancel(-number))
