"""The clock that counts sleep, and its relation to an event loop's."""

import time
from math import inf

from majula.system import clock


def test_clock_goes_on():
    began_at = clock.now()
    time.sleep(0.02)
    assert clock.now() > began_at


def test_deadline_is_not_earlier_by_the_loop(monkeypatch):
    monkeypatch.setattr(clock, "now", lambda: 5_000.0)
    assert 13.0 < clock.to_loop_time(5_003.0, lambda: 10.0) < 13.01
    assert clock.to_loop_time(inf, lambda: 10.0) == inf


def test_precise_clock_follows_a_loop_with_another_origin_and_its_jump(monkeypatch):
    times = {"loop": 100.0, "precise": 7.0}
    monkeypatch.setattr(time, "perf_counter", lambda: times["precise"])
    precise_time = clock.PreciseLoopClock(lambda: times["loop"])
    assert precise_time() == 100.0
    times["precise"] += 2**-12
    assert precise_time() == 100.0 + 2**-12
    times["loop"] += 3_600
    assert precise_time() == 3_700.0
