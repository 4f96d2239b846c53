"""The TCP connections of tunnels, accepted and dialled. Part of the tunnel actor.

Each connection has another side: a stream to another node, or a second connection. Bytes go there as they come. A side that is
full makes the other one stop reading.

If a program breaks its connection, the reset follows its last byte: the socket passes on what the kernel still has, and each side
on the way holds the reset back until its bytes have arrived. A reset that the node decides on does not wait.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address
from typing import Any, Protocol, cast

from msgspec import Struct, field
from msgspec.structs import replace

from majula.actors.io.dialing import has_errno, is_closed_silently
from majula.actors.io.loopback import Peer, peer_of
from majula.actors.tunnel.linger import Linger
from majula.errors import MajulaError
from majula.inbound.layer import count_unsent
from majula.rates import FailureStreak
from majula.system.sockets import (
    LINGER_ORDERLY,
    LINGER_RESET,
    RESET_DELAY_S,
    allow_late_options,
    error_text,
    has_error,
    is_own_address,
    is_shut,
    keep_alive,
    read_now,
    unacknowledged_bytes,
    unread_bytes,
)
from majula.tunnel.expose import allowed_addresses, check_admitted
from majula.tunnel.failures import BROKEN_OFF, SOCKET_FAILED, Failure
from majula.tunnel.request import split_target
from majula.tunnel.settings import Protocol as TunnelProtocol
from majula.tunnel.settings import Right, Rule, TunnelSettings

# What the transport buffers beyond the kernel. Larger pieces cost fewer turns, and a stream's window bounds the rest.
_WRITE_HIGH_BYTES = 256 * 1024
_READ_BYTES = 256 * 1024
# The loop does not watch a socket that it neither reads nor writes. So often such a socket is asked whether it has broken.
_WATCH_S = 1.0

# Each end of an SSH connection begins with this (RFC 4253, 4.2).
_SSH_GREETING = b"SSH-"

# Addresses of a target that are tried, one after the other.
_MAX_ADDRESSES = 4
# Not the loop's threads: links dial with those, and each connection of a stranger may ask a resolver that does not answer.
_RESOLVERS = ThreadPoolExecutor(4, thread_name_prefix="tunnel.resolve")


class Connection(Protocol):
    """A TCP connection, or a client of a UDP service."""

    read_bytes: int
    """The bytes read from the program."""
    written_bytes: int
    """The bytes written to the program."""


class Port(Protocol):
    """An open port."""

    def close(self) -> None: ...


class ActiveTunnel(Struct, eq=False):
    """A rule of this node, and its use."""

    rule: Rule
    port: Port | None = None
    """The listening port. None: it is not open yet, or another node has it."""
    connections: set[Connection] = field(default_factory=set)
    """The connections that are open now."""
    opened: int = 0
    """The number of all connections so far."""
    sent_bytes: int = 0
    """The bytes sent by the connections that have ended."""
    received_bytes: int = 0
    """The bytes received by the connections that have ended."""
    failed: str = ""
    """Why the last connection that failed did so."""
    proxy_socket: str = ""
    """The name that the proxy manager has given it; empty: it is a tunnel."""
    group: str = ""
    """The name that the targets of one proxy share; see `ProxySocket`."""
    is_up: bool = False
    """Whether the checks of this proxy target pass; see `ProxySocket`."""
    streak: FailureStreak = field(default_factory=FailureStreak)

    def set_rule(self, rule: Rule) -> None:
        """Apply a changed rule. If its owner has renewed a token, the open connections pass to the new one."""
        if rule.rights != self.rule.rights and rule == replace(self.rule, rights=rule.rights):
            for connection in self.connections:
                if isinstance(connection, TunnelSocket) and connection.rights == self.rule.rights:
                    connection.rights = rule.rights
        self.rule = rule

    def began(self, connection: Connection) -> None:
        self.connections.add(connection)
        self.opened += 1

    def ended(self, connection: Connection) -> None:
        self.connections.discard(connection)
        self.sent_bytes += connection.read_bytes
        self.received_bytes += connection.written_bytes

    def close(self) -> None:
        """Close the port. Connections stay."""
        if self.port is not None:
            self.port.close()


class OtherSide(Protocol):
    """Where the bytes of a connection go."""

    def write(self, data: bytes | memoryview) -> bool:
        """Pass bytes on. False: they are taken, but it is full now; the connection's `resume` follows."""

    def end(self) -> None:
        """Nothing more will be written."""

    def reset(self, failure: Failure) -> None:
        """End at once. What has not arrived is lost."""

    def reset_after_data(self, failure: Failure) -> None:
        """The connection has broken. Deliver what was written, then reset."""

    def resume(self) -> None:
        """The connection takes bytes again, after its `write` has returned False."""


