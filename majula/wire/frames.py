"""The bytes of frames.

    frame := length u32 LE (of all that follows) | header_length u16 LE | header | body
    run   := (length u32 LE | message) *                                      the body of PUBLISH and SEND

Frames are read in two steps, so that a gateway can forward them without decoding. `FrameReader.feed` finds the frames in the
bytes of a socket, as offsets and without copying. `decode_header` decodes a header only if its content is needed. A forwarded
frame is copied out of its chunk once, because a view would keep a chunk of 256 KiB alive in the queue of a slow reader.

Every message passes through this module. So its functions repeat a few expressions instead of calling each other, and write the
sizes of the two lengths as numbers: 4 for the u32, and 2 for the u16. `frame[4] | frame[5] << 8` is the `header_length`.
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
"""Return the length of the message whose prefix is at an offset, as a tuple of one number."""

MAX_HEADER_BYTES = 65_535  # the most that `header_length` can express

# `split_run` caches the format of a length and its message, by the message's size. Peers choose the sizes, hence the bounds.
_MAX_FORMATS = 256
_MAX_FORMAT_BYTES = 4_096
_message_formats: dict[int, struct.Struct] = {}

# So many chunks of an incomplete frame are joined. A peer that sends two bytes at a time must not cost 50 bytes for each.
_MAX_PARTS = 512

LONG_BYTES = 256 << 10
"""From this size on, a part of a chunk is a view instead of a copy. A view keeps its whole chunk alive. But a part that is longer
than one read of a socket is about half of its chunk, or more."""

_encode = msgspec.msgpack.Encoder(enc_hook=exact_scalar).encode
_decoder: msgspec.msgpack.Decoder[AnyHeader] = msgspec.msgpack.Decoder(AnyHeader)
_decode = _decoder.decode


Span = tuple[int, int, int]
"""The offsets `(start, body_at, end)` of one whole frame in a chunk.

