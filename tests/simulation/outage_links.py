"""The links of `outages`: the real forwarder, send queues and heartbeats, on played TCP connections.

A cut line keeps what was written, and delivers it if the connection is still open when the line returns. Each end decides by its
own heartbeats when the connection stalls and when it ends. A socket takes few frames, so the lanes of the send queue behind it
overtake each other. Handshakes are only a delay, and there is too little traffic for congestion.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from math import inf

from majula import roles
from majula.link.dialing import FIRST_S, MAX_PAUSE_S, REBOOT_S, UNANSWERED_S
from majula.link.forwarding import Forwarder
from majula.link.heartbeat import Heartbeat
from majula.link.local_frames import LocalFrames
from majula.link.send_queue import Peer, SendQueue
from majula.link.settings import DEAD_AFTER_S
from majula.messages import link
from majula.messages.base import Message, Role
from majula.routing.forwarding import FORWARDING_LINKS, decode_hop
from majula.tables import Changed, News
from majula.wire.frames import PREFIX_BYTES, encode_frame, frame_span
from majula.wire.mesh import STALL, Beat, HelloLink, Routing, decode_link_header
from tests.clocks import Progress

from .outage_nodes import SEALING_KEY, Actor, Node, key_of

_SERVER = "link:server"
_HEARTBEAT_S = 0.33
# A link limits the pause between two retransmissions to this.
_RETRANSMIT_S = 1.0
# This stands in a stream for FIN or RST.
_CLOSED = b""


class _NoSeal:
    def seal(self, key: bytes, aad: bytes, body: bytes) -> bytes:
        return body

    def open(self, key: bytes, aad: bytes, body: bytes, *, is_own: bool = False) -> bytes:
        return body


class Link(Actor):
    """The actor of one channel."""

    def __init__(self, node: Node, role: Role) -> None:
        super().__init__(node, role)
        self.forwarder = Forwarder(
            node_id=node.name,
            role=role,
            sealer=_NoSeal(),
            seal_error=ValueError,
            limit_bytes=1 << 24,
            has_role=self.registry.__contains__,
        )
        self.sockets: dict[str, Socket] = {}  # the open ones, by peer
        self.connection_count = 0
        self._local_frames = LocalFrames(role, self.forwarder)
        self.tables.hold(FORWARDING_LINKS, of=roles.ROUTER)
        self._on_second()

    def _on_second(self) -> None:
        if self.is_alive:
            self.forwarder.on_second()
            self.world.at(self.world.now + 1.0, self._on_second)

    def on_role(self, role: Role, actor: Actor | None) -> None:
        super().on_role(role, actor)
        self._local_frames.role_changed(role, actor.address if actor else None, self.registry.keys())
        if role == roles.ROUTER:
            for socket in self.sockets.values():
                socket.report()
            self.send(role, link.ChannelState(link.Channel(self.role, "listening", self.node.name)))

    def on_table(self, news: News) -> None:
        assert isinstance(news, Changed)
        self.forwarder.apply({node: decode_hop(row) for node, row in news.entries.items()}, news.removed)

    def on_message(self, message: Message, sender: Actor) -> None:
        if isinstance(message, link.Transmit | link.Check | link.Close):
            socket = self.sockets.get(message.peer)
            if socket is not None and socket.number == message.connection:
                socket.on_router_message(message)

    def on_frames(self, frames: bytes, sender: Actor) -> None:
        bad_batch = self._local_frames.receive(frames, sender.address, self.world.now)
        assert bad_batch is None, bad_batch

    def next_deadline(self) -> float:
        return min([super().next_deadline(), *(socket.heartbeat.next_deadline() for socket in self.sockets.values())])

    def on_timer(self) -> None:
        super().on_timer()
        for socket in list(self.sockets.values()):
            socket.on_timer()

    def on_killed(self) -> None:
        self.registry.clear()  # A dead process reports nothing.
        for socket in list(self.sockets.values()):
            socket.close("closed")

    def flush(self) -> None:
        for batches in (self.forwarder.deliveries, self.forwarder.to_links):
            for role, frames in batches.items():
                self.send_frames(role, frames)
            batches.clear()
        for socket in self.sockets.values():
            socket.write()


class Socket:
    """One end of a connection, with the frames that are under way from it to the other end."""

    other: Socket

    def __init__(self, line: Line, owner: Link, remote: Node) -> None:
        self.line = line
        self.owner = owner
        self.world = owner.world
        self.remote = remote.name
        self.is_open = False
        self.is_broken = False  # Nothing arrives ever again, as after a change of the address.
        self.is_stalled = False  # as the router was told
        owner.connection_count += 1
        self.number = owner.connection_count

        self.heartbeat = Heartbeat(interval_s=_HEARTBEAT_S, dead_after_s=DEAD_AFTER_S, now=self.world.now)
        self.heartbeat.may_idle = True
        self.heartbeat.may_probe = True
        self.heartbeat.may_stall = True
        self._queue = SendQueue(mark_frames=1 << 20, mark_bytes=1 << 30)
        hello = HelloLink(1, (STALL,), remote.name, key_of(remote.name), SEALING_KEY, remote.boot_epoch, b"")
        self._peer = Peer(hello, self.number, self._queue)
        self._under_way: deque[tuple[float, bytes]] = deque()  # each with its earliest arrival
        self._is_carrying = False

    def open(self) -> None:
        if (former := self.owner.sockets.get(self.remote)) is not None:
            former.close("duplicate")
        self.owner.note(f"is linked with {self.remote}")
        self.is_open = True
        self.owner.sockets[self.remote] = self
        self._source = self.owner.forwarder.source(f"={self.remote}", peer=self._peer)
        self.owner.forwarder.peer_up(self._peer)
        self.report()

    def report(self) -> None:
        up = link.Up(
            peer=self.remote,
            connection=self.number,
            is_dialed=self.owner.role != _SERVER,
            boot_epoch=self._peer.boot_epoch,
            key=self._peer.key,
            sealing_key=SEALING_KEY,
            address=f"{self.remote}:1",
            rtt_ms=2_000 * self.line.delay_s,
            capabilities=(STALL,),
        )
        self.owner.send(roles.ROUTER, up)
        if self.is_stalled:
            self.owner.send(roles.ROUTER, link.Stalled(self.remote, self.number, True))

    def close(self, reason: str) -> None:
        """End the connection here. The send queue is lost, and after a silence also what the socket still holds."""
        if not self.is_open:
            return
        self.owner.note(f"has lost {self.remote}: {reason}")
        self.is_open = False
        del self.owner.sockets[self.remote]
        self.owner.forwarder.source_gone(self._source)
        self.owner.forwarder.peer_down(self._peer)
        self.owner.send(roles.ROUTER, link.Down(self.remote, self.number, reason))
        if reason == "silent":
            self._under_way.clear()
        self._send(_CLOSED)
        self.line.dial_soon()

    def on_router_message(self, message: link.Transmit | link.Check | link.Close) -> None:
        match message:
            case link.Transmit():
                self._queue.try_put_control(encode_frame(Routing(), message.body), is_routine=message.is_routine)
            case link.Close():
                self.close(message.reason)
            case link.Check():
                self.heartbeat.wake(self.world.now)
                if message.is_doubted:
                    self.heartbeat.doubt(self.world.now)
                elif message.is_urgent:
                    self.heartbeat.hurry(self.world.now)

    def on_timer(self) -> None:
        if self.heartbeat.is_dead(self.world.now):
            self.close("silent")
            return
        self._report_stall()
        if (beat := self.heartbeat.beat(self.world.now, 0)) is not None:
            self._queue.try_put_control(encode_frame(beat), is_routine=True)

    def _report_stall(self) -> None:
        if self.is_stalled != self.heartbeat.is_stalled:
            self.is_stalled = self.heartbeat.is_stalled
            self.owner.send(roles.ROUTER, link.Stalled(self.remote, self.number, self.is_stalled))
            self.line.dial_soon()

    def write(self) -> None:
        if self._queue.has_traffic:
            self._queue.has_traffic = False
            self.heartbeat.use(self.world.now, self._queue.waiting_bytes)
        progress = Progress()
        while self._queue.has_waiting and len(self._under_way) < self.line.window_frames:
            progress.check(self.world.now)
            for frame in self._queue.take(1):
                self._send(frame)

    def _send(self, frame: bytes) -> None:
        self._under_way.append((self.world.now + self.line.delay_s, frame))
        self.carry_soon()

    def carry_soon(self) -> None:
        passes_at = self.line.passes_at[self.owner.node.name]
        if self._under_way and not self._is_carrying and not self.is_broken and passes_at < inf:
            self._is_carrying = True
            self.world.at(max(self._under_way[0][0], passes_at), self._carry)

    def _carry(self) -> None:
        now = self.world.now
        frames = []
        if not self.is_broken and now >= self.line.passes_at[self.owner.node.name]:
            while self._under_way and self._under_way[0][0] <= now:
                frames.append(self._under_way.popleft()[1])
        self._is_carrying = False
        self.carry_soon()
        self.other.owner.handle(partial(self.other.receive, frames))
        if self.is_open and self._queue.has_waiting:
            self.owner.finish_event()

    def receive(self, frames: list[bytes]) -> None:
        for frame in frames:
            if frame == _CLOSED:
                self.close("closed")
            if not self.is_open:
                return
            self.heartbeat.heard(self.world.now)
            self._report_stall()
            for _, body_at, _ in self.owner.forwarder.forward(self._source, frame, [frame_span(frame)]):
                header = decode_link_header(frame[PREFIX_BYTES:body_at])
                if isinstance(header, Beat):
                    self.heartbeat.receive(header, self.world.now, 0)
                else:
                    assert isinstance(header, Routing), header
                    self.owner.send(roles.ROUTER, link.Received(self.remote, self.number, frame[body_at:]))


class Line:
    """The network between a client channel of `dialer` and the server channel of `listener`."""

    def __init__(self, dialer: Node, listener: Node) -> None:
        self.world = dialer.world
        self.ends = (dialer.name, listener.name)
        self.delay_s = self.world.random.choice((0.001, 0.02, 0.08))
        self.window_frames = self.world.random.choice((16, 64, 1_024))
        self.passes_at = dict.fromkeys(self.ends, 0.0)  # from when on the packets of each end arrive
        self._cuts = dict.fromkeys(self.ends, 0)  # Cuts may overlap.
        self._dialer = dialer
        self._listener = listener
        self._client_role = f"link:{listener.name}"
        self._sockets: tuple[Socket, ...] = ()  # of the newest connection, the dialer's first
        self._is_dialing = False
        self._relapse_until = 0.0
        dialer.factories[self._client_role] = Link
        listener.factories[_SERVER] = Link
        self.dial_soon()

    @property
    def is_working(self) -> bool:
        if not self._sockets or max(self.passes_at.values()) > self.world.now:
            return False
        return all(socket.is_open and not socket.is_broken and not socket.is_stalled for socket in self._sockets)

    # --- faults

    def cut(self, sender: str, seconds: float) -> None:
        """Let no packet of this end through for some time."""
        self.world.note(f"FAULT {self.ends} carries nothing from {sender} for {seconds:.3f} s")
        self._cuts[sender] += 1
        self.passes_at[sender] = inf
        self.world.at(self.world.now + seconds, partial(self._mend, sender))

    def _mend(self, sender: str) -> None:
        self._cuts[sender] -= 1
        if not self._cuts[sender]:
            self.passes_at[sender] = self.world.now + self.world.random.uniform(0.0, _RETRANSMIT_S)
            for socket in self._sockets:
                socket.carry_soon()

    def break_connection(self, *, is_reset: bool) -> None:
        """Lose the connection with all that it carries. Without a reset, only the heartbeats tell."""
        self.world.note(f"FAULT {self.ends} loses its connection, reset: {is_reset}")
        for socket in self._sockets:
            socket.is_broken = True
            if is_reset:
                socket.owner.after(self.world.random.choice((0.0, 0.05, 3.0)), partial(socket.close, "closed"))

    def relapse(self, until: float) -> None:
        """Lose the next connection while the nodes still catch up, and stay cut until this time."""
        self._relapse_until = until

    def _relapse(self) -> None:
        seconds = self._relapse_until - self.world.now
        if seconds > 0.0:
            self.break_connection(is_reset=self.world.random.random() < 0.5)
            for sender in self.ends:
                self.cut(sender, seconds)

    # --- dialing

    def dial_soon(self) -> None:
        if not self._is_dialing:
            self._is_dialing = True
            self.world.at(self.world.now + FIRST_S + 4 * self.delay_s, partial(self._dial, self.world.now))

    def _dial(self, began_at: float) -> None:
        now = self.world.now
        if self._sockets and self._sockets[0].is_open and not self._sockets[0].is_stalled:
            self._is_dialing = False
            return
        client = self._dialer.actors.get(self._client_role)
        server = self._listener.actors.get(_SERVER)
        if isinstance(client, Link) and isinstance(server, Link) and not any(self._cuts.values()):
            self._connect(client, server)
        pause_s = UNANSWERED_S if now < began_at + REBOOT_S else MAX_PAUSE_S
        self.world.at(now + self.world.random.uniform(0.2, 1.0) * pause_s, partial(self._dial, began_at))

    def _connect(self, client: Link, server: Link) -> None:
        if self._sockets and all(socket.is_open and not socket.is_broken for socket in self._sockets):
            # The listener refuses the spare of a connection that can still recover.
            for socket in self._sockets:
                socket.heartbeat.await_retransmission(self.world.now)
            return
        dialed = Socket(self, client, self._listener)
        accepted = Socket(self, server, self._dialer)
        dialed.other = accepted
        accepted.other = dialed
        self._sockets = (dialed, accepted)
        self.passes_at = dict.fromkeys(self.ends, self.world.now)
        for socket in self._sockets:
            socket.owner.after(self.world.random.uniform(0.0, self.delay_s), socket.open)
        self.world.at(self.world.now + self.world.random.uniform(0.0, 0.1 + 12 * self.delay_s), self._relapse)
