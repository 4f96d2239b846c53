"""A node asks two UDP ports of the signaling server from where its datagrams come. If the answers differ, its NAT maps each
destination to another port, and so the address is of no use to a third party (RFC 4787, 4.1).

Some NATs rewrite their public address wherever they find it in a datagram, so the answer obscures it (RFC 8489, 14.2). A request
asks for that in a field that older servers ignore; they and older nodes use the plain answer.

The answer also has a *stamp* for the host to which it goes. A node returns it inside its WebSocket, and so shows the server that
it receives there. The address of the WebSocket would not do: that may be of IPv6, or of a proxy.
"""

from __future__ import annotations

import struct
from collections.abc import Collection, Sequence
from hashlib import blake2s
from ipaddress import IPv6Address
from typing import Final, Literal

from msgspec import Struct

Endpoint = tuple[str, int]
"""IP address and port. One of IPv4 is never written as one of IPv6."""

NatKind = Literal["unknown", "blocked", "none", "stable", "changing"]

ASK_ADDRESS: Final = 102
TELL_ADDRESS: Final = 103
TELL_OBSCURED: Final = 104
NONCE_BYTES: Final = 12
STAMP_BYTES: Final = 4
IPV4_HOSTS: Final = 3
"""Addresses of one server that a node tries beside that of its WebSocket."""

_ENDPOINT: Final = struct.Struct("<16sH")
# Stamp, command, nonce, endpoint. A request is as long as its answer.
_DATAGRAM: Final = struct.Struct(f"<{STAMP_BYTES}sB{NONCE_BYTES}s{_ENDPOINT.size}s")
_WANTS_OBSCURED: Final = _ENDPOINT.pack(b"", 1)

# The server has one address, so a check sees neither how a NAT filters nor which port it takes for another address.
_DIRECT_WITH: Final[dict[NatKind, str]] = {
    "unknown": "not known: only one of the server's two UDP ports answers",
    "blocked": "nodes of the same network; others only if it is the server's firewall that drops UDP",
    "none": "nodes that can send to the public address, behind any NAT, unless a firewall is in the way",
    "stable": "most nodes behind a NAT; if that changes its port and this one filters by port, after a port search",
    "changing": "nodes without a NAT, or whose NAT keeps or forwards its port; if they filter by port, after a port search",
}


def answer(request: bytes, sender: Endpoint, stamp: bytes = b"") -> bytes | None:
    """The server's answer; None: this is no request."""
    if len(request) != _DATAGRAM.size or request[4] != ASK_ADDRESS:
        return None
    _, _, nonce, wish = _DATAGRAM.unpack(request)
    host, port = sender
    endpoint = _ENDPOINT.pack(IPv6Address(host if is_ipv6(host) else f"::ffff:{host}").packed, port)
    if wish == _WANTS_OBSCURED:
        return _DATAGRAM.pack(stamp, TELL_OBSCURED, nonce, _masked(endpoint, nonce))
    return _DATAGRAM.pack(b"", TELL_ADDRESS, nonce, endpoint)


def is_ipv6(host: str) -> bool:
    return ":" in host


class Reachability(Struct, frozen=True):
    """The result of a check.

    local: addresses of the node's socket. public: as the server sees it, by IPv4 if that passes; None: not known.
    nat: before `public`. public_ipv6: if `public` is of IPv4, and the server answers by IPv6 too.
    """

    local: tuple[Endpoint, ...] = ()
    public: Endpoint | None = None
    nat: NatKind = "unknown"
    public_ipv6: Endpoint | None = None

    @property
    def candidates(self) -> tuple[Endpoint, ...]:
        """Where other nodes may try. The public host with the local port is for a port that was forwarded by hand."""
        public = (self.public, *((self.public[0], port) for _, port in self.local[:1])) if self.public else ()
        return tuple(dict.fromkeys(filter(None, (*public, self.public_ipv6, *self.local))))

    @property
    def direct_with(self) -> str:
        """The nodes with which direct links are possible, in words."""
        if self.public is None and self.nat == "unknown":
            return (
                "not known: the server is reached by IPv6, and may answer UDP only at an IPv4 address that this node cannot reach"
            )
        if self.public is not None and is_ipv6(self.public[0]):
            return f"by IPv6 only, since no public IPv4 address is known: {_DIRECT_WITH[self.nat]}"
        return _DIRECT_WITH[self.nat]


