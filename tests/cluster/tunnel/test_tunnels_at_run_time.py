"""Tunnels that are added and removed while their node runs. The service is behind the same node."""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

import majula
from majula.errors import ConfigError, Conflict, InvalidRequest, NotFound
from majula.system.sockets import LINGER_RESET
from majula.testing import Node, free_ports
from majula.tunnel.operations import OPEN, TunnelOpenRequest
from majula.tunnel.proxy_protocol import proxy_header
from tests.cluster.rigs.terminal import MAJULA
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Node]:
    async with Node(tmp_path_factory.mktemp("a"), node_id="a") as found:
        yield found


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(node: Node) -> majula.Client:
    return await node.connect()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def service() -> AsyncIterator[int]:
    """The port of a service that repeats each line."""

    async def repeat(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError):  # broken off by a check
            async for line in reader:
                writer.write(line)
        writer.close()

    async with await asyncio.start_server(repeat, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1]


async def test_node_without_tunnels_says_so(client: majula.Client) -> None:
    assert await client.tunnels() == ()
    with pytest.raises(NotFound):
        await client.check_tunnel("lines")


async def test_tunnel_is_open_when_it_is_added_and_its_connections_outlive_it(client: majula.Client, service: int) -> None:
    (port,) = free_ports(1)
    await client.expose(str(service))
    await client.add_tunnel(str(port), f"a:{service}", "lines")
    async with asyncio.timeout(TIMEOUT_S):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"one\n")
        assert await reader.readline() == b"one\n"
        (line,) = await client.tunnels()
        assert (line.name, line.listen, line.node, line.target) == ("lines", f"127.0.0.1:{port}", "a", f"127.0.0.1:{service}")
        assert (line.connections, line.sent_bytes, line.received_bytes, line.error) == (1, 4, 4, "")
        await client.remove_tunnel("lines")
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"two\n")
        assert await reader.readline() == b"two\n"
        writer.close()
    await client.expose(str(service), remove=True)


async def test_service_is_told_who_has_connected(client: majula.Client, service: int) -> None:
    (port,) = free_ports(1)
    await client.expose(str(service))
    await client.add_tunnel(str(port), f"a:{service}", "told", proxy_protocol=True)
    async with asyncio.timeout(TIMEOUT_S):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        expected = proxy_header(writer.get_extra_info("sockname"), ("127.0.0.1", port)) + b"one\n"
        writer.write(b"one\n")
        assert await reader.readexactly(len(expected)) == expected
        writer.close()
    await client.remove_tunnel("told")
    await client.expose(str(service), remove=True)


async def test_connection_that_has_lost_its_address_does_not_reach_a_service_that_expects_one(
    node: Node, client: majula.Client
) -> None:
    (port,) = free_ports(1)
    accepted = asyncio.Queue()
    server = await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), "127.0.0.1", 0)
    async with asyncio.timeout(TIMEOUT_S), server:
        service = str(server.sockets[0].getsockname()[1])
        await client.expose(service)
        await client.add_tunnel(str(port), f"a:{service}", "told", proxy_protocol=True)
        await node.pause("tunnel")
        with socket.create_connection(("127.0.0.1", port)) as aborted:
            aborted.sendall(b"no header")
            aborted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)
        await node.resume("tunnel")
        with socket.create_connection(("127.0.0.1", port)) as program:
            reader, writer = await accepted.get()
            with contextlib.closing(writer):
                assert await reader.read(100) == proxy_header(program.getsockname(), ("127.0.0.1", port))
    await client.remove_tunnel("told")
    await client.expose(service, remove=True)


async def test_tunnel_whose_port_is_in_use_is_refused_and_changes_nothing(client: majula.Client) -> None:
    before = await client.config()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(ConfigError, match=f"cannot listen on 127.0.0.1:{port}"):
            await client.add_tunnel(str(port), "a:5432")
    assert await client.config() == before


