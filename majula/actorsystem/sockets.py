"""Get listening sockets from the main process, by name, over a Unix socket (SCM_RIGHTS).

Request and answer are one packet each (SOCK_SEQPACKET). The request is a MessagePack list of names. The answer is `ok` with the
descriptors in the same order, or the reason of a refusal. `majula.runner.socket_passing` is the other side.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
from collections.abc import Sequence

import msgspec

NAME = "sockets.sock"
REQUEST_BYTES = 4_096
"""Maximum size of a request."""
MOST_SOCKETS = 64
"""Maximum number of names in a request; the kernel passes up to 253 descriptors in a message."""


class SocketsRefused(OSError):
    """The main process refuses to pass these sockets; the text has the reason."""


def peer_uid(connection: socket.socket) -> int:
    """The user id of the process at the other end of a Unix socket, from the kernel."""
    size = struct.calcsize("iII")
    _pid, uid, _gid = struct.unpack("iII", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, size))
    return int(uid)


async def take_sockets(run_dir: str, names: Sequence[str], *, timeout_s: float = 5.0) -> dict[str, socket.socket]:
    """The listening sockets of these names, non-blocking. The main process keeps copies, so no connection is refused in a
    restart.

    Args:
        run_dir: of this node.
        names: at most 64, from `ChildSpec.sockets`.
        timeout_s: seconds for the whole exchange.
    Raises:
        SocketsRefused: no such socket, or another user serves the run directory.
        OSError: no process serves it, or there was no answer in time.
    """
    if not names:
        return {}
    if len(names) > MOST_SOCKETS:
        raise SocketsRefused(f"{len(names)} sockets requested, more than the limit of {MOST_SOCKETS}")
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.setblocking(False)
        connection.connect(f"{run_dir}/{NAME}")
        if (uid := peer_uid(connection)) != os.geteuid():
            raise SocketsRefused(f"{run_dir}/{NAME} is served by user {uid}")
        connection.send(msgspec.msgpack.encode(list(names)))
        try:
            async with asyncio.timeout(timeout_s):
                await _readable(connection)
        except TimeoutError as error:
            raise TimeoutError(f"no answer from {run_dir}/{NAME} within {timeout_s:g} s") from error
        answer, descriptors, _flags, _address = socket.recv_fds(connection, REQUEST_BYTES, MOST_SOCKETS)
    taken = [socket.socket(fileno=descriptor) for descriptor in descriptors]
    if answer != b"ok" or len(taken) != len(names):
        for found in taken:
            found.close()
        raise SocketsRefused(answer.decode("utf-8", "replace") or "the main process closed the connection")
    for found in taken:
        found.setblocking(False)
        os.set_inheritable(found.fileno(), False)
    return dict(zip(names, taken, strict=True))


async def _readable(connection: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_reader(connection.fileno(), ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(connection.fileno())
