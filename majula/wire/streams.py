"""Frames of byte streams between the same role on two nodes. They travel in the body of FORWARD, in the format of
`majula.wire.frames`.

Each body begins with EPOCHS. A stream has one number, chosen by the end that opens it: that end writes it even, the other end
writes the next odd one. So two streams that both ends open at once have different numbers.

The bytes of each direction are counted from 0; `offset` is the count before a frame's body. An END counts as one more.
"""

from __future__ import annotations

import struct
from typing import Annotated

import msgspec

from majula.errors import ProtocolError
from majula.wire.frames import PREFIX_BYTES
from majula.wire.headers import Header

_EPOCHS_TYPE = 43
_PREFIX = struct.Struct("<IH")

Count = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]


class Epochs(Header, frozen=True, array_like=True, tag=_EPOCHS_TYPE):
    """The first frame of each body, and alone once a second while two nodes share streams.

    own: which start of the sender's role; later ones are larger. other: which start of the receiver's role, as far as the sender
    knows; 0: unknown. A receiver whose own epoch is another ignores the frames that follow, and answers with its EPOCHS.
    """

    own: Count
    other: Count = 0


class Open(Header, frozen=True, array_like=True, tag=44):
    """Opens a stream. It is repeated until OPENED or RESET comes. The body is the request, which the program understands.

    limit: how many bytes the receiver may send, counted from the start of the stream.
    """

    stream: Count
    limit: Count


class Opened(Header, frozen=True, array_like=True, tag=45):
    """The stream is open both ways. limit: how many bytes the receiver may send, as in OPEN."""

    stream: Count
    limit: Count


class Data(Header, frozen=True, array_like=True, tag=46):
    """The body continues the stream at `offset`. is_asking: the sender waits for an ACK.

    path_bytes: what the stream moves in one round trip. The receiver gives credit for twice as much, beyond its first window.
    """

    stream: Count
    offset: Count
    is_asking: bool = False
    path_bytes: Count = 0


class Ack(Header, frozen=True, array_like=True, tag=47):
    """All bytes before `received` have arrived.

    limit: the credit, as in OPEN, raised while the program reads. has_gap: later bytes have arrived and were dropped.
    With `has_gap`, a lower `limit` withdraws credit. A sender that ignores this may still send up to the highest limit.
    """

    stream: Count
    received: Count
    limit: Count
    has_gap: bool = False


class End(Header, frozen=True, array_like=True, tag=48):
    """The sender's direction ends at `offset`."""

    stream: Count
    offset: Count


class Reset(Header, frozen=True, array_like=True, tag=49):
    """The stream is over, and what has not arrived is lost. It is repeated until it is answered.

    reason: text for people. is_answer: it answers a RESET, or a frame of a stream that the sender does not have; it is not
    answered. code: the reason for programs; each role defines its own; empty: none.
    """

    stream: Count
    reason: str = ""
    is_answer: bool = False
    code: str = ""


AnyStreamHeader = Epochs | Open | Opened | Data | Ack | End | Reset
_decoder: msgspec.msgpack.Decoder[AnyStreamHeader] = msgspec.msgpack.Decoder(AnyStreamHeader)
_decode = _decoder.decode
_encode = msgspec.msgpack.Encoder().encode


def decode_stream_header(data: bytes | memoryview) -> AnyStreamHeader:
    """Decode a header of these frames.

    Raises:
        ProtocolError: not msgpack, an unknown type, or fields of wrong types.
    """
    try:
        return _decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"the header of this frame is malformed: {error}") from None


def begins_with_epochs(chunk: bytes, at: int) -> bool:
    """Whether the body of a FORWARD at `at` has these frames, and not others that the same roles exchange."""
    # The type is the second byte of the header, after the length of its array.
    return chunk[at + PREFIX_BYTES + 1 : at + PREFIX_BYTES + 2] == b"\x2b"


def data_head(stream: int, offset: int, size: int, *, is_asking: bool, path_bytes: int = 0) -> bytes:
    """What precedes the `size` bytes of a DATA frame's body, so that these need not be joined twice."""
    head = _encode(Data(stream, offset, is_asking, path_bytes))
    return _PREFIX.pack(2 + len(head) + size, len(head)) + head
