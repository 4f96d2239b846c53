"""The connections of proxies and mapped paths, which outlast a restart of their service's node. Part of the tunnel actor.

A connection keeps its bytes until the service is connected. While the node is away, it goes to another target or waits. No byte
is sent twice. A link can outlast a stall of its line, so a node that does not answer is avoided too, if another target is up.

A node that drains says so, and each connection leaves its stream after the running request. The connection itself stays open:
nginx may be writing a POST to it, which it could not repeat. Its next request is routed like a new connection.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from itertools import count
from math import inf

from msgspec import Struct

from majula import roles
from majula.actors.io.streams import LinkedStreams
from majula.actors.tunnel.stream_side import StreamSide
from majula.actors.tunnel.tcp import ActiveTunnel, OtherSide, TunnelSocket
from majula.actorsystem.actor import MajulaActor
from majula.auth.withdrawal import Withdrawals
from majula.errors import LimitReached
from majula.messages.proxy import DialFailed, NodeChanged
from majula.stream.stream import State
from majula.tunnel.expose import why_unreachable
from majula.tunnel.failures import BROKEN_OFF, Failure
from majula.tunnel.http_progress import HttpProgress, Phase
from majula.tunnel.settings import Rule, TunnelSettings
from majula.wire.draining import Draining

_WAIT_S = 15.0
_ANSWER_S = 1.0  # until a connection tries another node; a link stalls after as long
_MAX_WAITING = 2_048  # each takes two of the 8,192 connections of an nginx worker
# Connections of a group that dial at once after their wait. All of them would stall a small node, and flood the service's queue.
_MAX_DIALS = 100
_DIALS_S = 0.02  # between two looks at those dials
_KEPT_BYTES = 32 << 10  # a waiting connection is read so far, to notice that its visitor has left
_KEPT_READS = 64  # so that a trickling upload stays cheap
_LAST_OF_DRAIN_S = 10.0  # visitors wait for so much of a drain, which leaves the rest of their time for the start
_SILENT_S = 10.0  # an opaque connection that is silent for so long counts as a WebSocket
_REPEATED_S = 1.0  # nginx repeats a request within this time after a reset
_BAD_GATEWAY = (
    b"HTTP/1.1 502 Bad Gateway\r\nContent-Type: text/plain\r\nContent-Length: 16\r\nConnection: close\r\n\r\n502 Bad Gateway\n"
)


class VisitorSocket(TunnelSocket):
    """A connection of nginx or a gateway. It can be joined to one stream after another."""

    def __init__(
        self,
        visitors: Visitors,
        tunnel: ActiveTunnel,
        opened: Callable[[TunnelSocket], None],
        closed: Callable[[TunnelSocket], None],
    ) -> None:
        super().__init__(opened, closed)
        self._visitors = visitors
        self._progress = HttpProgress()
        self._has_left = False  # its stream, and the next request has not come
        self._moved_at = 0.0  # of an opaque connection
        self.tunnel = tunnel
        self.side: StreamSide | None = None
        self.routed_at = inf
        """Since when it has needed a service that it has not got yet."""

    @property
    def can_leave(self) -> bool:
        """Whether it would lose nothing with its stream."""
        return self._other is None or self._has_written_all or self._progress.phase is Phase.IDLE

    @property
    def is_endless(self) -> bool:
        """Whether a node that stops would wait for it in vain."""
        if self._progress.phase is Phase.OPAQUE:
            return self._visitors.time() - self._moved_at > _SILENT_S
        return self._progress.phase is Phase.ENDLESS

    def leave(self) -> None:
        """Give up the stream. A request that it has not carried is routed again."""
        if self.side is not None:
            self.side.leave()
        self.side = self._other = None
        self._has_left = not self._early
        if self._has_read_all:
            self.close()
        elif self._early:
            self._visitors.route(self)
        else:
            self.resume()

    def try_answer(self, response: bytes) -> bool:
        """Answer in place of the service. False: the connection has no request of HTTP/1."""
        if self._progress.phase is not Phase.RUNNING:
            return False
        self._early.clear()
        super().write(response)
        super().end()
        self.resume()
        return True

    def join(self, other: OtherSide) -> None:
        self.routed_at = inf
        self._moved_at = self._visitors.time()
        super().join(other)

    def write(self, data: bytes | memoryview) -> bool:
        has_room = super().write(data)
        self._progress.received(data)
        self._moved()
        return has_room

    def data_received(self, data: bytes) -> None:
        self._progress.sent(data)
        if self._other is not None:
            super().data_received(data)
            self._moved()
        elif not self._has_written_all:
            self.read_bytes += len(data)
            self._early.append(data)
            if len(self._early) > _KEPT_READS or sum(map(len, self._early)) > _KEPT_BYTES:
                self._hold()
            if self._has_left:
                self._has_left = False
                self._visitors.route(self)

    def eof_received(self) -> bool:
        if self._other is None:  # the visitor has left, so its request is not carried out
            self.reset(BROKEN_OFF)
            return True
        return super().eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        if self._other is None and self.side is not None:
            self.side.leave()
        self.side = None
        self._visitors.forget(self)

    def _moved(self) -> None:
        visitors = self._visitors
        self._moved_at = visitors.time()
        if visitors.is_leaving(self.node) and self._progress.phase is not Phase.RUNNING:
            visitors.review(self)


class _Drain(Struct):
    """The drain of another node. It still gets new requests while earlier ones hold it up and much of its time is left."""

    earlier: set[VisitorSocket]
    is_closed: bool = False


class _Wait(Struct, frozen=True):
    group: str
    timer: asyncio.TimerHandle


class Visitors:
    """Decides where each connection goes, and when.

    Args:
        connect: begins to connect to the service of a tunnel. Returns the stream, if the service is at another node.
        refused: reports why a connection of a tunnel is refused.
    """

    def __init__(
        self,
        actor: MajulaActor,
        settings: TunnelSettings,
        streams: LinkedStreams,
        *,
        connect: Callable[[ActiveTunnel, TunnelSocket], StreamSide | None],
        refused: Callable[[ActiveTunnel, str], None],
    ) -> None:
        self._actor = actor
        self.settings = settings
        self.time = actor.loop.time
        self._streams = streams
        self._connect = connect
        self._refused = refused
        self._withdrawals = Withdrawals((), ())
        self._groups: dict[str, list[ActiveTunnel]] = {}  # those with an open port
        self._epochs: dict[str, int] = {}  # of the tunnel actors that can be reached
        self._drains: dict[str, _Drain] = {}
        self._late_nodes: set[str] = set()  # a stream there has not opened in time, and none has since
        self._sockets: dict[VisitorSocket, None] = {}  # the oldest first
        self._waits: dict[VisitorSocket, _Wait] = {}
        self._released: set[VisitorSocket] = set()  # they have waited, and may still dial
        self._waiting_of_group: Counter[str] = Counter()
        self._refusing_until: dict[str, float] = {}  # by group
        self._turns = count()
        self._pacing: asyncio.TimerHandle | None = None
        self._is_stopping = False

    @property
    def waiting(self) -> int:
        """How many connections wait for a node."""
        return len(self._waits)

    def why_away(self, rule: Rule) -> str:
        """Why the tunnel actor that dials for a rule takes no connection now; empty: it does."""
        node = rule.node
        own_node = self._actor.node_id
        if node == own_node:
            return ""
        if node not in self._epochs:
            return why_unreachable(node, rule.target, own_node=own_node, has_path=self._streams.has_path(node))
        drain = self._drains.get(node)
        return f"node {node} stops" if drain is not None and drain.is_closed else ""

    # --- from the actor

    def use(self, tunnels: Iterable[ActiveTunnel]) -> None:
        """Take these as the open ports of proxies."""
        self._groups = {}
        for tunnel in tunnels:
            self._groups.setdefault(tunnel.group, []).append(tunnel)
        self._refusing_until = {group: until for group, until in self._refusing_until.items() if group in self._groups}
        self._route_waiting()

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Apply withdrawn rights, so that no connection waits for a removed node."""
        self._withdrawals = withdrawals
        self._route_waiting()

    def path_changed(self, node: str, epoch: int) -> None:
        """Note whether a node is reachable. epoch: which start of the tunnel actor can be reached there; 0: none."""
        if epoch == self._epochs.get(node, 0):
            return
        self._drains.pop(node, None)
        self._epochs.pop(node, None)
        self._late_nodes.discard(node)
        for sock in self._sockets_to(node):
            self.review(sock)
        if epoch:
            self._epochs[node] = epoch
        if any(tunnel.rule.node == node for group in self._groups.values() for tunnel in group):
            self._route_waiting()
            self._actor.send_role(roles.PROXY_MANAGER, NodeChanged(node))

    def node_answers(self, node: str) -> None:
        """A stream to this node has opened."""
        self._late_nodes.discard(node)

    def node_drains(self, node: str, notice: Draining) -> None:
        """Another node waits for the end of its streams."""
        if notice.epoch != self._epochs.get(node):
            return
        sockets = self._sockets_to(node)
        drain = self._drains.setdefault(node, _Drain(set(sockets)))
        drain.earlier.intersection_update(sock for sock in sockets if not sock.can_leave and not sock.is_endless)
        if not drain.earlier or notice.left_ms <= 1_000 * _LAST_OF_DRAIN_S:
            drain.is_closed = True
            for sock in sockets:
                self.review(sock)

    def proxy_stops(self) -> None:
        """Let only the running requests go on from now on."""
        self._is_stopping = True
        self._route_waiting()
        for sock in list(self._sockets):
            self.review(sock)

    # --- one connection

    def route(self, sock: VisitorSocket) -> None:
        """Connect it to a service, let it wait, or refuse it."""
        if sock.is_over:
            return
        self._sockets[sock] = None
        is_first_try = sock.routed_at == inf
        sock.routed_at = min(sock.routed_at, self.time())
        own = sock.tunnel
        chosen = self._choose(own)
        if chosen is None:
            self._wait(sock)
            return
        self._end_wait(sock)
        if chosen is not own and own.is_up:
            self._actor.send_role(roles.PROXY_MANAGER, DialFailed(own.proxy_socket))
        try:
            sock.node = ""
            sock.side = self._connect(chosen, sock)
        except LimitReached as error:
            self._refuse(sock, error.message)
            return
        # Only once: on a slow line each target is late, and the connection would never arrive.
        if is_first_try and sock.side is not None and len(self._groups.get(own.group, ())) > 1:
            self._actor.loop.call_later(_ANSWER_S, self._pass_on, sock, sock.side)

    def is_leaving(self, node: str) -> bool:
        """Whether this node or the proxy stops, or the node has gone. Only then `review` has anything to do."""
        return self._is_stopping or node in self._drains or node not in self._epochs

    def review(self, sock: VisitorSocket) -> None:
        """Free a node that stops or has gone from this connection, unless a request is running on it."""
        if self._is_stopping and sock.is_endless:
            sock.fail(BROKEN_OFF)
        if sock.side is None or sock.is_over:
            return
        node = sock.side.stream.node
        drain = self._drains.get(node)
        if drain is None:
            if node not in self._epochs and sock.can_leave:
                sock.leave()
        elif sock.can_leave:
            drain.earlier.discard(sock)
            if drain.is_closed:
                sock.leave()
        elif drain.is_closed and sock.is_endless:
            sock.fail(BROKEN_OFF)

    def forget(self, sock: VisitorSocket) -> None:
        """The connection has ended."""
        self._sockets.pop(sock, None)
        self._released.discard(sock)
        self._end_wait(sock)

    # --- inside

    def _sockets_to(self, node: str) -> list[VisitorSocket]:
        return [sock for sock in self._sockets if sock.side is not None and sock.side.stream.node == node]

    def _choose(self, own: ActiveTunnel) -> ActiveTunnel | None:
        if not own.group:
            return None if self.why_away(own.rule) else own
        group = self._groups.get(own.group, ())
        is_here = own in group and not self.why_away(own.rule)
        if is_here and own.rule.node not in self._late_nodes:
            return own
        others = [other for other in group if other.is_up and not self.why_away(other.rule)]
        prompt = [other for other in others if other.rule.node not in self._late_nodes]
        choices = prompt or ([own] if is_here else others)
        return choices[next(self._turns) % len(choices)] if choices else None

    def _pass_on(self, sock: VisitorSocket, side: StreamSide) -> None:
        """If this stream has not opened yet, give the connection to a target at another node."""
        if sock.side is not side or side.stream.state is not State.OPENING:
            return
        self._late_nodes.add(side.stream.node)
        chosen = self._choose(sock.tunnel)
        if chosen is not None and chosen.rule.node not in self._late_nodes:
            sock.leave()

    def _route_waiting(self) -> None:
        if self._pacing is not None:
            self._pacing.cancel()
            self._pacing = None
        if not self._waits:
            return
        self._released = {sock for sock in self._released if sock.routed_at < inf and sock not in self._waits}
        dials = Counter(sock.tunnel.group for sock in self._released)
        servable = {tunnel for tunnel in {sock.tunnel for sock in self._waits} if self._choose(tunnel)}
        for sock, wait in list(self._waits.items()):
            if sock.tunnel not in servable:
                self._wait(sock)
            elif dials[wait.group] < _MAX_DIALS:
                dials[wait.group] += 1
                self._released.add(sock)
                self.route(sock)
            elif self._pacing is None:
                self._pacing = self._actor.loop.call_later(_DIALS_S, self._route_waiting)

    def _wait(self, sock: VisitorSocket) -> None:
        tunnel = sock.tunnel
        group = tunnel.group
        if reason := self._why_hopeless(tunnel):
            self._refuse(sock, reason)
            return
        if sock in self._waits:
            return
        free = min(_MAX_WAITING, self.settings.connections // 4) - len(self._waits)
        if self._waiting_of_group[group] >= free:  # so a site takes at most half of the places that the others leave
            self._refuse(sock, f"too many visitors wait for node {tunnel.rule.node}")
        elif self.time() < self._refusing_until.get(group, -inf):
            self._refuse(sock, self._why_unserved(tunnel))
        else:
            until = sock.routed_at + min(_WAIT_S, self.settings.no_path_s)
            self._waits[sock] = _Wait(group, self._actor.loop.call_at(until, self._give_up, sock))
            self._waiting_of_group[group] += 1

    def _why_hopeless(self, tunnel: ActiveTunnel) -> str:
        if self._is_stopping or not tunnel.group or tunnel.group not in self._groups:
            return self._why_unserved(tunnel)
        return self._withdrawals.removal(tunnel.rule.node) or self._streams.core.why_no_paths(self.time())

    def _why_unserved(self, tunnel: ActiveTunnel) -> str:
        return self.why_away(tunnel.rule) or f"{tunnel.rule.target} is no longer a target"

    def _end_wait(self, sock: VisitorSocket) -> None:
        if wait := self._waits.pop(sock, None):
            wait.timer.cancel()
            self._waiting_of_group -= Counter([wait.group])

    def _give_up(self, sock: VisitorSocket) -> None:
        """End the wait of a connection.

        After a reset nginx repeats the request, which must not wait again. A gateway repeats nothing, and answers itself.
        """
        tunnel = sock.tunnel
        reason = self._why_unserved(tunnel)
        is_mapped_path = tunnel.group == tunnel.proxy_socket
        if self._choose(tunnel):  # it has only waited for its turn
            self.route(sock)
        elif is_mapped_path:
            self._refuse(sock, reason)
        elif sock.try_answer(_BAD_GATEWAY):
            self._end_wait(sock)
            self._refused(tunnel, reason)
        else:
            self._refusing_until[tunnel.group] = self.time() + _REPEATED_S
            self._refuse(sock, reason)

    def _refuse(self, sock: VisitorSocket, reason: str) -> None:
        self._end_wait(sock)
        self._refused(sock.tunnel, reason)
        sock.reset(Failure(reason))
