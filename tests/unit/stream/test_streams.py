"""What a program sees of its streams, whatever happens between them."""

from __future__ import annotations

from math import inf

import pytest

from majula.errors import LimitReached, TooLarge
from majula.stream import Stream, StreamLimits
from majula.stream.limits import TURN_BYTES
from majula.stream.streams import ACK_DELAY_S
from majula.wire.streams import Ack, Data, End, Epochs, Open, Reset
from tests.unit.stream.pair import Pair, body_of, read

MIB = 1 << 20


# --- whole, in order, or reset


def test_bytes_arrive_whole_and_in_order_in_both_directions() -> None:
    pair = Pair()
    mine, theirs = pair.open(b"127.0.0.1:80")
    assert (theirs.node, theirs.request) == ("a", b"127.0.0.1:80")
    pieces = [bytes([at % 251]) * (at * 37 % 9_000) for at in range(500)]
    for piece in pieces:
        mine.write(piece, pair.now)
        theirs.write(piece[:100], pair.now)
        pair.settle()
    assert pair.b.received[theirs] == b"".join(pieces)
    assert pair.a.received[mine] == b"".join(piece[:100] for piece in pieces)


def test_short_answers_that_follow_each_other_share_an_ack() -> None:
    pair = Pair()
    mine, theirs = pair.open()
    pair.run(0.1)
    pair.sent.clear()
    for _ in range(30):
        for stream in (mine, theirs):
            stream.write(b"x", pair.now)
            pair.settle()
        pair.now += ACK_DELAY_S / 40
    assert sum(isinstance(header, Ack) for body in pair.sent for header, _ in read(body)) == 2
    pair.run(0.1)
    assert pair.a.streams.kept_bytes == pair.b.streams.kept_bytes == 0


def test_one_direction_goes_on_after_the_end_of_the_other() -> None:
    pair = Pair()
    mine, theirs = pair.open()
    mine.write(b"question", pair.now)
    mine.end(pair.now)
    pair.settle()
    assert (pair.b.received[theirs], pair.b.ended, pair.b.closed) == (b"question", [theirs], {})
    theirs.write(b"answer", pair.now)
    theirs.end(pair.now)
    pair.settle()
    assert pair.a.received[mine] == b"answer"
    assert (pair.a.closed, pair.b.closed) == ({mine: ""}, {theirs: ""})


def test_refused_stream_tells_the_reason_at_the_end_that_asked() -> None:
    pair = Pair()
    mine = pair.a.streams.open("b", b"", pair.now)
    pair.settle()
    pair.b.requested[0].reset("connection refused", pair.now)
    pair.settle()
    assert (pair.a.closed, pair.a.opened) == ({mine: "connection refused"}, [])


def test_code_of_a_reset_reaches_both_ends() -> None:
    pair = Pair()
    mine, theirs = pair.open()
    mine.reset("no", pair.now, "permission_denied")
    pair.settle()
    assert pair.a.codes[mine] == pair.b.codes[theirs] == "permission_denied"


def test_closed_stream_ignores_its_program() -> None:
    pair = Pair()
    mine, _ = pair.open()
    mine.reset("enough", pair.now)
    pair.settle()
    assert mine.write(b"x", pair.now)
    mine.end(pair.now)
    mine.consume(5, pair.now)
    mine.accept(pair.now)
    mine.reset("again", pair.now)
    assert not pair.step()
    assert pair.a.closed == {mine: "enough"}


@pytest.mark.parametrize("lost", [Data, End, Ack], ids=lambda kind: kind.__name__)
def test_lost_frame_is_repeated_without_a_duplicate(lost: type) -> None:
    pair = Pair()
    mine, theirs = pair.open()
    seen = 0

    def passes_but_once(body: object) -> bool:
        nonlocal seen
        is_hit = any(isinstance(header, lost) for header, _ in read(pair.sent[-1]))
        if is_hit:
            seen += 1
        return not is_hit or seen != 1

    pair.passes = passes_but_once
    text = bytes(range(256)) * 2_000
    mine.write(text, pair.now)
    mine.end(pair.now)
    theirs.end(pair.now)
    pair.run(5.0)
    assert seen > 1
    assert pair.b.received[theirs] == text
    assert (pair.a.closed, pair.b.closed) == ({mine: ""}, {theirs: ""})


