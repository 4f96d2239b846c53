"""Floods before the proof, at every listener of a real node: the connection ends, and no role is restarted."""

from __future__ import annotations

import asyncio
import secrets
import socket
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import pytest
import pytest_asyncio
import trustme

from majula.identity.files import init_authority
from majula.identity.operations import JOIN
from majula.kcp.cookies import COOKIE_BYTES
from majula.kcp.segments import ACCEPT, ASK_WINDOW, COOKIE, HEADER, HELLO, UNKNOWN, control
from majula.link.admission import STRANGER_BYTES
from tests.cluster.rigs.node_rig import NodeRig, free_ports
from tests.cluster.rigs.signaling_rig import SignalingRig
from tests.local_gateway import client_frame, exchange, request, status_of
from tests.security.floods import PING, UPGRADE, chunked, key_updates, many, until_closed
from tests.security.tls_rig import Operator

pytestmark = pytest.mark.asyncio(loop_scope="module")

HOST = "127.0.38.1"  # of these tests alone, so that the port after the public one is free too
HEALTH = b"GET /api/health HTTP/1.1\r\nHost: localhost\r\n\r\n"


class Public(NamedTuple):
    node: NodeRig
    addresses: dict[str, tuple[str, int]]

    async def connect(self, listener: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection(*self.addresses[listener])

    async def roles(self) -> Any:
        return (await self.node.status())["roles"]

    async def assert_unharmed(self) -> None:
        assert [role["role"] for role in await self.roles() if role["restarts"]] == []


@pytest_asyncio.fixture(loop_scope="module", scope="module", params=["compact", pytest.param("separate", marks=pytest.mark.long)])
async def public(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Public]:
    folder = tmp_path_factory.mktemp("public")
    operator = Operator(folder, trustme.CA())
    ports = dict(zip(("joining", "link", "kcp", "http", "https", "native", "natives"), free_ports(7), strict=True))
    addresses = {name: (HOST if name == "joining" else "127.0.0.1", port) for name, port in ports.items()}
    tls = f"{{cert_file: '{operator.cert_file}', key_file: '{operator.key_file}'}}"
    node = NodeRig(folder / "node", module="majula.runner", node_id="vps")
    node.data_dir.mkdir(mode=0o700, exist_ok=True)
    init_authority(node.data_dir, "vps", secrets.token_bytes, time.time())
    node.config.write_text(f"""
node_id: vps
data_dir: '{node.data_dir}'
run_dir: '{node.run_dir}'
processes: {request.param}
mesh: {{auth: authority}}
public: {{address: '{HOST}:{ports["joining"]}'}}
majula_servers:
  - {{port: {ports["http"]}, auth: token, native: {{tcp: '127.0.0.1:{ports["native"]}'}}}}
  - {{port: {ports["https"]}, auth: token, native: {{tcp: '127.0.0.1:{ports["natives"]}'}}, tls: {tls}}}
channels:
  - {{name: tcp, type: server, listen_addr: '127.0.0.1:{ports["link"]}'}}
  - {{name: kcp, type: server, protocol: kcp, listen_addr: '127.0.0.1:{ports["kcp"]}'}}
""")
    async with node:
        yield Public(node, addresses)


@pytest.mark.parametrize(
    "flood",
    [
        pytest.param(many(PING), id="pings"),
        pytest.param(many(client_frame(0xA, b"")), id="pongs"),
        pytest.param(many(client_frame(0x2, b"")), id="empty messages"),
        pytest.param(client_frame(0x2, b"", fin=False) + many(client_frame(0x0, b"", fin=False)), id="empty fragments"),
        pytest.param(many(client_frame(0x2, b"\0", rsv=4)), id="compressed frames"),
    ],
)
async def test_websocket_of_the_public_port_ends_at_a_flood_of_frames(public: Public, flood: bytes) -> None:
    async def stranger() -> bytes:
        reader, writer = await public.connect("joining")
        writer.write(UPGRADE)
        assert b"deflate" not in await reader.readuntil(b"\r\n\r\n")
        return await until_closed(reader, writer, flood)

    answers = await asyncio.gather(*(stranger() for _ in range(8)))
    assert max(map(len, answers)) < 2_000  # the server's HELLO, 200 pongs and a refusal
    await public.assert_unharmed()


@pytest.mark.parametrize(
    ("listener", "flood"),
    [
        pytest.param("joining", many(HEALTH), id="pipelined at the public port"),
        pytest.param(
            "joining", chunked(f"/majula/v1{JOIN.path}") + many(b"1;" + b"x" * 99 + b"\r\n \r\n"), id="chunk extensions"
        ),
        pytest.param("joining", chunked("/api/health") + many(b"1\r\n \r\n"), id="chunks at the public port"),
        pytest.param("joining", many(b"\r\n"), id="empty lines"),
        pytest.param("http", many(HEALTH.replace(b"/api", b"/majula")), id="pipelined at the gateway"),
        pytest.param("http", UPGRADE.replace(b"/ws", b"/majula/ws") + many(PING), id="pings at the gateway"),
        pytest.param("native", many(b"\4\0\0\0\2\0\x91\x0b"), id="frames at the native port"),
    ],
)
async def test_flood_without_a_proof_gets_few_answers_and_ends(public: Public, listener: str, flood: bytes) -> None:
    answers = await asyncio.gather(*[until_closed(*await public.connect(listener), flood) for _ in range(8)])
    assert max(answer.count(b"HTTP/1.1 ") for answer in answers) < 100
    await public.assert_unharmed()


@pytest.mark.parametrize("listener", ["link", "https", "natives"])
async def test_tls_records_without_data_end_the_connection(public: Public, listener: str, tmp_path: Path) -> None:
    reader, writer = await public.connect(listener)
    flood = await key_updates(reader, writer, tmp_path)
    answer = await until_closed(reader, writer, flood)
    if listener == "link":
        assert answer.count(b"\x17\3\3") <= 1  # the record with its HELLO; at the deadline, one with the reason would follow
    await public.assert_unharmed()


async def test_kcp_connection_without_a_proof_ends_at_a_flood_of_segments_without_data(public: Public) -> None:
    loop = asyncio.get_running_loop()
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.setblocking(False)
        udp.connect(public.addresses["kcp"])

        async def ask(datagram: bytes) -> bytes:
            udp.send(datagram)
            async with asyncio.timeout(30):
                return await loop.sock_recv(udp, 2_000)

        cookie = await ask(control(7, HELLO, bytes(COOKIE_BYTES)))
        assert cookie[4] == COOKIE
        assert (await ask(control(7, HELLO, cookie[HEADER.size :])))[4] == ACCEPT
        questions = HEADER.pack(7, ASK_WINDOW, 0, 128, 0, 0, 0, 0) * 50
        commands = [(await ask(questions))[4] for _ in range(STRANGER_BYTES // len(questions))]
    assert commands[0] != UNKNOWN == commands[-1]
    await public.assert_unharmed()


@pytest.mark.long
async def test_gateway_answers_while_a_crowd_of_strangers_sends_small_chunks(public: Public) -> None:
    flood = chunked("/majula/pub") + many(b"1\r\n \r\n")
    crowd = asyncio.gather(*[until_closed(*await public.connect("http"), flood) for _ in range(100)])
    while not crowd.done():
        assert status_of(await exchange(public.addresses["http"][1], request("GET", "/majula/health"))) == 200
    await crowd
    await public.assert_unharmed()


@pytest.mark.long
@pytest.mark.parametrize("unit", [PING, client_frame(0x0, b"", fin=False)], ids=["pings", "empty fragments"])
async def test_signaling_server_outlasts_floods_of_nodes_with_a_proof(tmp_path: Path, unit: bytes) -> None:
    async with SignalingRig(tmp_path / "server") as server, aiohttp.ClientSession() as web:
        websockets = [await server.register(web, server.trust(f"node-{number}")) for number in range(16)]
        flood = (client_frame(0x2, b"", fin=False) if unit != PING else b"") + 15 * many(unit)
        transports = [websocket._writer.transport for websocket in websockets]  # aiohttp cannot send such frames
        for transport in transports:
            transport.write(flood)
        for number in range(50):
            await (await server.register(web, server.trust(f"honest-{number}"))).close()
        for transport in transports:
            transport.abort()
        assert [role["role"] for role in (await server.status())["roles"] if role["restarts"]] == []


async def test_health_check_of_the_public_port_keeps_its_connection_until_it_is_told_to_close(public: Public) -> None:
    reader, writer = await public.connect("joining")
    heads: list[bytes] = []
    while not heads or b"Connection: close" not in heads[-1]:
        writer.write(HEALTH)
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        await reader.readuntil(b"}")
    writer.close()
    assert len(heads) > 20 and all(head.startswith(b"HTTP/1.1 200") for head in heads)
