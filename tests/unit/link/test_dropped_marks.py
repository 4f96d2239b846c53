"""A full queue drops publications, but not the MARK that tells their receiver."""

from __future__ import annotations

import pytest

from majula.link.dropped_marks import MAX_MARK_BYTES, DroppedMarks
from majula.link.send_queue import TOPIC_MARKS, SendQueue
from majula.wire.frames import encode_frame
from majula.wire.headers import Publish
from majula.wire.mesh import After, Mark, Trace

from .forwarder import CALL, PUBLICATION, frame

PUBLISH = encode_frame(Publish("topic"), bytes(100))
PLAIN = frame("a", "b", body=PUBLISH)


def mark(count: int) -> bytes:
    return encode_frame(Mark({"b": count}))


def full_queue() -> SendQueue:
    queue = SendQueue(mark_frames=1, mark_bytes=1 << 20)
    for _ in range(TOPIC_MARKS):
        assert queue.try_put(PLAIN, PUBLICATION)
    return queue


def test_newest_mark_of_each_sender_follows_without_its_publications() -> None:
    queue = full_queue()
    after = encode_frame(After(3, {}))
    for origin, body in (("a", mark(1)), ("c", mark(2)), ("a", after + PUBLISH + mark(3)), ("a", after + PUBLISH)):
        assert not queue.try_put(frame(origin, "b", body=body), PUBLICATION)
    assert queue.take() == [PLAIN] * TOPIC_MARKS
    assert queue.take() == [frame("c", "b", body=mark(2)), frame("a", "b", body=after + mark(3))]
    assert (queue.has_waiting, queue.waiting_bytes, queue.waiting_frames) == (False, 0, 0)


@pytest.mark.parametrize("room_by", ["writing", "settings"])
def test_no_later_publication_overtakes_a_dropped_mark(room_by: str) -> None:
    queue = full_queue()
    marked = frame("a", "b", body=mark(1))
    queue.try_put(marked, PUBLICATION)
    if room_by == "writing":
        queue.take(2 * len(PLAIN))
    else:
        queue.apply_settings(mark_frames=10, mark_bytes=1 << 20)
    assert queue.try_put(PLAIN, PUBLICATION)
    assert queue.take()[-2:] == [marked, PLAIN]


def test_marks_do_not_pile_up_in_the_queue_of_a_slow_peer() -> None:
    queue = full_queue()
    senders = "acdef"
    for count in range(20):
        for origin in senders:
            queue.try_put(frame(origin, "b", body=mark(count)), PUBLICATION)
        queue.take(1)
    assert queue.waiting_frames <= TOPIC_MARKS + len(senders)


def test_oldest_marks_give_way_at_the_bound() -> None:
    marks = DroppedMarks()
    body = encode_frame(Mark({}), bytes(MAX_MARK_BYTES // 3))
    for origin in "acddd":
        marks.keep(frame(origin, "b", body=body))
    assert marks.frames() == [frame(origin, "b", body=body) for origin in "cd"]


def test_calls_traces_and_malformed_bodies_are_not_kept() -> None:
    marks = DroppedMarks()
    marks.keep(frame("a", "b", body=mark(1), flags=CALL))
    marks.keep(encode_frame(Trace(1, 16, "a", "b")))
    marks.keep(frame("a", "b", body=mark(1) + b"x"))
    assert marks.frames() == []
