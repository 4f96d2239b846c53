"""How ssh gets a connection from its `ProxyCommand`.

It is handed the socket (`ProxyUseFdpass`), so that no process copies its bytes. On Windows ssh cannot take one, and the command
copies them. `majula ssh` runs this file as that command. Each login waits for it, so it imports little, and nothing of Majula.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Sequence

PASSES_SOCKETS = sys.platform != "win32"
"""Whether a `ProxyCommand` can pass its socket to ssh. Else ssh talks through pipes, and runs the command without a shell."""

_COPY_BYTES = 1 << 16


def dial(address: str) -> socket.socket:
    """Connect to the tunnel at `host:port`, or end the process with the reason."""
    host, _, port = address.rpartition(":")
    try:
        return socket.create_connection((host, int(port)))
    except OSError as error:
        sys.exit(f"the tunnel at {address} cannot be reached: {error.strerror}; the node must run on this machine")


if sys.platform == "win32":

    def hand_over(connection: socket.socket) -> None:
        """Copy between the connection and ssh's pipes, until the server or ssh has ended it."""
        import msvcrt  # noqa: PLC0415
        from contextlib import suppress  # noqa: PLC0415
        from threading import Thread  # noqa: PLC0415

        def send() -> None:
            with suppress(OSError):  # the other direction finds that too
                while data := os.read(0, _COPY_BYTES):
                    connection.sendall(data)
                connection.shutdown(socket.SHUT_WR)

        for descriptor in (0, 1):
            msvcrt.setmode(descriptor, os.O_BINARY)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        Thread(target=send, daemon=True).start()
        with suppress(OSError):  # ssh reports the end of its connection
            while data := connection.recv(_COPY_BYTES):
                while data:
                    data = data[os.write(1, data) :]

    def command_line(words: Sequence[str]) -> str:
        """These words as a command that ssh runs.

        Windows' own ssh passes it to `CreateProcess`, that of Git to `sh`. Both take double quotes and forward slashes.
        """
        words = [word.replace("\\", "/") for word in words]
        return " ".join(word if all(one.isalnum() or one in "-._/:" for one in word) else f'"{word}"' for word in words)

    def find_program(name: str) -> str | None:
        """The path of a program in PATH. `shutil.which` and `CreateProcess` would look into the working directory first."""
        folders = filter(os.path.isabs, (folder.strip('"') for folder in os.get_exec_path()))
        return next(filter(os.path.isfile, (os.path.join(folder, f"{name}.exe") for folder in folders)), None)

else:

    def hand_over(connection: socket.socket) -> None:
        """Send the socket over standard output, where ssh waits for it."""
        with socket.socket(fileno=os.dup(1)) as ssh:
            socket.send_fds(ssh, [b"\0"], [connection.fileno()])

    def command_line(words: Sequence[str]) -> str:
        """These words as a command that ssh runs."""
        import shlex  # noqa: PLC0415

        return shlex.join(words)

    def find_program(name: str) -> str | None:
        """The path of a program of OpenSSH; None: it is not in PATH."""
        import shutil  # noqa: PLC0415

        return shutil.which(name)


if __name__ == "__main__":
    with dial(sys.argv[1]) as tunnel:
        hand_over(tunnel)
