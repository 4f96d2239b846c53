"""Programs whose connections go through tunnels, over one link and over two. The servers are those of Debian."""

from __future__ import annotations

import asyncio
import csv
import getpass
import hashlib
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import TextIO

import pytest
import pytest_asyncio

from majula.testing import free_ports
from tests import openssh
from tests.cluster.rigs.mesh_rig import LINE, PATIENT, MeshRig
from tests.conformance.clients.programs import program, running, until_open
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

SERVICES = ("ssh", "redis", "web")
HOST = f"{getpass.getuser()}@127.0.0.1"
CONTENT = os.urandom(1 << 20) * 20


class World:
    """Node `a` listens for services behind `b`, to which one link leads, and for the same behind `c`, to which two do.

    Attributes:
        folder: of the servers. services: their ports. ports: those of `a`, by service and node.
    """

    def __init__(self, mesh: MeshRig, folder: Path, services: Mapping[str, int], ports: Mapping[tuple[str, str], int]) -> None:
        self.mesh, self.folder, self.services, self.ports = mesh, folder, services, ports

    def ssh(self, name: str, node: str) -> list[str | Path]:
        """One of OpenSSH's clients, with the port that leads to the server."""
        return [program(name), "-q", "-F", self.folder / "ssh", "-o", f"Port={self.ports['ssh', node]}"]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[World]:
    services = dict(zip(SERVICES, free_ports(len(SERVICES)), strict=True))
    ways = [(service, node) for service in SERVICES for node in ("b", "c")]
    ports = dict(zip(ways, free_ports(len(ways)), strict=True))
    rules = ", ".join(
        f"{{name: {service}-{node}, listen: '127.0.0.1:{port}', node: {node}, target: '127.0.0.1:{services[service]}'}}"
        for (service, node), port in ports.items()
    )
    exposed = f"tunnel: {{expose: [{{address: 127.0.0.1, ports: {[str(port) for port in services.values()]}}}]}}"
    more = {"*": PATIENT, "a": f"tunnel: {{rules: [{rules}]}}", "b": exposed, "c": exposed}
    async with MeshRig(tmp_path_factory.mktemp("mesh"), LINE, relays=LINE, more=more, is_encrypted=True) as mesh:
        yield World(mesh, tmp_path_factory.mktemp("services"), services, ports)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def sshd(world: World) -> AsyncIterator[None]:
    port = world.services["ssh"]
    settings = {"LogLevel": "ERROR", "MaxStartups": "1000", "Subsystem": "sftp internal-sftp"}
    of_server, _ = openssh.configure(world.folder, port, settings)
    async with running(program("sshd"), "-D", "-e", "-f", of_server):
        await until_open(port)
        yield


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def redis(world: World) -> AsyncIterator[list[str]]:
    """The command that asks the server directly."""
    port = str(world.services["redis"])
    options = ["--bind", "127.0.0.1", "--save", "", "--dir", str(world.folder)]
    async with running(program("redis-server"), "--port", port, *options):
        await until_open(int(port))
        yield [program("redis-cli"), "-p", port]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def web(world: World) -> AsyncIterator[None]:
    """Serves `content`, also in parts."""
    (world.folder / "content").write_bytes(CONTENT)
    port = world.services["web"]
    configuration = world.folder / "nginx.conf"
    configuration.write_text(
        f"daemon off; user {getpass.getuser()}; pid {world.folder}/pid; error_log stderr; events {{}} http {{ access_log off; "
        f"server {{ listen 127.0.0.1:{port}; root {world.folder}; }} }}"
    )
    async with running(program("nginx"), "-p", world.folder, "-c", configuration):
        await until_open(port)
        yield


async def said(*command: str | Path, given: bytes = b"") -> bytes:
    """What a program prints; it must end well."""
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe, stderr=pipe)
    async with asyncio.timeout(TIMEOUT_S):
        printed, errors = await process.communicate(given)
    assert process.returncode == 0, errors.decode()
    return printed


def digest(content: bytes | Path) -> str:
    return hashlib.sha256(content if isinstance(content, bytes) else content.read_bytes()).hexdigest()


over_one_link_and_two = pytest.mark.parametrize("node", ["b", "c"])


@over_one_link_and_two
async def test_ssh_runs_a_command_and_passes_its_input(world: World, sshd: None, node: str) -> None:
    printed = await said(*world.ssh("ssh", node), HOST, "sha256sum; echo $SSH_CONNECTION", given=CONTENT)
    assert printed.decode().split()[0] == digest(CONTENT)
    assert printed.decode().split()[-1] == str(world.services["ssh"])


