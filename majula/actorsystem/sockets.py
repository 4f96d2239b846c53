"""Get listening sockets from the main process, by name, over a Unix socket (SCM_RIGHTS).

Request and answer are one packet each (SOCK_SEQPACKET), in MessagePack. The request maps each name to an *obstacle*: why the
actor cannot serve that socket now, such as a missing certificate, or an empty text. The main process closes a socket with an
obstacle, and tries to open the others. The `Answer` carries the descriptors of the open ones, in the order of the request.
`majula.runner.socket_passing` is the other side.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping

import msgspec

NAME = "sockets.sock"
PACKET_BYTES = 128 << 10
"""Maximum size of a request or an answer."""
MOST_SOCKETS = 64
"""Maximum number of names in a request; the kernel passes up to 253 descriptors in a message."""
RETRY_S = 1.0
"""Between two requests for a closed socket."""
_REASON_BYTES = 1_000


class Answer(msgspec.Struct, frozen=True):
    """closed: why there is no socket, by name. refusal: why the whole request is refused; empty: it is not."""

    closed: dict[str, str] = {}
    refusal: str = ""


class Taken(dict[str, socket.socket]):
    """The open sockets by name. closed: for each of the others a sentence with role, address and cause."""

    def __init__(self, sockets: Mapping[str, socket.socket], closed: dict[str, str]) -> None:
        super().__init__(sockets)
        self.closed = closed


class SocketsRefused(OSError):
    """The main process refuses to pass these sockets; the text has the reason."""


def peer_uid(connection: socket.socket) -> int:
    """The user id of the process at the other end of a Unix socket, from the kernel."""
    size = struct.calcsize("iII")
    _pid, uid, _gid = struct.unpack("iII", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, size))
    return int(uid)


def fitted(reason: str) -> str:
    """The reason as it fits into a packet. The name of a file may have bytes that are not UTF-8."""
    return reason.encode(errors="backslashreplace")[:_REASON_BYTES].decode(errors="ignore")


async def take_sockets(
    run_dir: str, names: Collection[str], *, obstacles: Mapping[str, str] | None = None, timeout_s: float = 5.0
) -> Taken:
    """Those of these listening sockets that can be opened, non-blocking. The main process keeps copies, so no connection is
    refused in a restart.

    Args:
        run_dir: of this node.
        names: at most 64, from `ChildSpec.sockets`.
        obstacles: why the actor cannot serve a socket now, by name. Such a socket is closed.
        timeout_s: seconds for the whole exchange.
    Raises:
        SocketsRefused: no such socket, or another user serves the run directory.
        OSError: no process serves it, or there was no answer in time.
    """
    if not names:
        return Taken({}, {})
    if len(names) > MOST_SOCKETS:
        raise SocketsRefused(f"{len(names)} sockets requested, more than the limit of {MOST_SOCKETS}")
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.setblocking(False)
        connection.connect(f"{run_dir}/{NAME}")
        if (uid := peer_uid(connection)) != os.geteuid():
            raise SocketsRefused(f"{run_dir}/{NAME} is served by user {uid}")
        connection.send(msgspec.msgpack.encode({name: fitted((obstacles or {}).get(name, "")) for name in names}))
        try:
            async with asyncio.timeout(timeout_s):
                await _readable(connection)
        except TimeoutError as error:
            raise TimeoutError(f"no answer from {run_dir}/{NAME} within {timeout_s:g} s") from error
        packet, descriptors, _flags, _address = socket.recv_fds(connection, PACKET_BYTES, MOST_SOCKETS)
    taken = [socket.socket(fileno=descriptor) for descriptor in descriptors]
    answer = msgspec.msgpack.decode(packet, type=Answer) if packet else Answer(refusal="the main process closed the connection")
    opened = [name for name in names if name not in answer.closed]
    if answer.refusal or len(taken) != len(opened):
        for found in taken:
            found.close()
        raise SocketsRefused(answer.refusal or "this process has no descriptor left")
    for found in taken:
        found.setblocking(False)
        os.set_inheritable(found.fileno(), False)
    return Taken(dict(zip(opened, taken, strict=True)), answer.closed)


async def late_sockets(
    run_dir: str, closed: Collection[str], obstacles: Callable[[], Awaitable[Mapping[str, str]]] | None = None
) -> AsyncIterator[Taken]:
    """Ask for closed sockets until all are open, and yield each answer. obstacles: returns those of `take_sockets`."""
    while closed:
        await asyncio.sleep(RETRY_S)
        present = await obstacles() if obstacles else None
        try:
            taken = await take_sockets(run_dir, closed, obstacles=present)
        except OSError:  # the main process is stalled, or is removing this actor; the open sockets must not suffer
            continue
        closed = taken.closed
        yield taken


async def _readable(connection: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_reader(connection.fileno(), ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(connection.fileno())
