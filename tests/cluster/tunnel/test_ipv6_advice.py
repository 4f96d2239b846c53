"""A command that makes a tunnel on all IPv4 addresses prints the command for IPv6."""

import asyncio
import shlex
import socket

import pytest
import pytest_asyncio

from majula.testing import Mesh
from tests.cluster.rigs.node_rig import free_ports
from tests.cluster.rigs.terminal import run_majula
from tests.forks import MAJULA
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

SETTINGS = """\
mesh: {dead_after_s: 600, remote_policy: [{nodes: [home], allow: ["tunnel:home", "observe:*", "admin:tunnels"]}]}
tunnel:
  expose: [{address: 127.0.0.1, ports: [1024-65535]}]
  listen: [{address: 0.0.0.0}, {address: "::"}]
"""
ADVICE = "This tunnel serves only IPv4. For IPv6, also run:\n"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("needs IPv6 on loopback")
    async with Mesh(("home", "vps"), extra=SETTINGS) as running:
        yield running


class Echo(asyncio.Protocol, asyncio.DatagramProtocol):
    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.transport.write(data)

    def datagram_received(self, data, address):
        self.transport.sendto(data, address)


@pytest_asyncio.fixture(loop_scope="module")
async def target():
    """A service at `home` that echoes by TCP and by UDP."""
    loop = asyncio.get_running_loop()
    (port,) = free_ports(1)
    server = await loop.create_server(Echo, "127.0.0.1", port)
    datagrams, _ = await loop.create_datagram_endpoint(Echo, ("127.0.0.1", port))
    yield f"home:{port}"
    datagrams.close()
    server.close()


def echoed(host, port, kind):
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind) as client:
        client.settimeout(TIMEOUT_S)
        client.connect((host, port))
        client.send(b"hello")
        return client.recv(5)


async def tunnels(mesh, line, given=""):
    """The standard error of a command at `home`."""
    code, _, said = await run_majula("tunnels", *line.split(), "--address", mesh.nodes["home"].address(), given=given)
    assert code == 0, said
    return said


async def paste(said):
    command = said.partition(ADVICE)[2].splitlines()[0]
    code, _, second = await run_majula(*shlex.split(command)[1:])
    assert code == 0, second
    assert ADVICE not in second


@pytest.mark.parametrize(
    ("line", "node"),
    [
        ("add :{port} {target}", "home"),
        ("add 0.0.0.0:{port} {target} --protocol udp", "home"),
        ("add *:{port} {target} --proxy-protocol --node vps", "vps"),
        ("add :{port} {target}/udp --at vps", "vps"),
        ("open {target} --listen :{port} --keep", "home"),
        ("open {target} --listen :{port} --keep --name kept --node vps", "vps"),
    ],
)
async def test_printed_command_serves_ipv6_on_the_same_port(mesh, target, line, node):
    (port,) = free_ports(1)
    said = await tunnels(mesh, line.format(port=port, target=target))
    needs_permission = "--at" in line or "open" in line
    assert (f'must allow {{address: "::", ports: [{port}]}}' in said) == needs_permission
    await paste(said)
    client = await mesh.connect(node)
    assert {f"0.0.0.0:{port}", f"[::]:{port}"} <= {tunnel.listen for tunnel in await client.tunnels()}
    kind = socket.SOCK_DGRAM if "udp" in line else socket.SOCK_STREAM
    first_bytes = b"\r\n\r\n\0" if "--proxy-protocol" in line else b"hello"
    for host in ("127.0.0.1", "::1"):
        assert await asyncio.to_thread(echoed, host, port, kind) == first_bytes


async def test_tunnel_of_another_protocol_takes_the_name_but_does_not_count(mesh, target):
    (port,) = free_ports(1)
    client = await mesh.connect("home")
    await client.add_tunnel(f"[::]:{port}", f"{target}/udp", name="dns-ipv6")
    await paste(await tunnels(mesh, f"add :{port} {target} --name dns"))


async def test_there_is_no_advice_with_the_second_rule_or_on_loopback(mesh, target):
    public, local = free_ports(2)
    client = await mesh.connect("home")
    await client.add_tunnel(f"[::]:{public}", target, name="first")
    assert ADVICE not in await tunnels(mesh, f"add :{public} {target}")
    assert ADVICE not in await tunnels(mesh, f"add {local} {target} --name local")


async def test_token_from_standard_input_is_not_printed(mesh, target):
    (port,) = free_ports(1)
    client = await mesh.connect("home")
    token = (await client.create_token(scopes=("admin:tunnels",))).secret
    said = await tunnels(mesh, f"add :{port} {target} --token -", given=token)
    assert said.endswith(" --token -\n")
    assert token not in said


async def test_command_that_holds_a_free_port_advises_that_port(mesh, target):
    words = ("tunnels", "open", target, "--listen", ":0", "--address", mesh.nodes["home"].address())
    pipe = asyncio.subprocess.PIPE
    command = await asyncio.create_subprocess_exec(*MAJULA, *words, stdout=pipe, stderr=pipe)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            port = int((await command.stdout.readline()).rpartition(b":")[2])
            said = await command.stderr.readuntil(b" --address")
    finally:
        command.terminate()
        await command.communicate()
    assert said.decode() == f"{ADVICE}  majula tunnels open {target} --listen '[::]:{port}' --address"


async def test_removal_names_the_tunnel_that_keeps_the_port_open(mesh, target):
    (port,) = free_ports(1)
    await paste(await tunnels(mesh, f"add :{port} {target} --name game"))
    assert f"game-ipv6 still listens on [::]:{port}" in await tunnels(mesh, "remove game")
    assert "still listens" not in await tunnels(mesh, "remove game-ipv6")
