"""Each shortcut for writing or reading a frame agrees with the general encoder and decoder."""

import msgspec
import pytest

from majula.errors import ProtocolError, TooLarge
from majula.wire.frames import (
    LONG_BYTES,
    PREFIX_BYTES,
    FrameReader,
    call_frame,
    call_tail,
    count_run,
    cut_run,
    encode_frame,
    encode_header,
    encode_request,
    encode_run,
    encode_slow,
    find_frames,
    frame_body,
    frame_prefix,
    frame_span,
    join_frames,
    pack_frame,
    pack_message,
    pack_runs,
    part_of,
    read_call,
    read_header,
    read_result,
    renumbered_result,
    result_frame,
    split_frame,
    split_run,
)
from majula.wire.headers import JSON, MSGPACK, RAW, Call, Fault, Ping, Publish, Request, Result, Slow

SHORT_NUMBERS = [1, 127, 256, 65_535, 65_536, 2**32 - 1]
OTHER_NUMBERS = [0, -1, 128, 255, 2**32]


def second_in_a_chunk(frame):
    """Return a chunk that has this frame between two others, and the frame's span."""
    chunk, spans = join_frames([encode_frame(Ping(1)), frame, encode_frame(Ping(2))])
    return chunk, spans[1]


def fields_of(frame):
    _, body_at, _ = frame_span(frame)
    return msgspec.msgpack.decode(frame[PREFIX_BYTES:body_at])


# --- calls and results


@pytest.mark.parametrize("number", SHORT_NUMBERS)
def test_call_is_read_as_its_number_and_its_tail(number):
    header = Call(number, "f", JSON)
    assert read_call(*second_in_a_chunk(encode_frame(header, b"body"))) == (number, call_tail(header))


@pytest.mark.parametrize("number", OTHER_NUMBERS)
def test_call_with_a_number_in_another_form_is_left_to_the_decoder(number):
    assert read_call(*second_in_a_chunk(encode_frame(Call(number, "f")))) == (0, b"")


def test_call_with_omitted_fields_is_left_to_the_decoder():
    assert read_call(*second_in_a_chunk(pack_frame(msgspec.msgpack.encode([8, 1, "f"])))) == (0, b"")


@pytest.mark.parametrize("number_bytes", [b"", b"\xcd\x01", b"\xce\x01\x01\x01"])
def test_number_that_the_header_cuts_off_is_not_read_from_the_body(number_bytes):
    frame = pack_frame(b"\x9b\x08" + number_bytes, b"\x01" * 8)
    assert read_call(*second_in_a_chunk(frame)) == (0, b"")


def test_call_is_written_with_its_new_number():
    frame = call_frame(70_000, call_tail(Call(1, "f", JSON)), b"body")
    assert frame == encode_frame(Call(70_000, "f", JSON), b"body")


@pytest.mark.parametrize("number", SHORT_NUMBERS)
@pytest.mark.parametrize("fields", [[RAW], [JSON], [MSGPACK, None]])
def test_result_keeps_its_encoding_and_body_under_a_new_number(number, fields):
    chunk, span = second_in_a_chunk(pack_frame(msgspec.msgpack.encode([9, number, *fields]), b"body"))
    read_number, tail_at = read_result(chunk, span)
    assert read_number == number
    assert renumbered_result(70_000, chunk, span, tail_at) == pack_frame(msgspec.msgpack.encode([9, 70_000, *fields]), b"body")


@pytest.mark.parametrize("fields", [[1], [1, 3], [0, JSON], [2**32, JSON], [1, JSON, Fault("overloaded")], [1, JSON, None, 0]])
def test_unusual_result_is_left_to_the_decoder(fields):
    assert read_result(*second_in_a_chunk(pack_frame(msgspec.msgpack.encode([9, *fields])))) == (0, 0)


@pytest.mark.parametrize("number", [1, 2**32 - 1, 2**32])
def test_result_is_written_for_a_number_of_any_size(number):
    frame = result_frame(number, JSON, b"body")
    assert split_frame(frame) == (Result(number, JSON), b"body")
    assert find_frames(frame, 0, len(frame)) == [frame_span(frame)]


# --- omitted fields


