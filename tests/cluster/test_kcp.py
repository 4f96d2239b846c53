"""Two nodes that link over UDP."""

import asyncio
import random

import pytest
import pytest_asyncio

from tests.cluster.mesh_rig import PATIENT, MeshRig

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh(tmp_path_factory):
    async with MeshRig(tmp_path_factory.mktemp("kcp"), protocol="kcp", more={"*": PATIENT}) as mesh:
        yield mesh


async def test_publications_of_any_size_arrive_in_order(mesh):
    publisher, subscriber = await mesh.client("a"), await mesh.client("b")
    sent, received = [random.randbytes(1 << power) for power in range(20)], asyncio.Queue()
    await subscriber.subscribe("t", lambda message: received.put_nowait(message.payload), sync=True)
    for payload in sent:
        await publisher.publish("t", payload)
    assert [await received.get() for _ in sent] == sent
    assert [(link.protocol, link.is_encrypted) for link in await publisher.links("b")] == [("kcp", True)]
