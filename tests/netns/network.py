"""The namespaces of one test, and what happens between them."""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import ExitStack
from types import TracebackType
from typing import Self

from tests.netns.path import Impairment
from tests.netns.space import Space
from tests.netns.wire import Wire
from tests.waiting import TIMEOUT_S

_HOSTS = 250
_FILTER = """\
table inet rig {
    set cut { type ipv4_addr; }
    set refused { type ipv4_addr; }
    chain in {
        type filter hook input priority 0;
        ip saddr @cut drop
        ip saddr @refused tcp flags & rst == 0 reject with tcp reset
    }
}
"""


class Host(Space):
    """A namespace with an address on the bridge of its network.

    Attributes:
        name: as the test calls it. address: on the bridge. addresses: on all wires too.
    """

    def __init__(self, name: str, address: str) -> None:
        super().__init__()
        self.name, self.address, self.addresses = name, address, [address]


class Network:
    """Hosts on one bridge, `10.77.0.x`, and wires `10.78.x.1` - `10.78.x.2`. Use it as a context manager.

    Its methods block for some milliseconds each: they run the commands `ip` and `nft`.
    """

    def __init__(self) -> None:
        self._kept = ExitStack()
        self._hosts: dict[str, Host] = {}
        self._numbers = iter(range(1, _HOSTS))

    def __enter__(self) -> Self:
        self._bridge = self._kept.enter_context(Space())
        self._bridge.run("ip", "-batch", "-", stdin="link add br0 type bridge forward_delay 0\nlink set br0 up\n")
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._kept.close()

    # --- building

    def host(self, name: str) -> Host:
        """The host of that name; made when it is first asked for."""
        if name not in self._hosts:
            number = len(self._hosts) + 1
            host = Host(name, f"10.77.0.{number}")
            self._kept.callback(host.close)
            self._bridge.run(
                *("ip", "link", "add", f"h{number}", "type", "veth", "peer", "name", "eth0", "netns", str(host.pid)),
            )
            self._bridge.run("ip", "link", "set", f"h{number}", "master", "br0", "up")
            host.run("ip", "-batch", "-", stdin=f"addr add {host.address}/16 dev eth0\nlink set eth0 up\n")
            host.run("nft", "-f", "-", stdin=_FILTER)
            self._hosts[name] = host
        return self._hosts[name]

    def wire(self, first: str, second: str, impairment: Impairment | None = None, *, seed: str = "", mtu: int = 1500) -> Wire:
        """A wire of its own between two hosts, beside the bridge.

        Args:
            impairment: of both directions at the start.
            seed: of all random numbers; the default is made of the names.
            mtu: bytes of a packet; larger ones let more bytes through (some 30,000 packets/s is what the device carries).
        """
        ends = self.host(first), self.host(second)
        number = next(self._numbers)
        wire = Wire(
            *ends,
            name=f"w{number}",
            seed=seed or f"{first}-{second}-{number}",
            addresses=(f"10.78.{number}.1", f"10.78.{number}.2"),
            mtu=mtu,
        )
        self._kept.callback(wire.close)
        for host, address in zip(ends, wire.addresses, strict=True):
            host.addresses.append(address)
        if impairment is not None:
            wire.impair(impairment)
        return wire

    # --- harm

    def cut(self, first: str, second: str) -> None:
        """Nothing passes any more between two hosts, by bridge or wire; nobody is told."""
        self.half_open(first, second)
        self.half_open(second, first)

    def half_open(self, source: str, target: str) -> None:
        """What `source` sends does not reach `target` any more; the other direction works."""
        self._change("add", "cut", source, target)

    def refuse(self, first: str, second: str) -> None:
        """Whatever TCP one sends to the other is answered by a reset, as by a firewall that says so."""
        self._change("add", "refused", first, second)
        self._change("add", "refused", second, first)

    def heal(self, first: str, second: str) -> None:
        """Between these two all is well again."""
        for source, target in ((first, second), (second, first)):
            for kind in ("cut", "refused"):
                self._change("remove", kind, source, target)

    def partition(self, *sides: Iterable[str]) -> None:
        """Cut every host of one side from every host of all others."""
        parts = [list(side) for side in sides]
        for at, side in enumerate(parts):
            for other in parts[at + 1 :]:
                for first in side:
                    for second in other:
                        self.cut(first, second)

    def merge(self) -> None:
        """Between all hosts all is well again."""
        for host in self._hosts.values():
            host.run("nft", "flush set inet rig cut; flush set inet rig refused")

    def unplug(self, name: str) -> None:
        """Take the host's cable off the bridge: the interface stays, its carrier is gone."""
        self._bridge.run("ip", "link", "set", self._port(name), "down")

    def plug(self, name: str) -> None:
        """Put the cable back. The kernel notices the carrier a moment later, and drops packets until then."""
        port, deadline = self._port(name), time.monotonic() + TIMEOUT_S
        self._bridge.run("ip", "link", "set", port, "up")
        while not (
            "state forwarding" in self._bridge.run("ip", "-details", "link", "show", port)
            and "state UP" in self._hosts[name].run("ip", "link", "show", "eth0")
        ):
            assert time.monotonic() < deadline, f"{name} has no carrier"

    def _port(self, name: str) -> str:
        return f"h{list(self._hosts).index(name) + 1}"

    def _change(self, verb: str, kind: str, source: str, target: str) -> None:
        addresses = ", ".join(self._hosts[source].addresses)
        if verb == "remove":  # what is not there cannot be deleted: add it first
            self._hosts[target].run(
                "nft", f"add element inet rig {kind} {{ {addresses} }}; delete element inet rig {kind} {{ {addresses} }}"
            )
        else:
            self._hosts[target].run("nft", f"add element inet rig {kind} {{ {addresses} }}")