async def test_check_says_why_a_service_cannot_be_reached(client: majula.Client, service: int) -> None:
    port, nobody = free_ports(2)
    await client.add_tunnel(str(port), f"a:{service}", "checked")
    assert (await client.check_tunnel("checked")).endswith(f"run `majula expose 127.0.0.1:{service} --to a` there")
    await client.expose(f"127.0.0.1:{service}")
    assert await client.check_tunnel("checked") == ""
    await client.remove_tunnel("checked")
    await client.expose(str(nobody))
    await client.add_tunnel(str(port), f"a:{nobody}", "nobody")
    assert (await client.check_tunnel("nobody")).endswith("connection refused")
    await client.remove_tunnel("nobody")


async def test_status_names_a_tunnel_that_keeps_failing(client: majula.Client) -> None:
    port, nobody = free_ports(2)
    await client.add_tunnel(str(port), f"a:{nobody}", "unexposed")
    async with asyncio.timeout(TIMEOUT_S):
        while "the tunnel unexposed fails: node " not in (await client.status()).problem:
            with contextlib.suppress(ConnectionError):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                with contextlib.closing(writer):
                    await reader.read()
            await asyncio.sleep(0.2)
    await client.remove_tunnel("unexposed")


async def test_temporary_tunnel_is_open_within_its_block_also_if_the_config_actor_dies(
    node: Node, client: majula.Client, service: int
) -> None:
    await client.expose(str(service))
    async with asyncio.timeout(TIMEOUT_S), client.tunnel("a", str(service)) as address:
        await node.kill("config")
        host, _, port = address.partition(":")
        reader, writer = await asyncio.open_connection(host, port)
        writer.write(b"one\n")
        assert await reader.readline() == b"one\n"
        writer.close()
        assert [line.listen for line in await client.tunnels()] == [address]
        assert (await client.config()).document["tunnel"]["rules"] == []
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection(host, port)
    await client.expose(str(service), remove=True)


async def test_second_block_of_a_client_does_not_take_over_the_port_of_the_first(client: majula.Client) -> None:
    async with asyncio.timeout(TIMEOUT_S), client.tunnel("a", 1) as address:
        port = int(address.partition(":")[2])
    async with asyncio.timeout(TIMEOUT_S), client.tunnel("a", 1, listen=port):
        with pytest.raises(Conflict, match=f"this client has a tunnel {port} already"):
            async with client.tunnel("a", 2, listen=port):
                pass
        assert [(line.listen, line.target) for line in await client.tunnels()] == [(address, "127.0.0.1:1")]


async def test_tunnel_that_lasts_survives_its_client_and_the_actors_and_ends_when_it_is_removed(node: Node, service: int) -> None:
    admin = await node.connect()
    await admin.expose(str(service))
    client = await node.connect()
    opened = await client.open_tunnel("a", str(service), name="lines", for_s=None)
    await client.close()
    host, _, port = opened.listen.partition(":")
    async with asyncio.timeout(TIMEOUT_S):
        for role in ("config", "tunnel"):
            await node.kill(role)
            reader, writer = await asyncio.open_connection(host, port)
            writer.write(b"one\n")
            assert await reader.readline() == b"one\n"
            writer.close()
        assert [(line.name, line.listen) for line in await admin.tunnels()] == [("lines", opened.listen)]
        (item,) = (await admin.remove_tunnel("lines")).items
        assert item.path == "temporary tunnel lines"
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(host, port)
    await node.until(lambda: [event["rule"] for event in node.said("tunnel.closed")][-1:] == ["lines"])
    await admin.expose(str(service), remove=True)


async def test_free_port_is_one_that_no_other_program_has(client: majula.Client) -> None:
    """Of three ports that the file allows, a program has one, and a tunnel another."""
    with contextlib.ExitStack() as sockets:
        used, tunnelled, free = (sockets.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3))
        ports = {sock: sock.getsockname()[1] for sock in (used, tunnelled, free)}
        listen = [{"address": "127.0.0.1", "ports": [str(port) for port in ports.values()]}]
        await client.change_config({"tunnel": {"listen": listen}})
        tunnelled.close()
        assert (await client.open_tunnel("a", "1", str(ports[tunnelled]))).listen == f"127.0.0.1:{ports[tunnelled]}"
        with pytest.raises(Conflict, match="address in use by another program"):
            await client.open_tunnel("a", "1")
        free.close()
        assert (await client.open_tunnel("a", "1")).listen == f"127.0.0.1:{ports[free]}"
        with pytest.raises(InvalidRequest, match=r"`tunnel\.listen` of this node allows"):
            await client.open_tunnel("a", "1", "1024")
        await client.change_config({"tunnel": {"listen": None}})
        for tunnel in await client.tunnels():
            await client.remove_tunnel(tunnel.name)


