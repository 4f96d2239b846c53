"""Local sockets, and options of TCP and UDP: the same facts on every system."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from majula.actors.io import loopback
from majula.actors.io.udp import BatchSocket, UdpSocket
from majula.actors.tunnel import tcp
from majula.config.families import has_ipv6
from majula.system import HAS_NGINX, files, sockets
from majula.system.process import new_loop


class Echo(asyncio.Protocol):
    """Answers each read with the peer's user and the bytes."""

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.transport.write(b"%d %s" % (sockets.peer_uid(self.transport.get_extra_info("socket")), data))


@pytest.fixture
async def path() -> AsyncIterator[Path]:
    with TemporaryDirectory(prefix="a b") as folder:  # short enough for a Unix socket
        yield Path(folder, "x.sock")


async def ask(path: Path) -> tuple[bytes, int]:
    reader = asyncio.StreamReader()
    transport, uid = await sockets.open_local(asyncio.get_running_loop(), asyncio.StreamReaderProtocol(reader), str(path))
    transport.write(b"hello\n")
    answer = await reader.readline()
    transport.close()
    return answer, uid


def ask_blocking(path: Path) -> bytes:
    with sockets.connect_local(path, 30) as connection:
        connection.sendall(b"hello\n")
        return connection.recv(100)


async def test_both_ends_of_a_local_socket_know_the_user_of_the_other(path: Path) -> None:
    server = await sockets.serve_local(asyncio.get_running_loop(), Echo, sockets.bind_local(path, 8), 8)
    expected = b"%d hello\n" % files.user_id()
    assert await ask(path) == (expected, files.owner_of(path))
    assert await asyncio.to_thread(ask_blocking, path) == expected
    assert files.why_not_private(path) == ""
    server.close()


