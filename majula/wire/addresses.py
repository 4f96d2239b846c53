"""Addresses as text, in the form of URLs (RFC 3986, 3.2.2), which nginx and the configuration use too."""

from typing import Any


def bracketed(host: str) -> str:
    """Put an IPv6 address in brackets, and return any other host unchanged."""
    return f"[{host}]" if ":" in host else host


def join_address(host: str, port: int) -> str:
    """Return `host:port`, or `[host]:port` for IPv6."""
    return f"{bracketed(host)}:{port}"


def link_address(address: str) -> str:
    """Where the public node with this joining port accepts links."""
    host, _, port = address.rpartition(":")
    return f"{host}:{int(port) + 1}"


def joining_address(link: str) -> str:
    """The joining port of the public node that accepts links at this address."""
    host, _, port = link.rpartition(":")
    return f"{host}:{int(port) - 1}"


def signaling_keys(address: str) -> dict[str, Any]:
    """The keys of a member's `signaling_server` for the public node with this joining port."""
    _, _, port = address.rpartition(":")
    return {"url": f"ws://{address}/ws", "udp_port": int(port) + 1}
