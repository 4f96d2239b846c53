"""The topic manager with a policy that keeps values from some nodes."""

from pathlib import Path

import msgspec

from majula.messages.supervision import ChildSpec
from majula.messages.tables import NewValue, Retain
from majula.tables.mesh import mesh_key
from majula.topics.interest import INTEREST
from majula.topics.retained import RetainedSettings
from majula.topics.retained_order import HERE, MESH_RETAINED, NODE_RETAINED

from .rig import ONE, ROUTER_PROBE, ControlRig

ROLE, ROUTER = "topic_manager", "router"
SECRET = b"the code is 4711"


async def test_sealed_value_is_opened_when_an_older_reader_comes_and_sealed_when_it_is_updated(tmp_path: Path) -> None:
    config = msgspec.msgpack.encode(RetainedSettings(remote_policy=((("friend",), ("subscribe:*",), ()),)))
    manager = ChildSpec(role=ROLE, actor="majula.actors.topic_manager.TopicManagerActor", config=config)
    async with ControlRig(tmp_path / "r", manager, ChildSpec(role=ROUTER, actor=ROUTER_PROBE), heard=(ROUTER,)) as rig:
        await rig.ready(INTEREST)
        rig.put(ROUTER, MESH_RETAINED, mesh_key("sensor", HERE), b"")
        rig.say(ONE, ROLE, Retain(1, [NewValue("door", SECRET)]))
        assert SECRET not in (await rig.until_held(ROUTER, NODE_RETAINED, lambda entries: "door" in entries))["door"]
        rig.put(ROUTER, MESH_RETAINED, mesh_key("friend", HERE), b"")
        await rig.until_held(ROUTER, NODE_RETAINED, lambda entries: SECRET in entries["door"])
        rig.put(ROUTER, MESH_RETAINED, mesh_key("friend", HERE), b"\x01")
        await rig.until_held(ROUTER, NODE_RETAINED, lambda entries: SECRET not in entries["door"])
