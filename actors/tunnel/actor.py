"""The tunnel actor: it accepts connections at this node and dials services for other nodes. The bytes travel in streams between
the tunnel actors of two nodes.

`majula.stream` has the rules of streams, `majula.tunnel` those of tunnels. This actor connects them to sockets. A service of the
own node is dialled without a stream.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import datetime
from functools import cache, partial
from typing import assert_never

from msgspec.structs import replace

from majula import findings, roles
from majula.actors.io.access_file import AccessFile
from majula.actors.io.loopback import listening
from majula.actors.io.streams import LinkedStreams
from majula.actors.io.waiting import until_set
from majula.actors.tunnel.remote_listeners import RemoteListening
from majula.actors.tunnel.stream_side import StreamSide
from majula.actors.tunnel.tcp import ActiveTunnel, TunnelSocket, describe, exposed_addresses, resolve, why_unexposed
from majula.actors.tunnel.udp import UdpTunnels
from majula.actors.tunnel.visitors import Visitors, VisitorSocket
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import serves
from majula.actorsystem.sockets import MOST_SOCKETS, RETRY_S, SocketsRefused, take_sockets
from majula.auth.withdrawal import Withdrawals
from majula.errors import DeadlineExceeded, LimitReached, MajulaError, NotFound, PermissionDenied
from majula.findings import Finding
from majula.messages.base import Address, Message, Role
from majula.messages.operations import Caller, OperationResponse
from majula.messages.proxy import CheckService, DialFailed, OpenSockets, Outcome, ProxyStops
from majula.rates import EventThrottle
from majula.stream import Closed, Event, Opened, PeerEnded, Received, Requested, Stream, Writable
from majula.stream.stream import State
from majula.system.files import user_id
from majula.system.process import keep_freed_memory, raise_descriptor_limit
from majula.tunnel.expose import check_admitted, why_withdrawn
from majula.tunnel.failures import BROKEN_OFF, NODE_AWAY, Failure, failure_of_reset
from majula.tunnel.operations import (
    CHECK,
    LIST,
    ORIGINS,
    Origin,
    OriginsAnswer,
    OriginsRequest,
    TunnelCheckAnswer,
    TunnelCheckRequest,
    TunnelLine,
    TunnelsAnswer,
    TunnelsRequest,
)
from majula.tunnel.proxy_protocol import proxy_header
from majula.tunnel.request import TunnelRequest, decode_request, encode_request, split_target
from majula.tunnel.settings import Rule, TunnelSettings
from majula.tunnel.visitor_log import is_public, visitor_line
from majula.wire.draining import Draining, read_draining
from majula.wire.frames import encode_frame
from majula.wire.mesh import INTERACTIVE

_BACKLOG = 1_024
_PROXY_BACKLOG = 4_096  # nginx connects for a whole burst of requests at once; beyond this the kernel lets it wait a second
# Of `tunnels.check`; the gateway waits for the answer for 10 s.
_CHECK_S = 8.0
# Between two DRAINING frames, which may be lost.
_DRAINING_S = 0.25
# For the links in this process and the connections to other actors; at most half of the limit.
_SPARE_DESCRIPTORS = 1_024


def within_descriptors(settings: TunnelSettings) -> TunnelSettings:
    """Raise the limit of this process, and lower `connections` if the system allows too few descriptors."""
    # Accepted connections, those of other nodes, and clients of UDP services can each reach the number.
    allowed = raise_descriptor_limit(3 * settings.connections + _SPARE_DESCRIPTORS)
    return replace(settings, connections=min(settings.connections, allowed - min(_SPARE_DESCRIPTORS, allowed // 2)))


class TunnelActor(MajulaActor):
    """Role `tunnel`."""

    config_type = TunnelSettings
    ends_its_host = True

    settings: TunnelSettings

    async def on_start(self, config: TunnelSettings) -> None:
        keep_freed_memory()
        self._time = self.loop.time
        config = self.settings = within_descriptors(config)
        self._sides: dict[Stream, StreamSide] = {}
        self._checks: dict[Stream, asyncio.Future[Failure | None]] = {}
        self._sockets: set[TunnelSocket] = set()
        self._dials_here = 0  # under way, each with a descriptor
        self._tunnels: dict[str, ActiveTunnel] = {}
        self._for_proxies: dict[str, ActiveTunnel] = {}
        self._withdrawals = Withdrawals((), config.remote_policy)
        self._listen_lock = asyncio.Lock()
        self._why_closed: dict[str, str] = {}  # by the name of the socket
        self._waiting_for_ports: asyncio.Task[None] | None = None
        self._paths_known = asyncio.Event()
        self._remote = RemoteListening(self)
        self._throttle = EventThrottle()
        self._streams = LinkedStreams(
            self,
            boot_epoch=config.boot_epoch,
            limits=config.stream_limits,
            on_event=self._stream_event,
            on_other_frames=self._receive_other_frames,
            on_path=self._path_changed,
        )
        self._visitors = Visitors(self, config, self._streams, connect=self._connect_visitor, refused=self._refused)
        self._served_visitors: set[Stream] = set()  # the streams of other nodes' proxies
        self._visitors_left = asyncio.Event()
        self._takes_visitors = True
        self._visitor_log = AccessFile(self, "tunnels.log", config.access_log)
        self._udp = UdpTunnels(self, config, self._streams, self._failed, self._log_visitor)
        self.spawn(self._close_at_the_end(), name="tunnel.close")
        self._apply_rules()
        await self._listen()

    def on_settings(self, config: TunnelSettings) -> None:
        """Apply all settings. A TCP connection outlives its rule, but not the right to reach its service."""
        config = within_descriptors(config)
        before, self.settings = self.settings, config
        self._streams.core.apply_limits(config.stream_limits, self._streams.wake())
        if (before.expose, before.remote_policy) != (config.expose, config.remote_policy):
            self._end_withdrawn()
        self._udp.services.apply_settings(config)
        self._visitors.settings = config
        self._visitor_log.apply_settings(config.access_log)
        self._apply_rules()  # at once: an answered change has closed the ports of removed rules
        self.spawn(self._listen(), name="tunnel.listen")

    def _end_withdrawn(self) -> None:
        why = cache(partial(why_withdrawn, self.settings))
        for sock in self._carrying():
            if sock.dialled is not None and (failure := why(*sock.dialled)):
                sock.fail(failure)

    async def on_withdrawal(self, withdrawals: Withdrawals) -> None:
        """Reset the connections that a withdrawn right has let in, also if their port was closed earlier."""
        self._withdrawals = withdrawals
        self._streams.withdraw(withdrawals)
        for sock in self._carrying():
            if sock.node in withdrawals.nodes:  # its stream may be over already
                sock.reset(Failure(withdrawals.removal(sock.node)))
            try:
                self._check_rights(sock)
            except PermissionDenied as error:
                sock.fail(Failure.of(error))
        self._visitors.withdraw(withdrawals)

    def _check_rights(self, sock: TunnelSocket) -> None:
        for who, verb, what in sock.rights:
            if self._withdrawals.reason(who, [(verb, what)]):
                raise PermissionDenied(f"node {self.node_id} has withdrawn the right to this tunnel")

    def _carrying(self) -> set[TunnelSocket]:
        """The open sockets, and the closed ones whose other side may still hold their bytes."""
        others = [side.socket for side in self._sides.values()] + [sock.partner for sock in self._sockets]
        return self._sockets.union(filter(None, others))

    # --- events from other actors

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        self._streams.role_changed(role, address, incarnation)
        self._remote.roles_or_paths_changed(self._streams)

    def on_message(self, message: Message, sender: Address) -> None:
        if isinstance(message, OperationResponse):
            self._remote.receive(message)
        elif isinstance(message, OpenSockets):
            self.spawn(self._listen_for_proxies(message, sender), name="tunnel.listen")
        elif isinstance(message, CheckService):
            self.spawn(self._answer_check(message, sender), name="tunnel.check")
        elif isinstance(message, ProxyStops):
            self._visitors.proxy_stops()
        else:
            self._streams.receive(message, sender)
            if self._streams.knows_paths:
                self._paths_known.set()
            self._remote.roles_or_paths_changed(self._streams)

    def _path_changed(self, node: str, epoch: int, losses: int) -> None:
        self._visitors.path_changed(node, epoch)

    def on_frames(self, frames: bytes, sender: Address) -> None:
        self._streams.receive_frames(frames, sender)

    def on_writable(self, target: Address) -> None:
        self._streams.writable(target)

    def on_deadline(self, deadline: float) -> None:
        self._streams.timer(deadline)

    async def on_quiesce(self, deadline: float) -> None:
        """Let the running requests of other nodes' proxies finish. Those nodes hold further ones back."""
        while nodes := {stream.node for stream in self._served_visitors if self._streams.has_role(stream.node)}:
            for node in nodes:
                self._announce_drain(node, deadline - self._time())
            self._visitors_left.clear()
            await until_set(self._visitors_left, _DRAINING_S)
        self._takes_visitors = False

    async def on_drain(self, deadline: float) -> None:
        """Accept nobody, and reset all connections while the links still stand. Nothing says when a connection will end, so the
        node does not wait for any."""
        self._remote.core.forget()
        self._end()

    def _announce_drain(self, node: str, left_s: float) -> None:
        self._streams.send(node, INTERACTIVE, encode_frame(Draining(self._streams.core.epoch, max(0, int(left_s * 1_000)))))

    async def on_stop(self) -> None:
        self._remote.apply(())
        self._end()
        await self._visitor_log.flush()

    def _end(self) -> None:
        self._takes_visitors = False
        if self._waiting_for_ports is not None:
            self._waiting_for_ports.cancel()
        for tunnel in (self._tunnels | self._for_proxies).values():
            tunnel.close()
        for side in list(self._sides.values()):
            if side.stream.state is State.REQUESTED:
                side.cancel()  # without an answer, the other node asks the next start
            else:
                side.reset(Failure(f"node {self.node_id} stops"))
        self.gather(self._streams.turn)

    def statistics(self) -> dict[str, int | float | str]:
        counts = {**self._streams.statistics(), **self._udp.statistics(), "waiting_visitors": self._visitors.waiting}
        return {"listening": len(self._tunnels) - len(self._why_closed), "connections": len(self._sockets), **counts}

    def findings(self) -> Iterator[Finding]:
        """The findings of the tunnels. The tunnels of proxies have checks of their own."""
        yield from self._visitor_log.findings()
        now = self.loop.time()
        for tunnel in self._tunnels.values():
            name, remote = tunnel.rule.name, self._remote.core.get(tunnel.rule)
            if remote is not None and not remote.is_open and remote.error:
                yield findings.TUNNEL_FAILING(f"the tunnel {name} fails: {remote.error}", subject=name)
            elif tunnel.streak.is_problem(now):
                yield findings.TUNNEL_FAILING(f"the tunnel {name} fails: {tunnel.failed}", subject=name)

    # --- operations

    @serves(LIST)
    def list_tunnels(self, request: TunnelsRequest, caller: Caller) -> TunnelsAnswer:
        return TunnelsAnswer(tuple(self._line(rule) for rule in self.settings.rules))

    def _line(self, rule: Rule) -> TunnelLine:
        tunnel = self._tunnels[rule.socket]
        remote = self._remote.core.get(rule)
        sent_bytes = tunnel.sent_bytes + sum(connection.read_bytes for connection in tunnel.connections)
        received_bytes = tunnel.received_bytes + sum(connection.written_bytes for connection in tunnel.connections)
        unreachable = self._visitors.why_away(rule) if self._streams.knows_paths else ""
        closed = self._why_closed.get(rule.socket, "")
        remote_error = remote.error if remote is not None else ""
        errors = (closed, remote_error, unreachable, tunnel.failed)  # the line shows the first
        is_waiting = bool(closed) or (remote is not None and not remote.is_open)
        if rule.at:  # these are the connections to the service, not those of programs
            sent_bytes, received_bytes = received_bytes, sent_bytes
        return TunnelLine(
            name=rule.name,
            listen=rule.listen,
            node=rule.node,
            target=rule.target,
            connections=len(tunnel.connections),
            opened=tunnel.opened,
            sent_bytes=sent_bytes,
            received_bytes=received_bytes,
            error=next(filter(None, errors), ""),
            protocol=rule.protocol,
            at=rule.at,
            state="waiting" if is_waiting else "listening",
        )

    @serves(ORIGINS)
    def list_origins(self, request: OriginsRequest, caller: Caller) -> OriginsAnswer:
        origins = {
            Origin(*sock.dialled)
            for sock in self._sockets
            if sock.dialled and sock.program and sock.listener
            if sock.program[1] == request.port and request.source_port in (0, sock.listener[1])
        }
        return OriginsAnswer(tuple(sorted(origins)), self.node_id)

    @serves(CHECK)
    async def check(self, request: TunnelCheckRequest, caller: Caller) -> TunnelCheckAnswer:
        rule = next((rule for rule in self.settings.rules if rule.name == request.name), None)
        if rule is None:
            raise NotFound(f"there is no tunnel {request.name!r}: `majula tunnels list` shows them", name=request.name)
        if closed := self._why_closed.get(rule.socket):
            return TunnelCheckAnswer(closed, rule.protocol)
        silent = f"node {rule.at}"
        try:
            async with asyncio.timeout(_CHECK_S):
                error = await self._remote.error(rule)  # first: the service is exposed to no node that does not exist
                silent = f"{rule.target} behind node {rule.node}"
                if not error and (failure := await self._check_service(rule)):
                    error = failure.reason
        except TimeoutError:
            error = f"{silent} did not answer within {_CHECK_S:g} s"
        return TunnelCheckAnswer(error, rule.protocol)

    async def _check_service(self, rule: Rule, *, only_asks: bool = False) -> Failure | None:
        """Connect to a service once, or only ask whether it is exposed. Returns why that failed; None: it did not."""
        request = TunnelRequest(rule.target, rule.name, rule.protocol, only_asks=only_asks)
        if rule.node != self.node_id:
            await self._paths_known.wait()  # this actor may have just started, for this rule
            unreachable = self._visitors.why_away(rule)
            return Failure(unreachable, NODE_AWAY) if unreachable else await self._check_stream(rule.node, request)
        return await self._check_here(rule.at or rule.node, request)

    async def _check_here(self, node: str, request: TunnelRequest) -> Failure | None:
        """Check a service behind this node, with the rights of `node`."""
        if request.only_asks:
            return await why_unexposed(self.settings, node, request.target, request.protocol)
        if request.protocol == "udp":
            return await self._udp.services.check(node, request.target)
        return await self._dial(node, request.target, TunnelSocket.close)

    async def _check_stream(self, node: str, request: TunnelRequest) -> Failure | None:
        stream = self._streams.core.open(node, encode_request(request), self._streams.now)
        answer: asyncio.Future[Failure | None] = self.loop.create_future()
        self._checks[stream] = answer
        self._streams.wake()
        try:
            return await answer
        finally:
            del self._checks[stream]
            StreamSide(self._streams, stream, request, None).leave()

    # --- for the proxy manager

    async def _listen_for_proxies(self, wanted: OpenSockets, sender: Address) -> None:
        problem = ""
        async with self._listen_lock:
            rules = {
                name: Rule(
                    name=one.name[:128], listen=f"{one.host}:{one.port}", node=one.node, target=one.target, rights=one.rights
                )
                for name, one in wanted.sockets.items()
            }
            for name, tunnel in list(self._for_proxies.items()):
                if name in rules and rules[name].listen == tunnel.rule.listen:
                    tunnel.rule = rules[name]  # another caller may have mapped the same path
                else:
                    self._for_proxies.pop(name).close()
            for name in rules.keys() - self._for_proxies:
                tunnel = ActiveTunnel(rules[name], proxy_socket=name)
                make = partial(
                    VisitorSocket,
                    self._visitors,
                    tunnel,
                    partial(self._accepted_for_proxy, tunnel),
                    partial(self._closed, tunnel),
                )
                try:
                    bound = listening(split_target(tunnel.rule.listen))
                    tunnel.port = await self.loop.create_server(make, sock=bound, backlog=_PROXY_BACKLOG)
                    self._for_proxies[name] = tunnel
                except OSError as error:
                    problem = f"the socket for {tunnel.rule.target} cannot be opened: {describe(error)}"
            for name, tunnel in self._for_proxies.items():
                tunnel.group = wanted.sockets[name].group
                tunnel.is_up = wanted.sockets[name].is_up
            self._visitors.use(self._for_proxies.values())
        self.send(sender, Outcome(wanted.number, problem))

    def _accepted_for_proxy(self, tunnel: ActiveTunnel, sock: TunnelSocket) -> None:
        peer = sock.peer()
        if peer is not None and peer.uid == user_id():
            sock.is_for_proxy = True
            self._accepted(tunnel, sock)
            return
        rule, reason = tunnel.rule, "only the node's user may connect to the socket of a proxy"
        sock.reset(Failure(reason))
        if peer is not None:  # else it has left already
            self._failed(TunnelRequest(rule.target, rule.name), rule.node, f"{reason}, not user {peer.uid}", None)

    async def _answer_check(self, check: CheckService, sender: Address) -> None:
        rule = Rule(name=check.name[:128], listen="", node=check.node, target=check.target, protocol=check.protocol, at=check.at)
        try:
            async with asyncio.timeout(check.within_s):
                failure = await self._check_service(rule, only_asks=check.only_asks)
        except TimeoutError:
            failure = Failure(
                f"{check.target} behind node {check.node} did not answer within {check.within_s:g} s", DeadlineExceeded.code
            )
        except MajulaError as error:
            failure = Failure.of(error)
        self.send(sender, Outcome(check.number, failure.reason, failure.code) if failure else Outcome(check.number, ""))

    # --- accepting

    def _apply_rules(self) -> None:
        """Apply the present rules to the open ports, and close the others."""
        rules = {rule.socket: rule for rule in self.settings.rules}
        for name in self._tunnels.keys() - rules.keys():
            self._tunnels.pop(name).close()
            self._why_closed.pop(name, None)
        for name, rule in rules.items():
            self._tunnels.setdefault(name, ActiveTunnel(rule)).set_rule(rule)
        self._remote.apply(self.settings.rules)

    async def _listen(self) -> None:
        """Open the ports of new rules. If some stay closed, a task waits for them."""
        async with self._listen_lock:
            settings = self.settings
            missing = [name for name, tunnel in self._tunnels.items() if tunnel.port is None and not tunnel.rule.at]
            try:
                await self._take([name for name in missing if name not in self._why_closed])
            except SocketsRefused:
                if self.settings is settings:
                    raise
                return  # one was removed just now; this method was called again
        if self._why_closed and (self._waiting_for_ports is None or self._waiting_for_ports.done()):
            self._waiting_for_ports = self.spawn(self._wait_for_ports(), name="tunnel.wait_for_ports")

    async def _wait_for_ports(self) -> None:
        while self._why_closed:
            await asyncio.sleep(RETRY_S)
            async with self._listen_lock:
                with suppress(OSError):  # the main process is stalled, or a rule was removed just now
                    await self._take(list(self._why_closed))

    async def _take(self, names: list[str]) -> None:
        for first in range(0, len(names), MOST_SOCKETS):
            taken = await take_sockets(self.run_dir, names[first : first + MOST_SOCKETS])
            self._why_closed |= {name: reason for name, reason in taken.closed.items() if name in self._tunnels}
            for name, sock in taken.items():
                self._why_closed.pop(name, None)
                if name in self._tunnels:
                    await self._open(name, self._tunnels[name], sock)
                else:
                    sock.close()

    async def _open(self, name: str, tunnel: ActiveTunnel, sock: socket.socket) -> None:
        """Serve the listening socket of a rule."""
        if tunnel.rule.protocol == "udp":
            tunnel.port = self._udp.listen(tunnel, sock)
            return
        make = partial(TunnelSocket, partial(self._accepted, tunnel), partial(self._closed, tunnel))
        tunnel.port = await self.loop.create_server(make, sock=sock, backlog=_BACKLOG)
        if self._tunnels.get(name) is not tunnel:  # removed meanwhile
            tunnel.close()

    def _accepted(self, tunnel: ActiveTunnel, sock: TunnelSocket) -> None:
        rule = tunnel.rule
        sock.rights = rule.rights
        tunnel.began(sock)
        self._sockets.add(sock)
        if sock.program is not None:
            self._log_visitor(rule, sock.program[0])
        if rule.proxy_protocol:
            if sock.program is None or sock.listener is None:
                sock.reset(BROKEN_OFF)  # the service would take the program's first bytes for the header
                return
            sock.begin_with(proxy_header(sock.program, sock.listener))
        try:
            self._check_rights(sock)  # the port closes a moment after the withdrawal
            if len(self._sockets) + self._dials_here > self.settings.connections and not self._try_free_place(rule.node):
                raise LimitReached(f"there are {self.settings.connections} connections already", limit="connections")
            if isinstance(sock, VisitorSocket):
                self._visitors.route(sock)
            elif side := self._connect(tunnel, sock, TunnelRequest(rule.target, rule.name)):
                side.join(sock)
        except MajulaError as error:
            self._refused(tunnel, error.message)
            sock.reset(Failure.of(error))

    def _log_visitor(self, rule: Rule, address: str) -> None:
        if self.settings.access_log is not None and is_public(rule):
            self._visitor_log.add(visitor_line(rule, address, datetime.now().astimezone()))

    def _try_free_place(self, node: str) -> bool:
        """Try to make room for a connection. A connection that waits for its node gives way to a new one that can be served."""
        core = self._streams.core
        return (node == self.node_id or core.is_answering(node)) and core.try_displace(self._streams.wake())

    def _refused(self, tunnel: ActiveTunnel, reason: str) -> None:
        self._failed(TunnelRequest(tunnel.rule.target, tunnel.rule.name), tunnel.rule.node, reason, tunnel)

    def _connect_visitor(self, tunnel: ActiveTunnel, sock: TunnelSocket) -> StreamSide | None:
        return self._connect(tunnel, sock, TunnelRequest(tunnel.rule.target, tunnel.rule.name, is_for_visitors=True))

    def _connect(self, tunnel: ActiveTunnel, sock: TunnelSocket, request: TunnelRequest) -> StreamSide | None:
        """Begin to connect to the service.

        Returns a stream for the caller to join; None: the service is at this node. Raises LimitReached.
        """
        if tunnel.rule.node == self.node_id:
            self._dials_here += 1
            self.spawn(self._connect_here(tunnel, sock, request), name="tunnel.connect")
            return None
        stream = self._streams.core.open(tunnel.rule.node, encode_request(request), self._streams.wake())
        side = self._sides[stream] = StreamSide(self._streams, stream, request, tunnel)
        side.socket = sock
        return side

    async def _connect_here(self, tunnel: ActiveTunnel, sock: TunnelSocket, request: TunnelRequest) -> None:
        def opened(target: TunnelSocket) -> None:
            tunnel.streak.end()
            target.join(sock)
            sock.join(target)

        failure = await self._dial(self.node_id, request.target, opened)
        self._dials_here -= 1
        if failure:
            self._failed(request, self.node_id, failure.reason, tunnel)
            sock.reset(failure)

    def _closed(self, tunnel: ActiveTunnel | None, sock: TunnelSocket) -> None:
        self._sockets.discard(sock)
        if tunnel is not None:
            tunnel.ended(sock)

    # --- dialling

    async def _dial(
        self, node: str, target: str, opened: Callable[[TunnelSocket], None], tunnel: ActiveTunnel | None = None
    ) -> Failure | None:
        """Connect to a service for a node. Returns why that failed; None: `opened` was called."""

        settings = self.settings
        withdrawn: Failure | None = None

        def made(address: str, sock: TunnelSocket) -> None:
            nonlocal withdrawn
            sock.dialled = (node, target, address)
            if self.settings is not settings and (withdrawn := why_withdrawn(self.settings, *sock.dialled)):
                sock.reset(withdrawn)
                return
            self._sockets.add(sock)
            if tunnel is not None:
                tunnel.began(sock)
                tunnel.streak.end()
            opened(sock)

        failure: Failure | None = None
        try:
            async with asyncio.timeout(self.settings.connect_s):
                check_admitted(settings, node, target)
                host, port = split_target(target)
                found = await resolve(self.loop, host, port)
                for address in exposed_addresses(self.settings, node, target, found):
                    try:
                        await TunnelSocket(partial(made, address), partial(self._closed, tunnel)).connect(address, port)
                    except OSError as error:
                        failure = Failure(f"node {self.node_id} cannot connect to {target}: {describe(error)}")
                    else:
                        return withdrawn
        except TimeoutError:
            return Failure(
                f"{target} did not answer node {self.node_id} within {self.settings.connect_s:g} s", DeadlineExceeded.code
            )
        except MajulaError as error:
            return Failure.of(error)
        except OSError as error:
            return Failure(describe(error))
        return failure

    async def _serve(self, side: StreamSide) -> None:
        """Connect to the service that another node has asked for."""

        def opened(sock: TunnelSocket) -> None:
            if side.stream not in self._sides:
                sock.reset(Failure("nobody waits for it any more"))
                return
            side.accept(sock)

        if side.request.only_asks or side.request.protocol == "udp":  # a check: datagrams need no stream
            failure = await self._check_here(side.stream.node, side.request)
            if not failure:
                side.stream.accept(self._streams.now)
                self._streams.wake()
        else:
            failure = await self._dial(side.stream.node, side.request.target, opened, side.tunnel)
        side.task = None
        if failure:
            side.reset(failure)

    # --- streams

    def _stream_event(self, event: Event) -> None:
        stream = event.stream
        side = self._sides.get(stream)
        if isinstance(event, Received):  # nearly all events
            if side is not None:
                side.received(event.data, self._time())
            return
        answer = self._checks.get(stream)
        failure = failure_of_reset(event.reason, event.code) if isinstance(event, Closed) and event.reason else None
        if answer is not None and isinstance(event, Opened | Closed) and not answer.done():
            answer.set_result(failure)
        if isinstance(event, Opened):
            self._visitors.node_answers(stream.node)
        match event:
            case Requested(request=request):
                self._requested(stream, request)
            case Opened() if side is not None and side.tunnel is not None:
                side.tunnel.streak.end()
                if side.request.is_for_visitors and side.socket is not None:
                    side.join(side.socket)  # only now: until here, its request could go elsewhere
            case PeerEnded() if side is not None and side.socket is not None:
                side.socket.end()
            case Writable() if side is not None and side.socket is not None:
                side.socket.resume()
            case Closed() if side is not None:
                del self._sides[stream]
                self._served_visitors.discard(stream)
                if not self._served_visitors:
                    self._visitors_left.set()
                side.cancel()
                if failure:
                    if failure.code != BROKEN_OFF.code:
                        self._failed(side.request, stream.node, failure.reason, side.tunnel)
                    if side.socket is not None:
                        (side.socket.reset_after_data if failure.follows_data else side.socket.reset)(failure)
            case Opened() | PeerEnded() | Writable() | Closed():
                pass
            case _:
                assert_never(event)

    def _receive_other_frames(self, node: str, chunk: bytes, at: int, end: int) -> None:
        if notice := read_draining(chunk, at, end):
            self._visitors.node_drains(node, notice)
        else:
            self._udp.receive(node, chunk, at, end)

    def _requested(self, stream: Stream, encoded: bytes) -> None:
        try:
            request = decode_request(encoded)
        except MajulaError as error:
            stream.reset(error.message, self._streams.now, error.code)
            return
        if request.is_for_visitors:
            if not self._takes_visitors:  # the stream gets no answer: a reset would reach the visitor
                self._announce_drain(stream.node, 0.0)
                return
            self._served_visitors.add(stream)
        side = self._sides[stream] = StreamSide(self._streams, stream, request, self._tunnel_for(stream.node, request))
        side.task = self.spawn(self._serve(side), name="tunnel.serve")

    def _tunnel_for(self, node: str, request: TunnelRequest) -> ActiveTunnel | None:
        """The rule for which another node listens and now requests a service; None: it is no rule of this node."""
        rule = self._remote.core.rule_of(node, request.rule)
        return self._tunnels.get(rule.socket) if rule is not None else None

    def _failed(self, request: TunnelRequest, node: str, reason: str, tunnel: ActiveTunnel | None) -> None:
        """A connection could not be made, or has broken."""
        tunnel = tunnel or self._tunnel_for(node, request)
        if tunnel is not None:
            tunnel.failed = reason
            tunnel.streak.add(self.loop.time())
            if tunnel.proxy_socket:
                self.send_role(roles.PROXY_MANAGER, DialFailed(tunnel.proxy_socket))
        repeated = self._throttle.occurred((request.rule, request.target, node, reason), self.loop.time())
        if repeated:
            self.event("tunnel.failed", rule=request.rule, target=request.target, node=node, reason=reason, repeated=repeated - 1)

    # --- the end

    async def _close_at_the_end(self) -> None:
        """Close all sockets when this actor ends, which in a shared process is not the end of the process."""
        try:
            await asyncio.Event().wait()
        finally:
            for tunnel in (self._tunnels | self._for_proxies).values():
                tunnel.close()
            self._udp.services.close()
            for side in self._sides.values():
                side.cancel()
            for sock in list(self._sockets):
                sock.reset(Failure("the tunnel actor has ended"))
