"""A program of the Go API opens ports that reach a service behind another node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping

import aiohttp
import pytest
import pytest_asyncio

from majula.testing import Mesh, free_ports
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.conformance.seed_client import SeedClient
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh() -> AsyncIterator[Mesh]:
    async with Mesh(extra=PATIENT) as found:
        yield found


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def service(mesh: Mesh) -> AsyncIterator[str]:
    """The address of a service that n2 exposes. It greets each program and closes."""

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"hello\n")
        writer.close()

    async with await asyncio.start_server(greet, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        await (await mesh.connect("n2")).expose(str(port))
        yield f"127.0.0.1:{port}"


@pytest_asyncio.fixture(loop_scope="module")
async def program(mesh: Mesh) -> AsyncIterator[SeedClient]:
    client = await SeedClient.connect(mesh.nodes["n1"].ports[0], "program")
    yield client
    assert client.dropped == []
    await client.close()


async def greeting(address: str) -> bytes:
    """What a program gets at this address, once it is open."""
    async with asyncio.timeout(TIMEOUT_S):
        reader, writer = await asyncio.open_connection(*address.split(":"))
        found = await reader.read()
        writer.close()
        return found


async def started(program: SeedClient, method: str, **args: str) -> Mapping[str, str]:
    """The `result` of the package, which programs of the Go API do not ask for."""
    program.send(method, args=args, id=1)
    result: Mapping[str, str] = (await program.expect("ACK"))["result"]
    return result


async def test_registered_tunnel_listens_once_any_program_has_started_it(mesh: Mesh, program: SeedClient, service: str) -> None:
    (port,) = free_ports(1)
    local = f"127.0.0.1:{port}"
    program.send("REGISTER_FRP", args={"code": "the door", "local_addr": local, "remote_node": "n2", "remote_addr": service})
    await program.settled()
    other = await SeedClient.connect(mesh.nodes["n1"].ports[0], "other")
    with pytest.raises(ConnectionRefusedError):
        await greeting(local)
    assert await started(other, "START_FRP_LISTENER_WITH_REGISTRATION", code="the door") == {"listen": local, "name": "the door"}
    await other.close()
    assert await greeting(local) == b"hello\n"
    client = await mesh.connect("n1")
    assert [(line.name, line.listen, line.node, line.target) for line in await client.tunnels()] == [
        ("the door", local, "n2", service)
    ]
    program.send("REGISTER_FRP", args={"code": "the door", "local_addr": local, "remote_node": "n2", "remote_addr": service})
    await program.settled()
    assert await greeting(local) == b"hello\n"
    await client.remove_tunnel("the door")


async def test_tunnel_without_a_code_is_started_by_its_address(program: SeedClient, service: str) -> None:
    registered, direct = (f"localhost:{port}" for port in free_ports(2))
    program.send("REGISTER_FRP_WITH_ADDR", args={"local_addr": registered, "remote_node": "n2", "remote_addr": service})
    await program.settled()
    await started(program, "START_FRP_LISTENER_WITH_LOCAL_ADDR", local_addr=registered)
    assert await greeting(registered) == b"hello\n"
    await started(program, "START_FRP_LISTENER_WITHOUT_REGISTRATION", local_addr=direct, remote_node="n2", remote_addr=service)
    assert await greeting(direct) == b"hello\n"


async def test_exchanged_node_and_address_are_turned_round_and_logged(mesh: Mesh, program: SeedClient, service: str) -> None:
    """The Go client's RegisterFRP exchanges them."""
    opened = await started(
        program, "START_FRP_LISTENER_WITHOUT_REGISTRATION", local_addr="127.0.0.1:0", remote_node=service, remote_addr="n2"
    )
    assert await greeting(opened["listen"]) == b"hello\n"
    assert "were exchanged" in (await mesh.nodes["n1"].until_said("package.corrected"))["reason"]


@pytest.mark.parametrize(
    ("method", "args", "code"),
    [
        ("START_FRP_LISTENER_WITH_REGISTRATION", {"code": "nobody"}, "not_found"),
        ("START_FRP_LISTENER_WITH_REGISTRATION", {}, "invalid_request"),
        ("REGISTER_FRP_WITH_ADDR", {"local_addr": ":8080", "remote_node": "n2", "remote_addr": "1"}, "invalid_request"),
        ("REGISTER_FRP_WITH_ADDR", {"local_addr": "8080", "remote_node": "n2", "remote_addr": "one"}, "invalid_request"),
    ],
)
async def test_what_cannot_be_opened_is_refused(program: SeedClient, method: str, args: dict[str, str], code: str) -> None:
    program.send(method, args=args)
    assert (await program.expect("ERROR", refused=method))["code"] == code


@pytest.mark.parametrize("is_exchanged", [False, True])
async def test_frp_by_http_opens_the_port(mesh: Mesh, service: str, is_exchanged: bool) -> None:
    (port,) = free_ports(1)
    node, address = (service, "n2") if is_exchanged else ("n2", service)
    parameters = {"local_addr": f"127.0.0.1:{port}", "remote_node": node, "remote_addr": address}
    async with aiohttp.ClientSession(mesh.nodes["n1"].url()) as web:
        async with web.get("/majula/frp/me", params=parameters) as response:
            answer = await response.json()
        async with web.post("/majula/frp", json=parameters | {"remote_node": ""}) as response:
            assert response.status == 400
    assert ("were exchanged" in answer.pop("message")) == is_exchanged
    assert answer == {"status": "ok", "local_addr": f"127.0.0.1:{port}", "remote_node": "n2", "remote_addr": service}
    assert await greeting(f"127.0.0.1:{port}") == b"hello\n"
