"""A wire between two namespaces that harms packets, as a test sees it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path as File

import msgspec

from tests.netns.device import Answer, Order
from tests.netns.path import Counts, Impairment
from tests.netns.space import CommandFailed, Space

_REPOSITORY = File(__file__).parents[2]
_QUEUE = 10_000  # packets that the kernel keeps for the device: what is lost is to be lost by the device, which counts it
_decode = msgspec.json.Decoder(Answer).decode


class Wire:
    """Between two namespaces, whose ends get these addresses. `Network.wire` chooses them for its hosts.

    Attributes:
        addresses: of the first and of the second end.
    """

    def __init__(self, first: Space, second: Space, *, name: str, seed: str, addresses: tuple[str, str], mtu: int) -> None:
        self.addresses = addresses
        self._device = subprocess.Popen(
            [sys.executable, "-m", "tests.netns.device", str(first.pid), str(second.pid), name, seed],
            cwd=_REPOSITORY,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._device.stdout is not None
        if self._device.stdout.readline() != b"up\n":
            self.close()
            raise CommandFailed("the device did not come up; its error is on standard error")
        for space, own, other in ((first, addresses[0], addresses[1]), (second, addresses[1], addresses[0])):
            space.run(
                "ip",
                "-batch",
                "-",
                stdin=f"addr add {own} peer {other} dev {name}\nlink set {name} mtu {mtu} txqueuelen {_QUEUE} up\n",
            )

    def impair(self, impairment: Impairment, *, direction: int | None = None) -> None:
        """From now on. direction: 0 is from the first end to the second, 1 back; None: both."""
        self._ask(Order(dict.fromkeys((0, 1) if direction is None else (direction,), impairment)))

    def counts(self) -> list[Counts]:
        """What happened so far to packets from the first end, and from the second."""
        return self._ask(Order()).counts

    def close(self) -> None:
        """End the device, and the wire with it."""
        self._device.kill()
        self._device.communicate()

    def _ask(self, order: Order) -> Answer:
        assert self._device.stdin is not None
        assert self._device.stdout is not None
        self._device.stdin.write(msgspec.json.encode(order) + b"\n")
        self._device.stdin.flush()
        return _decode(self._device.stdout.readline())
