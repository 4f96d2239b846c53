"""Two nodes that both want a link through the signaling server, by `auto_connect`."""

import asyncio
from contextlib import suppress

import pytest
import pytest_asyncio

from majula.errors import DeadlineExceeded, NoSuchNode
from tests.cluster.rigs.signaling_rig import SignalingRig
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

LONG = [pytest.param(modes, marks=pytest.mark.long) for modes in ("listed-listed", "all-all")]


@pytest_asyncio.fixture(loop_scope="module", scope="module", params=["listed-all", *LONG])
async def nodes(request, tmp_path_factory):
    # No silence ends a link within the timeout of these tests.
    first, second = (
        f"mesh: {{dead_after_s: 600, auto_connect: {mode}, peers: {[{'id': peer}] if mode == 'listed' else []}}}"
        for mode, peer in zip(request.param.split("-"), "ba", strict=True)
    )
    folder = tmp_path_factory.mktemp("dialing") / "server"
    async with SignalingRig(folder) as server, server.node("a", first) as a, server.node("b", second) as b:
        yield server, {"a": a, "b": b}, (await a.connect(), await b.connect())


async def until_one_direct_link(a, b):
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            found = [[line for line in await client.links() if line.state == "up"] for client in (a, b)]
            if all([line.way for line in lines] == ["direct"] for lines in found):
                with suppress(NoSuchNode, DeadlineExceeded):  # the route follows the link
                    await a.ping("b", wait_s=0.5)
                    return found[0][0], found[1][0]
            await asyncio.sleep(POLL_S)


@pytest.mark.parametrize("name", "ab")
async def test_link_returns_after_its_actor_is_killed(nodes, name):
    _, by_name, clients = nodes
    await until_one_direct_link(*clients)
    before = {node: len(node.events) for node in by_name.values()}
    await by_name[name].kill("link:signaling")
    for node, lines in before.items():
        await node.until_said("link.up", after=lines)
    ours, theirs = await until_one_direct_link(*clients)
    assert ours.is_dialed != theirs.is_dialed


async def test_nodes_that_dial_at_once_keep_one_connection(nodes):
    server, _, (a, b) = nodes
    await until_one_direct_link(a, b)
    await server.pause("signaling")  # it holds both attempts back
    await a.disconnect_link("b")
    while any(line.state == "up" for client_lines in (await a.links(), await b.links()) for line in client_lines):
        await asyncio.sleep(POLL_S)
    await asyncio.gather(a.connect_to_node("b"), b.connect_to_node("a"), server.resume("signaling"))
    ours, theirs = await until_one_direct_link(a, b)
    assert ours.is_dialed != theirs.is_dialed
