"""Tunnels with `at`: node `b` publishes a service at node `a`, to which it has the link."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import socket
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from majula.testing.processes import free_ports
from majula.tunnel.remote_listeners import LEASE_S, REPEAT_S
from tests.cluster.rigs.mesh_rig import PAIR, MeshRig
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

BEFORE_LEASE_ENDS_S = LEASE_S - REPEAT_S  # later, the end of its lease closes a port anyway


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[MeshRig]:
    # Apart, because the rule must return after the death of a tunnel actor although no link goes down.
    more = {
        "a": "mesh: {remote_policy: [{nodes: [b], allow: ['tunnel:b']}], dead_after_s: 600, links_in: process}",
        "b": "mesh: {links_in: process}",
    }
    async with MeshRig(tmp_path_factory.mktemp("mesh"), PAIR, relays=PAIR, more=more) as found:
        yield found


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def service(mesh: MeshRig) -> AsyncIterator[int]:
    """The port of a service that repeats each line, exposed by `b` to `a`."""

    async def repeat(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError):  # broken off by a check
            async for line in reader:
                writer.write(line)
        writer.close()

    async with await asyncio.start_server(repeat, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        await (await mesh.client("b")).expose(str(port), ("a",))
        yield port


async def echoed(port: int) -> bytes:
    """What the service behind this port answers."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"line\n")
    found = await reader.readline()
    writer.close()
    return found


async def is_open(port: int) -> bool:
    """Whether anybody listens there."""
    try:
        _, writer = await asyncio.open_connection("127.0.0.1", port)
    except ConnectionError:  # refused, or reset because the port was closing
        return False
    writer.transport.abort()
    return True


async def test_port_closes_with_the_last_rule(mesh: MeshRig) -> None:
    """The first test here: later ones let `b` expose a service."""
    client, (port,) = await mesh.client("b"), free_ports(1)
    async with asyncio.timeout(TIMEOUT_S):
        await client.add_tunnel(str(port), "b:5432", "only", at="a")
        assert "does not expose" in await client.check_tunnel("only")
        while not await is_open(port):
            await asyncio.sleep(0.05)
    async with asyncio.timeout(BEFORE_LEASE_ENDS_S):
        await client.remove_tunnel("only")
        while await is_open(port):
            await asyncio.sleep(0.05)


async def test_service_is_reached_through_the_other_node_until_its_tunnel_is_removed(mesh: MeshRig, service: int) -> None:
    client, (port,) = await mesh.client("b"), free_ports(1)
    async with asyncio.timeout(TIMEOUT_S):
        await client.add_tunnel(str(port), f"b:{service}", "lines", at="a")
        assert await client.check_tunnel("lines") == ""
        assert await echoed(port) == b"line\n"
        (line,) = await client.tunnels()
        assert (line.at, line.state, line.error) == ("a", "listening", "")
        assert (line.opened, line.sent_bytes, line.received_bytes) == (1, 5, 5)
    async with asyncio.timeout(BEFORE_LEASE_ENDS_S):
        await client.remove_tunnel("lines")
        with pytest.raises(ConnectionRefusedError):
            while True:  # the other node is told, not waited for
                with contextlib.suppress(ConnectionResetError):
                    await echoed(port)


async def test_service_may_speak_udp(mesh: MeshRig) -> None:
    client, (port,) = await mesh.client("b"), free_ports(1)
    with socket.socket(type=socket.SOCK_DGRAM) as service, socket.socket(type=socket.SOCK_DGRAM) as program:
        for one in (service, program):
            one.bind(("127.0.0.1", 0))
            one.setblocking(False)
        target = str(service.getsockname()[1])
        async with asyncio.timeout(TIMEOUT_S):
            await client.expose(target, ("a",))
            await client.add_tunnel(str(port), f"b:{target}/udp", "datagrams", at="a")
            assert await client.check_tunnel("datagrams") == ""
            loop = asyncio.get_running_loop()
            await loop.sock_sendto(program, b"there", ("127.0.0.1", port))
            while (found := await loop.sock_recvfrom(service, 100))[0] != b"there":
                pass  # of the check
            await loop.sock_sendto(service, b"back", found[1])
            assert await loop.sock_recv(program, 100) == b"back"
            await client.remove_tunnel("datagrams")
            await client.expose(target, remove=True)


