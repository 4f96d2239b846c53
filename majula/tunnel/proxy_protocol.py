"""The header of the PROXY protocol, version 2: it tells a service the address of the program behind a proxy.

Section 2.2 of https://github.com/haproxy/haproxy/blob/master/doc/proxy-protocol.txt has the format.
"""

from __future__ import annotations

from ipaddress import IPv6Address, ip_address

_SIGNATURE = b"\r\n\r\n\x00\r\nQUIT\n"
_PROXY = b"\x21"
_TCP4 = b"\x11"
_TCP6 = b"\x21"


def proxy_header(program: tuple[str, int], listener: tuple[str, int]) -> bytes:
    """What a service gets before the first byte of a TCP connection.

    Args:
        program: IP address and port of the program that has connected.
        listener: where it has connected to; both addresses of one socket.
    """
    source = _packed(program[0])
    destination = _packed(listener[0])
    addresses = source + destination + program[1].to_bytes(2, "big") + listener[1].to_bytes(2, "big")
    return _SIGNATURE + _PROXY + (_TCP4 if len(source) == 4 else _TCP6) + len(addresses).to_bytes(2, "big") + addresses


def _packed(address: str) -> bytes:
    found = ip_address(address.partition("%")[0])
    # A socket for both versions shows IPv4 addresses as `::ffff:192.0.2.1`.
    return (found.ipv4_mapped or found).packed if isinstance(found, IPv6Address) else found.packed
