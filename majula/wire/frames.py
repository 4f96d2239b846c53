"""The bytes of frames.

    frame := length u32 LE (of all that follows) | header_length u16 LE | header | body
    run   := (length u32 LE | message) *                                      the body of PUBLISH

Frames are read in two steps, so that a gateway can forward frames without decoding them. `FrameReader.feed` finds the frames in
the bytes of a socket, as offsets and without copying. `decode_header` decodes a header if its content is needed. A forwarded
frame is copied out of its chunk once: a view would keep a chunk of 256 KiB alive in the queue of a slow reader.
"""

from __future__ import annotations

import struct
from itertools import pairwise

import msgspec

from majula.errors import InvalidRequest, ProtocolError, TooLarge
from majula.wire.headers import AnyHeader, Call, Encoding, Header, Request, Result, Slow, Subscribe
from majula.wire.scalars import exact_scalar

_PREFIX = struct.Struct("<IH")
_LENGTH = struct.Struct("<I")
PREFIX_BYTES = _PREFIX.size
MESSAGE_PREFIX_BYTES = _LENGTH.size
unpack_length = _LENGTH.unpack_from
"""The length of the message whose prefix is at an offset, as a tuple of one."""

MAX_HEADER_BYTES = 65_535

# Cached formats of a length and a message of that length, for messages of up to 4 KB.
_PAIRS = 256
_PAIR_BYTES = 4_096
_pairs: dict[int, struct.Struct] = {}

# Separate chunks of an incomplete frame. A peer that sends two bytes at a time must not cost 50 bytes for each.
_MAX_PARTS = 512

# A view keeps its whole chunk alive. A part that is longer than one read of a socket is about half of its chunk, or more.
LONG_BYTES = 256 << 10

_encode = msgspec.msgpack.Encoder(enc_hook=exact_scalar).encode
_decoder: msgspec.msgpack.Decoder[AnyHeader] = msgspec.msgpack.Decoder(AnyHeader)
_decode = _decoder.decode


Span = tuple[int, int, int]
"""One whole frame inside a chunk, as (start, body, end): the frame is `chunk[start:end]`, its header `chunk[start + 6:body]`, its
body `chunk[body:end]`. A plain tuple, as a named one would double the cost of finding the frame."""

Body = bytes | memoryview
"""The body of a frame. A long one may be a view of its chunk."""


def encode_header(header: Header) -> bytes:
    """The bytes of a header.

    Raises:
        TooLarge: over 65,535 bytes.
        InvalidRequest: it has a number beyond 64 bits.
    """
    try:
        head = _encode(header)
    except OverflowError:
        raise InvalidRequest("a number in the header of this frame is beyond 64 bits") from None
    if len(head) > MAX_HEADER_BYTES:
        raise TooLarge("the header of this frame is too large", limit_bytes=MAX_HEADER_BYTES)
    return head


def frame_prefix(head_bytes: int, body_bytes: int) -> bytes:
    """The bytes before a header of this length, in a frame with a body of that length."""
    return _PREFIX.pack(2 + head_bytes + body_bytes, head_bytes)


def pack_frame(head: bytes, body: bytes | memoryview = b"") -> bytes:
    """The frame of an encoded header."""
    size = len(head)
    return b"".join((_PREFIX.pack(2 + size + len(body), size), head, body))


def encode_frame(header: Header, body: bytes | memoryview = b"") -> bytes:
    """The bytes of a frame.

    Raises:
        TooLarge, InvalidRequest: as `encode_header`.
    """
    return pack_frame(encode_header(header), body)


def encode_subscribe(header: Subscribe) -> bytes:
    """The frame of a SUBSCRIBE. It has the last field, `held`, only if that is used. Raises as `encode_header`."""
    head = encode_header(header)
    if header.held is None:
        head = _encode(msgspec.msgpack.decode(head)[:-1])
    return pack_frame(head)


