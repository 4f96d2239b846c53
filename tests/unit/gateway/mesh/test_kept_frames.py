"""How the targets of a gateway share the memory for kept frames."""

import pytest

from majula.gateway.mesh import kept
from majula.gateway.mesh.kept import KEPT_S, KeptFrames
from majula.gateway.settings import CATCH_UP_S
from tests.unit.gateway.mesh.lone_sender import LoneSender

# With its entry, a frame takes 1,000 bytes.
FRAME = bytes(872)


@pytest.fixture
def frames(monkeypatch):
    """The limit is 32 frames. Recent ones may take 28, and an eviction leaves at most 30. The nodes `b` and `c` are reachable."""
    monkeypatch.setattr(kept, "MAX_KEPT_BYTES", 32_000)
    return KeptFrames({"b", "c"})


def add(frames, target, sequences):
    for sequence in sequences:
        frames.add(target, sequence, FRAME)


def kept_for(frames, node):
    return [frame.sequence for frame in frames.publications_after({node: 0})]


def end_periods(frames, count):
    for _ in range(count):
        frames.age(CATCH_UP_S, frames.age_at + KEPT_S / 10)


def test_nothing_is_evicted_up_to_the_limit_and_then_the_oldest_frames_go(frames):
    add(frames, ("b",), range(1, 33))
    assert frames.bytes == 32_000
    add(frames, ("b",), [33])
    assert kept_for(frames, "b") == list(range(6, 34))


def test_target_with_few_frames_keeps_them_and_leaves_the_rest_of_its_share_to_others(frames):
    add(frames, ("c",), range(1, 5))
    add(frames, ("b",), range(1, 30))
    assert (len(kept_for(frames, "b")), len(kept_for(frames, "c"))) == (24, 4)


@pytest.mark.parametrize(("periods", "shares"), [(0, (20, 10)), (1, (20, 10)), (2, (17, 13))])
def test_recent_frames_of_a_reachable_node_come_before_those_of_an_absent_one(frames, periods, shares):
    add(frames, ("b",), range(1, 21))
    end_periods(frames, periods)
    add(frames, ("absent",), range(1, 14))
    assert (len(kept_for(frames, "b")), len(kept_for(frames, "absent"))) == shares


def test_recent_unicasts_come_before_the_publications_for_an_absent_node(frames):
    gateway = LoneSender().gateway()
    add(frames, gateway, range(1, 21))
    add(frames, ("absent",), range(1, 14))
    assert (len(frames.unicasts(gateway)), len(kept_for(frames, "absent"))) == (20, 10)


def test_node_whose_only_frame_exceeds_the_limit_has_no_last_publication(frames):
    frames.add(("b",), 1, bytes(40_000))
    assert (frames.last_publications(["b"]), frames.bytes) == ({"b": 0}, 0)
