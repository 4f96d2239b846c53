"""Settings of the signaling server's actor."""

from __future__ import annotations

from ipaddress import ip_address

import msgspec

from majula.identity.settings import IdentitySettings
from majula.link.settings import METERED_S


class SignalingSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of the server. The reference of the server's file explains them."""

    identity: IdentitySettings
    http_port: int
    udp_port: int
    host: str = "127.0.0.1"
    read_timeout_s: float = 60.0
    write_timeout_s: float = 10.0
    ping_interval_s: float = 30.0
    pong_wait_s: float = 60.0
    message_bytes: int = 4_096
    relay_bytes_per_s: int = 2_000_000
    cleanup_interval_s: float = 300.0
    offline_timeout_s: float = 600.0
    max_nodes: int = 1_000
    attempts_per_minute: int = 100
    """Most attempts to register in a minute from one address; 0: any number."""
    has_joining_port: bool = False
    former: tuple[tuple[str, int], ...] = ()
    """Host and joining port of further listeners, for the former addresses of a public node."""

    @property
    def metered_ping_s(self) -> float:
        """Seconds between two pings of a metered node. Its answer must come within `ping_interval_s + read_timeout_s`."""
        return min(max(self.ping_interval_s, METERED_S), self.ping_interval_s + self.read_timeout_s / 2)

    @property
    def hosts(self) -> tuple[str, ...]:
        """The addresses to listen on. `::` stands for both families, which have sockets of their own."""
        address = ip_address(self.host)
        return (self.host, "0.0.0.0") if address.version == 6 and address.is_unspecified else (self.host,)  # noqa: S104

    @property
    def sockets(self) -> dict[str, tuple[str, str, int]]:
        """Protocol, host and port of each socket that the main process holds, by its name."""
        sockets = []
        for host in self.hosts:
            sockets += [("tcp", host, self.http_port), ("udp", host, self.udp_port), ("udp", host, self.http_port)]
        for host, port in self.former:
            sockets += [("tcp", host, port), ("udp", host, port + 1), ("udp", host, port)]
        return {f"signaling@{host}:{port}/{protocol}": (protocol, host, port) for protocol, host, port in sockets}
