"""Local sockets, and options of TCP and UDP: the same facts on every system."""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import AsyncIterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from majula.system import files, sockets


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
