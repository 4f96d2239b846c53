"""This part of the tunnel actor keeps track of the open TCP sockets and their streams.

It ends them when a stream fails, when a right is withdrawn, when memory is short, and when the actor stops. Their bytes do not
pass through it.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, partial

from majula.actors.tunnel.stream_side import StreamSide
from majula.actors.tunnel.table import TunnelTable
from majula.actors.tunnel.tcp import ActiveTunnel, TunnelSocket
from majula.auth.withdrawal import Withdrawals
from majula.errors import Overloaded, PermissionDenied
from majula.shedding import HOLDING_BYTES, Holding, Shedding
from majula.stream import Stream
from majula.stream.stream import State
from majula.tunnel.expose import why_withdrawn
from majula.tunnel.failures import BROKEN_OFF, Failure
from majula.tunnel.operations import Origin
from majula.tunnel.settings import TunnelSettings


class TunnelConnections:
    """All accepted and dialled sockets, and the streams that carry their bytes."""

    def __init__(self, node_id: str, tunnels: TunnelTable, withdrawals: Withdrawals) -> None:
        self._node_id = node_id
        self._tunnels = tunnels
        self._withdrawals = withdrawals
        self._sockets: set[TunnelSocket] = set()
        self.shedding = Shedding()

        self.sides: dict[Stream, StreamSide] = {}
        """The side of each stream that has not closed. Others only read it. The actor keeps an alias, so it is never replaced."""

    # --- sockets

    @property
    def socket_count(self) -> int:
        return len(self._sockets)

    def add_socket(self, tunnel: ActiveTunnel | None, sock: TunnelSocket) -> None:
        """Register a connected socket. `tunnel` is None if no rule of this node counts the connection."""
        self._sockets.add(sock)
        if tunnel is not None:
            tunnel.began(sock)

    def remove_socket(self, tunnel: ActiveTunnel | None, sock: TunnelSocket) -> None:
        """Forget a closed socket, and add its bytes to the totals of its tunnel."""
        self._sockets.discard(sock)
        if tunnel is not None:
            tunnel.ended(sock)

    def find_origins(self, port: int, source_port: int) -> set[Origin]:
        """Return the origins of the connections that this node has dialled to `port`. A `source_port` of 0 matches any."""
        origins = set()
        for sock in self._sockets:
            if sock.dialled is None or sock.program is None or sock.listener is None:
                continue
            _, service_port = sock.program
            _, local_port = sock.listener
            if service_port == port and source_port in (0, local_port):
                origins.add(Origin(*sock.dialled))
        return origins

    # --- streams

    def add_stream(self, side: StreamSide) -> None:
        self.sides[side.stream] = side

    def stream_opened(self, side: StreamSide) -> None:
        """Note that the other node has reached the service."""
        if side.tunnel is None:
            return
        side.tunnel.streak.end()
        if side.request.is_for_visitors and side.socket is not None:
            # A visitor is joined this late because its request can go to another target until the stream opens.
            side.join(side.socket)

    def stream_closed(self, side: StreamSide, failure: Failure | None) -> None:
        """Forget a stream. If it was reset, pass the reset on to its socket."""
        del self.sides[side.stream]
        side.cancel()
        if failure is None:
            return
        if failure.code == Overloaded.code:  # The tunnel and its service work, so only the log names the reason.
            self._tunnels.log_failure(side.request, side.stream.node, failure.reason)
        elif failure.code != BROKEN_OFF.code:  # A reset by a program is no fault of the tunnel.
            self._tunnels.report_failure(side.request, side.stream.node, failure.reason, side.tunnel)
        if side.socket is None:
            return
        if failure.follows_data:
            side.socket.reset_after_data(failure)
        else:
            side.socket.reset(failure)

    # --- rights

    def check_rights(self, sock: TunnelSocket) -> None:
        """Raise PermissionDenied if a right by which the socket's port was opened has been withdrawn."""
        for caller, verb, resource in sock.rights:
            if self._withdrawals.reason(caller, [(verb, resource)]):
                raise PermissionDenied(f"node {self._node_id} has withdrawn the right to this tunnel")

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Reset the connections that a withdrawn right has let in, even if their port was closed earlier."""
        self._withdrawals = withdrawals
        for sock in self._sockets_in_use():
            if sock.node in withdrawals.nodes:
                # Resetting the streams of a removed node is not enough, because this socket's stream may be over already.
                sock.reset(Failure(withdrawals.removal(sock.node)))
            try:
                self.check_rights(sock)
            except PermissionDenied as error:
                sock.fail(Failure.of(error))

    def reset_unexposed(self, settings: TunnelSettings) -> None:
        """Reset the dialled connections that these settings do not allow."""
        find_failure = cache(partial(why_withdrawn, settings))
        for sock in self._sockets_in_use():
            if sock.dialled is None:
                continue
            failure = find_failure(*sock.dialled)
            if failure is not None:
                sock.fail(failure)

    def _sockets_in_use(self) -> set[TunnelSocket]:
        """Return the open sockets, and the closed ones whose other side may still hold their bytes."""
        sockets = set(self._sockets)
        for side in self.sides.values():
            if side.socket is not None:
                sockets.add(side.socket)
        for sock in self._sockets:
            if sock.partner is not None:
                sockets.add(sock.partner)
        return sockets

    # --- memory

    def holdings(self) -> Iterator[Holding]:
        """Yield the connections that hold memory in either direction. SSH is left out: it may be the owner's only way in."""
        side_of = {side.socket: side for side in self.sides.values()}
        for sock in self._sockets_in_use():
            held_bytes = sock.count_waiting(in_kernel_too=self.shedding.counts_kernel)
            sent_bytes = 0
            side = side_of.get(sock)
            if side is not None:
                held_bytes += side.stream.kept_bytes
                sent_bytes = side.stream.outbound.acked
            if held_bytes >= HOLDING_BYTES and not sock.is_ssh:
                yield Holding(
                    owner=sock,
                    held_bytes=held_bytes,
                    unsent_bytes=0,
                    progress=sent_bytes + sock.count_delivered(),
                    cut_off=partial(self._cut_off, sock),
                )

    def _cut_off(self, sock: TunnelSocket, error: Overloaded, now: float) -> None:
        """Reset both ends. The programs learn no reason, but both nodes log it."""
        self.shedding.connections += 1
        sock.fail(Failure(f"node {self._node_id}: {error.message}", error.code))

    # --- stopping

    def reset_streams(self) -> None:
        """Reset the streams because this node stops, except those that still wait for its answer."""
        for side in list(self.sides.values()):
            if side.stream.state is State.REQUESTED:
                # The request stays unanswered, so the other node repeats it to the next start of this actor.
                side.cancel()
            else:
                side.reset(Failure(f"node {self._node_id} stops"))

    def close(self) -> None:
        """Cancel the work of all streams and reset all sockets, because the actor has ended."""
        for side in self.sides.values():
            side.cancel()
        for sock in list(self._sockets):
            sock.reset(Failure("the tunnel actor has ended"))
