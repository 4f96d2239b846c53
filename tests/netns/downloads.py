"""`python -m tests.netns.downloads serve|visit PORT`: endless downloads, and a crowd that stops reading them."""

from __future__ import annotations

import socket
import sys
import threading
from contextlib import suppress

from tests.waiting import TIMEOUT_S

VISITORS = 250


def serve(port: int) -> None:
    listener = socket.create_server(("127.0.0.1", port), backlog=2 * VISITORS)
    print("listening", flush=True)
    while True:
        threading.Thread(target=_send, args=(listener.accept()[0],), daemon=True).start()


def _send(connection: socket.socket) -> None:
    with connection, suppress(OSError):
        while True:
            connection.sendall(bytes(1 << 16))


def visit(port: int) -> None:
    """Say when the crowd's buffers are full. After a line of input, show that each download goes on."""
    crowd = [socket.create_connection(("127.0.0.1", port), TIMEOUT_S) for _ in range(VISITORS)]
    for visitor in crowd:
        _read(visitor, 1)
    # Connections take turns. So when a further one has got this much, the others have got all that their windows allow.
    _read(socket.create_connection(("127.0.0.1", port), TIMEOUT_S), 32 << 20)
    print("full", flush=True)
    input()
    for visitor in crowd:
        _read(visitor, 2 << 20)
    print("all go on", flush=True)


def _read(visitor: socket.socket, size: int) -> None:
    while size:
        data = visitor.recv(min(size, 1 << 18))
        assert data, "a download has ended"
        size -= len(data)


if __name__ == "__main__":
    {"serve": serve, "visit": visit}[sys.argv[1]](int(sys.argv[2]))
