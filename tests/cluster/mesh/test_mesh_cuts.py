"""Links between nodes that fail under load: cut, half-open, killed again and again; and a node that is cut off and comes back.

The short runs are in CI; the full ones: python -m pytest tests/cluster/mesh/test_mesh_cuts.py -m long
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

import majula
from majula.errors import MajulaError
from tests.cluster.rigs.mesh_load import Stream, ends
from tests.cluster.rigs.mesh_rig import BOTH_LAYOUTS, TRIANGLE, MeshRig
from tests.cluster.rigs.node_clients import Load
from tests.cluster.rigs.node_rig import record_recovery

pytestmark = pytest.mark.asyncio(loop_scope="module")

AB, AC = ("b", "a"), ("c", "a")


def _record(role: str, fault: str, seconds: float, name: str) -> None:
    record_recovery(role, fault, seconds, f"tests/cluster/mesh/test_mesh_cuts.py::{name}")


@pytest_asyncio.fixture(scope="module", loop_scope="module", params=BOTH_LAYOUTS)
async def triangle(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[MeshRig]:
    more = dict.fromkeys("ab", f"mesh: {{links_in: {request.param}}}")
    more["c"] = f"mesh: {{links_in: {request.param}, dead_after_s: 3}}"  # so that a busy machine does not end the other way too
    async with MeshRig(tmp_path_factory.mktemp("cuts"), TRIANGLE, relays=[AB, AC], more=more) as started:
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def rig(triangle: MeshRig) -> MeshRig:
    """All links stand, and a and b talk over their own."""
    for relay in triangle.relays.values():
        relay.flow()
        relay.mend()
    await triangle.until_linked()
    for near, far in ("ab", "ba"):
        await triangle.until_reached(near, lambda routes, far=far: routes.get(far) == far)  # type: ignore[misc]
    return triangle


@pytest.mark.parametrize("harm", ["cut", "half-open"])
async def test_reliable_messages_survive_a_lost_link_of_a_triangle_once_each_and_in_order(rig: MeshRig, harm: str) -> None:
    async with Stream(rig, "a", "b") as stream:
        await stream.goes_on(200)
        began = time.monotonic()
        if harm == "cut":
            rig.relays[AB].cut()
        else:
            rig.relays[AB].freeze("back")
        await rig.until_reached("a", lambda routes: routes.get("b") == "c")
        _record("link", f"{harm} default", time.monotonic() - began, "reroute")
        await stream.goes_on(200)
    assert stream.received == list(range(stream.sent))
    assert stream.outcomes == {"delivered": stream.sent}


async def test_topics_and_calls_take_another_way_when_a_link_falls_silent(rig: MeshRig) -> None:
    async with ends(rig, "a", "b") as clients, Load(clients) as load:
        began = time.monotonic()
        rig.relays[AB].freeze()
        await rig.until_reached("a", lambda routes: routes.get("b") == "c")
        await load.goes_on()
        _record("link", "silent default", load.silence_s(began), "silence")
    # Nothing but latency, or one clear error of a call.
    assert load.received == list(range(len(load.received)))
    assert load.wrong == []
    assert set(load.outcomes) <= {"answer", "provider_lost"}
    assert sum(load.outcomes.values()) == load.started


@pytest.mark.parametrize(
    ("messages", "kills", "gateways"),
    [
        pytest.param(2_000, 4, 1, id="short"),
        pytest.param(100_000, 100, 5, id="full", marks=[pytest.mark.long, pytest.mark.timeout(600)]),
    ],
)
async def test_nothing_is_lost_or_doubled_while_connections_and_gateways_are_killed(
    rig: MeshRig, messages: int, kills: int, gateways: int
) -> None:
    relay = rig.relays[AB]
    rig.relays[AC].cut()  # there is no other way
    async with Stream(rig, "a", "b", limit=messages) as stream:
        for number in range(kills):
            await stream.until_sent(messages * (number + 1) // (kills + 1))
            await relay.until(lambda: bool(relay.ends))
            assert relay.kill() > 0
            if number % (kills // gateways) == 0:
                for node in (rig.nodes["a"], rig.nodes["b"]):
                    await node.kill(f"gateway:{node.ports[0]}")
        await stream.until_sent(messages)
    assert stream.received == list(range(messages))
    assert stream.outcomes == {"delivered": messages}


async def test_a_call_to_a_node_that_cannot_be_reached_fails_at_once_and_clearly(rig: MeshRig) -> None:
    async with majula.connect(rig.nodes["a"].address()) as near, majula.connect(rig.nodes["b"].address()) as far:
        await far.register("echo", lambda value: value, sync=True)
        assert await near.call("echo", 1, node="b") == 1
        for relay in rig.relays.values():
            relay.cut()
        await rig.until_reached("a", lambda routes: routes == {})
        codes = ["provider_lost"]  # of a call before the gateway has heard what its router knows
        while codes[-1] == "provider_lost":
            with pytest.raises(MajulaError) as refused:
                await near.call("echo", 1, node="b")
            codes.append(refused.value.code)
        assert codes[-1] == "no_such_node"


async def test_nodes_that_lost_each_other_find_each_other_again(rig: MeshRig) -> None:
    for relay in rig.relays.values():
        relay.freeze()
    await rig.until_reached("b", lambda routes: set(routes) == {"c"})
    await rig.until_reached("a", lambda routes: routes == {})
    began = time.monotonic()
    for relay in rig.relays.values():
        relay.kill()
        relay.flow()
    await rig.until_linked()
    _record("router", "merge", time.monotonic() - began, "merge")
    async with ends(rig, "a", "b") as clients, Load(clients) as load:
        await load.goes_on()
    assert load.wrong == []
