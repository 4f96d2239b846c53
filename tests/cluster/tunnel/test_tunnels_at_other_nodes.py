"""A client lets another node listen for a service behind its own one, as `ssh -R` does."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from majula.errors import PermissionDenied
from majula.testing import Mesh
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

POLICY = """\
mesh:
  dead_after_s: 600
  remote_policy:
    - {nodes: [house], allow: ["tunnel:house", "observe:*"]}
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh() -> AsyncIterator[Mesh]:
    """Both nodes let clients of the house open ports that lead to the house."""
    async with Mesh(("house", "garage"), extra=POLICY) as found:
        yield found


async def test_port_at_another_node_reaches_a_service_here_until_the_block_ends(mesh: Mesh) -> None:
    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"hello\n")
        writer.close()

    client = await mesh.connect("house")
    async with asyncio.timeout(TIMEOUT_S), await asyncio.start_server(greet, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        await client.expose(str(port), to=("garage",))
        async with client.tunnel("house", str(port), node="garage", name="back") as address:
            reader, writer = await asyncio.open_connection(*address.split(":"))
            assert await reader.read() == b"hello\n"
            writer.close()
            assert [(line.name, line.listen) for line in await client.tunnels(node="garage")] == [("back", address)]
            assert await client.tunnels() == ()
        assert await client.tunnels(node="garage") == ()
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(*address.split(":"))


async def test_node_whose_policy_does_not_grant_the_scope_opens_no_port(mesh: Mesh) -> None:
    client = await mesh.connect("garage")
    with pytest.raises(PermissionDenied, match="remote_policy does not allow tunnel:garage to clients of node 'garage'"):
        await client.open_tunnel("garage", "1", node="house")
    with pytest.raises(PermissionDenied, match="does not allow tunnel:garage to clients of node 'house'"):
        await (await mesh.connect("house")).open_tunnel("garage", "1", node="garage")


async def test_tunnel_to_a_node_that_exposes_nothing_names_the_command(mesh: Mesh) -> None:
    client = await mesh.connect("house")
    async with asyncio.timeout(TIMEOUT_S), client.tunnel("garage", "5432", name="db"):
        assert "`majula expose 127.0.0.1:5432 --to house`" in await client.check_tunnel("db")
