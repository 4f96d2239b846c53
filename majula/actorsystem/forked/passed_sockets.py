"""Get listening sockets from another process, over a Unix socket (SCM_RIGHTS). Only on Linux.

Request and answer are one packet each (SOCK_SEQPACKET), in MessagePack. The `Answer` carries the descriptors of the open sockets,
in the order of the request. `majula.runner.socket_passing` is the other side.
"""

from __future__ import annotations

import asyncio
import os
import socket

import msgspec

from majula.actorsystem.sockets import MAX_SOCKETS, Answer, SocketsRefused
from majula.system.sockets import peer_uid

NAME = "sockets.sock"
PACKET_BYTES = 128 << 10
"""Maximum size of a request or an answer."""


async def ask_main_process(run_dir: str, obstacles: dict[str, str], timeout_s: float) -> tuple[Answer, list[socket.socket]]:
    """Request sockets from the runner over its Unix socket, for `sockets.take_sockets`."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.setblocking(False)
        connection.connect(f"{run_dir}/{NAME}")
        if (uid := peer_uid(connection)) != os.geteuid():
            raise SocketsRefused(f"{run_dir}/{NAME} is served by user {uid}")
        connection.send(msgspec.msgpack.encode(obstacles))
        try:
            async with asyncio.timeout(timeout_s):
                await _readable(connection)
        except TimeoutError as error:
            raise TimeoutError(f"no answer from {run_dir}/{NAME} within {timeout_s:g} s") from error
        packet, descriptors, _flags, _address = socket.recv_fds(connection, PACKET_BYTES, MAX_SOCKETS)
    taken = [socket.socket(fileno=descriptor) for descriptor in descriptors]
    answer = msgspec.msgpack.decode(packet, type=Answer) if packet else Answer(refusal="the main process closed the connection")
    return answer, taken


async def _readable(connection: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_reader(connection.fileno(), ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(connection.fileno())
