"""What roles share when they connect: the timeout, the end of a cancelled dial, and addresses and failures as text."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, TypeGuard

from majula.system.sockets import error_text
from majula.wire.addresses import join_address

DIAL_S = 5.0
"""Timeout for the first answer of an address. A SYN that is lost twice is sent again after 3 s. Later ones follow ever more
seldom, so a new attempt finds a returning peer sooner."""


async def connect_to_first[T](addresses: Sequence[str], port: int, connect: Callable[[str, int], Awaitable[T]]) -> T:
    """Try one IP address after the other. Raises the OSError of the last one, or that of TLS."""
    for address in addresses[:-1]:
        try:
            return await connect(address, port)
        except OSError as error:
            if isinstance(error, ssl.SSLError):
                raise
    return await connect(addresses[-1], port)


def is_closed_silently(transport: asyncio.BaseTransport | None) -> bool:
    """Whether the socket of a TCP transport without TLS is closed although `connection_lost` has not returned. Then that call
    never comes, and every use of the transport raises. uvloop does this if a dial is cancelled after `connection_made`."""
    if transport is None or transport.get_extra_info("ssl_object") is not None:
        return False
    connection = transport.get_extra_info("socket")
    return connection is None or bool(connection.fileno() < 0)


def joined(where: Any) -> str:
    """A socket's address as `host:port` or `[v6]:port`."""
    return join_address(where[0], where[1])


def describe(error: Exception) -> str:
    """Why a connection has failed, in words."""
    if isinstance(error, ssl.SSLError):  # its number is not an errno
        cause = (getattr(error, "reason", "") or "the connection was closed").lower().replace("_", " ")
        return f"no TLS there ({cause}): check that it is a node, and that `tls` is the same on both sides"
    # asyncio's own text has the address, but not the reason. A reset during the TLS handshake has neither number nor text.
    return error_text(error) if has_errno(error) else str(error)[:200] or "the connection was closed"


def has_errno(error: BaseException) -> TypeGuard[OSError]:
    """Whether `error_text` knows its cause."""
    return isinstance(error, OSError) and not isinstance(error, socket.gaierror) and (error.errno or 0) > 0