def encode_request(header: Request, body: bytes = b"") -> bytes:
    """The frame of a REQUEST. It has the last field, `timeout_ms`, only if that is used. Raises as `encode_header`."""
    head = encode_header(header)
    if not header.timeout_ms:
        head = b"\x95" + head[1:-1]  # An array of five, without the one byte of the 0. Decoding would slow each request.
    return pack_frame(head, body)


def encode_slow(header: Slow, body: bytes = b"") -> bytes:
    """The frame of a SLOW. It has the last two fields, the flags, only if one is set. Raises as `encode_header`."""
    head = encode_header(header)
    if not header.between_nodes and not header.count_unknown:
        head = _encode(msgspec.msgpack.decode(head)[:-2])
    return pack_frame(head, body)


def decode_header(data: bytes | memoryview) -> AnyHeader:
    """The header in `data` (a span's `[start + 6:body]`).

    Raises:
        ProtocolError: not msgpack, an unknown type, or fields of wrong types.
    """
    try:
        return _decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:  # the latter two: a str that is not UTF-8; nesting
        raise ProtocolError(f"the header of this frame is malformed: {error}") from None


def encode_run(messages: list[bytes]) -> bytes:
    """The body of PUBLISH or SEND for these messages, in order."""
    if not messages:
        return b""
    pack = _LENGTH.pack
    if len(messages) == 1:
        return pack(len(messages[0])) + messages[0]
    sizes = list(map(len, messages))
    if sizes.count(sizes[0]) == len(sizes):
        # Messages of one program mostly have one size. Then the same length is between all of them, and one join is enough.
        length = pack(sizes[0])
        return length + length.join(messages)
    parts = [b""] * (2 * len(messages))
    parts[::2] = map(pack, sizes)
    parts[1::2] = messages
    return b"".join(parts)


def pack_message(head: bytes, message: bytes) -> bytes:
    """The frame of an encoded header, with a run of one message."""
    prefix = _PREFIX.pack(2 + len(head) + MESSAGE_PREFIX_BYTES + len(message), len(head))
    return b"".join((prefix, head, _LENGTH.pack(len(message)), message))


def pack_runs(heads: list[bytes], starts: list[int], messages: list[bytes]) -> list[bytes]:
    """A frame for each encoded header. The run of `heads[n]` begins at `messages[starts[n]]`; no run is empty."""
    if len(heads) == len(messages):  # as where topics alternate: no call of a Python function for each frame
        join = b"".join
        prefix = _PREFIX.pack
        length = _LENGTH.pack
        return [
            join((prefix(2 + len(head) + 4 + len(message), len(head)), head, length(len(message)), message))
            for head, message in zip(heads, messages, strict=True)
        ]
    runs = zip(heads, pairwise([*starts, len(messages)]), strict=True)
    return [pack_frame(head, encode_run(messages[start:end])) for head, (start, end) in runs]


def split_run(data: bytes | memoryview, start: int = 0, end: int | None = None) -> list[bytes]:
    """The messages of the run `data[start:end]`.

    Raises:
        ProtocolError: the lengths do not add up to the body.
    """
    data = bytes(data)
    at = start
    end = len(data) if end is None else end
    if end - at < MESSAGE_PREFIX_BYTES:
        if at == end:
            return []
        raise ProtocolError("a run of messages is truncated")
    unpack = _LENGTH.unpack_from
    first = unpack(data, at)[0]
    if at + 4 + first == end:
        return [data[at + 4 : end]]
    # Messages of one topic often have one size. Then one C loop splits the run, at a third of the cost of the loop below.
    if first <= _PAIR_BYTES and not (end - at) % (first + 4):
        pair = _pairs.get(first)
        if pair is None:
            if len(_pairs) >= _PAIRS:
                _pairs.clear()
            pair = _pairs[first] = struct.Struct(f"<I{first}s")
        same = [message for length, message in pair.iter_unpack(memoryview(data)[at:end]) if length == first]
        if len(same) * (first + 4) == end - at:
            return same
    messages: list[bytes] = []
    while at < end:
        if end - at < 4:
            raise ProtocolError("a run of messages is truncated")
        start = at + 4
        at = start + unpack(data, at)[0]
        if at > end:
            raise ProtocolError("a message in a run is longer than the run")
        messages.append(data[start:at])
    return messages