@pytest.mark.parametrize("takes_a_mode", [True, False])
def test_a_local_socket_is_private_before_it_listens_without_a_change_of_the_umask(
    path: Path, takes_a_mode: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The umask is that of all threads. On macOS, a socket takes no mode before it has a file."""
    exposures, listen = [], socket.socket.listen

    def checked_listen(bound: socket.socket, backlog: int) -> None:
        exposures.append(files.why_not_private(path) if path.exists() else "")  # on Windows the file follows
        listen(bound, backlog)

    monkeypatch.setattr(socket.socket, "listen", checked_listen)
    monkeypatch.delattr(os, "umask")
    if not takes_a_mode:
        monkeypatch.setattr(os, "fchmod", lambda *_: None, raising=False)
    with sockets.bind_local(path, 8):
        assert exposures == [""] and files.why_not_private(path) == ""


async def test_a_client_waits_while_no_copy_of_the_socket_is_served(path: Path) -> None:
    loop = asyncio.get_running_loop()
    with sockets.bind_local(path, 8) as kept:
        for _ in range(2):
            assert sockets.is_listening(path)
            asking = asyncio.create_task(ask(path))
            await asyncio.sleep(0)
            server = await sockets.serve_local(loop, Echo, kept.dup(), 8)
            assert (await asking)[0].endswith(b"hello\n")
            server.close()


async def test_the_file_of_a_closed_socket_is_stale_and_is_replaced(path: Path) -> None:
    sockets.bind_local(path, 8).close()
    assert sockets.is_local_socket(path)
    assert not sockets.is_listening(path)
    with pytest.raises(ConnectionRefusedError):
        await ask(path)
    sockets.remove_stale(path)
    sockets.bind_local(path, 8).close()


@pytest.mark.parametrize("is_socket", [True, False])
def test_a_live_socket_and_another_file_are_left_alone(path: Path, is_socket: bool) -> None:
    with sockets.bind_local(path, 8) if is_socket else path.open("w"):
        sockets.remove_stale(path)
        with pytest.raises(OSError) as caught:
            sockets.bind_local(path, 8)
        assert caught.value.errno == errno.EADDRINUSE
        assert sockets.is_local_socket(path) == sockets.is_listening(path) == is_socket
        assert os.listdir(path.parent) == [path.name]


def test_a_missing_socket_is_not_found(path: Path) -> None:
    assert not sockets.is_listening(path)
    with pytest.raises(FileNotFoundError):
        sockets.connect_local(path, 1)


if sys.platform == "win32":
    from majula.system.sockets import ssh, windows_local

    def port_of(path: Path) -> int:
        with open(files.open_to_read(path), "rb") as file:
            return int.from_bytes(file.read().partition(b"\n")[2][:2])

    async def heard(reader: asyncio.StreamReader) -> bytes:
        try:
            return await reader.read(1)  # a connection that is let in never ends
        except ConnectionError:
            return b""

    @pytest.mark.parametrize("sent", [b"", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", bytes(31), bytes(32)])
    async def test_a_connection_without_the_secret_gets_nothing(path: Path, sent: bytes, monkeypatch) -> None:
        monkeypatch.setattr(windows_local, "PROOF_S", 0.05)
        with closing(await sockets.serve_local(asyncio.get_running_loop(), Echo, sockets.bind_local(path, 8), 8)):
            reader, writer = await asyncio.open_connection("127.0.0.1", port_of(path))
            writer.write(sent)
            assert await heard(reader) == b""
            writer.close()

    async def test_silent_connections_make_room_for_the_owner(path: Path, monkeypatch) -> None:
        for name, value in {"PROOF_S": 3_600.0, "MAX_UNPROVEN": 2, "_GRACE_S": 0.2}.items():
            monkeypatch.setattr(windows_local, name, value)
        with closing(await sockets.serve_local(asyncio.get_running_loop(), Echo, sockets.bind_local(path, 8), 8)):
            silent = [await asyncio.open_connection("127.0.0.1", port_of(path)) for _ in range(3)]
            assert (await ask(path))[0].endswith(b"hello\n")
            assert await heard(silent[0][0]) == b""
            for _, writer in silent:
                writer.close()

    async def test_a_client_refuses_a_server_without_the_secret(path: Path) -> None:
        with closing(await asyncio.get_running_loop().create_server(Echo, sock=sockets.bind_local(path, 8))):
            for asking in (ask(path), asyncio.to_thread(ask_blocking, path)):
                with pytest.raises(ConnectionRefusedError, match="has not proven"):
                    await asking

    def test_a_program_that_has_the_port_of_a_dead_node_is_not_dialled(path: Path) -> None:
        sockets.bind_local(path, 8).close()
        with socket.create_server(("127.0.0.1", port_of(path))) as other:
            assert not sockets.is_listening(path)
            with pytest.raises(ConnectionRefusedError):
                sockets.connect_local(path, 30)
            other.setblocking(False)
            with pytest.raises(BlockingIOError):
                other.accept()

    def test_the_proxy_command_of_ssh_copies_any_bytes_through_pipes() -> None:
        sent = b"SSH-2.0\r\n\x1a\n"
        with socket.create_server(("127.0.0.1", 0)) as tunnel:
            command = ssh.command_line([sys.executable, "-I", "-S", ssh.__file__, f"127.0.0.1:{tunnel.getsockname()[1]}"])
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as proxy:
                with tunnel.accept()[0] as server:
                    proxy.stdin.write(sent)
                    proxy.stdin.flush()
                    assert server.recv(100) == sent
                    server.sendall(sent)
                assert proxy.stdout.read() == sent
        assert proxy.returncode == 0

    def test_ssh_is_not_taken_from_the_working_directory(tmp_path: Path, monkeypatch) -> None:
        (tmp_path / "ssh.exe").touch()
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("PATH", ".")
        assert ssh.find_program("ssh") is None
        assert ssh.command_line([r"C:\Program Files\python.exe", "-P"]) == '"C:/Program Files/python.exe" -P'


# --- with the loop of a node


def run(scenario) -> None:
    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(asyncio.wait_for(scenario, 30))


@pytest.mark.parametrize(("theirs", "ours"), [("127.0.0.1", "127.0.0.1"), ("127.0.0.1", "0.0.0.0"), ("0.0.0.0", "127.0.0.1")])
def test_the_port_of_another_program_is_in_use(theirs: str, ours: str) -> None:
    with socket.create_server((theirs, 0)) as other, socket.socket() as sock, pytest.raises(OSError) as caught:
        sockets.bind_port(sock, (ours, other.getsockname()[1]))
    assert sockets.error_text(caught.value) == "Address already in use"


def test_a_port_is_bound_again_while_its_former_connections_end() -> None:
    address = ("127.0.0.1", 0)
    for _ in range(2):
        with socket.socket() as sock:
            sockets.bind_port(sock, address)
            sock.listen()
            address = sock.getsockname()
            with socket.create_connection(address) as client:
                sock.accept()[0].close()
                assert client.recv(1) == b""


def test_copies_of_a_listening_socket_are_served_one_after_the_other() -> None:
    async def scenario(kept):
        for _ in range(3):
            reader, writer = await asyncio.open_connection(*kept.getsockname())
            with closing(await asyncio.start_server(lambda _, accepted: accepted.close(), sock=kept.dup())):
                assert await reader.read() == b""
            writer.close()
            await writer.wait_closed()

    with socket.create_server(("127.0.0.1", 0)) as kept:
        run(scenario(kept))


def test_the_socket_for_nginx_opens_only_where_the_kernel_names_its_peers() -> None:
    if not HAS_NGINX:
        with pytest.raises(OSError, match="needs Linux"):
            loopback.listening(("127.0.0.1", 0))
    assert sockets.is_own_address("127.0.0.1")


def test_a_write_to_a_transport_that_has_just_failed_is_dropped() -> None:
    async def scenario(address):
        transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, *address)
        sockets.keep_alive(transport.get_extra_info("socket"), idle_s=60, interval_s=10, probes=5)
        sockets.limit_silence(transport.get_extra_info("socket"), 3_000)
        transport.abort()
        sockets.writer_of(transport)(b"late")

    with socket.create_server(("127.0.0.1", 0)) as server:
        run(scenario(server.getsockname()))


def read_all(program: socket.socket) -> tuple[bytes, str]:
    data = bytearray()
    try:
        while more := program.recv(1 << 20):
            data += more
    except ConnectionError:
        return bytes(data), "reset"
    # Under Wine a read that has waited for the reset does not raise.
    return bytes(data), "reset" if sockets.has_error(program, has_written_all=True) else "end"


@pytest.mark.parametrize("how", ["end", "reset"])
def test_a_tunnel_passes_on_an_answer_and_then_how_it_ended(how: str) -> None:
    answer = bytes(range(256)) * 8_000

    async def scenario(server, client, service):
        closed = asyncio.Queue()
        near, far = (tcp.TunnelSocket(lambda _: None, closed.put_nowait) for _ in range(2))
        for end in (near, far):
            await asyncio.get_running_loop().connect_accepted_socket(lambda end=end: end, server.accept()[0])
        near.join(far)
        far.join(near)
        if how == "end":
            client.shutdown(socket.SHUT_WR)
            assert await asyncio.to_thread(read_all, service) == (b"", "end")
        reading = asyncio.create_task(asyncio.to_thread(read_all, client))
        await asyncio.to_thread(service.sendall, answer)
        if how == "reset":
            while far.read_bytes < len(answer):
                await asyncio.sleep(0.005)
            service.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, sockets.LINGER_RESET)
        service.close()
        assert await reading == (answer, how)
        assert {await closed.get(), await closed.get()} == {near, far}

    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname(), 30) as client,
        socket.create_connection(server.getsockname(), 30) as service,
    ):
        run(scenario(server, client, service))


def test_a_reset_is_told_from_an_end_without_a_read() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname(), 30) as near:
        with server.accept()[0] as far:
            far.shutdown(socket.SHUT_WR)
            assert near.recv(1) == b""
            assert not sockets.has_error(near, has_written_all=False)
            assert not sockets.is_shut(near)
        with pytest.raises(ConnectionError):
            while True:
                near.send(b"to nobody")
        assert sockets.is_shut(near)


def udp(host: str) -> socket.socket:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sockets.bind_port(sock, (host, 0))
    return sock


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_a_bound_socket_answers_all_sizes_after_its_datagrams_were_refused(host: str) -> None:
    async def scenario(bound, connected, refusing):
        loop, received = asyncio.get_running_loop(), asyncio.Queue()
        sockets.tell_destinations(bound)
        connected.connect(("127.0.0.1", bound.getsockname()[1]))
        refusing.connect(refusing.getsockname())  # it takes datagrams from itself only

        def echo(datagrams, sender, ancillary):
            assert ancillary or host == "127.0.0.1"
            server.send(b"nobody", refusing.getsockname())
            server.send(datagrams[0], sender, ancillary)

        with (
            closing(BatchSocket(loop, bound, echo)) as server,
            closing(UdpSocket(loop, connected, lambda data, *_: received.put_nowait(data), received.put_nowait)) as client,
        ):
            assert not client.send(bytes(65_508))
            for size in (0, 1_232, 65_507):
                assert client.send(bytes(size))
                assert await received.get() == bytes(size)

    with udp("127.0.0.1") as refusing:
        run(scenario(udp(host), udp("127.0.0.1"), refusing))


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "::ffff:127.0.0.1"] if has_ipv6() else ["127.0.0.1"])
def test_a_socket_on_loopback_stays_there_after_its_answer(host: str) -> None:
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as sock:
        if ":" in host:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        sockets.bind_port(sock, (host, 0))
        sockets.tell_destinations(sock)
        address = sock.getsockname()
        sock.sendto(b"question", address)
        _, sender, ancillary = sockets.receive_datagram(sock)
        sockets.send_datagram(sock, b"answer", sender, ancillary)
        assert sock.recvfrom(100) == (b"answer", address)
        assert sock.getsockname() == address


def test_a_connected_socket_learns_that_nothing_listens() -> None:
    async def scenario(connected):
        errors = asyncio.Queue()
        with closing(UdpSocket(asyncio.get_running_loop(), connected, print, errors.put_nowait)) as sock:
            for _ in range(2):
                while errors.empty():  # Wine tells it at the next call only
                    sock.send(b"nobody")
                    await asyncio.sleep(0)
                assert isinstance(errors.get_nowait(), ConnectionRefusedError)

    with udp("127.0.0.1") as refusing, udp("127.0.0.1") as connected:
        refusing.connect(refusing.getsockname())
        connected.connect(refusing.getsockname())
        run(scenario(connected))


def test_a_short_life_is_that_of_one_datagram() -> None:
    with udp("127.0.0.1") as sock:
        usual = sock.getsockopt(socket.IPPROTO_IP, socket.IP_TTL)
        sockets.send_datagram(sock, b"opener", sock.getsockname(), sockets.with_ttl("127.0.0.1", 2))
        assert sockets.receive_datagram(sock) == (b"opener", sock.getsockname(), [])
        assert sock.getsockopt(socket.IPPROTO_IP, socket.IP_TTL) == usual
