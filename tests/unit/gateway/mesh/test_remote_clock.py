"""The age of a call, from the readings of its sender's clock."""

import pytest

from majula.gateway.mesh.remote_clock import TOLERANCE_S, TRUSTED_S, RemoteClock
from majula.wire.deadlines import TICK_S, encode_stamp

OFFSET_S = 1_000.0
"""Our clock is so far ahead of the sender's."""


@pytest.fixture
def clock():
    """A clock whose offset was measured when it read 0."""
    clock = RemoteClock()
    clock.synchronize(0.0, asked_at=OFFSET_S, path_rtt_s=0.0, now=OFFSET_S)
    return clock


def test_estimated_age_counts_from_the_end_of_the_tick_and_from_the_fastest_frame(clock):
    assert clock.estimated_age_s(10.0, OFFSET_S + 15) == 5 - TICK_S
    clock.observe(20.0, OFFSET_S + 19.5)
    clock.observe(21.0, OFFSET_S + 21.5)
    assert clock.estimated_age_s(10.0, OFFSET_S + 25) == 15.5 - TICK_S


def test_proven_age_follows_from_a_later_reading_and_grows_from_its_arrival(clock):
    clock.observe(14.0, OFFSET_S + 100)
    assert clock.proven_age_s(10.0, OFFSET_S + 103) == 7 - TICK_S


@pytest.mark.parametrize(("delay_s", "is_trusted"), [(TOLERANCE_S, True), (2 * TOLERANCE_S, False)])
def test_only_a_timely_frame_prolongs_the_trust_in_the_offset(clock, delay_s, is_trusted):
    clock.observe(100.0, OFFSET_S + 100 + delay_s)
    later_s = TRUSTED_S + 50
    assert clock.knows_age(later_s, OFFSET_S + later_s) == is_trusted


def test_stamp_is_timely_until_the_tolerance_after_the_end_of_its_tick(clock):
    tail = b"header" + encode_stamp(10.0 // TICK_S)
    last_at = OFFSET_S + 10 + TICK_S + TOLERANCE_S
    assert clock.strip_timely_stamp(tail, last_at) == b"header"
    assert clock.strip_timely_stamp(tail, last_at + 0.01) == tail
