"""A real node keeps its memory below its mark, spares the healthy, and gives a peak back."""

import asyncio
import contextlib
import json
import signal
import socket
import ssl
import sys

import aiohttp
import pytest
import trustme

from majula.errors import MajulaError
from majula.testing import Node, free_ports
from tests.cluster.rigs.memory import used_mib
from tests.cluster.rigs.pair import linked
from tests.local_gateway import client_frame
from tests.waiting import until

MIB = 1 << 20
SMALL = {"MAJULA_MEMORY_MIB": "256"}  # The mark is 192 MiB.
PICTURE = "x" * 900_000

SUBSCRIBER = """
import majula, sys

async def main():
    async with majula.connect(sys.argv[1], client_id="paused") as client:
        pictures = await client.subscribe("user.*")
        print("subscribed", flush=True)
        async for _ in pictures:
            pass

majula.run(main())
"""


@pytest.fixture
async def stack():
    async with contextlib.AsyncExitStack() as stack:
        yield stack


async def figures_of(node, role):
    return next(line["statistics"] for name, line in (await node.roles()).items() if name.startswith(role))


async def connect(stack, port, **options):
    """A connection on an ordinary line, on which the kernel buffers little."""
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16_384)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1_400)
    sock.setblocking(False)
    await asyncio.get_running_loop().sock_connect(sock, ("127.0.0.1", port))
    reader, writer = await asyncio.open_connection(sock=sock, **options)
    # The callback keeps the writer, because one that is collected closes its connection.
    stack.callback(lambda: writer.transport.abort())
    return reader, writer