async def refusal(mesh: MeshRig, node: str, port: int, at: str) -> str:
    """Let `node` request a port of the node `at`. Returns the reason why it does not get it."""
    client = await mesh.client(node)
    async with asyncio.timeout(TIMEOUT_S):
        await client.add_tunnel(str(port), f"{node}:5432", "refused", at=at)
        while not (line := (await client.tunnels())[-1]).error:
            await asyncio.sleep(0.05)
        await mesh.nodes[node].until_said("tunnel.refused")
        await client.remove_tunnel("refused")
    assert line.state == "waiting"
    return line.error


async def test_node_whose_policy_does_not_allow_it_does_not_listen_and_says_so(mesh: MeshRig) -> None:
    (port,) = free_ports(1)
    reason = "node b: mesh.remote_policy does not allow tunnel:a to clients of node 'a': run `majula allow a tunnel:a` there"
    assert await refusal(mesh, "a", port, at="b") == reason
    await mesh.nodes["b"].until_said("node.request_refused")


async def test_check_names_an_unknown_node_before_anything_else(mesh: MeshRig) -> None:
    client = await mesh.client("b")
    async with asyncio.timeout(TIMEOUT_S):
        await client.add_tunnel("1", "b:5432", "misspelt", at="A")
        assert await client.check_tunnel("misspelt") == "no node 'A' can be reached from here"
        await client.remove_tunnel("misspelt")


async def test_port_in_use_is_reported_by_both_nodes(mesh: MeshRig) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        assert f"cannot listen on 127.0.0.1:{port}" in await refusal(mesh, "b", port, at="a")
    other = mesh.nodes["a"]
    await other.until(lambda: any(event.get("who") == "node:b" for event in other.said("tunnel.refused")))


async def until_state(mesh: MeshRig, state: str) -> None:
    """Node `b` says this of its only tunnel."""
    client = await mesh.client("b")
    async with asyncio.timeout(TIMEOUT_S):
        while [line.state for line in await client.tunnels()] != [state]:
            await asyncio.sleep(0.05)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def published(mesh: MeshRig, service: int) -> int:
    """The port of `a` that leads to the service."""
    (port,) = free_ports(1)
    await (await mesh.client("b")).add_tunnel(str(port), f"b:{service}", "lines", at="a")
    await until_state(mesh, "listening")
    return port


@pytest.mark.parametrize(("node", "role"), [("a", "tunnel"), ("a", "config"), ("b", "tunnel")])
async def test_port_stays_open_when_an_actor_dies(mesh: MeshRig, published: int, node: str, role: str) -> None:
    await mesh.nodes[node].kill(role)
    async with asyncio.timeout(TIMEOUT_S):
        assert await echoed(published) == b"line\n"
    await until_state(mesh, "listening")


async def test_port_stays_open_while_the_link_is_cut(mesh: MeshRig, published: int) -> None:
    relay = mesh.relays[PAIR[0]]
    relay.cut()
    await until_state(mesh, "waiting")
    async with asyncio.timeout(TIMEOUT_S):
        waiting = asyncio.ensure_future(echoed(published))
        relay.mend()
        assert await waiting == b"line\n"
    await until_state(mesh, "listening")


async def test_node_that_has_restarted_listens_again(mesh: MeshRig, published: int) -> None:
    """After this test there are no clients of node `a`."""
    await mesh.stop("a")
    with pytest.raises(ConnectionRefusedError):
        await echoed(published)
    await mesh.restart("a")
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            with contextlib.suppress(ConnectionRefusedError):
                assert await echoed(published) == b"line\n"
                break
            await asyncio.sleep(0.05)


async def test_node_that_stops_in_order_leaves_its_port_open_for_its_return(mesh: MeshRig, published: int) -> None:
    stopping = mesh.nodes["b"]
    stopping.process.send_signal(signal.SIGTERM)
    assert await stopping.ended() == 0
    assert await is_open(published)
