"""A node asks two UDP ports of the signaling server from where its datagrams come. If the answers differ, its NAT maps each
destination to another port, and so the address is of no use to a third party (RFC 4787, 4.1)."""

from __future__ import annotations

import struct
from collections.abc import Collection
from ipaddress import IPv6Address
from typing import Final, Literal

from msgspec import Struct

Endpoint = tuple[str, int]
"""IP address and port. One of IPv4 is never written as one of IPv6."""

NatKind = Literal["unknown", "blocked", "none", "stable", "changing"]

ASK_ADDRESS: Final = 102
TELL_ADDRESS: Final = 103
NONCE_BYTES: Final = 12

_DATAGRAM: Final = struct.Struct("<4xB12s16sH")  # command, nonce, address, port: a request is as long as its answer

DIRECT_WITH: Final[dict[NatKind, str]] = {
    "unknown": "not known: only one of the server's two UDP ports answers",
    "blocked": "nodes of the same network only",
    "none": "nodes behind any NAT, unless a firewall is in the way",
    "stable": "nodes behind any NAT that keeps its port; behind one that changes it, only if this NAT does not filter by port",
    "changing": "nodes without a NAT, with a forwarded port, or whose NAT keeps its port and does not filter by port",
}


def answer(request: bytes, sender: Endpoint) -> bytes | None:
    """The server's answer; None: this is no request."""
    if len(request) != _DATAGRAM.size or request[4] != ASK_ADDRESS:
        return None
    host, port = sender
    packed = IPv6Address(host if ":" in host else f"::ffff:{host}").packed
    return _DATAGRAM.pack(TELL_ADDRESS, _DATAGRAM.unpack(request)[1], packed, port)


class Reachability(Struct, frozen=True):
    """The result of a check. local: addresses of the node's socket. public: as the server sees it; None: not known."""

    local: tuple[Endpoint, ...] = ()
    public: Endpoint | None = None
    nat: NatKind = "unknown"

    @property
    def candidates(self) -> tuple[Endpoint, ...]:
        """Where other nodes may try. The public host with the local port is for a port that was forwarded by hand."""
        public = (self.public, *((self.public[0], port) for _, port in self.local[:1])) if self.public else ()
        return tuple(dict.fromkeys((*public, *self.local)))


class Netcheck:
    """One check. Send `requests` a few times, until `is_complete`."""

    def __init__(self, servers: Collection[Endpoint]) -> None:
        self._servers = frozenset(servers)
        self._sent_at: dict[tuple[Endpoint, bytes], float] = {}
        self._seen: dict[Endpoint, Endpoint] = {}
        self.rtt_s = 0.0

    def requests(self, nonce: bytes, now: float) -> list[tuple[Endpoint, bytes]]:
        """One for each port that has not answered."""
        silent = sorted(self._servers - self._seen.keys())
        self._sent_at |= {(server, nonce): now for server in silent}
        return [(server, _DATAGRAM.pack(ASK_ADDRESS, nonce, b"", 0)) for server in silent]

    def receive(self, datagram: bytes, sender: Endpoint, now: float) -> None:
        """Take an answer. Anything else is ignored."""
        if len(datagram) != _DATAGRAM.size:
            return
        _, nonce, packed, port = _DATAGRAM.unpack(datagram)
        if (sent_at := self._sent_at.get((sender, nonce))) is not None:
            host = IPv6Address(packed)
            self._seen[sender], self.rtt_s = (str(host.ipv4_mapped or host), port), now - sent_at

    @property
    def is_complete(self) -> bool:
        return len(self._seen) == len(self._servers)

    @property
    def loss(self) -> float:
        """The share of requests without an answer, to the ports that answer at all."""
        return 1 - len(self._seen) / max(1, sum(server in self._seen for server, _ in self._sent_at))

    def result(self, local: tuple[Endpoint, ...]) -> Reachability:
        seen = [public for _, public in sorted(self._seen.items())]
        if not seen:
            return Reachability(local, None, "blocked")
        if seen[0] in local:
            return Reachability(local, seen[0], "none")
        return Reachability(local, seen[0], "unknown" if len(seen) == 1 else "stable" if seen[0] == seen[1] else "changing")
