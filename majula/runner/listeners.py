"""The listening sockets of a node.

The main process binds them once and keeps them. While the actor that serves a socket restarts, the kernel queues new connections,
so clients notice nothing. If the actor is in quarantine, `ConnectionRefuser` closes new connections at once instead: then clients
try the next gateway.

A listener is *closed* while its address cannot be bound, or while its actor lacks a certificate or nginx. That actor asks for the
socket again and again, and each request is a new attempt. So a socket opens only when an actor is there to serve it.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from itertools import islice, takewhile

from msgspec import Struct

from majula import findings, roles
from majula.findings import Finding
from majula.gateway.settings import LISTEN_BACKLOG
from majula.messages.base import Role
from majula.runner.exits import CANNOT_BIND, NodeExit
from majula.system import HAS_NGINX
from majula.system.sockets import PORT_DENIED, bind_local, bind_port, remove_stale
from majula.wire.addresses import join_address

# 1,024: connections that wait while their role restarts (two seconds). The kernel drops the SYN of further ones, and they
# retry.
BACKLOG = 1_024

# 64 in one turn of the loop, so that many connections do not block the main process.
_ACCEPTS_A_TURN = 64

_HTTP = 80
_FIRST_UNPRIVILEGED = 1_024
_LISTENING = "0A"  # the state in /proc/net/tcp


class Listener(Struct, frozen=True):
    """One socket to bind."""

    name: str
    """A name that is unique in the node; the actor requests the socket by it."""
    role: Role
    """The role of the actor that serves it."""
    host: str = ""
    """The host of a TCP or UDP socket, with `port`; empty: a Unix socket at `path`."""
    port: int = 0
    path: str = ""
    """The path of a Unix socket; a stale file there is replaced."""
    has_tls: bool = False
    """Whether its role serves it with TLS."""
    is_udp: bool = False
    """Whether it receives datagrams; the kernel keeps some of them while the actor restarts."""
    is_internal: bool = False
    """Whether only the node itself connects to it. The status does not offer it as an address."""

    @property
    def shown(self) -> str:
        """The address for people."""
        if not self.host:
            return f"unix:{self.path}"
        address = join_address(self.host, self.port)
        return f"{address}/udp" if self.is_udp else address

    @property
    def is_gateway_port(self) -> bool:
        """Whether it is the port of a gateway for HTTP and WebSockets."""
        return self.name.startswith("http")


class Closed(Struct, frozen=True):
    """A listener without a socket."""

    listener: Listener
    cause: str
    """Why the listener is closed, and what helps."""

    @property
    def text(self) -> str:
        """A sentence with role, address and cause."""
        return f"{self.listener.role} cannot listen on {self.listener.shown}: {self.cause}"


def closed_findings(closed: Iterable[Closed]) -> tuple[Finding, ...]:
    """A finding for each, with the role of its listener."""
    by_role: dict[Role, list[Finding]] = {}
    for entry in closed:
        finding = findings.LISTENER_CLOSED(entry.text, subject=entry.listener.shown)
        by_role.setdefault(entry.listener.role, []).append(finding)
    of_all_roles: list[Finding] = []
    for role, its_findings in by_role.items():
        of_all_roles += findings.of_role(role, its_findings)
    return tuple(of_all_roles)


class Listeners:
    """The open and the closed listeners. It begins as `bind` does."""

    def __init__(self, wanted: Iterable[Listener]) -> None:
        self._sockets: dict[str, socket.socket] = {}
        self._paths: dict[str, tuple[str, int, int]] = {}
        self.closed: dict[str, Closed] = {}
        """The listeners without a socket, by name."""
        self.bind(wanted)

    def bind(self, wanted: Iterable[Listener]) -> None:
        """Bind the new ones of `wanted`, all or none. One that is closed already is not new.

        Raises:
            NodeExit: some cannot be bound (CANNOT_BIND). The text has a line for each cause, with role and addresses.
        """
        new = [one for one in wanted if one.name not in self._sockets and one.name not in self.closed]
        self.open(new)
        addresses: dict[tuple[Role, str], list[str]] = {}
        for one in new:
            if one.name in self.closed:
                addresses.setdefault((one.role, self.closed[one.name].cause), []).append(one.shown)
        if addresses:
            self.release(one.name for one in new)
            lines = (f"{role} cannot listen on {', '.join(shown)}: {cause}" for (role, cause), shown in addresses.items())
            raise NodeExit(CANNOT_BIND, "\n".join(lines))

    def open(self, wanted: Iterable[Listener]) -> None:
        """Bind each of these that has no socket yet. One that cannot be bound is closed."""
        missing = [listener for listener in wanted if listener.name not in self._sockets]
        held = list(self._sockets.values())
        closed_before = [closed.listener for closed in self.closed.values()]
        lowest_port = min((listener.port for listener in (*missing, *closed_before) if listener.port), default=0)
        for listener in missing:
            try:
                self._sockets[listener.name] = self._bind(listener)
                self.closed.pop(listener.name, None)
            except OSError as error:
                self.closed[listener.name] = Closed(listener, _why_not(listener, error, held, lowest_port))

    def keep_closed(self, listener: Listener, cause: str) -> None:
        """Give up its socket, if it has one, until the next `open`."""
        self.release([listener.name])
        self.closed[listener.name] = Closed(listener, cause)

    def release(self, names: Iterable[str]) -> None:
        """Forget these listeners and close their sockets. Their Unix socket files are removed, unless another process has
        replaced them."""
        for name in list(names):
            self.closed.pop(name, None)
            if name in self._sockets:
                self._sockets.pop(name).close()
            if name in self._paths:
                path, *identity = self._paths.pop(name)
                try:
                    found = os.lstat(path)
                    if [found.st_dev, found.st_ino] == identity:
                        os.unlink(path)
                except FileNotFoundError:
                    continue

    def by_name(self) -> Mapping[str, socket.socket]:
        """The listening sockets. The mapping is live: it changes when one is opened or closed."""
        return self._sockets

    def close(self) -> None:
        """Close all sockets."""
        self.release(self._sockets)

    def _bind(self, listener: Listener) -> socket.socket:
        if listener.host:
            return _bind_inet(listener)
        remove_stale(listener.path)
        bound = bind_local(listener.path, _backlog(listener))
        found = os.lstat(listener.path)
        self._paths[listener.name] = (listener.path, found.st_dev, found.st_ino)
        return bound


def not_free(listener: Listener) -> str:
    """Why its address cannot be bound now; empty: it can."""
    try:
        with closing(Listeners([listener])):
            return ""
    except NodeExit as error:
        return error.reason


def _why_not(listener: Listener, error: OSError, held: list[socket.socket], lowest_port: int) -> str:
    """Why a socket cannot be bound, and what helps.

    Args:
        held: the sockets that the node uses.
        lowest_port: the lowest of all ports that it lacks, so that one command allows them all.
    """
    if error.errno == errno.EACCES and listener.port and PORT_DENIED:
        return f"permission denied; {PORT_DENIED}"
    if error.errno == errno.EACCES and 0 < listener.port < _FIRST_UNPRIVILEGED:
        # Unlike a capability, this reaches a node that runs, a user's systemd unit, and nginx.
        setting = f"net.ipv4.ip_unprivileged_port_start={lowest_port}"
        file = "/etc/sysctl.d/50-majula.conf"
        denied = (
            f"permission denied. This lets the users of the machine open ports from {lowest_port} on, at once and after a"
            f" reboot: `echo {setting} | sudo tee {file} && sudo sysctl -p {file}`"
        )
        return f"{denied}. And then: {_in_use(listener, held)}" if _is_taken(listener) else denied
    if error.errno == errno.EADDRNOTAVAIL:
        return "no interface of this machine has that address"
    return _in_use(listener, held) if error.errno == errno.EADDRINUSE else error.strerror or str(error)


def _in_use(listener: Listener, held: list[socket.socket]) -> str:
    if listener.host and any((one.family, one.type) == _kind(listener) and one.getsockname()[1] == listener.port for one in held):
        return "address in use, as this node has the port already: give that up first, or change the file and restart the node"
    if listener.port == _HTTP and not listener.is_udp and HAS_NGINX:
        return "address in use by another program. If that is the system's own nginx: `sudo systemctl disable --now nginx`"
    return "address in use by another program"


def _is_taken(listener: Listener) -> bool:
    """Whether a program listens on this TCP port of all addresses. Without the permission, `bind` does not tell."""
    with suppress(OSError), open("/proc/net/tcp6" if ":" in listener.host else "/proc/net/tcp", encoding="ascii") as table:
        rows = takewhile(lambda row: row[3] == _LISTENING, map(str.split, islice(table, 1, None)))  # they come first
        return not listener.is_udp and any(row[1].lstrip("0") == f":{listener.port:04X}" for row in rows)
    return False


class ConnectionRefuser:
    """Accepts and closes connections on sockets whose actor is in quarantine.

    Args:
        sockets: all listening sockets, by name.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, sockets: Mapping[str, socket.socket]) -> None:
        self._loop = loop
        self._sockets = sockets
        self._active: set[str] = set()

    def begin(self, names: Iterable[str]) -> None:
        """Refuse connections on those of these sockets that are open."""
        for name in (self._sockets.keys() & names) - self._active:
            if self._sockets[name].type == socket.SOCK_DGRAM:
                continue  # has no connections: what nobody reads is lost
            self._active.add(name)
            self._loop.add_reader(self._sockets[name].fileno(), self._accept, self._sockets[name])

    def end(self, names: Iterable[str]) -> None:
        """Stop refusing on these sockets, because an actor serves them. Other names are ignored."""
        for name in self._active.intersection(names):
            self._active.discard(name)
            self._loop.remove_reader(self._sockets[name].fileno())

    def end_all(self) -> None:
        """Stop refusing on all sockets."""
        self.end(tuple(self._active))

    def _accept(self, listening: socket.socket) -> None:
        for _ in range(_ACCEPTS_A_TURN):
            try:
                connection, _address = listening.accept()
            except OSError:
                return  # no more connections, or the client has closed it
            connection.close()


def _backlog(listener: Listener) -> int:
    return LISTEN_BACKLOG if listener.role.startswith(roles.GATEWAYS) else BACKLOG


def _kind(listener: Listener) -> tuple[socket.AddressFamily, socket.SocketKind]:
    family = socket.AF_INET6 if ":" in listener.host else socket.AF_INET
    return family, socket.SOCK_DGRAM if listener.is_udp else socket.SOCK_STREAM


def _bind_inet(listener: Listener) -> socket.socket:
    bound = socket.socket(*_kind(listener))
    try:
        if bound.family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        bind_port(bound, (listener.host, listener.port))
        if not listener.is_udp:
            bound.listen(_backlog(listener))
        bound.setblocking(False)
    except OSError:
        bound.close()
        raise
    return bound
