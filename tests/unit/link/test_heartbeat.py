"""How a peer's silence, distance and clock are found out."""

from __future__ import annotations

from heapq import heappop, heappush
from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.link.heartbeat import Heartbeat
from majula.wire.mesh import Beat

INTERVAL_S, DEAD_S = 0.33, 1.0


def new_heartbeat(now: float = 0.0) -> Heartbeat:
    return Heartbeat(interval_s=INTERVAL_S, dead_after_s=DEAD_S, now=now)


def died_at(heartbeat: Heartbeat, heard_at: list[float], until: float) -> float | None:
    """Fires each timer exactly at its deadline; when the peer was found dead."""
    waiting = sorted(heard_at)
    while True:
        deadline = heartbeat.next_deadline()
        if waiting and waiting[0] <= deadline:
            heartbeat.heard(waiting.pop(0))
            continue
        if deadline > until:
            return None
        if heartbeat.is_dead(deadline):
            return deadline
        heartbeat.beat(deadline, 0)
        assert heartbeat.next_deadline() > deadline


@given(st.lists(st.floats(min_value=0.001, max_value=0.999), max_size=30))
def test_a_peer_that_is_heard_in_time_lives_and_dies_a_second_after_its_last_byte(gaps_s: list[float]) -> None:
    heard_at = list(accumulate(gaps_s))
    last = heard_at[-1] if heard_at else 0.0
    assert died_at(new_heartbeat(), heard_at, until=last + 10.0) == last + DEAD_S


def test_a_beat_is_due_at_once_and_then_every_interval() -> None:
    heartbeat = new_heartbeat()
    assert heartbeat.beat(0.0, 0) is not None
    assert heartbeat.beat(0.2, 0) is None
    beat = heartbeat.beat(0.33, 0)
    assert beat is not None
    assert beat.number == 2


def test_who_was_away_itself_reads_before_it_judges() -> None:
    heartbeat = new_heartbeat()
    heartbeat.beat(0.0, 0)
    assert not heartbeat.is_dead(60.0)
    heartbeat.heard(60.0)
    assert not heartbeat.is_dead(60.5)


def test_who_was_away_itself_and_then_hears_nothing_judges_after_an_interval() -> None:
    heartbeat = new_heartbeat()
    heartbeat.beat(0.0, 0)
    assert not heartbeat.is_dead(60.0)
    heartbeat.beat(60.0, 0)
    assert heartbeat.next_deadline() == 60.0 + INTERVAL_S
    assert heartbeat.is_dead(60.0 + INTERVAL_S)


def exchange(a: Heartbeat, b: Heartbeat, *, delay_s: float, beats: int, clock_ms: int = 0) -> None:
    """b's clock is ahead by `clock_ms`."""
    for number in range(beats):
        now = number * (INTERVAL_S + 0.001)  # the loop is never early
        beat = a.beat(now, round(1e3 * now))
        assert beat is not None
        b.receive(beat, now + delay_s, round(1e3 * (now + delay_s)) + clock_ms)
        back = b.beat(now + delay_s, round(1e3 * (now + delay_s)) + clock_ms)
        if back is not None:
            a.receive(back, now + 2 * delay_s, round(1e3 * (now + 2 * delay_s)))


def test_round_trip_is_measured_without_the_time_that_the_answer_was_held() -> None:
    a, b = new_heartbeat(), new_heartbeat()
    exchange(a, b, delay_s=0.02, beats=30)
    assert a.statistics().rtt_ms == pytest.approx(40.0, rel=0.05)


def test_round_trip_that_a_stalled_process_has_lengthened_is_soon_forgotten() -> None:
    """A link without traffic is seldom measured."""
    heartbeat = new_heartbeat()
    for number, took_s in enumerate([0.25] + [0.001] * 8, start=1):
        sent = heartbeat.beat(float(number), 0)
        heartbeat.receive(Beat(number, 1, sent.sent_us, 0, 0, number), number + took_s, 0)
    assert heartbeat.statistics().rtt_ms < 4.0


def test_clock_offset_is_the_peers_clock_less_ours() -> None:
    a, b = new_heartbeat(), new_heartbeat()
    exchange(a, b, delay_s=0.02, beats=30, clock_ms=5_000)
    assert a.statistics().clock_offset_ms == pytest.approx(5_000.0, abs=5.0)
    assert b.statistics().clock_offset_ms == pytest.approx(-5_000.0, abs=25.0)


def test_clock_offset_of_decades_is_told_as_it_is() -> None:
    a, b = new_heartbeat(), new_heartbeat()
    exchange(a, b, delay_s=0.02, beats=2, clock_ms=1_800_000_000_000)
    assert a.statistics().clock_offset_ms == pytest.approx(1.8e12)


Times = tuple[float, float]
"""Seconds between beats, and of silence, as one side is set."""

TIMES = st.tuples(st.integers(200, 9_000), st.integers(2, 5)).map(lambda ms: (ms[0] / 1e3, ms[0] * ms[1] / 1e3))


def play(sides: tuple[Heartbeat, Heartbeat], *, delay_s: float, until: float, changes: list[tuple[float, int, Times]]) -> bool:
    """Two sides that beat as they think right, some of them set to other times meanwhile. Whether both live."""
    events: list[tuple[float, int, int, Beat | Times]] = []
    for number, (at, side, times) in enumerate(changes):
        heappush(events, (at, -1 - number, side, times))
    sent = 0
    while True:
        timer, side = min((heartbeat.next_deadline(), side) for side, heartbeat in enumerate(sides))
        now = min(timer, events[0][0] if events else until)
        if now >= until:
            return True
        if events and events[0][0] <= timer:
            _, _, side, what = heappop(events)
            if isinstance(what, Beat):
                sides[side].heard(now)
                sides[side].receive(what, now, 0)
            else:
                sides[side].apply_settings(interval_s=what[0], dead_after_s=what[1], now=now)
        elif sides[side].is_dead(now):
            return False
        elif beat := sides[side].beat(now, 0):
            sent += 1
            heappush(events, (now + delay_s, sent, 1 - side, beat))


