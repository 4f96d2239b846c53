"""Scenes of `benchmarks.crowd` with a few clients at real nodes."""

import asyncio
import os
import signal

import pytest

from benchmarks.crowd.counts import Tally
from benchmarks.crowd.scenes import BROADCASTS, BURST_MESSAGES, Crowd, FollowScene, Scene
from benchmarks.crowd.servers import NEAR, MajulaPair
from benchmarks.scope import Scope
from tests.waiting import TIMEOUT_S

CLIENTS = 5


@pytest.fixture(scope="module")
def joined():
    with Scope() as scope:
        pair = MajulaPair(scope, "default")
        crowd = Crowd(scope, pair, CLIENTS)
        assert asyncio.run(Scene(pair, crowd).play(Scene.arrival, TIMEOUT_S)).harms(CLIENTS) == []
        yield pair, crowd


async def test_each_delivery_of_a_burst_is_counted(joined):
    outcome = await Scene(*joined).play(Scene.burst, TIMEOUT_S)
    assert outcome.tally == Tally(subscribed=CLIENTS, delivered=CLIENTS * BURST_MESSAGES)
    assert outcome.cpu_s and outcome.health_s
    assert (outcome.failure, outcome.deaths, outcome.health_failures) == ("", [], 0)


async def test_scene_that_does_not_end_is_reported(joined):
    outcome = await Scene(*joined).play(lambda _: asyncio.Event().wait(), timeout_s=0)
    assert outcome.harms(CLIENTS) == ["not finished within 0 s"]


async def test_killed_gateway_is_reported_with_the_clients_that_it_has_cut_off(joined):
    pair, _ = joined

    async def kill_gateway(scene):
        async with pair.connect(NEAR) as client:
            (gateway,) = [role for role in (await client.status()).roles if role.role.startswith("gateway")]
        os.kill(gateway.pid, signal.SIGKILL)
        await scene.join()

    outcome = await Scene(*joined).play(kill_gateway, TIMEOUT_S)
    assert outcome.tally == Tally(subscribed=CLIENTS, cut_off=CLIENTS)
    (death,) = outcome.deaths
    assert "SIGKILL" in death


@pytest.fixture(scope="module")
def following():
    with Scope() as scope:
        pair = MajulaPair(scope, "default", kind="follower")
        crowd = Crowd(scope, pair, CLIENTS)
        assert asyncio.run(FollowScene(pair, crowd).play(FollowScene.join, TIMEOUT_S)).harms(CLIENTS) == []
        yield pair, crowd


@pytest.mark.parametrize(
    ("step", "published", "appended"),
    [
        (FollowScene.publish_singly, BROADCASTS, 0),
        (FollowScene.append_singly, 0, BROADCASTS),
        (FollowScene.publish_burst, BURST_MESSAGES, 0),
        (FollowScene.append_burst, 0, BURST_MESSAGES),
        (FollowScene.append_many, 0, BURST_MESSAGES),
    ],
)
async def test_followers_get_each_message_of_a_step_and_both_nodes_are_measured(following, step, published, appended):
    pair, crowd = following
    sequence = crowd.counts[0].sequence
    outcome = await FollowScene(pair, crowd).play(step, TIMEOUT_S)
    assert outcome.harms(CLIENTS) == []
    assert outcome.tally.delivered == CLIENTS * (published + appended)
    assert {count.sequence for count in crowd.counts} == {sequence + appended}
    assert outcome.cpu_s and outcome.far_cpu_s


async def test_followers_get_all_that_is_appended_while_their_node_restarts(following):
    pair, crowd = following
    outcome = await FollowScene(pair, crowd).play(FollowScene.restart, TIMEOUT_S)
    assert outcome.harms(CLIENTS) == []
    assert outcome.tally.delivered > CLIENTS
    assert {count.cut_off for count in crowd.counts} == {1}
