"""The field `held` of SUBSCRIBE: its bounds, and when it is sent."""

import json

import pytest

from majula.api.sdk.packages import JsonPackages
from majula.wire.frames import encode_subscribe, join_frames, split_frame
from majula.wire.headers import MAX_HELD_TOPICS, Subscribe, held_within_bounds


def test_the_largest_list_fits_into_a_header_beside_the_longest_other_fields():
    topics = ("é" * 128,) * 250 + ("x" * 247,)
    header = Subscribe(2**64 - 1, "t" * 256, queue="q" * 128, held=held_within_bounds(topics))
    assert split_frame(encode_subscribe(header))[0].held == topics
    assert held_within_bounds([*topics[:-1], "x" * 248]) is None


def test_the_number_of_topics_is_bounded():
    assert held_within_bounds(["a"] * MAX_HELD_TOPICS)
    assert held_within_bounds(["a"] * (MAX_HELD_TOPICS + 1)) is None


def test_a_frame_without_held_has_the_bytes_of_0_4_0():
    frame = encode_subscribe(Subscribe(1, "a.*", True, "workers", True, True))
    assert frame.hex() == "150000001300980401a3612e2ac3a7776f726b657273c3c3c2"


@pytest.mark.parametrize(("held", "limit_bytes", "is_sent"), [((), 0, True), (None, 0, False), (("a" * 99,) * 99, 1_024, False)])
def test_a_package_has_held_only_if_it_is_used_and_the_gateway_takes_its_size(held, limit_bytes, is_sent):
    frame = encode_subscribe(Subscribe(1, "a", held=held))
    ((package,),) = JsonPackages(gateway="g", limit_bytes=limit_bytes).batches(*join_frames([frame]))
    assert ("held" in json.loads(package)) == is_sent