The frame is `chunk[start:end]`, its header is `chunk[start + PREFIX_BYTES:body_at]`, and its body is `chunk[body_at:end]`.
This is a plain tuple, because a named one would double the cost of finding the frame.
"""

Body = bytes | memoryview
"""The body of a frame. A long one may be a view of its chunk."""


# --- headers and whole frames


def encode_header(header: Header) -> bytes:
    """Return the bytes of a header. Other functions call these bytes its `head`.

    Raises:
        TooLarge: the header has more than 65,535 bytes.
        InvalidRequest: the header has a number beyond 64 bits.
    """
    try:
        head = _encode(header)
    except OverflowError:
        raise InvalidRequest("a number in the header of this frame is beyond 64 bits") from None
    if len(head) > MAX_HEADER_BYTES:
        raise TooLarge("the header of this frame is too large", limit_bytes=MAX_HEADER_BYTES)
    return head


def frame_prefix(head_bytes: int, body_bytes: int) -> bytes:
    """Return the two lengths that begin a frame whose header and body have these sizes."""
    return _PREFIX.pack(2 + head_bytes + body_bytes, head_bytes)


def pack_frame(head: bytes, body: bytes | memoryview = b"") -> bytes:
    """Return the frame for a header that is encoded already."""
    head_bytes = len(head)
    prefix = _PREFIX.pack(2 + head_bytes + len(body), head_bytes)
    return b"".join((prefix, head, body))


def encode_frame(header: Header, body: bytes | memoryview = b"") -> bytes:
    """Return the bytes of a frame. It raises the errors of `encode_header`."""
    return pack_frame(encode_header(header), body)


def encode_subscribe(header: Subscribe) -> bytes:
    """Like `encode_frame`, but omit the last field, `held`, if it is None."""
    head = encode_header(header)
    if header.held is None:
        fields = msgspec.msgpack.decode(head)
        head = _encode(fields[:-1])
    return pack_frame(head)


def encode_request(header: Request, body: bytes = b"") -> bytes:
    """Like `encode_frame`, but omit the last field, `timeout_ms`, if it is 0."""
    head = encode_header(header)
    if not header.timeout_ms:
        # Decoding would slow each request, so the bytes are edited: 0x95 begins an array of five, and the 0 is the last byte.
        head = b"\x95" + head[1:-1]
    return pack_frame(head, body)


def encode_slow(header: Slow, body: bytes = b"") -> bytes:
    """Like `encode_frame`, but omit the last two fields, the flags, if neither is set."""
    head = encode_header(header)
    if not header.between_nodes and not header.count_unknown:
        fields = msgspec.msgpack.decode(head)
        head = _encode(fields[:-2])
    return pack_frame(head, body)


def decode_header(data: bytes | memoryview) -> AnyHeader:
    """Decode the bytes of a header.

    Raises:
        ProtocolError: the bytes are not MessagePack, the frame type is unknown, or a field has a wrong type.
    """
    try:
        return _decode(data)
    # msgspec raises UnicodeDecodeError for a string that is not UTF-8, and RecursionError for deep nesting.
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"the header of this frame is malformed: {error}") from None


# --- runs of messages


def encode_run(messages: list[bytes]) -> bytes:
    """Return the run of these messages, as the body of a PUBLISH or a SEND."""
    if not messages:
        return b""
    pack = _LENGTH.pack
    if len(messages) == 1:
        return pack(len(messages[0])) + messages[0]

    sizes = list(map(len, messages))
    # The messages of one program mostly have one size. Then the same length stands between all of them, and one join is enough.
    if sizes.count(sizes[0]) == len(sizes):
        length = pack(sizes[0])
        return length + length.join(messages)

    # Two assignments to slices interleave the lengths and the messages, without a loop in Python.
    parts = [b""] * (2 * len(messages))
    parts[::2] = map(pack, sizes)
    parts[1::2] = messages
    return b"".join(parts)


def pack_message(head: bytes, message: bytes) -> bytes:
    """Return the frame for an encoded header and a run of one message."""
    prefix = _PREFIX.pack(2 + len(head) + MESSAGE_PREFIX_BYTES + len(message), len(head))
    return b"".join((prefix, head, _LENGTH.pack(len(message)), message))


def pack_runs(heads: list[bytes], starts: list[int], messages: list[bytes]) -> list[bytes]:
    """Return a frame for each encoded header.

    The run of `heads[n]` begins at `messages[starts[n]]`, and ends where the next one begins. No run may be empty.
    """
    # Where topics alternate, each run has one message. This is `pack_message` written out, which saves a call for each frame.
    if len(heads) == len(messages):
        join = b"".join
        pack_prefix = _PREFIX.pack
        pack_length = _LENGTH.pack
        return [
            join((pack_prefix(2 + len(head) + 4 + len(message), len(head)), head, pack_length(len(message)), message))
            for head, message in zip(heads, messages, strict=True)
        ]

    bounds = pairwise([*starts, len(messages)])
    return [pack_frame(head, encode_run(messages[start:end])) for head, (start, end) in zip(heads, bounds, strict=True)]


def split_run(data: bytes | memoryview, start: int = 0, end: int | None = None) -> list[bytes]:
    """Return the messages of the run `data[start:end]`.

    Raises:
        ProtocolError: the lengths of the messages do not add up to that of the run.
    """
    data = bytes(data)
    if end is None:
        end = len(data)
    run_bytes = end - start
    if run_bytes == 0:
        return []
    if run_bytes < MESSAGE_PREFIX_BYTES:
        raise ProtocolError("a run of messages is truncated")

    unpack = _LENGTH.unpack_from
    first_bytes = unpack(data, start)[0]
    stride = 4 + first_bytes
    if stride == run_bytes:
        return [data[start + 4 : end]]

    # The messages of one topic often have one size. Then a loop in C splits the run, at a third of the cost of the loop below.
    if first_bytes <= _MAX_FORMAT_BYTES and run_bytes % stride == 0:
        message_format = _message_formats.get(first_bytes)
        if message_format is None:
            if len(_message_formats) >= _MAX_FORMATS:
                _message_formats.clear()
            message_format = struct.Struct(f"<I{first_bytes}s")
            _message_formats[first_bytes] = message_format
        records = message_format.iter_unpack(memoryview(data)[start:end])
        messages: list[bytes] = [message for length, message in records if length == first_bytes]
        # Messages of different sizes can add up to a multiple of the stride too. Then some record has another length.
        if len(messages) * stride == run_bytes:
            return messages

    messages = []
    at = start
    while at < end:
        if end - at < 4:
            raise ProtocolError("a run of messages is truncated")
        message_at = at + 4
        at = message_at + unpack(data, at)[0]
        if at > end:
            raise ProtocolError("a message in a run is longer than the run")
        messages.append(data[message_at:at])
    return messages


def count_run(data: bytes | memoryview, start: int = 0, end: int | None = None) -> int:
    """Return the number of messages in the run `data[start:end]`.

    Raises:
        ProtocolError: the lengths of the messages do not add up to that of the run.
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


