"""UDP tunnels over one and two links, and without another node. `dig` is a user's program."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import socket
import struct
from collections.abc import AsyncIterator, Iterator

import pytest
import pytest_asyncio

from tests.cluster.rigs.mesh_rig import APART, LINE, PATIENT, MeshRig
from tests.cluster.rigs.node_rig import free_ports
from tests.cluster.rigs.udp_rig import MAX_DATAGRAM_BYTES, Program, serving
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

WAYS = ("own", "one", "two")
"""Rules of node `a`, by the number of links to the service."""


def resolve(query: bytes) -> bytes:
    """The answer of a DNS server for which every name has one address."""
    number, flags = struct.unpack_from(">HH", query)
    question = query[12 : query.index(0, 12) + 5]
    record = struct.pack(">HHHIH", 0xC00C, 1, 1, 60, 4) + socket.inet_aton("192.0.2.53")
    return struct.pack(">6H", number, 0x8180 | flags & 0x0100, 1, 1, 0, 0) + question + record


@contextlib.contextmanager
def refusing() -> Iterator[int]:
    """A port at which datagrams are refused."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as nobody:
        nobody.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        nobody.bind(("127.0.0.1", 0))
        nobody.connect(nobody.getsockname())  # it takes datagrams from itself only, and the kernel refuses others
        yield nobody.getsockname()[1]


class World:
    """Nodes in a line, `a` to `c`.

    Attributes:
        ports: of `a`, by rule. closed: port of the service that refuses datagrams.
        hidden: what the service got that is not exposed.
    """

    def __init__(self, mesh: MeshRig, ports: dict[str, int], closed: int, hidden: list[bytes]) -> None:
        self.mesh, self.ports, self.closed, self.hidden = mesh, ports, closed, hidden


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[World]:
    got: list[bytes] = []

    def record(data: bytes) -> bytes:
        got.append(data)
        return data

    with (
        serving(resolve) as names,
        serving(bytes) as echo,
        serving(bytes, "::1") as echo6,
        serving(record) as hidden,
        refusing() as closed,
    ):
        nodes = dict(zip(WAYS, "abc", strict=True))
        targets = {f"names-{way}": (node, f"127.0.0.1:{names}") for way, node in nodes.items()}
        targets |= {f"echo-{way}": (node, f"127.0.0.1:{echo}") for way, node in nodes.items()}
        targets |= {"ipv6": ("b", f"[::1]:{echo6}"), "named": ("b", f"localhost:{echo}"), "every": ("b", f"127.0.0.1:{echo}")}
        targets |= {"closed": ("b", f"127.0.0.1:{closed}"), "hidden": ("b", f"127.0.0.1:{hidden}")}
        ports = dict(zip(targets, free_ports(len(targets)), strict=True))
        hosts = {"ipv6": "[::1]", "every": "0.0.0.0"}
        rules = "".join(
            f"\n    - {{name: {rule}, listen: '{hosts.get(rule, '127.0.0.1')}:{ports[rule]}', node: {node}, target: '{target}',"
            " protocol: udp}"
            for rule, (node, target) in targets.items()
        )
        exposed = f"[{names}, {echo}, {echo6}, {closed}]"
        expose = f"  expose: [{{address: 127.0.0.1, ports: {exposed}}}, {{address: '::1', ports: {exposed}}}]"
        more = dict.fromkeys("bc", f"tunnel:\n{expose}") | {
            "a": f"tunnel:\n{expose}\n  rules:{rules}",
            "*": getattr(request, "param", PATIENT),
        }
        async with MeshRig(tmp_path_factory.mktemp("mesh"), LINE, relays=LINE[:1], more=more) as mesh:
            for way in WAYS:  # the tunnel actors learn the routes after the routers, and drop datagrams until then
                program = Program(ports[f"echo-{way}"])
                with program.socket:
                    await program.ask(b"ready")
            yield World(mesh, ports, closed, got)


@pytest.mark.skipif(shutil.which("dig") is None, reason="needs Debian's bind9-dnsutils")
@pytest.mark.parametrize("way", WAYS)
async def test_dig_gets_the_answer_of_a_name_server(world: World, way: str) -> None:
    command = ("dig", "@127.0.0.1", "-p", str(world.ports[f"names-{way}"]), "+short", "service.example", "A")
    dig = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    assert (await dig.communicate())[0] == b"192.0.2.53\n"


@pytest.mark.parametrize("way", WAYS)
async def test_datagrams_of_every_size_arrive_as_they_are(world: World, way: str) -> None:
    program = Program(world.ports[f"echo-{way}"])
    with program.socket:
        for size in (1, 0, 1_472, MAX_DATAGRAM_BYTES):
            data = os.urandom(size)
            assert await program.ask(data) == data


async def test_listener_and_service_may_have_ipv6_addresses(world: World) -> None:
    program = Program(world.ports["ipv6"], "::1")
    with program.socket:
        assert await program.ask(b"six") == b"six"


async def test_answer_comes_from_the_address_that_was_asked(world: World) -> None:
    program = Program(world.ports["every"], "127.0.0.2")
    with program.socket:
        assert await program.ask(b"here") == b"here"


