"""Tunnels between two nodes, with programs that users have: a link that is cut, refusals, and actors that are killed."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import signal
import socket
import struct
import sys
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from majula.actors.tunnel.linger import LINGER_S
from majula.testing.processes import free_ports, send
from tests.cluster.rigs.mesh_rig import APART, PAIR, PATIENT, MeshRig
from tests.cluster.rigs.node_rig import record_recovery
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

MIB = 1 << 20
SIZE = 100 * MIB
LIMIT = 50
"""Connections of node `a`."""


class World:
    """Node `a` listens for services behind node `b`, to which the link leads over a relay.

    Attributes:
        ports: at `a`, by rule: `web`, `echo` and `source` work, `refused` has nobody at the target, `hidden` is not exposed.
            `own` leads to the echo without another node.
        folder: what the web server has.
    """

    def __init__(self, mesh: MeshRig, ports: dict[str, int], folder: Path, source: Source) -> None:
        self.mesh, self.ports, self.folder, self.source = mesh, ports, folder, source

    async def connect(self, rule: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection("127.0.0.1", self.ports[rule])

    async def until_connected(self, count: int) -> None:
        """So many connections to the rules stand."""
        client = await self.mesh.client("a")
        async with asyncio.timeout(TIMEOUT_S):
            while sum(tunnel.connections for tunnel in await client.tunnels()) != count:
                await asyncio.sleep(0.05)

    async def is_reset(self, rule: str) -> bool:
        """Connect and send nothing. Returns at the end of the connection whether that was a reset."""
        try:
            reader, writer = await self.connect(rule)
            with contextlib.closing(writer):
                await reader.read()
        except ConnectionResetError:  # possibly before the connection was seen here
            return True
        return False

    async def reset(self, rule: str) -> str:
        """Connect to a rule that fails. Returns the reason, which both nodes report."""
        assert await self.is_reset(rule)
        reasons = set()
        for node in self.mesh.nodes.values():
            await node.until(lambda node=node: any(event["rule"] == rule for event in node.said("tunnel.failed")))  # type: ignore[misc]
            reasons |= {event["reason"] for event in node.said("tunnel.failed") if event["rule"] == rule}
        client = await self.mesh.client("a")
        reasons |= {tunnel.error for tunnel in await client.tunnels() if tunnel.name == rule}
        reasons.add(await client.check_tunnel(rule))
        (reason,) = reasons
        return str(reason)


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Until the client has ended; then everything is there, and this end follows."""
    with contextlib.suppress(ConnectionError):  # reset by the tunnel, as a test wants it
        while data := await reader.read(MIB):
            writer.write(data)
            await writer.drain()
    writer.close()


class Source:
    """A service that sends as much as the client takes."""

    def __init__(self) -> None:
        self.sent = 0

    async def __call__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError):
            while True:
                writer.write(bytes(64 << 10))
                self.sent += 64 << 10
                await writer.drain()


async def serve_files(folder: Path, port: int) -> asyncio.subprocess.Process:
    """A real web server, which takes connections when this returns."""
    command = [sys.executable, "-m", "http.server", "--bind", "127.0.0.1", "--directory", str(folder), str(port)]
    server = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE, env={"PYTHONUNBUFFERED": "1"})
    assert server.stdout is not None
    await server.stdout.readline()
    return server


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[World]:
    folder = tmp_path_factory.mktemp("files")
    targets = dict(zip(("web", "refused", "hidden"), free_ports(3), strict=True))
    echoing = await asyncio.start_server(echo, "127.0.0.1", 0)
    targets["echo"] = targets["own"] = echoing.sockets[0].getsockname()[1]
    source = Source()
    sending = await asyncio.start_server(source, "127.0.0.1", 0)
    targets["source"] = sending.sockets[0].getsockname()[1]
    ports = dict(zip(targets, free_ports(len(targets)), strict=True))
    rules = "".join(
        f"\n    - {{name: {rule}, listen: '127.0.0.1:{ports[rule]}', node: {'a' if rule == 'own' else 'b'},"
        f" target: '127.0.0.1:{target}'}}"
        for rule, target in targets.items()
    )
    exposed = ", ".join(f"'{port}'" for rule, port in targets.items() if rule != "hidden")
    own = f"expose: [{{address: 127.0.0.1, ports: ['{targets['own']}'], nodes: [a]}}]"
    more = {
        "*": getattr(request, "param", PATIENT),
        "a": f"tunnel:\n  connections: {LIMIT}\n  no_path_s: 600\n  {own}\n  rules:{rules}",
        "b": f"tunnel: {{no_path_s: 600, expose: [{{address: 127.0.0.1, ports: [{exposed}], nodes: [a]}}]}}",
    }
    server = await serve_files(folder, targets["web"])
    try:
        async with MeshRig(tmp_path_factory.mktemp("mesh"), PAIR, relays=PAIR, more=more) as mesh:
            yield World(mesh, ports, folder, source)
    finally:
        server.kill()
        await server.wait()
        echoing.close()
        sending.close()


