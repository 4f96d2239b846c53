"""A laptop that sleeps: its processes stop, its clocks behave as on one of three systems, and its NAT forgets all."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import struct
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Self

from tests.cluster.rigs.node_rig import NodeRig, descendants

SYSTEMS = {"linux": (False, False), "macos": (True, False), "windows": (True, True)}
"""Whether the loop's clock and `time.monotonic` count the time in suspend."""


class Clocks:
    """Of the node that is started with `environment`."""

    def __init__(self, path: Path) -> None:
        self._path, self._shifts = path, (0.0, 0.0, 0.0)
        path.write_bytes(struct.pack("3d", *self._shifts))
        self.environment = {"SHIFTED_CLOCKS": str(path), "PYTHONPATH": f"{Path(__file__).parent / 'sleeping'}:{Path.cwd()}"}

    def shift(self, system: str, *, stopped_s: float, slept_s: float) -> None:
        """Let a stop of the processes look like a suspend."""
        counts = (*SYSTEMS[system], True)
        self._shifts = tuple(old - stopped_s + (slept_s if counts[at] else 0) for at, old in enumerate(self._shifts))
        with self._path.open("r+b") as file:
            file.write(struct.pack("3d", *self._shifts))


@asynccontextmanager
async def asleep(node: NodeRig, clocks: Clocks, system: str, *, slept_s: float = 3_600.0) -> AsyncIterator[None]:
    """The node sleeps during the block. To its clocks, that has taken `slept_s`."""
    pids = [node.process.pid, *descendants(node.process.pid)]
    _signal_all(pids, signal.SIGSTOP)
    stopped_at = time.monotonic()
    try:
        yield
        clocks.shift(system, stopped_s=time.monotonic() - stopped_at, slept_s=slept_s)
    finally:
        _signal_all(pids[::-1], signal.SIGCONT)


def _signal_all(pids: list[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


class Nat:
    """Passes TCP and UDP from `port` to a port on loopback.

    Attributes:
        is_up: while it is clear, new connections wait, as for a machine that does not answer.
        refuses: new connections fail at once, as without a route.
    """

    def __init__(self, target: int, port: int) -> None:
        self._target, self.port = ("127.0.0.1", target), port
        self.is_up, self.refuses = asyncio.Event(), False
        self.is_up.set()
        self._generation = 0
        self._mappings: dict[tuple[str, int], tuple[int, socket.socket]] = {}
        self._serving: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", self.port)
        self._udp = self._watch(self._send_out)
        self._udp.bind(("127.0.0.1", self.port))
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for sock in (self._udp, *(sock for _, sock in self._mappings.values())):
            asyncio.get_running_loop().remove_reader(sock.fileno())
            sock.close()
        for task in self._serving:
            task.cancel()
        await asyncio.gather(*self._serving, return_exceptions=True)

    def forget(self) -> None:
        """Nothing passes on the present connections any more, not even their end."""
        self._generation += 1

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._serving.add(asyncio.create_task(self._serve(reader, writer)))

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers = [writer]
        try:
            await self.is_up.wait()
            if not self.refuses:
                far_reader, far_writer = await asyncio.open_connection(*self._target)
                writers.append(far_writer)
                await asyncio.gather(self._copy(reader, far_writer), self._copy(far_reader, writer))
        finally:
            for one in writers:
                one.transport.abort()

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        generation = self._generation
        with suppress(OSError):
            while chunk := await reader.read(65_536):
                if generation == self._generation:
                    writer.write(chunk)
        if generation == self._generation:
            writer.close()

    def _watch(self, on_datagram) -> socket.socket:
        def read() -> None:
            with suppress(OSError):
                on_datagram(*sock.recvfrom(65_536))

        sock = socket.socket(type=socket.SOCK_DGRAM)
        sock.setblocking(False)
        asyncio.get_running_loop().add_reader(sock.fileno(), read)
        return sock

    def _send_out(self, datagram: bytes, sender: tuple[str, int]) -> None:
        def send_back(answer: bytes, _: object) -> None:
            if self._mappings[sender][0] == self._generation:
                self._udp.sendto(answer, sender)

        if self.refuses or not self.is_up.is_set():
            return
        if sender not in self._mappings:
            self._mappings[sender] = (self._generation, self._watch(send_back))
            self._mappings[sender][1].connect(self._target)
        generation, sock = self._mappings[sender]
        if generation == self._generation:
            sock.send(datagram)