@pytest.mark.parametrize(("timeout_ms", "last_fields"), [(0, []), (500, [500])])
def test_request_has_its_timeout_only_if_that_is_set(timeout_ms, last_fields):
    frame = encode_request(Request(1, "node.info", JSON, "n1", timeout_ms), b"{}")
    assert fields_of(frame) == [11, 1, "node.info", JSON, "n1", *last_fields]


@pytest.mark.parametrize("flags", [[], [True, False], [False, True]])
def test_slow_has_its_flags_only_if_one_is_set(flags):
    assert fields_of(encode_slow(Slow(5, 600, *flags))) == [17, 5, 600, *flags]


# --- runs


def test_frame_of_one_message_is_that_of_its_run():
    assert pack_message(encode_header(Publish("t")), b"abc") == encode_frame(Publish("t"), encode_run([b"abc"]))


@pytest.mark.parametrize("second_run", [[b"bb"], [b"bb", b"ccc"]])
def test_each_header_is_packed_with_its_own_run(second_run):
    heads = [encode_header(Publish("t")), encode_header(Publish("u"))]
    expected = [encode_frame(Publish("t"), encode_run([b"a"])), encode_frame(Publish("u"), encode_run(second_run))]
    assert pack_runs(heads, [0, 1], [b"a", *second_run]) == expected


@pytest.mark.parametrize(
    "sizes", [[0], [3] * 7, [3] * 8, [3, 2, 4], [3, 10], [3] * 8 + [10], [3] * 8 + [2], [0] * 8 + [256], [5_000] * 2], ids=str
)
def test_run_is_read_rightly_whether_or_not_its_first_size_divides_it(sizes):
    messages = [bytes(size) for size in sizes]
    run = encode_run(messages)
    chunk = b"before" + run + b"behind"
    assert split_run(chunk, 6, 6 + len(run)) == messages
    assert count_run(chunk, 6, 6 + len(run)) == len(messages)


@pytest.mark.parametrize("read", [split_run, count_run, lambda run: cut_run(run, 2)], ids=["split", "count", "cut"])
@pytest.mark.parametrize(
    ("run", "words"),
    [
        (b"\x00", "truncated"),
        (encode_run([b"abc"]) + b"\x00", "truncated"),
        (encode_run([b"abc"] * 8) + b"\x03", "truncated"),
        (encode_run([b"abc"])[:-1], "longer than the run"),
        (encode_run([b"abc"] * 9)[:-1], "longer than the run"),
    ],
    ids=range(5),
)
def test_run_whose_lengths_do_not_add_up_is_refused(read, run, words):
    with pytest.raises(ProtocolError, match=words):
        read(run)


# --- parts of frames


def test_parts_of_a_frame_are_found_behind_a_header_of_over_255_bytes():
    header = Publish("t" * 300)
    frame = encode_frame(header, b"body")
    assert frame == frame_prefix(len(encode_header(header)), 4) + encode_header(header) + b"body"
    assert frame_span(frame) == (0, len(frame) - 4, len(frame))
    assert frame_body(frame) == b"body"
    assert read_header(*second_in_a_chunk(frame)) == header


def test_header_of_over_65_535_bytes_is_refused():
    with pytest.raises(TooLarge):
        encode_header(Publish("t" * 65_535))


@pytest.mark.parametrize(("size", "kind"), [(LONG_BYTES - 1, bytes), (LONG_BYTES, memoryview)])
def test_only_a_long_part_is_a_view_of_its_chunk(size, kind):
    part = part_of(bytes(LONG_BYTES + 2), 1, 1 + size)
    assert (type(part), len(part)) == (kind, size)


@pytest.mark.parametrize("frame", [b"\x03\x00\x00\x00\x01\x00\x90", b"\x04\x00\x00\x00\x03\x00\x91\x0f"])
def test_frame_with_an_impossible_header_length_is_not_found(frame):
    with pytest.raises(ProtocolError):
        find_frames(frame, 0, len(frame))


def test_reader_returns_a_frame_with_its_last_byte_and_counts_the_bytes_before():
    frame = encode_frame(Ping(1), b"body")
    reader = FrameReader(limit_bytes=100)
    assert reader.feed(frame + frame[:7]) == (frame + frame[:7], [frame_span(frame)])
    assert reader.feed(frame[7:-1]) == (b"", [])
    assert reader.held_bytes == len(frame) - 1
    assert reader.feed(frame[-1:]) == (frame, [frame_span(frame)])