class ServerAddresses(Struct, frozen=True):
    """Where a signaling server may answer by UDP.

    host: the address at which the WebSocket has reached it, or a proxy before it. ipv4_hosts: its others, if `host` is of IPv6.
    has_ipv6: whether it answers by IPv6; None: it does not say.
    """

    host: str = ""
    ports: tuple[int, ...] = ()
    ipv4_hosts: tuple[str, ...] = ()
    has_ipv6: bool | None = None

    @property
    def must_answer(self) -> bool:
        """Whether silence shows that UDP is dropped. A proxy may take IPv6 for a server that has only IPv4."""
        return not is_ipv6(self.host) or bool(self.has_ipv6)

    @property
    def endpoints(self) -> list[Endpoint]:
        is_useless = is_ipv6(self.host) and self.has_ipv6 is False
        hosts = self.ipv4_hosts if is_useless else (*self.ipv4_hosts, self.host)
        return [(host, port) for host in hosts for port in self.ports]


class Netcheck:
    """One check. Send `requests` a few times, until `is_complete`.

    Args:
        servers: the ports of the server at each of its addresses. One address counts for IPv4, and one for IPv6.
        must_answer: see `ServerAddresses`.
    """

    def __init__(self, servers: Collection[Endpoint], *, must_answer: bool = True) -> None:
        self._ports = {host: sorted({server for server in servers if server[0] == host}) for host, _ in servers}
        self._must_answer = must_answer
        self._sent_at: dict[tuple[Endpoint, bytes], float] = {}
        self._seen: dict[Endpoint, Endpoint] = {}
        self._stamps: dict[Endpoint, bytes] = {}
        self.rtt_s = 0.0

    def requests(self, nonce: bytes, now: float) -> list[tuple[Endpoint, bytes]]:
        """The requests to send: one for each port that has not answered."""
        silent = [server for servers in self._ports.values() for server in servers if server not in self._seen]
        self._sent_at |= {(server, nonce): now for server in silent}
        return [(server, _DATAGRAM.pack(b"", ASK_ADDRESS, nonce, _WANTS_OBSCURED)) for server in silent]

    def receive(self, datagram: bytes, sender: Endpoint, now: float) -> None:
        """Take an answer. Anything else is ignored."""
        if len(datagram) != _DATAGRAM.size or datagram[4] not in (TELL_ADDRESS, TELL_OBSCURED):
            return
        stamp, command, nonce, endpoint = _DATAGRAM.unpack(datagram)
        if (sent_at := self._sent_at.get((sender, nonce))) is not None:
            packed, port = _ENDPOINT.unpack(_masked(endpoint, nonce) if command == TELL_OBSCURED else endpoint)
            address = IPv6Address(packed)
            host = str(address.ipv4_mapped or address)
            self._seen[sender] = (host, port)
            self._stamps[sender] = stamp
            self.rtt_s = now - sent_at

    def stamp_of(self, public: Endpoint | None) -> bytes:
        """The stamp that has come with this address; empty: there is none."""
        return next((self._stamps[server] for server, seen in self._seen.items() if seen == public), b"")

    @property
    def is_complete(self) -> bool:
        return all(server in self._seen for servers in self._best() for server in servers)

    @property
    def answering(self) -> list[Endpoint]:
        """The ports at the addresses that count and have answered. It is enough to ask these again."""
        return [server for servers in self._best() if self._answers(servers) for server in servers]

    @property
    def loss(self) -> float:
        """The share of requests without an answer, to the ports that answer at all."""
        return 1 - len(self._seen) / max(1, sum(1 for server, _ in self._sent_at if server in self._seen))

    def result(self, local: tuple[Endpoint, ...]) -> Reachability:
        by_family = list(filter(None, map(self._answers, self._best())))
        if not by_family:
            return Reachability(local, None, "blocked" if self._must_answer else "unknown")
        seen, *others = by_family
        return Reachability(local, seen[0], _kind(seen, local), others[0][0] if others else None)

    def _best(self) -> list[list[Endpoint]]:
        """The ports of the address with the most answers: for IPv4, then for IPv6."""
        families = ([ports for host, ports in self._ports.items() if is_ipv6(host) == wanted] for wanted in (False, True))
        return [max(family, key=lambda servers: len(self._answers(servers))) for family in families if family]

    def _answers(self, servers: Sequence[Endpoint]) -> list[Endpoint]:
        return [self._seen[server] for server in servers if server in self._seen]


def _kind(seen: Sequence[Endpoint], local: Collection[Endpoint]) -> NatKind:
    if len(set(seen)) > 1:
        return "changing"
    if seen[0] in local:
        return "none"
    return "stable" if len(seen) > 1 else "unknown"


def _masked(endpoint: bytes, nonce: bytes) -> bytes:
    """Mask an endpoint, or unmask a masked one. The mask is no secret."""
    mask = blake2s(nonce, digest_size=len(endpoint)).digest()
    return (int.from_bytes(endpoint) ^ int.from_bytes(mask)).to_bytes(len(endpoint))
