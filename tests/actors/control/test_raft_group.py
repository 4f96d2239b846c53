"""The actors of two Raft groups, which share a process."""

import asyncio

import msgspec
import pytest

from majula.errors import MajulaError, Unavailable
from majula.messages.supervision import ChildSpec
from majula.raft import operations as raft
from majula.raft.settings import RaftGroupSettings
from majula.raft.splits import SPLIT, VoterClaim
from tests.waiting import POLL_S

from .rig import ControlRig

NODE = "n1"
ORDERS, STOCK = "raft_group:orders", "raft_group:stock"


def child(role, folder):
    group = role.partition(":")[2]
    settings = RaftGroupSettings(node_id=NODE, boot_epoch=1, group=group, peers=(NODE,), path=str(folder / group))
    actor = f"{__package__}.fragile.FragileRaftGroup"
    return ChildSpec(role=role, actor=actor, isolation="host:groups", config=msgspec.msgpack.encode(settings))


async def at_leader(rig, role, operation, request):
    while True:
        try:
            return await rig.perform(role, operation, request)
        except MajulaError as error:
            if type(error) is not MajulaError:  # `not_leader` is no code of clients, so it has no class here
                raise
        await asyncio.sleep(POLL_S)


async def test_exception_restarts_that_group_only(tmp_path):
    async with ControlRig(tmp_path / "r", child(ORDERS, tmp_path), child(STOCK, tmp_path)) as rig:
        await rig.ready()
        await at_leader(rig, ORDERS, raft.PUT, raft.PutRequest("orders", "k", 1, id="one"))
        await at_leader(rig, STOCK, raft.PUT, raft.PutRequest("stock", "k", 2, id="two"))
        other = rig.roles[STOCK]
        await rig.recovered(ORDERS, rig.harm(ORDERS, "exception in handler"))
        assert (await rig.perform(STOCK, raft.GET, raft.GetRequest("stock", "k"))).value == 2
        assert (await at_leader(rig, ORDERS, raft.GET, raft.GetRequest("orders", "k"))).value == 1
        assert (rig.roles[STOCK], rig.roles[ORDERS].pid) == (other, other.pid)


async def test_member_with_a_stored_claim_serves_nothing_from_its_start(tmp_path):
    async with ControlRig(tmp_path / "r", child(ORDERS, tmp_path)) as rig:
        await rig.ready()
        await at_leader(rig, ORDERS, raft.PUT, raft.PutRequest("orders", "k", 1, id="one"))
        own = int((await rig.perform(ORDERS, raft.STATUS, raft.StatusRequest("orders"))).identity, 16)
        (tmp_path / "orders" / SPLIT).write_bytes(msgspec.json.encode(VoterClaim(own, own + 1, ("a", "b"))))
        await rig.recovered(ORDERS, rig.harm(ORDERS, "exception in handler"))
        while (kind := (await rig.perform(ORDERS, raft.STATUS, raft.StatusRequest("orders"))).problem_kind) == "file":
            await asyncio.sleep(0.05)
        assert kind == "split"
        with pytest.raises(Unavailable, match="lists n1 as a voter"):
            await rig.perform(ORDERS, raft.CHANGES, raft.ChangesRequest("orders", 0, local=True))
        with pytest.raises(MajulaError, match="lists n1 as a voter"):
            await rig.perform(ORDERS, raft.PUT, raft.PutRequest("orders", "k", 2, id="two"))
