"""A call or a change waits in a stalled link beyond its deadline."""

import asyncio
import re
from contextlib import AsyncExitStack

import pytest

from majula.errors import DeadlineExceeded
from majula.raft.operations import LIST, GroupsRequest
from majula.testing import Node
from majula.wire.deadlines import TICK_S
from tests.cluster.rigs.mesh_rig import LINE, PATIENT, MeshRig
from tests.cluster.rigs.store_rig import command
from tests.cluster.rigs.transports import WAYS, attached
from tests.releases import release_tree
from tests.waiting import until

OPEN_WITH_GROUP = """
mesh: {dead_after_s: 600, remote_policy: [{nodes: ['*'], allow: ['*:*']}]}
raft: [{group: doors, peers: [c]}]
"""


async def test_call_that_has_failed_does_not_begin_when_the_line_returns(tmp_path):
    second_link = ("c", "b")
    async with MeshRig(tmp_path, LINE, relays=[second_link], more={"*": f"{PATIENT}\nprocesses: single"}) as mesh:
        caller, provider = await mesh.client("a"), await mesh.client("c")
        begun = []

        async def open_door(name):
            begun.append(name)

        await provider.register("open_door", open_door)
        await until(lambda: caller.services(function="open_door"))
        await caller.call("open_door", {"name": "before"})

        mesh.relays[second_link].freeze()
        with pytest.raises(DeadlineExceeded):
            await caller.call("open_door", {"name": "late"}, timeout_s=3)
        # The age of a call is known only to a tick of the stamps, and the answer to CLOCK can overtake the call's CANCEL.
        with pytest.raises(DeadlineExceeded):
            await caller.tokens(node="c", timeout_s=4 * TICK_S)
        mesh.relays[second_link].flow()

        await caller.call("open_door", {"name": "after"})
        assert begun == ["before", "after"]
        await until(provider.metrics, re.compile(r"^majula_gateway_mesh_expired_calls_total\S* 1$", re.MULTILINE).search)


async def test_change_with_a_short_timeout_does_not_begin_when_the_line_returns(tmp_path):
    second_link = ("c", "b")
    more = {"*": "processes: single", "a": PATIENT, "b": PATIENT, "c": OPEN_WITH_GROUP}
    async with MeshRig(tmp_path, LINE, relays=[second_link], more=more) as mesh, AsyncExitStack() as stack:
        near = mesh.nodes["a"]
        clients = [await stack.enter_async_context(attached(near, way, 0)) for way in WAYS]
        owner = await mesh.client("a")
        await until(lambda: owner.ask(LIST, GroupsRequest()), lambda answer: any(line.leader for line in answer.groups))
        await owner.raft("doors").put("before", 1)

        mesh.relays[second_link].freeze()
        puts = [client.raft("doors").put("late", 1, timeout_s=1) for client in clients]
        tokens = [client.create_token(["call:f"], "late", node="c", timeout_s=1) for client in clients]
        errors = await asyncio.gather(*puts, *tokens, return_exceptions=True)
        assert {type(error) for error in errors} == {DeadlineExceeded}
        assert {error.detail["outcome"] for error in errors[: len(puts)]} == {"unknown"}
        assert (await command(near, "raft", "put", "doors", "late", 1, "--timeout", 2)).exit_code
        with pytest.raises(DeadlineExceeded):  # The stall outlasts the tolerance, but not the gateway's own limit.
            await owner.tokens(node="c", timeout_s=2)
        mesh.relays[second_link].flow()

        await owner.raft("doors").put("after", 1)
        await owner.create_token(["call:f"], "after", node="c")
        assert [entry.key async for entry in owner.raft("doors").scan()] == ["after", "before"]
        assert [token.note for token in (await owner.tokens(node="c")).tokens] == ["after"]


async def test_released_gateway_ignores_the_timeout():
    async with Node(extra="processes: single", prefix=("env", "-C", "/", f"PYTHONPATH={release_tree('0.4.0')}")) as node:
        for way in WAYS:
            async with attached(node, way, 0) as client:
                assert (await client.create_token(["call:f"], node="n1", timeout_s=9)).secret
