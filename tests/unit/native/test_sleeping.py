"""An idle native connection is left out of the checks until it has a deadline."""

from math import inf

import pytest

from majula.wire.frames import encode_frame
from majula.wire.headers import Ping
from tests.unit.native.port import serve
from tests.waiting import TIMEOUT_S, until


@pytest.fixture
async def native(tmp_path, monkeypatch):
    monkeypatch.setattr("majula.api.native.transport._SWEEP_S", 10 * TIMEOUT_S)  # The tests make the ticks.
    async with serve(tmp_path) as native:
        yield native


@pytest.fixture
async def sleeper(native):
    client = await native.client("sleeper")
    assert is_due(native)
    native.check(0)
    assert not is_due(native)
    return client


def is_due(native, after_s=0.0):
    return bool(native.transport.sweeps.due(native.gateway.loop.time() + after_s))


def connection_of(native):
    return native.gateway.switch.session_of("sleeper").connection


async def test_a_connection_sleeps_until_its_ping(native, sleeper):
    assert not is_due(native, 10)
    native.check(21)
    assert await sleeper.read() == (Ping(1), b"")


async def test_a_begun_frame_keeps_a_connection_awake_until_its_deadline(native, sleeper):
    sleeper.writer.write(encode_frame(Ping(1)) + encode_frame(Ping(2))[:-1])
    await sleeper.read()
    native.check(0)
    native.check(native.gateway.settings.limits.body_s + 1)
    error, _ = await sleeper.read()
    assert "made no progress" in error.message


async def test_a_full_buffer_keeps_a_connection_awake(native, sleeper):
    connection_of(native).pause_writing()
    native.check(0)
    assert is_due(native)


async def test_a_closing_connection_is_woken(native, sleeper):
    connection_of(native).end(None)
    assert is_due(native)


async def test_a_connection_that_is_lost_in_its_sleep_leaves_no_check(native, sleeper):
    connection = connection_of(native)
    sleeper.writer.close()
    await until(lambda: connection.is_closing)
    connection.check(native.gateway.loop.time())  # A check may have waited in the backlog.
    assert not is_due(native, inf)