@given(TIMES, TIMES, st.lists(st.tuples(st.floats(0.1, 20.0), st.integers(0, 1), TIMES), max_size=3))
def test_two_sides_that_are_set_to_different_times_keep_each_other_whenever_one_is_changed(
    one: Times, other: Times, changes: list[tuple[float, int, Times]]
) -> None:
    sides = tuple(Heartbeat(interval_s=times[0], dead_after_s=times[1], now=0.0) for times in (one, other))
    assert play((sides[0], sides[1]), delay_s=0.001, until=50.0, changes=changes)


def test_of_two_settings_the_longer_one_counts_on_both_sides() -> None:
    fast, patient = Heartbeat(interval_s=0.1, dead_after_s=4.0, now=0.0), Heartbeat(interval_s=1.0, dead_after_s=2.0, now=0.0)
    play((fast, patient), delay_s=0.001, until=0.5, changes=[])
    for side in (fast, patient):
        found = side.statistics()
        assert (found.interval_s, found.dead_after_s) == (1.0, 4.0)


def test_a_peer_that_does_not_say_what_it_is_set_to_is_judged_by_our_own_times() -> None:
    heartbeat = new_heartbeat()
    heartbeat.receive(Beat(1, 1), 0.0, 0)
    assert (heartbeat.statistics().interval_s, heartbeat.statistics().dead_after_s) == (INTERVAL_S, DEAD_S)


def test_a_peer_cannot_have_us_wait_or_beat_without_bounds() -> None:
    heartbeat = new_heartbeat()
    beats = 0
    for number in range(1_000):  # each time another interval, all within a second
        now = number / 1e3
        heartbeat.receive(Beat(number, 1, interval_ms=number % 2), now, 0)
        if heartbeat.beat(now, 0) is not None:
            beats += 1
    assert beats <= 4
    heartbeat.receive(Beat(1_000, 1, interval_ms=1 << 62, dead_after_ms=1 << 62), 1.0, 0)
    assert (heartbeat.statistics().interval_s, heartbeat.statistics().dead_after_s) == (60.0, 600.0)


def test_beats_that_did_not_come_are_counted_as_loss_and_forgotten_in_time() -> None:
    heartbeat = new_heartbeat()
    for number in (1, 2, 4, 6, 8, 10):
        heartbeat.receive(Beat(number, 1), number * 0.33, 0)
    lossy = heartbeat.statistics().loss
    assert 0.1 < lossy < 0.6
    for number in range(11, 60):
        heartbeat.receive(Beat(number, 1), number * 0.33, 0)
    assert heartbeat.statistics().loss < 0.01


@given(
    st.lists(
        st.builds(
            Beat,
            st.integers(-(1 << 63), (1 << 64) - 1),
            st.integers(-(1 << 63), (1 << 64) - 1),
            st.integers(-(1 << 63), (1 << 64) - 1),
            st.integers(-(1 << 63), (1 << 64) - 1),
            st.integers(-(1 << 63), (1 << 64) - 1),
            st.integers(-(1 << 63), (1 << 64) - 1),
            st.integers(-(1 << 63), (1 << 64) - 1),
            st.integers(-(1 << 63), (1 << 64) - 1),
        ),
        max_size=20,
    )
)
def test_whatever_numbers_a_peer_sends_what_is_known_stays_within_bounds(beats: list[Beat]) -> None:
    heartbeat = new_heartbeat()
    for at, beat in enumerate(beats):
        heartbeat.receive(beat, at * 0.1, 1_790_000_000_000)
    found = heartbeat.statistics()
    assert 0.0 <= found.loss <= 1.0
    assert 0.0 <= found.rtt_ms <= 86_400_000.0
    assert abs(found.clock_offset_ms) <= 200 * 365 * 86_400_000.0
    assert heartbeat.beat(100.0, 0) is not None


def test_beat_that_is_due_soon_goes_along_with_traffic() -> None:
    heartbeat = Heartbeat(interval_s=0.33, dead_after_s=1.0, now=0.0)
    assert heartbeat.beat(0.0, 0) is not None
    assert not heartbeat.beat_early(0.2) and heartbeat.beat(0.2, 0) is None
    assert heartbeat.beat_early(0.3) and heartbeat.beat(0.3, 0) is not None
    assert heartbeat.next_deadline() == pytest.approx(0.63)


def measure(heartbeat: Heartbeat, rtt_s: float, now: float) -> None:
    """The peer echoes a beat that was sent `rtt_s` ago."""
    heartbeat.heard(now)
    heartbeat.receive(Beat(1, 1, round(1e6 * (now - rtt_s)), 0, 0, 0, 330, 1_000), now, 0)


@pytest.mark.parametrize(("rtt_s", "silence_s"), [(0.2, DEAD_S), (1.5, 6.0), (60.0, 10.0)])
def test_a_slow_path_may_be_silent_for_four_round_trips(rtt_s: float, silence_s: float) -> None:
    heartbeat = new_heartbeat(100.0)
    measure(heartbeat, rtt_s, 100.0)
    assert died_at(heartbeat, [], until=200.0) == pytest.approx(100.0 + silence_s)


def test_a_path_that_is_quick_again_has_the_short_time_at_once() -> None:
    heartbeat = new_heartbeat(100.0)
    for rtt_s in (1.5, 0.01):
        measure(heartbeat, rtt_s, 100.0)
    assert died_at(heartbeat, [], until=200.0) == 100.0 + DEAD_S
