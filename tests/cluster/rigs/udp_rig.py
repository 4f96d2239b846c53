"""Both ends of a UDP tunnel: a service that answers datagrams, and a program that sends them."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Iterator

from tests.waiting import TIMEOUT_S

MAX_DATAGRAM_BYTES = 65_507
"""The largest datagram of IPv4."""


@contextlib.contextmanager
def serving(answer: Callable[[bytes], bytes], host: str = "127.0.0.1", port: int = 0) -> Iterator[int]:
    """The port of a service that answers each datagram. Without asyncio's transports, which send no empty ones."""
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as service:
        service.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)  # beside the one of `refusing`
        service.bind((host, port))

        def read() -> None:
            data, client = service.recvfrom(MAX_DATAGRAM_BYTES)
            service.sendto(answer(data), client)

        loop.add_reader(service, read)
        try:
            yield service.getsockname()[1]
        finally:
            loop.remove_reader(service)


class Program:
    """A program that sends datagrams to one address, and accepts answers from there only."""

    def __init__(self, port: int, host: str = "127.0.0.1") -> None:
        self.socket = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.setblocking(False)
        self.socket.connect((host, port))
        self._answers: set[bytes] = set()

    async def ask(self, data: bytes) -> bytes:
        """Send until a new answer comes, as programs do. A question that was sent twice may be answered twice."""
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                self.socket.send(data)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(1.0):
                        while (answer := await loop.sock_recv(self.socket, MAX_DATAGRAM_BYTES)) in self._answers:
                            pass
                        self._answers.add(answer)
                        return answer