def test_lost_reset_is_repeated() -> None:
    pair = Pair()
    mine, theirs = pair.open()
    pair.passes = lambda _: False
    mine.reset("the client has gone", pair.now)
    pair.settle()
    pair.passes = lambda _: True
    pair.run(2.0)
    assert pair.b.closed == {theirs: "the client has gone"}


# --- paths


def test_stream_survives_a_cut_of_the_path() -> None:
    pair = Pair()
    mine, theirs = pair.open()
    pair.passes = lambda _: False
    mine.write(b"a" * 200_000, pair.now)
    pair.settle()
    pair.join(None)
    pair.run(29.0)
    pair.passes = lambda _: True
    pair.join("another hop", losses=1)
    pair.settle()
    assert pair.b.received[theirs] == b"a" * 200_000


def test_stream_without_a_path_is_reset_after_30_s_at_both_ends() -> None:
    pair = Pair()
    mine, theirs = pair.open()
    pair.join(None)
    pair.run(29.0)
    assert not pair.a.closed
    pair.run(2.0)
    assert pair.a.closed == {mine: "there was no path to b for 30 s"}
    assert pair.b.closed == {theirs: "there was no path to a for 30 s"}


def test_stream_that_begins_without_a_path_waits_as_long() -> None:
    pair = Pair()
    mine, _ = pair.open()
    pair.join(None)
    pair.run(40.0)
    later = pair.a.streams.open("b", b"", pair.now)
    pair.run(29.0)
    assert list(pair.a.closed) == [mine]
    pair.run(2.0)
    assert list(pair.a.closed) == [mine, later]


