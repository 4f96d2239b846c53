"""Numbered datagrams between two namespaces: what the rig's own tests count."""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import suppress

from tests.netns.space import Space
from tests.waiting import TIMEOUT_S

PORT = 7007
NOTHING_S = 0.2
"""How long to look for what must not come."""


def passes(source: Space, target: Space, address: str, *, within_s: float = TIMEOUT_S) -> bool:
    """Does a datagram that `source` sends reach `address`, which `target` has?"""
    return bool(carry(source, target, address, 1, expected=lambda: 1, within_s=within_s))


def carry(
    source: Space,
    target: Space,
    address: str,
    packets: int,
    *,
    expected: Callable[[], int],
    size: int = 64,
    within_s: float = TIMEOUT_S,
) -> list[int]:
    """Send `packets` datagrams; the numbers of those that came, in order of arrival.

    Args:
        expected: called when all are sent; how many to wait for. within_s: how long to wait for each.
    """
    with (
        target.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver,
        source.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender,
    ):
        receiver.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        receiver.bind((address, PORT))
        for number in range(packets):
            sender.sendto(number.to_bytes(4, "big").ljust(size, b"."), (address, PORT))
        arrived: list[int] = []
        count = expected()
        receiver.settimeout(within_s)
        with suppress(TimeoutError):
            while len(arrived) < count:
                arrived.append(int.from_bytes(receiver.recv(65_536)[:4], "big"))
        return arrived
