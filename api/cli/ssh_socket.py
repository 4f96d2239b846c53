"""Hand a connected socket to ssh (`ProxyUseFdpass`), so that no process copies its bytes.

`majula ssh` runs this file as its `ProxyCommand`. Each login waits for that, so it imports nothing of Majula.
"""

from __future__ import annotations

import os
import socket
import sys


def hand_over(connection: socket.socket) -> None:
    """Send the socket over standard output, where ssh waits for it."""
    with socket.socket(fileno=os.dup(1)) as ssh:
        socket.send_fds(ssh, [b"\0"], [connection.fileno()])


def dial(address: str) -> socket.socket:
    """Connect to the tunnel at `host:port`, or end the process with the reason."""
    host, _, port = address.rpartition(":")
    try:
        return socket.create_connection((host, int(port)))
    except OSError as error:
        sys.exit(f"the tunnel at {address} cannot be reached: {error.strerror}; the node must run on this machine")


if __name__ == "__main__":
    with dial(sys.argv[1]) as tunnel:
        hand_over(tunnel)
