"""How busy a node says that it is."""

from __future__ import annotations

from majula.messages.routing import Busy
from majula.telemetry.operations import RoleLine
from majula.telemetry.roles import LoadMeter


def gateway(**statistics: int | float | str) -> RoleLine:
    return RoleLine(role="gateway:1", state="running", pid=1, restarts=0, statistics=dict(statistics))


def test_first_look_says_nothing() -> None:
    assert LoadMeter(2).measure([gateway()], {"gateway:1": 5.0}, clients=0, now=1.0) is None


def test_gateway_that_uses_up_its_processor_is_a_full_node() -> None:
    meter = LoadMeter(4)
    meter.measure([gateway()], {"gateway:1": 5.0, "router": 1.0}, clients=0, now=1.0)
    lines = [gateway(calls=3, private_waiting_bytes=10, mesh_waiting_bytes=5, loop_lag_ms=2.0)]
    told = meter.measure(lines, {"gateway:1": 7.0, "router": 1.0}, clients=9, now=3.0)
    assert told == Busy(load=1.0, cpu=0.25, lag_ms=2.0, queued_bytes=15, calls=3, clients=9)


def test_gateway_whose_timer_is_late_is_a_full_node_too() -> None:
    meter = LoadMeter(1)
    meter.measure([gateway()], {}, clients=0, now=1.0)
    told = meter.measure([gateway(loop_lag_ms=150)], {}, clients=0, now=2.0)
    assert told is not None
    assert told.load == 1.5


def test_new_process_of_a_role_does_not_count_backwards() -> None:
    meter = LoadMeter(1)
    meter.measure([], {"gateway:1": 100.0}, clients=0, now=1.0)
    told = meter.measure([], {"gateway:1": 0.5}, clients=0, now=2.0)
    assert told is not None
    assert told.load == told.cpu == 0.0


def test_lag_counts_only_if_it_lasts() -> None:
    meter = LoadMeter(1)
    lags_ms = (0, 0, 300, 0, 200, 300, 400)
    told = [meter.measure([gateway(loop_lag_ms=lag_ms)], {}, clients=0, now=at) for at, lag_ms in enumerate(lags_ms)]
    assert [one.load for one in told if one is not None] == [0, 0, 0, 0, 0, 2.0]


def test_short_lag_is_load_only_at_a_gateway_that_works() -> None:
    meter = LoadMeter(1)
    used_s = (0.0, 0.01, 0.21)
    told = [meter.measure([gateway(loop_lag_ms=30)], {"gateway:1": total}, clients=0, now=at) for at, total in enumerate(used_s)]
    assert [(one.load, one.lag_ms) for one in told if one is not None] == [(0.01, 30), (0.3, 30)]
