"""The roles `identity`, `stores` and `link:auto` are killed and stopped. Each is replaced, and does its work again."""

from __future__ import annotations

import pytest
import pytest_asyncio

from majula.errors import NotNow
from majula.testing import Mesh
from tests.waiting import TIMEOUT_S, until

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.long,
    pytest.mark.parametrize("fault", ["kill", "pause"]),
]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh():
    async with Mesh(3, extra="mesh: {auto_connect: listed}") as started:
        yield started


async def replace(node, role, fault):
    lines = len(node.events)
    await getattr(node, fault)(role)
    await node.until_said("child.died", role, after=lines)
    await node.wait_ready()
    assert not node.said("child.quarantined", after=lines)  # after `retry_s`, roles return from a quarantine too


async def until_answered(ask):
    """Its first true answer. The gateway may learn of a new process after the runner."""
    return await until(ask, ignoring=NotNow)


async def test_identity_returns_with_the_same_key(mesh, fault):
    client = await mesh.connect("n1")
    before = await until_answered(client.identity)
    await replace(mesh.nodes["n1"], "identity", fault)
    assert (await until_answered(client.identity)).key == before.key


async def test_list_of_stores_returns_with_their_messages(mesh, fault):
    client = await mesh.connect("n2")
    await client.change_config({"stores": [{"name": "jobs", "attempts": 0}]}, timeout_s=TIMEOUT_S)
    sequence = await client.store("jobs").append("t", 1, timeout_s=TIMEOUT_S)
    await replace(mesh.nodes["n2"], "stores", fault)

    async def is_listed():
        return [line.messages for line in (await client.stores()).stores] == [sequence]

    await until_answered(is_listed)


async def test_automatic_link_is_dialed_again(mesh, fault):
    node, client = mesh.nodes["n1"], await mesh.connect("n1")
    (address,) = [line.address for line in (await (await mesh.connect("n3")).channels()) if line.type == "server"]
    await client.change_config({"mesh": {"peers": [{"id": "n3", "addresses": [address]}]}}, timeout_s=TIMEOUT_S)
    await node.until_said("link.up", "link:auto")
    lines = len(node.events)
    await replace(node, "link:auto", fault)
    await node.until_said("link.up", "link:auto", after=lines)