def test_after_a_loss_64_kib_are_sent_and_twice_as_much_with_each_ack() -> None:
    pair = Pair()
    mine, _ = pair.open()
    mine.write(bytes(4 * MIB), pair.now)
    pair.run(0.05)
    mine.write(bytes(MIB // 2), pair.now)
    pair.a.streams.take_frames(pair.now)  # lost
    pair.a.streams.receive("b", body_of(Epochs(1, 1), Ack(mine.number + 1, 4 * MIB, 5 * MIB, has_gap=True)), pair.now)
    flights = []
    while sent := sum(len(data) for body in pair.a.streams.take_frames(pair.now) for _, data in read(body)):
        flights.append(sent // TURN_BYTES)
        pair.a.streams.receive("b", body_of(Epochs(1, 1), Ack(mine.number + 1, mine.outbound.cursor, 5 * MIB)), pair.now)
    assert flights == [1, 2, 4, 1]


# --- deaths


def test_death_of_the_other_role_resets_its_streams_within_3_s() -> None:
    pair = Pair()
    mine, _ = pair.open()
    pair.restart("b")
    pair.run(3.0)
    assert pair.a.closed == {mine: "the process at b that served this stream has ended"}


def test_stream_that_is_being_opened_waits_for_the_successor_of_a_dead_role() -> None:
    pair = Pair()
    pair.open()
    asked = pair.a.streams.open("b", b"target", pair.now)
    pair.settle()
    successor = pair.restart("b")
    pair.run(3.0)
    successor.requested[0].accept(pair.now)
    pair.settle()
    assert (asked in pair.a.opened, asked in pair.a.closed) == (True, False)


def test_silent_role_on_a_good_path_loses_its_streams() -> None:
    pair = Pair()
    mine, _ = pair.open()
    pair.passes = lambda _: False
    pair.run(19.0)
    assert not pair.a.closed
    pair.run(3.0)
    assert pair.a.closed == {mine: "b is reachable, but nothing there answers"}


def test_process_that_was_stopped_does_not_take_the_others_for_silent() -> None:
    pair = Pair()
    pair.open()
    pair.now += 3_600.0
    pair.run(1.0)
    assert not pair.a.closed and not pair.b.closed


def test_frames_of_and_for_earlier_starts_are_dropped() -> None:
    pair = Pair()
    pair.open()
    pair.restart("b")
    pair.b.streams.receive("a", body_of(Epochs(1, 1), (Open(8, MIB), b"for the last one")), pair.now)
    pair.settle()
    pair.a.streams.receive("b", body_of(Epochs(1, 1), (Open(8, MIB), b"from the last one")), pair.now)
    pair.settle()
    assert (pair.b.requested, pair.a.requested) == ([], [])


# --- bounds


def test_slow_reader_stops_its_own_stream_only() -> None:
    pair = Pair()
    slow, theirs = pair.open()
    fast, other = pair.open()
    pair.b.is_reading = False
    while slow.write(bytes(TURN_BYTES), pair.now):
        pair.settle()
    assert len(pair.b.received[theirs]) == MIB
    pair.b.is_reading = True
    assert fast.write(b"x", pair.now)
    pair.settle()
    assert pair.b.received[other] == b"x"
    assert pair.a.writable == []
    theirs.consume(MIB, pair.now)
    pair.settle()
    assert pair.a.writable == [slow]


def test_all_streams_together_are_bounded_and_none_stands_still() -> None:
    pair = Pair(StreamLimits(total_bytes=2 * MIB))
    pair.b.is_reading = False
    ends = [pair.open() for _ in range(20)]
    for mine, _ in ends:
        while mine.write(bytes(TURN_BYTES // 2), pair.now):
            pair.settle()
    pair.run(30.0)
    limit = 2 * MIB + 20 * 2 * TURN_BYTES
    assert pair.a.streams.kept_bytes <= limit and pair.b.streams.unread_bytes <= limit
    assert all(len(pair.b.received[theirs]) >= TURN_BYTES for _, theirs in ends)


def test_streams_are_limited_at_both_ends() -> None:
    pair = Pair(StreamLimits(streams=1))
    pair.open()
    with pytest.raises(LimitReached):
        pair.a.streams.open("b", b"", pair.now)
    pair.b.streams.receive("a", body_of(Epochs(1, 1), Open(100, MIB)), pair.now)
    ((_, (header, _)),) = [read(body) for body in pair.b.streams.take_frames(pair.now)]
    assert header == Reset(101, "the other end has too many streams", True)


def test_request_is_limited() -> None:
    with pytest.raises(TooLarge):
        Pair().a.streams.open("b", bytes(4_097), 0.0)


def test_everything_is_forgotten_a_minute_after_the_last_stream() -> None:
    pair = Pair()
    mine, theirs = pair.open()
    mine.end(pair.now)
    theirs.end(pair.now)
    pair.run(62.0)
    assert pair.a.streams.next_deadline() == pair.b.streams.next_deadline() == inf


def test_unreachable_node_is_forgotten_too() -> None:
    pair = Pair()
    pair.open()
    pair.join(None)
    pair.run(92.0)
    assert pair.a.streams.next_deadline() == pair.b.streams.next_deadline() == inf


# --- what a peer may do wrong


def from_peer(pair: Pair, *frames: Data | Ack | End | Reset | tuple[Data, bytes]) -> None:
    """Frames that `b` would not send."""
    pair.a.streams.receive("b", body_of(Epochs(1, 1), *frames), pair.now)
    pair.settle()


@pytest.mark.parametrize(
    ("frame", "reason"),
    [
        ((Data(3, MIB), b"x"), "more bytes came than the receiver had room for"),
        (Ack(3, 1, MIB), "bytes were acknowledged that were never sent"),
        (End(3, 2 * MIB), "the end of the stream is at a wrong place"),
    ],
)
def test_wrong_frame_ends_its_stream_alone(frame: Data | Ack | End | tuple[Data, bytes], reason: str) -> None:
    pair = Pair()
    (bad, theirs), (good, _) = pair.open(), pair.open()
    assert bad.number == 2
    from_peer(pair, frame)
    assert (pair.a.closed, pair.b.closed) == ({bad: reason}, {theirs: reason})
    assert good.write(b"x", pair.now)


def test_bytes_after_the_end_end_the_stream() -> None:
    pair = Pair()
    mine, _ = pair.open()
    from_peer(pair, End(3, 0), (Data(3, 0), b"x"))
    assert pair.a.closed == {mine: "bytes came after the end of the stream"}


def test_frame_of_an_unknown_stream_is_answered_by_reset() -> None:
    pair = Pair()
    pair.open()
    pair.a.streams.receive("b", body_of(Epochs(1, 1), (Data(99, 0), b"x"), Ack(77, 0, 0)), pair.now)
    answers = [header for body in pair.a.streams.take_frames(pair.now) for header, _ in read(body)[1:]]
    assert answers == [Reset(number, "the other end does not know this stream", True) for number in (98, 76)]


def test_late_open_does_not_open_a_finished_stream_again() -> None:
    pair = Pair()
    opens = []
    pair.passes = lambda body: opens.append(body) or True if isinstance(read(body)[-1][0], Open) else True
    mine, theirs = pair.open()
    mine.end(pair.now)
    theirs.end(pair.now)
    pair.settle()
    pair.b.streams.receive("a", opens[0].frames, pair.now)
    pair.settle()
    assert pair.b.requested == [theirs]


@pytest.mark.parametrize(
    "body",
    [b"", b"x", bytes(6), body_of(Reset(2)), body_of(Epochs(1, 1)) + b"\x04\0\0\0\x02\0\xc1\xc1"],
    ids=lambda body: body.hex(),
)
def test_malformed_body_is_counted_and_changes_nothing(body: bytes) -> None:
    pair = Pair()
    pair.open()
    pair.a.streams.receive("b", body, pair.now)
    pair.settle()
    assert (pair.a.streams.malformed, pair.a.closed) == (1, {})


def numbers(streams: list[Stream]) -> list[int]:
    return [stream.number for stream in streams]


def test_both_ends_may_open_streams_at_once() -> None:
    pair = Pair()
    mine = pair.a.streams.open("b", b"from a", pair.now)
    theirs = pair.b.streams.open("a", b"from b", pair.now)
    pair.settle()
    assert (numbers(pair.a.requested), numbers(pair.b.requested)) == ([theirs.number + 1], [mine.number + 1])


def test_restored_node_with_a_lower_epoch_gets_new_streams_and_its_former_frames_are_ignored() -> None:
    pair = Pair()
    pair.restart("b")
    pair.a.streams.path_changed("b", "hop", 0, 2, pair.now)
    old, _ = pair.open()
    late = next(body for body in pair.sent if body.node == "a")
    pair.a.streams.path_changed("b", None, 0, 0, pair.now)
    pair.restart("b", step=-1)
    pair.a.streams.path_changed("b", "hop", 0, 1, pair.now)
    pair.open()
    pair.a.streams.receive("b", late.frames, pair.now)
    pair.run(20.0)
    assert list(pair.a.closed) == [old]


def test_path_that_still_names_the_former_start_resets_nothing() -> None:
    pair = Pair()
    pair.a.streams.path_changed("b", "hop", 0, 1, pair.now)
    pair.restart("b")
    pair.open()
    pair.a.streams.path_changed("b", "hop", 1, 1, pair.now)
    pair.run(20.0)
    assert not pair.a.closed


def test_node_that_is_told_of_its_removal_resets_only_streams_without_a_path() -> None:
    pair = Pair()
    mine, _ = pair.open()
    pair.a.streams.expect_no_paths("removed", pair.now)
    pair.run(1.0)
    assert not pair.a.closed
    pair.join(None)
    pair.run(0.3)
    assert (pair.a.closed, pair.b.closed) == ({mine: "removed"}, {})
