"""The topic manager between gateways and router: what it hears and what it says. `test_deaths` has what its death costs."""

from __future__ import annotations

import signal
import time
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
import pytest_asyncio

from majula.messages.supervision import ChildSpec
from majula.messages.tables import NewValue, Retain, Retained
from majula.tables.mesh import mesh_key
from majula.topics.interest import INTEREST, MESH_INTEREST, NODE_INTEREST, SUBSCRIPTIONS, Interest, Interests, NodeInterest
from majula.topics.operations import LIST, TopicLine, TopicsAnswer, TopicsRequest
from majula.topics.retained import REMOVAL, RETAINED, RetainedValue
from majula.topics.retained_order import HERE, MESH_RETAINED, NODE_RETAINED
from majula.wire.frames import encode_frame, encode_run
from majula.wire.headers import RETAINED as RETAINED_FLAG
from majula.wire.headers import Publish
from tests.actors.supervision.rig import record_recovery

from .rig import GATEWAYS, ONE, ROUTER_PROBE, TWO, ControlRig

pytestmark = pytest.mark.asyncio(loop_scope="module")

ROLE, ROUTER = "topic_manager", "router"
FAR_WANT = msgspec.msgpack.encode(NodeInterest(True, {"q": {ONE: 2}}))


def system(run_dir: Path) -> ControlRig:
    manager = ChildSpec(role=ROLE, actor="majula.actors.topic_manager.TopicManagerActor")
    return ControlRig(run_dir, manager, ChildSpec(role=ROUTER, actor=ROUTER_PROBE), heard=(ROUTER,))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[ControlRig]:
    async with system(tmp_path_factory.mktemp("topics") / "r") as rig:
        await rig.ready(INTEREST)
        yield rig


def wanted(subject: str, gateway: str = ONE) -> tuple[str, bytes]:
    """What a gateway's local part says once a session wants a subject."""
    entry = Interests[int](gateway).subscribe(1, subject, pattern=False)
    assert entry is not None
    return entry


def retained(entries: dict[str, bytes], topic: str) -> bytes:
    return msgspec.msgpack.decode(entries[topic], type=RetainedValue).frame


async def test_what_a_gateway_wants_is_known_at_every_gateway_and_to_other_nodes_when_it_is_confirmed(rig: ControlRig) -> None:
    key, value = wanted("a.b")
    assert await rig.confirmed(ONE, SUBSCRIPTIONS, key, value)
    for gateway in GATEWAYS:
        assert msgspec.msgpack.decode((await rig.held(gateway, INTEREST))[key], type=Interest).plain == (ONE,)
    assert (await rig.held(ROUTER, NODE_INTEREST))[key] == msgspec.msgpack.encode(NodeInterest(True, {}))
    assert await rig.perform(ROLE, LIST, TopicsRequest(pattern="a.*")) == TopicsAnswer((TopicLine("a.b", False, (ONE,)),), 1)


async def test_what_another_node_wants_is_acknowledged_when_every_gateway_has_it(rig: ControlRig) -> None:
    assert await rig.confirmed(ROUTER, MESH_INTEREST, mesh_key("n2", "=far"), FAR_WANT)
    for gateway in GATEWAYS:
        interest = msgspec.msgpack.decode((await rig.held(gateway, INTEREST))["=far"], type=Interest)
        assert interest == Interest((), {"q": {f"n2/{ONE}": 2}}, ("n2",))
    assert "=far" not in await rig.held(ROUTER, NODE_INTEREST)


async def test_a_value_is_retained_at_every_gateway_when_it_is_settled_and_shared_once_another_node_is_there(
    rig: ControlRig,
) -> None:
    rig.say(ONE, ROLE, Retain(7, [NewValue("a", b"frame")]))
    assert await rig.hears(ONE, Retained) == Retained(7)
    for gateway in GATEWAYS:
        assert retained(await rig.until_held(gateway, RETAINED, lambda entries: "a" in entries), "a") == b"frame"
    assert set(await rig.until_held(ROUTER, NODE_RETAINED, bool)) == {HERE}
    frame = encode_frame(Publish("b", flags=RETAINED_FLAG), encode_run([b"far"]))
    rig.put(ROUTER, MESH_RETAINED, mesh_key("n2", "b"), msgspec.msgpack.encode(RetainedValue(1, "n2", frame)))
    rig.put(ROUTER, MESH_RETAINED, mesh_key("n2", HERE), b"")
    assert retained(await rig.until_held(ROUTER, NODE_RETAINED, lambda entries: "a" in entries), "a") == b"frame"
    assert retained(await rig.until_held(TWO, RETAINED, lambda entries: "b" in entries), "b") == frame


async def test_gateway_that_is_stopped_for_a_moment_holds_up_nobody_else(rig: ControlRig) -> None:
    stopped = rig.kill(TWO, signal.SIGSTOP)
    keys = set()
    for n in range(50):
        key, value = wanted(f"t.{n}")
        keys.add(key)
        rig.put(ONE, SUBSCRIPTIONS, key, value)
    await rig.until_held(ONE, INTEREST, lambda entries: keys <= set(entries))
    rig.resume(stopped)
    await rig.until_held(TWO, INTEREST, lambda entries: keys <= set(entries))


async def test_retained_values_survive_a_sigkill_of_the_topic_manager(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    """As many as a node may have, which is several times what waits between two actors."""
    async with system(tmp_path / "r") as rig:
        await rig.ready(INTEREST)
        assert await rig.confirmed(ROUTER, MESH_INTEREST, mesh_key("n2", "=far"), FAR_WANT)
        codes = []
        for number in range(1, 69):
            rig.say(ONE, ROLE, Retain(number, [NewValue(f"t.{number}", b"x" * 1_000_000)]))
            codes.append((await rig.hears(ONE, Retained)).refused)
        assert codes == [{}] * 67 + [{0: "limit_reached"}]
        began = time.monotonic()
        await rig.recovered(ROLE, rig.kill(ROLE))
        assert await rig.confirmed(TWO, SUBSCRIPTIONS, *wanted("x", TWO)), "so it has heard of the new topic manager"
        rig.say(TWO, ROLE, Retain(1, [NewValue("t.1", b"")]))
        assert await rig.hears(TWO, Retained) == Retained(1)
        record_recovery(ROLE, "SIGKILL with 64 MiB retained", time.monotonic() - began, request.node.nodeid)
        await rig.recovered(ONE, rig.kill(ONE))  # it comes back empty, and gets everything from who has regained it
        await rig.until_held(ONE, RETAINED, lambda held: set(held) == {f"{REMOVAL}t.1", *(f"t.{n}" for n in range(2, 68))})
        assert set(await rig.until_held(ONE, INTEREST, lambda held: len(held) == 2)) == {"=x", "=far"}