async def test_file_takes_over_the_port_of_a_temporary_tunnel_and_can_rename_it(
    node: Node, client: majula.Client, service: int
) -> None:
    await client.expose(str(service))
    async with asyncio.timeout(TIMEOUT_S), client.tunnel("a", str(service), name="mine") as address:
        reader, writer = await asyncio.open_connection(*address.split(":"))
        await client.add_tunnel(address, f"a:{service}", "theirs")
        rules = (await client.config()).document["tunnel"]["rules"]
        await client.change_config({"tunnel": {"rules": [{**rules[0], "name": "renamed"}]}})
        writer.write(b"one\n")
        assert await reader.readline() == b"one\n"
        writer.close()
        assert [(line.name, line.listen) for line in await client.tunnels()] == [("renamed", address)]
    await node.until(lambda: "mine" in [event["rule"] for event in node.said("tunnel.closed")])
    await client.remove_tunnel("renamed")
    await client.expose(str(service), remove=True)


async def test_datagrams_to_an_unknown_node_are_reported(node: Node, client: majula.Client) -> None:
    async with asyncio.timeout(TIMEOUT_S), client.tunnel("nowhere", "53", protocol="udp") as address:
        host, _, port = address.partition(":")
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as program:
            while not (error := (await client.tunnels())[0].error):
                await asyncio.sleep(0.05)  # the actor may have just started, without any paths
            program.sendto(b"anybody?", (host, int(port)))
        assert error.startswith("no path leads to a node 'nowhere'")
        await node.until(lambda: any(event["reason"] == error for event in node.said("tunnel.failed")))


async def test_temporary_tunnel_ends_when_no_client_holds_it_open(client: majula.Client, service: int) -> None:
    # The default of `for_s` would close the port too.
    default_end = asyncio.get_running_loop().time() + TunnelOpenRequest("a", str(service)).for_s
    opened = await client.ask(OPEN, TunnelOpenRequest("a", str(service), for_s=0.1))
    host, _, port = opened.listen.partition(":")
    async with asyncio.timeout_at(default_end):
        with pytest.raises(ConnectionRefusedError):
            while True:
                with contextlib.suppress(ConnectionResetError):  # it was waiting when the port closed
                    _, writer = await asyncio.open_connection(host, port)
                    writer.close()


async def start_command(node: Node, *given: str) -> asyncio.subprocess.Process:
    """`majula tunnels open`."""
    pipe = asyncio.subprocess.PIPE
    arguments = ["tunnels", "open", *given, "--address", node.address()]
    return await asyncio.create_subprocess_exec(*MAJULA, *arguments, stdout=pipe, stderr=pipe)


async def test_command_that_is_terminated_closes_its_port(node: Node, client: majula.Client, service: int) -> None:
    command = await start_command(node, f"a:{service}", "--json")
    assert command.stdout is not None
    async with asyncio.timeout(TIMEOUT_S):
        address = json.loads(await command.stdout.readline())["listen"]
        assert address in {line.listen for line in await client.tunnels()}
        command.terminate()
        assert await command.wait() == 0
    assert address not in {line.listen for line in await client.tunnels()}


async def test_command_says_at_once_that_its_service_cannot_be_reached(node: Node, client: majula.Client) -> None:
    await client.change_config({"tunnel": {"no_path_s": 600}})
    command = await start_command(node, "nobody:5432")
    assert command.stderr is not None
    async with asyncio.timeout(TIMEOUT_S):
        assert b"no path leads to a node 'nobody'" in await command.stderr.readline()
        command.terminate()
        await command.wait()
    await client.change_config({"tunnel": {"no_path_s": None}})


async def test_command_that_keeps_its_port_says_it_too(node: Node, client: majula.Client) -> None:
    command = await start_command(node, "nobody:5432", "--keep", "--name", "kept")
    async with asyncio.timeout(TIMEOUT_S):
        _, said = await command.communicate()
    await client.remove_tunnel("kept")
    assert command.returncode == 0 and b"no path leads to a node 'nobody'" in said