class TunnelSocket(asyncio.Protocol):
    """One TCP connection, itself an `OtherSide`.

    Args:
        opened: called when the connection stands. `join` follows, at once or later.
        closed: called once after that, when it is over.
    """

    def __init__(self, opened: Callable[[TunnelSocket], None], closed: Callable[[TunnelSocket], None]) -> None:
        self._opened = opened
        self._closed = closed
        self._other: OtherSide | None = None
        self._early: list[bytes] = []
        self._transport: asyncio.Transport | None = None
        self._is_full = self._is_held = False
        self._has_read_all = self._has_written_all = False
        self._is_over = self._ends_in_order = False
        self._broken_by: Failure | None = None
        self._linger: Linger | None = None
        self._watch: asyncio.TimerHandle | None = None
        self.node = ""
        """The node at the other end of its stream; empty: it has no stream."""
        self.program: tuple[str, int] | None = None
        """IP address and port of the other end; None: it was reset at once."""
        self.listener: tuple[str, int] | None = None
        """IP address and port of this end; None: it was reset at once."""
        self.dialled: tuple[str, str, str] | None = None
        """The requesting node, the target and the IP address of the dial; None: the connection was accepted."""
        self.rights: tuple[Right, ...] = ()
        """The rights of the rule that has accepted the connection."""
        self.is_for_proxy = False
        """Whether nginx or a gateway of this node has the other end."""
        self.read_bytes = self.written_bytes = 0
        self._has_read_ssh = self._has_written_ssh = False

    @property
    def partner(self) -> TunnelSocket | None:
        """The other side, if that is a connection too."""
        return self._other if isinstance(self._other, TunnelSocket) else None

    @property
    def is_over(self) -> bool:
        """Whether it is closed, or about to be."""
        return self._is_over

    @property
    def is_ssh(self) -> bool:
        """Whether both ends speak SSH. A stranger cannot feign that to another kind of service."""
        return self._has_read_ssh and self._has_written_ssh

    def count_waiting(self, *, in_kernel_too: bool) -> int:
        """Return the bytes that wait in this socket, for the program or for this node to read."""
        if self._transport is None:
            return 0
        waiting_bytes = count_unsent(self._transport, in_kernel_too=in_kernel_too)
        if in_kernel_too and not self._transport.is_closing():
            waiting_bytes += unread_bytes(self._socket())
        return waiting_bytes

    def count_delivered(self) -> int:
        """Return the bytes that have reached the program's machine."""
        return self.written_bytes - (count_unsent(self._transport) if self._transport is not None else 0)

    async def connect(self, address: str, port: int) -> None:
        """Dial an IP address. If this is cancelled after `opened` was called, `closed` follows.

        Raises:
            OSError: the connection has failed.
        """
        try:
            await asyncio.get_running_loop().create_connection(lambda: self, address, port)
        except asyncio.CancelledError:
            if is_closed_silently(self._transport):
                self.connection_lost(None)
            raise

    def peer(self) -> Peer | None:
        """The other end, if a process of this machine has it."""
        return peer_of(self._transport.get_extra_info("socket")) if self._transport is not None else None

    def begin_with(self, data: bytes) -> None:
        """Pass these bytes on before those of the program. Call it before `join`."""
        self._early.insert(0, data)

    def join(self, other: OtherSide) -> None:
        """Exchange bytes with this side from now on."""
        self._other = other
        early = self._early
        self._early = []
        # All of them: `write` accepts what it is given also when it is full.
        has_room = [other.write(data) for data in early]
        if self._broken_by is not None:
            other.reset_after_data(self._broken_by)
        elif self._is_over:
            other.reset(BROKEN_OFF)
        elif self._has_read_all:
            other.end()
        elif all(has_room):
            self.resume()

    # --- OtherSide

    def write(self, data: bytes | memoryview) -> bool:
        if self._transport is None or self._is_over or self._transport.is_closing():
            return True  # the other side learns by `reset` that nobody reads
        if not self.written_bytes:
            self._has_written_ssh = data[: len(_SSH_GREETING)] == _SSH_GREETING
        self.written_bytes += len(data)
        self._transport.write(data)
        return not self._is_full

    def end(self) -> None:
        if self._transport is None or self._is_over or self._has_written_all:
            return
        self._has_written_all = True
        if self._has_read_all:
            self.close()
        else:
            with contextlib.suppress(OSError):  # it was reset just now; `connection_lost` follows
                self._transport.write_eof()

    def reset(self, failure: Failure) -> None:
        """Close at once. The other end gets a reset, so that it cannot take what it has for the whole."""
        self._is_over = True
        self._ends_in_order = False
        self._early.clear()
        if self._transport is not None:
            self._transport.abort()

    def reset_after_data(self, failure: Failure) -> None:
        if self._transport is not None and self._linger is None:
            # The other side drops what comes now. A program that reads only after it has written everything gets that far.
            self.resume()
            self._linger = Linger(self._undelivered_bytes, lambda has_arrived: self._reset_soon(failure))

    def resume(self) -> None:
        if self._transport is not None and self._is_held and not self._is_over:
            self._is_held = False
            self._transport.resume_reading()

    def break_off(self) -> None:
        """Reset this side and the other one."""
        if self._transport is not None:
            self._transport.abort()

    def fail(self, failure: Failure) -> None:
        """Reset both sides at once, with a reason. Bytes that either still holds are dropped."""
        self.reset(failure)
        if self._other is not None:
            self._other.reset(failure)

    def close(self) -> None:
        """Write what is left, then close in order."""
        if self._is_over:
            return
        self._is_over = self._ends_in_order = True
        if self._transport is not None and self._transport.get_write_buffer_size():
            # Not `close` yet: uvloop ignores an `abort` after it. `resume_writing` follows the last byte.
            self._transport.set_write_buffer_limits(high=0)
        elif self._transport is not None:
            self._transport.close()

    # --- asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # A cast: uvloop's transports have the methods of asyncio.Transport without being instances of it.
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=_WRITE_HIGH_BYTES)
        _tune(transport.get_extra_info("socket"))
        self.program = (transport.get_extra_info("peername") or ())[:2] or None
        self.listener = (transport.get_extra_info("sockname") or ())[:2] or None
        self._opened(self)

    def data_received(self, data: bytes) -> None:
        if not self.read_bytes:
            self._has_read_ssh = data.startswith(_SSH_GREETING)
        self.read_bytes += len(data)
        if self._other is None:
            # uvloop begins to read after `connection_made`, whatever that says.
            self._early.append(data)
            self._hold()
        elif not self._other.write(data):
            self._hold()

    def eof_received(self) -> bool:
        # uvloop also reports an end if a reset comes together with the last bytes. The kernel knows which it was.
        if error := self._read_rest() or self._taken_error():
            self._broke(error)
            return True
        self._has_read_all = True
        if self._other is not None:
            self._other.end()
        if self._has_written_all:
            self.close()
        return True  # stay open: the other direction may go on

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        if self._ends_in_order and self._transport is not None:
            asyncio.get_running_loop().call_soon(self._transport.close)  # asyncio would report the loss twice from here
        if self._other is not None:
            self._other.resume()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._ends_in_order and exc is None and self._transport is not None and not is_closed_silently(self._transport):
            # Not in `close`: only now the kernel has the last byte. The loop closes the socket after this call.
            with contextlib.suppress(OSError):  # it was reset just now
                self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_ORDERLY)
        if isinstance(exc, OSError) and not self._is_over:
            self._read_rest()  # a write has failed, perhaps while an answer is unread
            self._broke(exc)
        for waiting in (self._linger, self._watch):
            if waiting is not None:
                waiting.cancel()
        self._transport = None
        was_over = self._is_over
        self._is_over = True
        if not was_over and self._other is not None:
            self._other.reset(BROKEN_OFF if exc is None else Failure(describe(exc)))
        self._closed(self)

    # --- inside

    def _reset_soon(self, failure: Failure) -> None:
        if RESET_DELAY_S:
            asyncio.get_running_loop().call_later(RESET_DELAY_S, self.reset, failure)
        else:
            self.reset(failure)

    def _hold(self) -> None:
        """Read nothing until `resume`."""
        if self._transport is not None and not self._is_over:
            self._is_held = True
            self._transport.pause_reading()
            if self._watch is None:
                self._watch = asyncio.get_running_loop().call_later(_WATCH_S, self._check_held)

    def _check_held(self) -> None:
        self._watch = None
        if not self._is_held or self._is_over:
            return
        if self._has_error():
            self._broke(self._read_rest() or BrokenPipeError())
        else:
            self._hold()

    def _has_error(self) -> bool:
        return has_error(self._socket(), has_written_all=self._has_written_all)

    def _socket(self) -> Any:
        assert self._transport is not None
        return self._transport.get_extra_info("socket")

    def _read_rest(self) -> OSError | None:
        """Pass on what the kernel has of a connection that gets nothing more, even to a full side. Returns its error."""
        try:
            while data := read_now(self._socket(), _READ_BYTES):
                self.read_bytes += len(data)
                if self._other is None:
                    self._early.append(data)
                else:
                    self._other.write(data)
        except OSError as error:
            return error
        return None

    def _taken_error(self) -> OSError | None:
        """A reset that a failed write has learned first. The kernel reports it once; after that, a read looks like an end."""
        if self._has_written_all or self._transport is None:
            return None
        return ConnectionResetError() if is_shut(self._socket()) else None

    def _broke(self, error: OSError) -> None:
        """The connection has broken, and all its bytes are passed on."""
        is_reset = isinstance(error, ConnectionError) or error.errno == errno.ENOTCONN
        self._broken_by = BROKEN_OFF if is_reset else Failure(describe(error), SOCKET_FAILED)
        self._is_over = True
        self.break_off()
        if self._other is not None:
            self._other.reset_after_data(self._broken_by)

    def _undelivered_bytes(self) -> int:
        """What a reset would destroy now. For a proxy also what is unread: nginx would drop that after a failed write."""
        if self._transport is None or self._has_error():
            return 0
        peer = self.peer() if self.is_for_proxy else None
        return self._transport.get_write_buffer_size() + unacknowledged_bytes(self._socket()) + (peer.unread_bytes if peer else 0)