async def test_service_is_reached_at_that_of_its_addresses_where_it_listens(world: World) -> None:
    program = Program(world.ports["named"])
    with program.socket:
        assert await program.ask(b"any") == b"any"


async def test_each_client_gets_its_own_answers(world: World) -> None:
    with contextlib.ExitStack() as stack:
        programs = [Program(world.ports["echo-one"]) for _ in range(50)]
        for program in programs:
            stack.enter_context(program.socket)
        answers = await asyncio.gather(*(program.ask(str(at).encode()) for at, program in enumerate(programs)))
    assert answers == [str(at).encode() for at in range(50)]


async def test_burst_loses_datagrams_at_most_and_repeats_none(world: World) -> None:
    received: list[bytes] = []

    def record(data: bytes) -> bytes:
        received.append(data)
        return data

    at_a, at_b = await world.mesh.client("a"), await world.mesh.client("b")
    with serving(record) as port:
        await at_b.expose(str(port))
        async with at_a.tunnel("b", str(port), protocol="udp") as address:
            program = Program(int(address.rpartition(":")[2]))
            with program.socket:
                sent = [number.to_bytes(4, "big") * 2_000 for number in range(5_000)]
                for data in sent:
                    with contextlib.suppress(BlockingIOError):
                        program.socket.send(data)
                assert await program.ask(b"the end") in sent
                while await program.ask(b"the end") != b"the end":
                    pass
        await at_b.expose(str(port), remove=True)
    burst = [data for data in received if data != b"the end"]
    assert len(burst) == len(set(burst)) and set(burst) <= set(sent)


async def test_link_that_stands_still_drops_datagrams_beyond_its_queue(world: World) -> None:
    client = await world.mesh.client("a")

    async def lost() -> int:
        (tunnel,) = [role for role in (await client.status()).roles if role.role == "tunnel"]
        return int(tunnel.statistics["datagrams_lost_total"])

    program = Program(world.ports["echo-one"])
    with program.socket:
        assert await program.ask(b"before") == b"before"
        before = await lost()
        relay = world.mesh.relays[LINE[0]]
        relay.freeze()
        async with asyncio.timeout(TIMEOUT_S):
            while await lost() == before:
                for _ in range(20):
                    program.socket.send(bytes(50_000))
        relay.flow()
        while await program.ask(b"after") != b"after":
            pass


async def test_refused_datagrams_are_reported_and_the_next_ones_arrive_once_the_service_runs(world: World) -> None:
    client = await world.mesh.client("a")
    program = Program(world.ports["closed"])
    with program.socket:
        program.socket.send(b"nobody")
        reason = f"node b cannot reach 127.0.0.1:{world.closed} by UDP: connection refused"
        for node in ("a", "b"):
            await world.mesh.nodes[node].until(
                lambda node=node: any(event["reason"] == reason for event in world.mesh.nodes[node].said("tunnel.failed"))  # type: ignore[misc]
            )
        (line,) = [line for line in await client.tunnels() if line.name == "closed"]
        assert (line.protocol, line.connections, line.error) == ("udp", 1, reason)
        assert await client.check_tunnel("closed") == reason
        with serving(bytes, port=world.closed):
            assert await program.ask(b"somebody") == b"somebody"
            assert await client.check_tunnel("closed") == ""


async def test_client_loses_a_service_when_it_is_withdrawn(world: World) -> None:
    at_a, at_b = await world.mesh.client("a"), await world.mesh.client("b")
    with serving(bytes) as port:
        await at_b.expose(str(port))
        async with at_a.tunnel("b", str(port), protocol="udp") as address:
            program = Program(int(address.rpartition(":")[2]))
            with program.socket:
                assert await program.ask(b"allowed") == b"allowed"
                await at_b.expose(str(port), remove=True)
                program.socket.send(b"withdrawn")
                await world.mesh.nodes["a"].until(
                    lambda: any(
                        f"expose 127.0.0.1:{port} --to a`" in event["reason"]
                        for event in world.mesh.nodes["a"].said("tunnel.failed")
                    )
                )


async def test_service_that_is_not_exposed_is_refused_by_its_node(world: World) -> None:
    client = await world.mesh.client("a")
    assert "to node 'a': run `majula expose 127.0.0.1:" in await client.check_tunnel("hidden")
    program = Program(world.ports["hidden"])
    with program.socket:
        program.socket.send(b"secret")
        await world.mesh.nodes["a"].until(
            lambda: any(event["rule"] == "hidden" for event in world.mesh.nodes["a"].said("tunnel.failed"))
        )
    assert world.hidden == []


@pytest.mark.parametrize("world", [APART], ids=["apart"], indirect=True)
@pytest.mark.parametrize("node", ["a", "b"])
async def test_killed_tunnel_actor_loses_datagrams_and_its_port_stays_open(world: World, node: str) -> None:
    program = Program(world.ports["echo-one"])
    with program.socket:
        assert await program.ask(b"before") == b"before"
        await world.mesh.nodes[node].kill("tunnel")
        assert await program.ask(b"after") == b"after"
