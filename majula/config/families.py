"""IPv4 and IPv6 at once.

For the proxy, the signaling server and the channel of a public node, `::` stands for all addresses of both families. Each family
gets a socket of its own, so no address of IPv4 appears as `::ffff:192.0.2.1` in a header, a log or a list of networks.
"""

from __future__ import annotations

import socket
from functools import cache
from ipaddress import ip_address

from majula.config.values import split_address
from majula.wire.addresses import join_address

ALL_IPV4 = "0.0.0.0"  # noqa: S104 - only where the configuration asks for all addresses


@cache
def has_ipv6() -> bool:
    """Whether this machine has IPv6. It has none with the kernel's option `ipv6.disable=1`, and in some containers."""
    try:
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.bind(("::", 0))
    except OSError:
        return False
    return True


def listening_hosts(host: str) -> tuple[str, ...]:
    """The host of each socket for this configured one."""
    try:
        is_all = ip_address(host) == ip_address("::")
    except ValueError:  # a name
        is_all = False
    if not is_all:
        return (host,)
    return ("::", ALL_IPV4) if has_ipv6() else (ALL_IPV4,)


def usable_address(address: str) -> str:
    """`host:port` of the first of these sockets. An empty text stays empty."""
    if not address:
        return ""
    given, port = split_address(address)
    host = listening_hosts(given)[0]
    return join_address(host, port)
