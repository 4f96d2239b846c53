"""A publication is rendered once for all sessions with the same encoding."""

import json

import pytest

from majula.api import rendering
from majula.api.packages.writer import PackageWriter
from majula.api.rendering import RecentWrites
from majula.api.websocket.dialects import FrameDialect, JsonDialect
from majula.wire.frames import encode_frame
from majula.wire.headers import JSON, MSGPACK, Ack, Publish
from majula.wire.websocket import Text
from tests.unit.gateway.clients import message, subscriber
from tests.unit.gateway.world import Node


def publication(payload=b"1"):
    return encode_frame(Publish("t", JSON), message(payload))


@pytest.fixture
def shared():
    """A frame as the members of a crowd get it. Its payload is the number 7."""
    node = Node()
    page, *_ = [subscriber(node, "t") for _ in range(10)]
    page.send(Publish("t", MSGPACK), message(b"\x07"))
    return page.raw[0]


def dialect(*packages, batches=True):
    made = JsonDialect(batches=batches, nesting=64)
    for package in packages:
        made.receive(Text(json.dumps(package).encode()))
    return made


def test_sessions_with_the_same_frames_share_their_bytes(shared):
    frame = publication()
    assert dialect().render([frame]) is dialect().render([frame])
    assert FrameDialect(frame_limit_bytes=99).render([shared]) is FrameDialect(frame_limit_bytes=99).render([shared])


def test_a_shared_frame_is_rendered_once_between_personal_ones(shared, monkeypatch):
    rendered = []
    render_frames = PackageWriter.render_frames
    monkeypatch.setattr(
        PackageWriter, "render_frames", lambda self, frames: rendered.extend(frames) or render_frames(self, frames)
    )
    for number in range(3):
        asking = dialect({"method": "REGISTER_CLIENT", "args": {"batch": True}})
        written = asking.render([shared, publication(b"%d" % number)])
        batch = json.loads(written[written.index(b'{"method"') :])
        assert [package["args"] for package in batch["packages"]] == [7, number]
    assert rendered.count(shared) == 1


def test_each_encoding_has_its_own_text(shared):
    exact = dialect({"method": "REGISTER_CLIENT", "args": {"msgpack": True}})
    texts = [one.render([shared]) for one in (dialect(), dialect(batches=False), exact)]
    assert [json.loads(text[2:])["args"] for text in texts] == [7, {"message": 7}, {"msgpack": "Bw=="}]


def test_equal_answers_are_rendered_for_each_session(shared):
    for name in ("first", "second"):
        written = dialect({"method": "SUBSCRIBE", "topic": "t", "id": name}).render([shared, encode_frame(Ack(1))])
        assert name.encode() in written


@pytest.mark.parametrize(("bound", "value"), [("_MAX_WRITES", 2), ("_MAX_BYTES", 8 * len(publication()))])
def test_the_oldest_write_is_forgotten(bound, value, monkeypatch):
    monkeypatch.setattr(rendering, bound, value)
    writes = RecentWrites()
    lists = [[publication(), publication()] for _ in range(3)]
    first = [writes.render(frames, "", b"".join) for frames in lists]
    assert [writes.render(lists[at], "", b"".join) is first[at] for at in (2, 1, 0)] == [True, True, False]


def test_a_write_that_only_begins_alike_does_not_replace_the_shared_one():
    writes = RecentWrites()
    frames = [publication(), publication()]
    first = writes.render(frames, "", b"".join)
    writes.render([*frames, publication(b"2")], "", b"".join)
    assert writes.render(frames, "", b"".join) is first
