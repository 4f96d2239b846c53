"""The network of one case. Each box is a namespace, and none has a way out.

    device -- router -- internet -- router -- member1, and so on
                         |    |
                    server    spare, in a mesh with two servers

The routers masquerade, as those of `tests.netns.machines` do.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import ExitStack

import msgspec

from tests.netns.space import Space

SERVER = "server"
SPARE = "spare"
DEVICE = "device"
INTERFACE = "wan"
_SERVER_NET = "198.51.100"
SERVER_ADDRESS = f"{_SERVER_NET}.2"
_SPARE_NET = "203.0.113"
SPARE_ADDRESS = f"{_SPARE_NET}.2"
MAX_MEMBERS = 256
"""Each takes one /24 of 198.18.0.0/16."""

_MASQUERADE = f"""
    add table ip router
    add chain ip router out {{ type nat hook postrouting priority 100; }}
    add rule ip router out oifname {INTERFACE} masquerade
"""
# -450 is before the kernel joins fragments.
_COUNTERS = f"""
    add table inet usage
    add counter inet usage of_ip
    add counter inet usage of_tcp
    add counter inet usage of_udp
    add chain inet usage tally
    add rule inet usage tally counter name of_ip
    add rule inet usage tally meta l4proto tcp counter name of_tcp
    add rule inet usage tally meta l4proto udp counter name of_udp
    add chain inet usage in {{ type filter hook prerouting priority -450; }}
    add rule inet usage in iifname {INTERFACE} jump tally
    add chain inet usage out {{ type filter hook postrouting priority 0; }}
    add rule inet usage out oifname {INTERFACE} jump tally
"""
_SILENCE = f"""
    add table inet silence
    add chain inet silence in {{ type filter hook prerouting priority 0; }}
    add rule inet silence in iifname {INTERFACE} drop
    add chain inet silence out {{ type filter hook postrouting priority 0; }}
    add rule inet silence out oifname {INTERFACE} drop
"""


class Count(msgspec.Struct, frozen=True):
    """Whole IP packets, in both directions."""

    bytes: int
    packets: int


class Traffic(msgspec.Struct, frozen=True):
    """total: of all protocols, also ICMP."""

    total: Count
    tcp: Count
    udp: Count


def build(stack: ExitStack, members: Sequence[str], *, has_spare: bool = False) -> dict[str, Space]:
    """The namespaces of the servers and of these members, by name. They end with the stack."""
    internet = stack.enter_context(Space())
    spaces = {name: stack.enter_context(Space()) for name in (SERVER, *members)}
    _attach(spaces[SERVER], internet, _SERVER_NET)
    if has_spare:
        spaces[SPARE] = stack.enter_context(Space())
        _attach(spaces[SPARE], internet, _SPARE_NET)
    for number, name in enumerate(members):
        router = stack.enter_context(Space())
        _attach(router, internet, f"198.18.{number}")
        _attach(spaces[name], router, "192.168.1")
        router.run("nft", "-f", "-", stdin=_MASQUERADE)
    return spaces


def member_names(others: int) -> list[str]:
    """The device, and so many members beside it."""
    return [DEVICE, *(f"member{number + 1}" for number in range(others))]


def silence(space: Space) -> None:
    """Drop every packet at the interface. It stays up, so no router reports that the machine is unreachable."""
    space.run("nft", "-f", "-", stdin=_SILENCE)


def end_silence(space: Space) -> None:
    space.run("nft", "delete", "table", "inet", "silence")


def start_counting(space: Space) -> None:
    space.run("nft", "-f", "-", stdin=_COUNTERS)


def counted(space: Space) -> Traffic:
    """What has passed the interface since `start_counting`."""
    listed = json.loads(space.run("nft", "--json", "list", "counters"))["nftables"]
    counters = [entry["counter"] for entry in listed if "counter" in entry]
    counts = {counter["name"]: Count(counter["bytes"], counter["packets"]) for counter in counters}
    return Traffic(counts["of_ip"], counts["of_tcp"], counts["of_udp"])


def _attach(host: Space, router: Space, net: str) -> None:
    """Connect the host, NET.2, to its router, NET.1."""
    port = f"to{host.pid}"
    router.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
    router.run("ip", "link", "add", port, "type", "veth", "peer", "name", INTERFACE, "netns", str(host.pid))
    router.run("ip", "-batch", "-", stdin=f"addr add {net}.1/24 dev {port}\nlink set {port} up\n")
    steps = (
        f"addr add {net}.2/24 dev {INTERFACE}",
        f"link set {INTERFACE} gso_max_segs 1 up",  # or several TCP segments would count as one, with one header
        f"route add default via {net}.1",
    )
    host.run("ip", "-batch", "-", stdin="".join(f"{step}\n" for step in steps))