def _stride(data: bytes | memoryview, start: int, end: int) -> int:
    """Return the distance from one message of a run to the next, if all have the same size.

    Returns 0 if the caller must walk the run: the sizes differ, the run is empty or malformed, or it has two to seven messages.

    Programs often publish records of one size. Then four strided slices compare the four bytes of all lengths in C, and a run of
    500 messages is checked in 2 us instead of 50.
    """
    if end - start < 4:
        return 0
    stride = 4 + int(_LENGTH.unpack_from(data, start)[0])
    count, rest_bytes = divmod(end - start, stride)
    if rest_bytes:
        return 0
    if count == 1:
        return stride
    if count < 8:
        return 0

    for at in range(start, start + 4):
        expected = bytes((data[at],)) * count
        if data[at:end:stride] != expected:
            return 0
    return stride


def cut_run(data: bytes | memoryview, parts: int) -> list[bytes]:
    """Cut a run into at most `parts` runs with nearly the same number of messages, for the members of a queue group.

    Raises:
        ProtocolError: the lengths of the messages do not add up to that of the run.
    """
    run = bytes(data)
    starts: list[int] = []
    at = 0
    end = len(run)
    unpack = _LENGTH.unpack_from
    while at < end:
        if end - at < 4:
            raise ProtocolError("a run of messages is truncated")
        starts.append(at)
        at += 4 + unpack(run, at)[0]
    if at != end:
        raise ProtocolError("a message in a run is longer than the run")

    count = len(starts)
    parts = min(parts, count)  # so that no part is empty
    edges = [starts[part * count // parts] for part in range(parts)]
    edges.append(end)
    return [run[edges[part] : edges[part + 1]] for part in range(parts)]


def last_of_run(data: bytes | memoryview) -> bytes:
    """Return the last message of a run, or empty bytes if the run is empty. It raises the errors of `split_run`."""
    messages = split_run(data)
    return messages[-1] if messages else b""


# --- frames in a stream of bytes


class FrameReader:
    """Finds the frames in the chunks of one connection.

    It keeps the chunks of an incomplete frame, and joins them when the frame is complete. So a frame of 5 MB is copied once, not
    at each read.

    Args:
        limit_bytes: the largest `length` of a frame. A larger frame is refused before any of it is kept.
    """

    def __init__(self, *, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self._parts: list[bytes] = []
        """The chunks of the incomplete frame."""
        self.held_bytes = 0
        """How many bytes of the incomplete frame have arrived."""
        self._wanted_bytes = PREFIX_BYTES
        """The size of the incomplete frame, or that of its prefix while even that is incomplete."""

    def feed(self, data: bytes) -> tuple[bytes, list[Span]]:
        """Take the next bytes of the socket. Returns a chunk, and the spans of the complete frames in it.

        After an error the caller must close the connection, because the following bytes have no meaning.

        Raises:
            TooLarge: a frame is larger than `limit_bytes`.
            ProtocolError: the lengths of a frame contradict each other.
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
        limit_bytes = self.limit_bytes
        unpack = _PREFIX.unpack_from
        wanted_bytes = PREFIX_BYTES
        while end - at >= PREFIX_BYTES:
            length, header_length = unpack(data, at)
            if length > limit_bytes:
                raise TooLarge(f"a frame of {length} bytes is over the limit of {limit_bytes}", limit_bytes=limit_bytes)
            # The shortest header has two bytes: an array, and the type in it. The longest one fills the frame.
            if not 2 <= header_length <= length - 2:
                raise ProtocolError("the header length of a frame is invalid")
            frame_end = at + 4 + length
            if frame_end > end:
                wanted_bytes = 4 + length
                break
            spans.append((at, at + PREFIX_BYTES + header_length, frame_end))
            at = frame_end

        if at < end:
            self._parts.append(data[at:] if at else data)
            self.held_bytes = end - at
            self._wanted_bytes = wanted_bytes
        return data, spans


# --- parts of frames, for code that forwards them

TYPE_AT = PREFIX_BYTES + 1
"""The type of a frame is `chunk[start + TYPE_AT]`. It follows the header's first byte, which gives the length of the array."""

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
    """Decode the header of the frame at this span. It raises the errors of `decode_header`."""
    start, body_at, _ = span
    return decode_header(chunk[start + PREFIX_BYTES : body_at])


def frame_span(frame: bytes) -> Span:
    """Return the span of a frame that is a chunk of its own."""
    body_at = PREFIX_BYTES + (frame[4] | frame[5] << 8)
    return 0, body_at, len(frame)


def frame_body(frame: bytes) -> bytes:
    """Return the body of a frame."""
    body_at = PREFIX_BYTES + (frame[4] | frame[5] << 8)
    return frame[body_at:]


def split_frame(frame: bytes) -> tuple[AnyHeader, bytes]:
    """Return the decoded header and the body of a frame. It raises the errors of `decode_header`."""
    body_at = PREFIX_BYTES + (frame[4] | frame[5] << 8)
    return decode_header(frame[PREFIX_BYTES:body_at]), frame[body_at:]


def join_frames(frames: list[bytes]) -> tuple[bytes, list[Span]]:
    """Return these frames as one chunk with their spans, as `FrameReader.feed` would."""
    if len(frames) == 1:
        return frames[0], [frame_span(frames[0])]

    spans: list[Span] = []
    at = 0
    for frame in frames:
        body_at = at + PREFIX_BYTES + (frame[4] | frame[5] << 8)
        end = at + len(frame)
        spans.append((at, body_at, end))
        at = end
    return b"".join(frames), spans


def find_frames(chunk: bytes, at: int, end: int) -> list[Span]:
    """Return the spans of the frames in `chunk[at:end]`.

    Raises:
        ProtocolError: these bytes are not a sequence of whole frames.
    """
    spans: list[Span] = []
    unpack = _PREFIX.unpack_from
    while end - at >= PREFIX_BYTES:
        length, header_length = unpack(chunk, at)
        frame_end = at + 4 + length
        if frame_end > end or not 2 <= header_length <= length - 2:
            break
        spans.append((at, at + PREFIX_BYTES + header_length, frame_end))
        at = frame_end
    if at != end:
        raise ProtocolError("these bytes are not a sequence of whole frames")
    return spans


# --- CALL and RESULT, written and renumbered without encoding and decoding
#
# The headers are `[8, call, function, encoding, ...]` and `[9, call, encoding]`. Between the calls of one program to one
# function, only the number changes. The bytes of the header after the number are its *tail*, which is copied as it is.
# Headers with missing fields, a fault, or a number in another form than `_read_number` knows are left to `decode_header`.

# These are marks of MessagePack. An array of up to 15 elements begins with 0x90 plus their number.
_ARRAY_OF_3 = 0x93
_ARRAY_OF_4 = 0x94
_ALL_CALL_FIELDS = 0x9B  # the type and ten fields
_NIL = b"\xc0"
_U16_MARK = 0xCD
_U32_MARK = 0xCE

_ENCODINGS = (b"\x00", b"\x01", b"\x02")
# These are the tails of a RESULT without a fault, by the header's first byte. The sender may omit the fault, or write it as nil.
_PLAIN_RESULT_TAILS = {
    _ARRAY_OF_3: frozenset(_ENCODINGS),
    _ARRAY_OF_4: frozenset(encoding + _NIL for encoding in _ENCODINGS),
}

_unpack_u16 = struct.Struct(">H").unpack_from
_unpack_u32 = struct.Struct(">I").unpack_from
# This packs all that comes before the number: the two lengths, the array's mark, the type, and `_U32_MARK`.
# The number itself is added separately, because MessagePack is big-endian and the lengths are not.
_pack_start = struct.Struct("<IHBBB").pack
_BEFORE_TAIL_BYTES = 7  # the array's mark, the type, `_U32_MARK`, and the four bytes of the number


def _read_number(chunk: bytes, at: int, end: int) -> tuple[int, int]:
    """Return the number at this offset, and the offset after it.

    Returns (0, 0) if the number does not end by `end`, or is neither a u32, a u16 nor a number below 128 in one byte.
    """
    if at >= end:
        return 0, 0
    mark = chunk[at]
    if mark == _U32_MARK:
        after = at + 5
        if after <= end:
            return _unpack_u32(chunk, at + 1)[0], after
    elif mark < 0x80:  # such a byte is the number itself
        return mark, at + 1
    elif mark == _U16_MARK:
        after = at + 3
        if after <= end:
            return _unpack_u16(chunk, at + 1)[0], after
    return 0, 0


def read_call(chunk: bytes, span: Span) -> tuple[int, bytes]:
    """Return the number and the tail of a CALL, or `(0, b"")` if the header must be decoded."""
    start, body_at, _ = span
    header_at = start + PREFIX_BYTES
    # `call_tail` writes all fields and `call_frame` announces all, so a tail that lacks some is of no use.
    if chunk[header_at] != _ALL_CALL_FIELDS:
        return 0, b""
    number, tail_at = _read_number(chunk, header_at + 2, body_at)
    if not number:
        return 0, b""
    return number, chunk[tail_at:body_at]


def call_tail(header: Call) -> bytes:
    """Return the tail of a CALL's header. It raises the errors of `encode_header`."""
    # This number takes as many bytes as `call_frame` writes for any number. So the size is checked for the header that is sent.
    longest = msgspec.structs.replace(header, call=0xFFFFFFFF)
    return encode_header(longest)[_BEFORE_TAIL_BYTES:]


def call_frame(number: int, tail: bytes, body: Body) -> bytes:
    """Return the CALL frame with this number and tail. The number must be below 2 ** 32."""
    head_bytes = _BEFORE_TAIL_BYTES + len(tail)
    before_number = _pack_start(2 + head_bytes + len(body), head_bytes, _ALL_CALL_FIELDS, CALL_TYPE, _U32_MARK)
    return b"".join((before_number, number.to_bytes(4, "big"), tail, body))


def read_result(chunk: bytes, span: Span) -> tuple[int, int]:
    """Return the number of a RESULT without a fault and the offset of its tail, or (0, 0) if the header must be decoded."""
    start, body_at, _ = span
    header_at = start + PREFIX_BYTES
    number, tail_at = _read_number(chunk, header_at + 2, body_at)
    if not number:
        return 0, 0
    plain_tails = _PLAIN_RESULT_TAILS.get(chunk[header_at], ())
    if chunk[tail_at:body_at] not in plain_tails:
        return 0, 0
    return number, tail_at


def renumbered_result(number: int, chunk: bytes, span: Span, tail_at: int) -> bytes:
    """Return a RESULT frame that `read_result` has accepted, with another number. That number must be below 2 ** 32."""
    start, body_at, end = span
    head_bytes = _BEFORE_TAIL_BYTES + body_at - tail_at
    array_mark = chunk[start + PREFIX_BYTES]
    before_number = _pack_start(2 + head_bytes + end - body_at, head_bytes, array_mark, RESULT_TYPE, _U32_MARK)
    return b"".join((before_number, number.to_bytes(4, "big"), part_of(chunk, tail_at, end)))


def result_frame(number: int, encoding: Encoding, body: bytes) -> bytes:
    """Return the RESULT frame of a call that has succeeded."""
    if number >= 1 << 32:
        return encode_frame(Result(number, encoding), body)
    head_bytes = _BEFORE_TAIL_BYTES + 1  # the tail is only the encoding
    before_number = _pack_start(2 + head_bytes + len(body), head_bytes, _ARRAY_OF_3, RESULT_TYPE, _U32_MARK)
    return b"".join((before_number, number.to_bytes(4, "big"), _ENCODINGS[encoding], body))