def _tune(connection: Any) -> None:
    allow_late_options(connection)  # `connection_lost` takes the reset back, which would destroy the bytes that are still unsent
    with contextlib.suppress(OSError):  # it was reset just now
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Until both directions have ended, the kernel closes by a reset, also if this process is killed.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)
        keep_alive(connection, idle_s=60, interval_s=10, probes=5)  # to notice a dead client or service


async def resolve(loop: asyncio.AbstractEventLoop, host: str, port: int) -> tuple[str, ...]:
    """The IP addresses of a host, in the order of the system's resolver.

    Raises:
        OSError: it has none.
    """
    with contextlib.suppress(ValueError):
        return (str(ip_address(host)),)
    try:
        found = await loop.run_in_executor(_RESOLVERS, socket.getaddrinfo, host, port, socket.AF_UNSPEC, socket.SOCK_STREAM)
    except UnicodeError:  # a label is empty or too long, or has characters that no name may have
        raise OSError(f"{host!r} is no valid host name") from None
    except socket.gaierror as error:
        raise OSError(f"{host} cannot be resolved: {str(error.strerror).lower()}") from None
    return tuple(dict.fromkeys(str(where[0]) for *_, where in found))


def exposed_addresses(
    settings: TunnelSettings, node: str, target: str, found: Sequence[str], protocol: TunnelProtocol = "tcp"
) -> tuple[str, ...]:
    """The first addresses of a target, of those that were `found`, which a node may reach through this one.

    Raises:
        PermissionDenied: there are none.
    """
    own = tuple(filter(is_own_address, found))
    port = split_target(target)[1]
    allowed = allowed_addresses(
        settings, node=node, target=target, port=port, addresses=found, own_addresses=own, protocol=protocol
    )
    return allowed[:_MAX_ADDRESSES]


async def find_exposed(settings: TunnelSettings, node: str, target: str, protocol: TunnelProtocol) -> list[str]:
    """The addresses of a target that a node may reach.

    Raises:
        MajulaError, OSError: there are none.
    """
    check_admitted(settings, node, target)
    host, port = split_target(target)
    try:
        async with asyncio.timeout(settings.connect_s):
            found = await resolve(asyncio.get_running_loop(), host, port)
    except TimeoutError:
        raise OSError(f"{host} could not be resolved within {settings.connect_s:g} s") from None
    return list(exposed_addresses(settings, node, target, found, protocol))


async def why_unexposed(settings: TunnelSettings, node: str, target: str, protocol: TunnelProtocol) -> Failure | None:
    """Why a node may not reach a target; None: it may. Nothing is sent to the target."""
    try:
        await find_exposed(settings, node, target, protocol)
    except MajulaError as error:
        return Failure.of(error)
    except OSError as error:
        return Failure(describe(error))
    return None


def describe(error: BaseException) -> str:
    """An error of a socket in words."""
    if isinstance(error, MajulaError):
        return error.message
    return error_text(error).lower() if has_errno(error) else str(error)[:200] or type(error).__name__
