"""The frame of a node that stops."""

import msgspec
import pytest

from majula.wire.draining import Draining, read_draining
from majula.wire.frames import encode_frame, pack_frame


def test_frame_is_read_within_a_batch():
    frame = bytes.fromhex("080000000600933a07cd251c")
    assert encode_frame(Draining(7, 9_500)) == frame
    assert read_draining(b"ab" + frame + b"c", 2, 2 + len(frame)) == Draining(7, 9_500)


@pytest.mark.parametrize("header", [[], [50, 7, 1], [58], [58, 7, -1], [58, "7", 1]], ids=str)
def test_other_and_malformed_frames_are_no_notice(header):
    frame = pack_frame(msgspec.msgpack.encode(header))
    assert read_draining(frame, 0, len(frame)) is None
