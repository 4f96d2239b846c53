"""TCP sockets on loopback that only the node's user can use. By them nginx and the gateways reach the tunnel actor.

A Unix socket would be simpler, but it has no reset, and its full queue refuses where TCP waits. Two things replace its file mode:

- The listener asks the kernel who has connected (`peer_of`).
- Whoever may dial an address holds it with a bound socket (`reserve`, `share`). Only the same user can bind it again, so no other
  user gets the requests while the tunnel actor does not listen.

Only Linux has both. On other systems no such socket can be bound.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterable
from typing import Any, NamedTuple
from zlib import crc32

from majula.system.sockets import look_up_tcp, share_port
from majula.tunnel.expose import INTERNAL_NETWORK

Endpoint = tuple[str, int]

_PORT = 61_077  # above the ports that Linux gives to outgoing connections
_ATTEMPTS = 8
_TCP_LISTEN = 10


class Peer(NamedTuple):
    """The other end of a connection within this machine."""

    uid: int
    unread_bytes: int


def reserve(key: str) -> socket.socket:
    """A socket that holds a free address. Raises OSError.

    A key gets the same address at each start if that is free, because nginx's consistent hash depends on the addresses.
    """
    first = crc32(key.encode())
    hosts = [str(INTERNAL_NETWORK[1 + (first + step) % (INTERNAL_NETWORK.num_addresses - 2)]) for step in range(_ATTEMPTS)]
    for host in hosts:
        with contextlib.suppress(OSError):  # it is taken
            return _bound((host, _PORT), is_shared=False)
    with socket.socket() as probe:  # a port that the kernel has chosen would be given back by `shutdown`
        probe.bind((hosts[0], 0))
        endpoint = probe.getsockname()
    return _bound(endpoint, is_shared=False)


def share(endpoint: Endpoint) -> socket.socket:
    """A further socket at a reserved address, to hold it or to listen. Raises OSError."""
    return _bound(endpoint, is_shared=True)


def _bound(endpoint: Endpoint, *, is_shared: bool) -> socket.socket:
    bound = socket.socket()
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # past the connections of a former listener
        share_port(bound, is_shared=is_shared)
        bound.bind(endpoint)
        if not is_shared:
            # With SO_REUSEADDR, `bind` may skip the search for other holders; `listen` never does. The address stays bound.
            bound.listen()
            bound.shutdown(socket.SHUT_RDWR)
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)  # it would let any user bind beside a socket that only holds
        share_port(bound, is_shared=True)
    except OSError:
        bound.close()
        raise
    return bound


def listening(endpoint: Endpoint) -> socket.socket:
    """A socket at a reserved address, for `create_server`. Raises OSError, also if the kernel would not name its peers."""
    bound = share(endpoint)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # its connections inherit it
        bound.listen()
        if look_up_tcp(endpoint, ("0.0.0.0", 0)) is None:  # noqa: S104 - a listener has no remote address
            raise OSError("this kernel does not say which user has connected: it needs sock_diag (the module tcp_diag)")
    except OSError:
        bound.close()
        raise
    return bound


class SharedAddresses:
    """Holds the reserved addresses that a process may dial."""

    def __init__(self) -> None:
        self._held: dict[Endpoint, socket.socket] = {}

    def hold(self, endpoints: Iterable[Endpoint]) -> set[Endpoint]:
        """Hold these and no others. Returns those that cannot be held, and so must not be dialled."""
        wanted = set(endpoints)
        for endpoint in self._held.keys() - wanted:
            self._held.pop(endpoint).close()
        for endpoint in wanted - self._held.keys():
            with contextlib.suppress(OSError):
                self._held[endpoint] = share(endpoint)
        return wanted - self._held.keys()


def peer_of(connection: Any) -> Peer | None:
    """The other end of an IPv4 connection; None: no process has it any more, or the kernel does not say."""
    try:
        found = look_up_tcp(connection.getpeername(), connection.getsockname())
    except OSError:
        return None
    if found is None:
        return None
    state, unread_bytes, uid, inode = found
    # Without the connection, the kernel names a listener at its port. A closed socket has no inode, and may have uid 0.
    return Peer(uid, unread_bytes) if inode and state != _TCP_LISTEN else None