async def open_page(stack, node, topic, **options):
    reader, writer = await connect(stack, node.ports[0], **options)
    head = (
        "GET /majula/ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    )
    writer.write(f"{head}Sec-WebSocket-Key: {'A' * 22}==\r\n\r\n".encode())
    writer.write(client_frame(1, json.dumps({"method": "SUBSCRIBE", "topic": topic, "id": 1}).encode()))
    await reader.readuntil(b"ACK")
    return reader, writer


async def stall_pages(stack, node, publisher, count):
    writers = [(await open_page(stack, node, f"user.{number}"))[1] for number in range(count)]
    for writer in writers:
        writer.transport.pause_reading()
    peak_mib = 0
    for number in [*range(count)] * 2:
        await publisher.publish(f"user.{number}", PICTURE, ack=True)
        peak_mib = max(peak_mib, used_mib(node)) if number % 10 == 9 else peak_mib
    return writers, peak_mib


@pytest.mark.parametrize("processes", ["single", "separate"])
async def test_stalled_pages_are_ended_and_the_healthy_go_on(tmp_path, stack, processes):
    node = await stack.enter_async_context(Node(tmp_path / "n", extra=f"processes: {processes}", environment=SMALL))
    states = []
    provider, publisher = await node.connect(on_state=states.append), await node.connect(on_state=states.append)
    await provider.register("echo", lambda text: text)
    before_mib = used_mib(node)
    await until(
        lambda: figures_of(node, "gateway"), lambda figures: abs(figures["node_memory_bytes"] / MIB - used_mib(node)) < 10
    )

    writers, peak_mib = await stall_pages(stack, node, publisher, 150)
    assert peak_mib < 256
    assert await publisher.call("echo", {"text": PICTURE}) == PICTURE
    await node.until_said("memory.shed")
    assert 0 < (await until(lambda: figures_of(node, "gateway"), lambda found: found["shed_sessions_total"]))["clients"] < 152

    for writer in writers:
        writer.transport.abort()
    await until(lambda: used_mib(node) < before_mib + 40)
    await until(lambda: node.connect(timeout_s=1), ignoring=MajulaError)
    assert {state.name for state in states} <= {"connecting", "connected"}


async def test_program_that_was_ended_while_it_paused_is_told_why_when_it_is_back(tmp_path, stack):
    node = await stack.enter_async_context(Node(tmp_path / "n", extra="processes: single", environment=SMALL))
    program = await asyncio.create_subprocess_exec(sys.executable, "-c", SUBSCRIBER, node.address(), stdout=-1, stderr=-1)
    stack.push_async_callback(program.communicate)
    stack.callback(program.kill)
    await program.stdout.readline()
    program.send_signal(signal.SIGSTOP)
    await stall_pages(stack, node, await node.connect(), 150)
    await node.until(lambda: any(event["client_id"] == "paused" for event in node.said("client.shed")))
    program.send_signal(signal.SIGCONT)
    await program.stderr.readuntil(b"the node was short of memory")


async def test_given_limit_refuses_new_clients_during_a_peak_and_admits_them_after_it(tmp_path, stack):
    async def status_of_request():
        async with aiohttp.request("POST", f"{node.url()}/majula/v1/topics/t/messages", json={"message": 1}) as answer:
            return answer.status

    node = await stack.enter_async_context(Node(tmp_path / "n", extra="processes: single\nlimits: {memory_bytes: 160 MiB}"))
    writers, _ = await stall_pages(stack, node, await node.connect(), 80)
    await until(status_of_request, lambda status: status == 503)
    assert (await figures_of(node, "gateway"))["shed_sessions_total"] == 0
    for writer in writers:
        writer.transport.abort()
    await until(status_of_request, lambda status: status < 300)


async def test_encrypted_connection_keeps_nothing_of_a_large_message(tmp_path, stack):
    authority, trust = trustme.CA(), ssl.create_default_context()
    authority.configure_trust(trust)
    authority.issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(pem := tmp_path / "server.pem")
    pem.chmod(0o600)
    entry = f"tls: {{cert_file: '{pem}', key_file: '{pem}'}}"
    node = await stack.enter_async_context(Node(tmp_path / "n", extra="processes: single", entry=entry))
    readers = [(await open_page(stack, node, "all", ssl=trust, server_hostname="localhost"))[0] for _ in range(80)]
    before_mib = used_mib(node)
    await (await node.connect()).publish("all", PICTURE)
    for reader in readers:
        await reader.readexactly(len(PICTURE))
    await until(lambda: used_mib(node) < before_mib + 40)


async def send_without_end(reader, writer):
    """A service that answers the first line, and then sends as fast as it can."""
    with contextlib.suppress(OSError), contextlib.closing(writer):
        writer.write(await reader.readline())
        while True:
            writer.write(bytes(256 << 10))
            await writer.drain()
            await asyncio.sleep(0)


async def open_tunnel(stack, folder, *, processes, small_one=""):
    """Start the nodes `listening` and `dialing`. Return them, and the port that leads to `send_without_end`."""
    service = await stack.enter_async_context(await asyncio.start_server(send_without_end, "127.0.0.1", 0))
    (port,), target = free_ports(1), service.sockets[0].getsockname()[1]
    sections = {
        "listening": f"rules: [{{name: files, listen: '127.0.0.1:{port}', node: dialing, target: '127.0.0.1:{target}'}}]",
        "dialing": f"expose: [{{address: 127.0.0.1, ports: ['{target}'], nodes: [listening]}}]",
    }
    nodes = {}
    for name, section in sections.items():
        environment = {"MAJULA_MEMORY_MIB": "128"} if name == small_one else {}
        extra = f"processes: {processes}\ntunnel: {{{section}}}"
        nodes[name] = Node(folder / name, node_id=name, extra=extra, environment=environment)
    await stack.enter_async_context(linked(*nodes.values()))
    return nodes, port


async def stall_download(stack, port, greeting=b"GET\n"):
    reader, writer = await connect(stack, port)
    writer.write(greeting)
    await reader.readline()
    writer.transport.pause_reading()
    return reader, writer


async def test_process_of_links_and_tunnels_gives_a_peak_back(tmp_path, stack):
    nodes, port = await open_tunnel(stack, tmp_path, processes="separate")
    before_mib = {node: used_mib(node) for node in nodes.values()}
    writers = [(await stall_download(stack, port))[1] for _ in range(120)]
    await until(lambda: all(used_mib(node) > mib + 70 for node, mib in before_mib.items()))
    # Connections that came last keep the top of the heap in use.
    for writer in writers[:-3]:
        writer.transport.abort()
    await until(lambda: all(used_mib(node) < mib + 45 for node, mib in before_mib.items()))


@pytest.mark.parametrize("small_one", ["listening", "dialing"])
async def test_stalled_downloads_are_ended_but_no_paused_login(tmp_path, stack, small_one):
    nodes, port = await open_tunnel(stack, tmp_path, processes="single", small_one=small_one)
    node = nodes[small_one]
    before_mib = used_mib(node)

    login, login_writer = await stall_download(stack, port, b"SSH-2.0-paused\r\n")
    writers = []
    while not node.said("memory.shed"):
        with contextlib.suppress(ConnectionResetError):
            writers.append((await stall_download(stack, port))[1])
    assert used_mib(node) < 128
    for each in nodes.values():
        assert f"node {small_one}: the node is short of memory" in (await each.until_said("tunnel.failed"))["reason"]
    await until(lambda: figures_of(node, "tunnel"), lambda figures: figures["shed_connections_total"])

    for writer in writers:
        writer.transport.abort()
    await until(lambda: used_mib(node) < before_mib + 30)
    login_writer.transport.resume_reading()
    await login.readexactly(20 * MIB)
    assert "tunnel_failing" not in str((await node.status())["findings"])
