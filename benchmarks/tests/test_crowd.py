"""Scenes of `benchmarks.crowd` with a few clients at real nodes."""

import asyncio
import os
import signal

import pytest

from benchmarks.crowd.counts import Tally
from benchmarks.crowd.scenes import BURST_MESSAGES, Crowd, Scene
from benchmarks.crowd.servers import NEAR, MajulaPair
from benchmarks.scope import Scope
from tests.patience import PATIENCE_S

CLIENTS = 5


@pytest.fixture(scope="module")
def joined():
    with Scope() as scope:
        pair = MajulaPair(scope, "default")
        crowd = Crowd(scope, pair, CLIENTS)
        assert asyncio.run(Scene(pair, crowd).play(Scene.arrival, PATIENCE_S)).harms(CLIENTS) == []
        yield pair, crowd


async def test_each_delivery_of_a_burst_is_counted(joined):
    outcome = await Scene(*joined).play(Scene.burst, PATIENCE_S)
    assert outcome.tally == Tally(subscribed=CLIENTS, delivered=CLIENTS * BURST_MESSAGES)
    assert outcome.cpu_s and outcome.health_s
    assert (outcome.failure, outcome.deaths, outcome.health_failures) == ("", [], 0)


async def test_scene_that_does_not_end_is_reported(joined):
    outcome = await Scene(*joined).play(lambda _: asyncio.Event().wait(), patience_s=0)
    assert outcome.harms(CLIENTS) == ["not finished within 0 s"]


async def test_killed_gateway_is_reported_with_the_clients_that_it_has_cut_off(joined):
    pair, _ = joined

    async def kill_gateway(scene):
        async with pair.connect(NEAR) as client:
            (gateway,) = [role for role in (await client.status()).roles if role.role.startswith("gateway")]
        os.kill(gateway.pid, signal.SIGKILL)
        await scene.join()

    outcome = await Scene(*joined).play(kill_gateway, PATIENCE_S)
    assert outcome.tally == Tally(subscribed=CLIENTS, cut_off=CLIENTS)
    (death,) = outcome.deaths
    assert "SIGKILL" in death