def count_run(data: bytes | memoryview, start: int = 0, end: int | None = None) -> int:
    """The number of messages in the run `data[start:end]`.

    Raises:
        ProtocolError: the lengths do not add up to the body.
    """
    if end is None:
        end = len(data)
    stride = _stride(data, start, end)
    if stride:
        return (end - start) // stride
    count = 0
    at = start
    unpack = _LENGTH.unpack_from
    while at < end:
        if end - at < 4:
            raise ProtocolError("a run of messages is truncated")
        at += 4 + unpack(data, at)[0]
        count += 1
    if at != end:
        raise ProtocolError("a message in a run is longer than the run")
    return count


def cut_run(data: bytes | memoryview, parts: int) -> list[bytes]:
    """Split a run into at most `parts` runs of nearly equal length, for the members of a queue group.

    Raises:
        ProtocolError: the lengths do not add up to the body.
    """
    body = bytes(data)
    starts: list[int] = []
    at = 0
    end = len(body)
    unpack = _LENGTH.unpack_from
    while at < end:
        if end - at < 4:
            raise ProtocolError("a run of messages is truncated")
        starts.append(at)
        at += 4 + unpack(body, at)[0]
    if at != end:
        raise ProtocolError("a message in a run is longer than the run")
    count = len(starts)
    parts = min(parts, count)
    starts.append(end)
    edges = [starts[part * count // parts] for part in range(parts)] + [end] if parts else []
    return [body[edges[part] : edges[part + 1]] for part in range(parts)]


def last_of_run(data: bytes | memoryview) -> bytes:
    """The last message of a run; empty: the run is empty.

    Raises:
        ProtocolError: the lengths do not add up to the body.
    """
    messages = split_run(data)
    return messages[-1] if messages else b""


def _stride(data: bytes | memoryview, start: int, end: int) -> int:
    """The distance between two messages if all have one length; 0: they have not, or there are too few.

    Programs often publish records of one size. Then four strided slices compare the four bytes of all lengths in C, and a run of
    500 messages is checked in 2 us instead of 50.
    """
    if end - start < 4:
        return 0
    stride = 4 + int(_LENGTH.unpack_from(data, start)[0])
    count, rest = divmod(end - start, stride)
    if rest or count < 8:
        return stride if count == 1 and not rest else 0
    for at in range(start, start + 4):
        if data[at:end:stride] != bytes((data[at],)) * count:
            return 0
    return stride


class FrameReader:
    """Finds frames in the chunks of one connection.

    The chunks of an incomplete frame are kept and joined once, when the frame is complete. So a frame of 5 MB is copied once, not
    at each read.

    Args:
        limit_bytes: the largest `length`. A larger frame is refused before any of it is kept.
    """

    def __init__(self, *, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self._parts: list[bytes] = []
        self.held_bytes = 0
        """Bytes of an incomplete frame."""
        self._wanted_bytes = PREFIX_BYTES

    def feed(self, data: bytes) -> tuple[bytes, list[Span]]:
        """Take bytes of the socket. Returns a chunk and the complete frames in it.

        Raises:
            TooLarge: a frame is larger than `limit_bytes`.
            ProtocolError: the lengths of a frame contradict each other.
        Close the connection after either, as the following bytes have no meaning.
        """
        if self._parts:
            self._parts.append(data)
            self.held_bytes += len(data)
            if self.held_bytes < self._wanted_bytes:
                if len(self._parts) >= _MAX_PARTS:
                    self._parts = [b"".join(self._parts)]
                return b"", []
            data = b"".join(self._parts)
            self._parts.clear()
            self.held_bytes = 0
        spans: list[Span] = []
        at = 0
        end = len(data)
        limit = self.limit_bytes
        unpack = _PREFIX.unpack_from
        wanted = PREFIX_BYTES
        while end - at >= PREFIX_BYTES:
            length, header_length = unpack(data, at)
            if length > limit:
                raise TooLarge(f"a frame of {length} bytes is over the limit of {limit}", limit_bytes=limit)
            if not 2 <= header_length <= length - 2:  # the shortest header is an array with the type: two bytes
                raise ProtocolError("the header length of a frame is invalid")
            after = at + 4 + length
            if after > end:
                wanted = 4 + length
                break
            spans.append((at, at + PREFIX_BYTES + header_length, after))
            at = after
        if at < end:
            self._parts.append(data[at:] if at else data)
            self.held_bytes = end - at
            self._wanted_bytes = wanted
        return data, spans


# --- parts of frames, for code that forwards them

TYPE_AT = PREFIX_BYTES + 1
"""The type of a frame is `chunk[start + TYPE_AT]`: a header is an array, whose first byte says how many fields it has."""

PUBLISH_TYPE = 3
CALL_TYPE = 8
RESULT_TYPE = 9
SEND_TYPE = 20
RECEIPT_TYPE = 21
FOLLOWED_TYPE = 23


def part_of(chunk: bytes, start: int, end: int) -> Body:
    """Return `chunk[start:end]`, without a copy if that is long."""
    if end - start < LONG_BYTES:
        return chunk[start:end]
    return memoryview(chunk)[start:end]


def read_header(chunk: bytes, span: Span) -> AnyHeader:
    """The decoded header of a frame.

    Raises:
        ProtocolError: as `decode_header`.
    """
    return decode_header(chunk[span[0] + PREFIX_BYTES : span[1]])


def frame_span(frame: bytes) -> Span:
    """The span of a frame that is a chunk of its own."""
    return 0, PREFIX_BYTES + (frame[4] | frame[5] << 8), len(frame)


def frame_body(frame: bytes) -> bytes:
    """The body of a frame."""
    return frame[PREFIX_BYTES + (frame[4] | frame[5] << 8) :]


def split_frame(frame: bytes) -> tuple[AnyHeader, bytes]:
    """The decoded header and the body of a frame.

    Raises:
        ProtocolError: as `decode_header`.
    """
    body = PREFIX_BYTES + (frame[4] | frame[5] << 8)
    return decode_header(frame[PREFIX_BYTES:body]), frame[body:]


def join_frames(frames: list[bytes]) -> tuple[bytes, list[Span]]:
    """These frames as one chunk, as `FrameReader.feed` returns it."""
    if len(frames) == 1:
        return frames[0], [frame_span(frames[0])]
    spans: list[Span] = []
    at = 0
    for frame in frames:
        end = at + len(frame)
        spans.append((at, at + PREFIX_BYTES + (frame[4] | frame[5] << 8), end))
        at = end
    return b"".join(frames), spans


def find_frames(chunk: bytes, at: int, end: int) -> list[Span]:
    """The frames in `chunk[at:end]`.

    Raises:
        ProtocolError: these bytes are not a sequence of whole frames.
    """
    spans: list[Span] = []
    unpack = _PREFIX.unpack_from
    while end - at >= PREFIX_BYTES:
        length, header_length = unpack(chunk, at)
        after = at + 4 + length
        if after > end or not 2 <= header_length <= length - 2:
            break
        spans.append((at, at + PREFIX_BYTES + header_length, after))
        at = after
    if at != end:
        raise ProtocolError("these bytes are not a sequence of whole frames")
    return spans


# --- CALL and RESULT, written and renumbered without encoding and decoding
#
# The headers are `[8, call, function, encoding, ...]` and `[9, call, encoding]`. Between the calls of one program to one function
# only the number changes. Numbers of 64 bits, missing fields and faults are left to `decode_header`.

_ALL_CALL_FIELDS = 0x9B  # array of 11: the type and ten more
# What follows the number of a RESULT without a fault, by the header's first byte: array of 3, or of 4 with the fault nil.
_PLAIN_RESULTS = {
    0x93: frozenset(bytes((encoding,)) for encoding in (0, 1, 2)),
    0x94: frozenset(bytes((encoding, 0xC0)) for encoding in (0, 1, 2)),
}
_U16 = struct.Struct(">H").unpack_from
_U32 = struct.Struct(">I").unpack_from
_U32_MARK = 0xCE
# length, header length, "array of n", type, "u32 follows"; then the number, big-endian.
_RENUMBERED = struct.Struct("<IHBBB").pack
_TO_NUMBER_BYTES = 7  # of the header, up to and with the number
_ENCODINGS = (b"\x00", b"\x01", b"\x02")


def _read_number(chunk: bytes, at: int, end: int) -> tuple[int, int]:
    """The number at `at` and where the bytes after it begin; (0, 0): it is missing, or not of 32 bits."""
    if at >= end:
        return 0, 0
    lead = chunk[at]
    if lead == _U32_MARK:
        after = at + 5
        return (_U32(chunk, at + 1)[0], after) if after <= end else (0, 0)
    if lead < 0x80:
        return lead, at + 1
    if lead == 0xCD:
        after = at + 3
        return (_U16(chunk, at + 1)[0], after) if after <= end else (0, 0)
    return 0, 0


def read_call(chunk: bytes, span: Span) -> tuple[int, bytes]:
    """The number of a CALL and the header's bytes after it, as `call_tail` makes them; (0, b""): decode this header."""
    at = span[0] + PREFIX_BYTES
    if chunk[at] != _ALL_CALL_FIELDS:
        return 0, b""
    number, after = _read_number(chunk, at + 2, span[1])
    return (number, chunk[after : span[1]]) if number else (0, b"")


def call_tail(header: Call) -> bytes:
    """The bytes of a CALL header after its number. Raises as `encode_header`, for the longest number."""
    return encode_header(msgspec.structs.replace(header, call=0xFFFFFFFF))[_TO_NUMBER_BYTES:]


def call_frame(number: int, tail: bytes, body: Body) -> bytes:
    """A CALL frame with this number, which is below 2^32."""
    size = _TO_NUMBER_BYTES + len(tail)
    head = _RENUMBERED(2 + size + len(body), size, _ALL_CALL_FIELDS, CALL_TYPE, _U32_MARK)
    return b"".join((head, number.to_bytes(4, "big"), tail, body))


def read_result(chunk: bytes, span: Span) -> tuple[int, int]:
    """The number of a RESULT without a fault and where the bytes after it begin; (0, 0): decode this header."""
    at = span[0] + PREFIX_BYTES
    number, after = _read_number(chunk, at + 2, span[1])
    return (number, after) if number and chunk[after : span[1]] in _PLAIN_RESULTS.get(chunk[at], ()) else (0, 0)


def renumbered_result(number: int, chunk: bytes, span: Span, after: int) -> bytes:
    """The RESULT frame of `read_result` with another number, which is below 2^32."""
    start, body, end = span
    size = _TO_NUMBER_BYTES + body - after
    head = _RENUMBERED(2 + size + end - body, size, chunk[start + PREFIX_BYTES], RESULT_TYPE, _U32_MARK)
    return b"".join((head, number.to_bytes(4, "big"), part_of(chunk, after, end)))


def result_frame(number: int, encoding: Encoding, body: bytes) -> bytes:
    """The RESULT frame of a call that succeeded."""
    if number >= 1 << 32:
        return encode_frame(Result(number, encoding), body)
    size = _TO_NUMBER_BYTES + 1
    head = _RENUMBERED(2 + size + len(body), size, 0x93, RESULT_TYPE, _U32_MARK)
    return b"".join((head, number.to_bytes(4, "big"), _ENCODINGS[encoding], body))