async def test_download_is_whole_although_its_link_is_cut(world: World, tmp_path: Path) -> None:
    content = os.urandom(MIB) * (SIZE // MIB)
    (world.folder / "large").write_bytes(content)
    relay = world.mesh.relays[PAIR[0]]
    passed = len(relay.recorded["there"])
    loaded = tmp_path / "loaded"
    url = f"http://127.0.0.1:{world.ports['web']}/large"
    curl = await asyncio.create_subprocess_exec("curl", "--silent", "--show-error", "--fail", "--output", str(loaded), url)
    async with asyncio.timeout(TIMEOUT_S):
        await relay.until(lambda: len(relay.recorded["there"]) - passed > SIZE // 4)
        relay.cut()
        assert curl.returncode is None
        await world.mesh.until_reached("a", lambda routes: not routes)
        relay.mend()
        assert await curl.wait() == 0
    assert hashlib.sha256(loaded.read_bytes()).digest() == hashlib.sha256(content).digest()


@pytest.mark.parametrize("rule", ["echo", "own"])
async def test_each_direction_ends_by_itself(world: World, rule: str) -> None:
    client = await world.mesh.client("a")
    (before,) = [tunnel for tunnel in await client.tunnels() if tunnel.name == rule]
    reader, writer = await world.connect(rule)
    writer.write(b"x" * 3 * MIB)
    writer.write_eof()
    assert len(await reader.read()) == 3 * MIB
    writer.close()
    (after,) = [tunnel for tunnel in await client.tunnels() if tunnel.name == rule]
    assert after.sent_bytes - before.sent_bytes == after.received_bytes - before.received_bytes == 3 * MIB


async def test_client_that_reads_nothing_stops_its_service_and_no_other(world: World) -> None:
    reader, stalled = await world.connect("source")
    assert len(await reader.readexactly(MIB)) == MIB
    stalled.transport.pause_reading()  # type: ignore[attr-defined]
    before = 0
    async with asyncio.timeout(TIMEOUT_S):
        while world.source.sent > before:  # until all buffers on the way are full
            before = world.source.sent
            reader, writer = await world.connect("echo")
            writer.write(b"x" * 4 * MIB)
            writer.write_eof()
            assert len(await reader.read()) == 4 * MIB
            writer.close()
    stalled.transport.abort()


async def test_connections_beyond_the_limit_are_reset_and_the_others_go_on(world: World) -> None:
    await world.until_connected(0)
    reader, writer = await world.connect("echo")
    async with asyncio.timeout(TIMEOUT_S):
        writer.write(b"here")
        assert await reader.readexactly(4) == b"here"
        idle = [asyncio.ensure_future(world.is_reset("echo")) for _ in range(LIMIT + 5)]
        for _, ended in zip(range(6), asyncio.as_completed(idle), strict=False):
            assert await ended
        writer.write(b"still")
        assert await reader.readexactly(5) == b"still"
        assert sum(one.done() for one in idle) == 6
    for one in idle:
        one.cancel()
    await world.until_connected(1)
    writer.close()


async def test_connections_that_wait_for_their_path_give_way_to_a_new_one(world: World) -> None:
    await world.until_connected(0)
    relay = world.mesh.relays[PAIR[0]]
    with contextlib.ExitStack() as stack:

        async def is_echoed(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
            writer.write(b"x")
            return await reader.read(1) == b"x"

        async def connect(rule: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            reader, writer = await world.connect(rule)
            stack.callback(writer.close)
            assert await is_echoed(reader, writer)
            return reader, writer

        async with asyncio.timeout(TIMEOUT_S):
            oldest, *_, (newest, _) = [await connect("echo") for _ in range(LIMIT)]
            relay.cut()
            client = await world.mesh.client("a")
            while not any("no path leads" in tunnel.error for tunnel in await client.tunnels()):
                await asyncio.sleep(POLL_S)
            await connect("own")
            with pytest.raises(ConnectionResetError):
                await newest.read()
            relay.mend()
            assert await is_echoed(*oldest)
    await world.until_connected(0)


async def test_refused_connection_is_reset_and_both_nodes_say_why(world: World) -> None:
    reason = await world.reset("refused")
    assert reason.startswith("node b cannot connect to 127.0.0.1:")
    assert reason.endswith(": connection refused")


async def test_check_ends_its_connection_without_a_reset(world: World) -> None:
    """Services log a reset as an error."""
    client = await world.mesh.client("a")
    (target,) = [tunnel.target for tunnel in await client.tunnels() if tunnel.name == "refused"]
    ended: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            ended.set_result(await reader.read())
        except ConnectionError as error:
            ended.set_exception(error)
        writer.close()

    async with asyncio.timeout(TIMEOUT_S), await asyncio.start_server(serve, "127.0.0.1", int(target.rpartition(":")[2])):
        assert await client.check_tunnel("refused") == ""
        assert await ended == b""


async def test_answer_that_was_written_before_a_reset_outlasts_a_lost_link(world: World) -> None:
    client, loop, answer = await world.mesh.client("a"), asyncio.get_running_loop(), os.urandom(10_000)
    (target,) = [tunnel.target for tunnel in await client.tunnels() if tunnel.name == "refused"]
    relay = world.mesh.relays[PAIR[0]]
    with socket.create_server(("127.0.0.1", int(target.rpartition(":")[2]))) as server, socket.socket() as program:
        server.setblocking(False)
        program.setblocking(False)
        async with asyncio.timeout(TIMEOUT_S):
            await loop.sock_connect(program, ("127.0.0.1", world.ports["refused"]))
            await loop.sock_sendall(program, b"?")
            with (await loop.sock_accept(server))[0] as service:
                assert await loop.sock_recv(service, 1) == b"?"
                relay.cut()
                await loop.sock_sendall(service, answer)
                service.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            await world.mesh.until_reached("a", lambda routes: not routes)
            relay.mend()
            received = b""
            while len(received) < len(answer) and (more := await loop.sock_recv(program, MIB)):
                received += more
            assert received == answer
            with pytest.raises(ConnectionResetError):
                await asyncio.wait_for(loop.sock_recv(program, 1), LINGER_S - 5)  # later, the reset comes anyway


async def test_service_that_is_not_exposed_is_refused_by_its_node(world: World) -> None:
    assert "does not expose" in await world.reset("hidden")


async def test_node_that_stops_resets_its_connections_at_both_ends(world: World) -> None:
    """The last test of its world, because it ends node `a`."""
    reader, writer = await world.connect("echo")
    writer.write(b"before")
    assert await reader.readexactly(6) == b"before"
    stopping, other = world.mesh.nodes["a"], world.mesh.nodes["b"]
    stopping.process.send_signal(signal.SIGTERM)
    with pytest.raises(ConnectionResetError):
        await reader.read()
    writer.close()
    await other.until(lambda: any(event["reason"] == "node a stops" for event in other.said("tunnel.failed")))
    assert await stopping.ended() == 0


@pytest.mark.parametrize("world", [APART], ids=["apart"], indirect=True)
@pytest.mark.parametrize("fault", ["SIGKILL", "SIGSTOP"])
@pytest.mark.parametrize(("node", "role"), [("a", "tunnel"), ("b", "tunnel at the service")])
async def test_killed_tunnel_actor_resets_its_connections_and_takes_new_ones(
    world: World, node: str, role: str, fault: str
) -> None:
    """The new ones begin before anybody has noticed the fault."""
    old, writer = await world.connect("echo")
    writer.write(b"before")
    assert await old.readexactly(6) == b"before"
    pid = await world.mesh.nodes[node].pid("tunnel")
    began = time.monotonic()
    send(pid, signal.Signals[fault])  # after SIGSTOP, its supervisor kills it
    async with asyncio.timeout(TIMEOUT_S):
        new = [await world.connect("echo") for _ in range(10)]
        for _, new_writer in new:
            new_writer.write(b"after")
        with pytest.raises(ConnectionResetError):
            await old.read()
        assert [await reader.readexactly(5) for reader, _ in new] == [b"after"] * len(new)
    for _, each in [(old, writer), *new]:
        each.close()
    name = "test_killed_tunnel_actor_resets_its_connections_and_takes_new_ones"
    record_recovery(role, fault, time.monotonic() - began, f"tests/cluster/tunnel/test_tunnels.py::{name}")
