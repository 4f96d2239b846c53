"""One end of a conversation, and datagrams that the test makes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.kcp.conversation import Conversation
from majula.kcp.segments import ACK, ASK_WINDOW, BODY_BYTES, DATAGRAM_BYTES, FIRST_WINDOW, HEADER, MASK, PUSH, TELL_WINDOW, WINDOW


def segment(command, number=0, body=b"", *, conversation=1, window=FIRST_WINDOW, stamp=0, expected=0):
    return HEADER.pack(conversation, command, 0, window, stamp & MASK, number & MASK, expected & MASK, len(body)) + body


def commands(end, now):
    return [datagram[4] for datagram in end.datagrams_to_send(now)]


def sending(segments=1):
    end = Conversation(1, 0.0)
    end.write(bytes(segments * BODY_BYTES))
    end.datagrams_to_send(0.0)
    return end


INVALID = {
    "empty": b"",
    "truncated header": segment(PUSH)[:-1],
    "length beyond the datagram": segment(PUSH, 0, b"ab")[:-1],
    "body too long": segment(PUSH, 0, bytes(BODY_BYTES + 1)),
    "other conversation": segment(PUSH, 0, b"a", conversation=2),
    "unknown command": segment(85, expected=1),
    "beyond the window": segment(PUSH, FIRST_WINDOW, b"a"),
    "behind the window": segment(PUSH, -WINDOW - 1, b"a"),
    "acknowledges what was never sent": segment(ACK, 1),
    "acknowledges behind the window": segment(ACK, -WINDOW - 1),
    "expects more than was sent": segment(TELL_WINDOW, expected=2),
}


@pytest.mark.parametrize("datagram", INVALID.values(), ids=INVALID)
def test_an_invalid_datagram_is_reported_and_changes_nothing(datagram):
    end = sending()
    pace = end.sender.rate.pace
    assert not end.receive(datagram)
    assert (end.read(), end.receiver.held_bytes, end.datagrams_to_send(0.01)) == (b"", 0, [])
    assert (end.sender.is_done, end.sender.rate.pace) == (False, pace)


NUMBERS = st.integers(-2, 12) | st.integers(0, MASK)
SEGMENTS = st.builds(
    segment,
    st.integers(PUSH, TELL_WINDOW + 1),
    NUMBERS,
    st.binary(max_size=3),
    window=st.integers(0, 0xFFFF),
    stamp=NUMBERS,
    expected=NUMBERS,
)


@given(st.lists(st.tuples(st.lists(SEGMENTS | st.binary(), max_size=3), st.sampled_from([0.0, 0.001, 0.5, 20.0]))))
def test_no_datagram_makes_an_end_raise_or_spin(steps):
    end, now = sending(20), 0.0
    for segments, pause_s in steps:
        now += pause_s
        end.receive(b"".join(segments))
        assert all(len(datagram) <= DATAGRAM_BYTES for datagram in end.datagrams_to_send(now))
        assert end.next_deadline() > now


@pytest.mark.parametrize(("in_order", "window"), [(0, FIRST_WINDOW), (WINDOW // 2, WINDOW)])
def test_memory_behind_a_gap_stays_within_the_window(in_order, window):
    end = Conversation(1, 0.0)
    for number in range(in_order + 2 * window):
        if number != in_order:
            end.receive(segment(PUSH, number, bytes(BODY_BYTES)))
            end.read()
    assert end.receiver.held_bytes == (window - 1) * BODY_BYTES


@given(st.permutations([*range(8)] * 3), st.sampled_from([0, MASK - 3]))
def test_repeated_and_reordered_segments_are_read_once_and_in_order(order, first):
    end = Conversation(1, 0.0, first=first)
    for number in order:
        assert end.receive(segment(PUSH, first + number, bytes([number]), expected=first))
    assert end.read() == bytes(range(8))


def test_a_segment_and_its_duplicate_are_acknowledged_at_once():
    end = Conversation(1, 0.0)
    for stamp in (5, 9):
        end.receive(segment(PUSH, 0, b"a", stamp=stamp))
        assert end.datagrams_to_send(0.0) == [segment(ACK, 0, stamp=stamp, expected=1)]


@given(st.integers(0, 0xFFFF), NUMBERS)
def test_claimed_windows_time_stamps_and_repeated_acknowledgements_do_not_change_the_pace(window, stamp):
    honest, deceived = sending(100), sending(100)
    honest.receive(segment(ACK, 3, expected=4))
    deceived.receive(50 * segment(ACK, 3, expected=4, window=window, stamp=stamp))
    assert len(deceived.datagrams_to_send(0.05)) <= len(honest.datagrams_to_send(0.05))
    assert deceived.sender.rate.pace == honest.sender.rate.pace


def test_a_closed_window_is_asked_for_until_it_opens():
    end = sending()
    end.receive(segment(ACK, 0, window=0))
    end.write(b"a")
    assert commands(end, 0.01) == []
    for _ in range(3):
        assert commands(end, end.next_deadline()) == [ASK_WINDOW]
    end.receive(segment(TELL_WINDOW, expected=1))
    assert commands(end, 1.0) == [PUSH]


def test_the_window_is_told_on_request():
    end = Conversation(1, 0.0)
    end.receive(segment(ASK_WINDOW))
    assert end.datagrams_to_send(0.0) == [segment(TELL_WINDOW)]


@pytest.mark.parametrize("has_failed", [True, False])
def test_segments_in_flight_are_repeated_at_once_only_if_their_path_has_failed(has_failed):
    near, far = Conversation(1, 0.0), Conversation(1, 0.0)
    near.write(bytes(2_000))
    near.datagrams_to_send(0.0)
    near.sender.path_changed(has_failed=has_failed)
    for datagram in near.datagrams_to_send(0.01):
        far.receive(datagram)
    assert far.read() == (bytes(2_000) if has_failed else b"")