@over_one_link_and_two
@pytest.mark.parametrize("protocol", ["-s", "-O"])
async def test_scp_copies_a_file_there_and_back(world: World, sshd: None, node: str, protocol: str, tmp_path: Path) -> None:
    (tmp_path / "here").write_bytes(CONTENT)
    await said(*world.ssh("scp", node), protocol, tmp_path / "here", f"{HOST}:{tmp_path}/there")
    await said(*world.ssh("scp", node), protocol, f"{HOST}:{tmp_path}/there", tmp_path / "back")
    assert digest(tmp_path / "there") == digest(tmp_path / "back") == digest(CONTENT)


@over_one_link_and_two
async def test_sftp_copies_a_file_there_and_back(world: World, sshd: None, node: str, tmp_path: Path) -> None:
    (tmp_path / "here").write_bytes(CONTENT)
    orders = f"put {tmp_path}/here {tmp_path}/there\nget {tmp_path}/there {tmp_path}/back\n"
    await said(*world.ssh("sftp", node), "-b", "-", HOST, given=orders.encode())
    assert digest(tmp_path / "there") == digest(tmp_path / "back") == digest(CONTENT)


@over_one_link_and_two
async def test_redis_answers_each_request_of_its_benchmark(world: World, redis: list[str], node: str) -> None:
    await said(*redis, "config", "resetstat")
    options = ["-n", "2000", "-c", "20", "-P", "4", "-d", "1000", "-t", "set,get", "--csv"]
    printed = await said(program("redis-benchmark"), "-p", str(world.ports["redis", node]), *options)
    assert {row[0] for row in csv.reader(printed.decode().splitlines())} >= {"SET", "GET"}
    counted = (await said(*redis, "info", "commandstats")).decode()
    assert "cmdstat_set:calls=2000," in counted
    assert "cmdstat_get:calls=2000," in counted


@over_one_link_and_two
async def test_curl_and_wget_continue_a_download(world: World, web: None, node: str, tmp_path: Path) -> None:
    url = f"http://127.0.0.1:{world.ports['web', node]}/content"
    part = await said(program("curl"), "-sSf", "-r", "1000000-1999999", url)
    assert digest(part) == digest(CONTENT[1_000_000:2_000_000])
    for name, command in {"curl": ["-sSf", "-C", "-", "-o"], "wget": ["-q", "-c", "-O"]}.items():
        (tmp_path / name).write_bytes(CONTENT[:1_000_000])
        await said(program(name), *command, tmp_path / name, url)
        assert digest(tmp_path / name) == digest(CONTENT)


async def print_during(harm: Callable[[TextIO], Awaitable[None]], world: World, nodes: Sequence[str], folder: Path) -> None:
    """SSH sessions to these nodes print a file that grows before, during and after some harm. They must print all of it."""
    show = f"tail -n +1 -f {folder}/growing | sed -u /end/q"
    with (folder / "growing").open("w", buffering=1) as growing:
        growing.write("before\n")
        sessions = [
            await asyncio.create_subprocess_exec(*world.ssh("ssh", node), HOST, show, stdout=asyncio.subprocess.PIPE)
            for node in nodes
        ]
        async with asyncio.timeout(TIMEOUT_S):
            for session in sessions:
                assert session.stdout is not None
                assert await session.stdout.readline() == b"before\n"
            await harm(growing)
            growing.write("end\n")
            rest = [(await session.communicate())[0] for session in sessions]
    assert {session.returncode for session in sessions} == {0}
    assert {b"before\n" + printed for printed in rest} == {(folder / "growing").read_bytes()}


@pytest.mark.parametrize(("count", "cut_s"), [(5, 0.0), pytest.param(50, 5.0, marks=pytest.mark.long)])
async def test_ssh_sessions_lose_no_output_while_a_link_is_cut(
    world: World, sshd: None, count: int, cut_s: float, tmp_path: Path
) -> None:
    async def cut(growing: TextIO) -> None:
        relay = world.mesh.relays["b", "a"]
        relay.cut()
        await world.mesh.until_reached("a", lambda routes: not routes)
        for number in range(1_000):
            growing.write(f"{number} while the link is cut\n")
            await asyncio.sleep(cut_s / 1_000)
        relay.mend()

    await print_during(cut, world, ("bc" * count)[:count], tmp_path)


async def test_ssh_sessions_lose_no_output_while_a_node_on_the_way_restarts(world: World, sshd: None, tmp_path: Path) -> None:
    async def restart(growing: TextIO) -> None:
        await world.mesh.stop("b")
        for number in range(1_000):
            growing.write(f"{number} while the node is away\n")
        await world.mesh.restart("b")

    await print_during(restart, world, "ccccc", tmp_path)
