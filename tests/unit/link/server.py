"""The connections of a listening link, the effects that they order, and a wire that drives two ends as the actor does."""

from __future__ import annotations

from collections import deque
from random import Random

from majula.identity.seal import Sealer, SealError
from majula.identity.settings import IdentitySettings
from majula.identity.trust import Trust
from majula.link.admission import ConnectionAdmission
from majula.link.connection import Connection
from majula.link.connections import Connections
from majula.link.dialing import Dialer
from majula.link.effects import CloseSocket, Effect, SendToRoles
from majula.link.forwarding import Forwarder
from majula.link.handshake import CAPABILITIES
from majula.link.protocol import frame_limit
from majula.link.send_queue import first_line
from majula.link.settings import LinkSettings
from majula.routing.effects import ReportEvent
from majula.wire.mesh import INTERACTIVE, ForwardHeader, encode_forward_header, forward_frame
from tests.unit.identity.people import DAY_S, certificate, certified
from tests.unit.link.pair import WALL_S, End, Pair, drain, hello, keys, trust

STEP_S = 0.02


def certified_for_a_day(name: str) -> Trust:
    return certified(name, keys(name), certificate(name, keys(name), at=WALL_S, valid_s=DAY_S))


class Server:
    """The link `server` of node `b`. The keyword arguments replace its settings."""

    def __init__(self, **settings: object) -> None:
        identity = IdentitySettings(node_id="b", data_dir="/nonexistent", mode="token")
        self.forwarder = Forwarder(
            node_id="b",
            role="link:server",
            sealer=Sealer(keys("b"), bytes),
            seal_error=SealError,
            limit_bytes=frame_limit(1 << 20),
            has_role=lambda role: False,
        )
        self.admission = ConnectionAdmission(per_s=1_000, networks=(), now=0.0)
        self.connections = Connections(
            LinkSettings(node_id="b", boot_epoch=1, name="server", identity=identity, **{"type": "server"} | settings),
            self.forwarder,
            self.admission,
        )

    def accept(
        self, name: str = "a", *, now: float = 0.0, token: str = "", has_authority: bool = False, **fields: object
    ) -> tuple[Connection, End, list[Effect]]:
        """A node connects; what follows from it."""
        trusts = trust(name, token) if token else None
        if has_authority:
            trusts = certified_for_a_day(name)
        dialer = End(name, is_dialer=True, says=hello(name, **fields), trusts=trusts, now=now)
        listener = End("b", is_dialer=False, trusts=certified_for_a_day("b") if has_authority else None, now=now)
        self.admission.admit("192.0.2.1", now)
        connection = Connection(listener.protocol, address="192.0.2.1:5")
        self.connections.add(connection)
        pair = Pair(dialer, listener)
        pair.now = now
        pair.turn()
        self.connections.handle_events(connection, now, WALL_S)
        return connection, dialer, self.connections.take_effects()

    def connect(
        self,
        name: str = "a",
        *,
        dialer: Dialer | None = None,
        slot: int = 0,
        address: str = "192.0.2.1:5",
        now: float = 0.0,
        **fields: object,
    ) -> tuple[Connection, End]:
        """Connect to a node that has all capabilities, and leave the effects. With a dialer, `b` dials.

        The further arguments are fields of the node's HELLO.
        """
        is_dialed = dialer is not None
        own_hello = hello("b", capabilities=CAPABILITIES, connection=max(slot, 0), link=b"b" * 16)
        near = End("b", is_dialer=is_dialed, says=own_hello, now=now)
        far = End(name, is_dialer=not is_dialed, says=hello(name, **{"capabilities": CAPABILITIES} | fields), now=now)
        connection = Connection(near.protocol, address=address, dialer=dialer, slot=slot, local_ip="10.0.0.1")
        self.connections.add(connection)
        pair = Pair(near, far)
        pair.now = now
        pair.turn()
        self.connections.handle_events(connection, now, WALL_S)
        return connection, far

    def receive(self, connection: Connection, frame: bytes, now: float = 0.0) -> None:
        """Let a frame other than a FORWARD arrive on an open connection."""
        protocol = connection.protocol
        protocol.receive_control(*protocol.receive(frame, now, WALL_S), now, WALL_S)
        self.connections.handle_events(connection, now, WALL_S)

    def stall(self, connection: Connection, now: float = 2.0) -> None:
        """Run the timer of a connection that has heard nothing for too long."""
        self.connections.on_timer(connection, now - 0.1, WALL_S)
        self.connections.on_timer(connection, now + 0.5, WALL_S)
        assert connection.protocol.heartbeat.is_stalled

    def told(self, kind: type, role: str = "router") -> list:
        """Take the effects, and return the messages of this kind to the role."""
        return [message for message in told(self.connections.take_effects(), role) if isinstance(message, kind)]

    def events(self, name: str) -> list[dict]:
        """Take the effects, and return the fields of each event with this name."""
        effects = self.connections.take_effects()
        return [effect.fields for effect in effects if isinstance(effect, ReportEvent) and effect.name == name]


def new_dialer(connections: int = 1) -> Dialer:
    """Return a dialer whose first attempt is under way."""
    dialer = Dialer(connections=connections, random=Random(1))
    dialer.due(0.0)
    return dialer


def end_code(connection: Connection) -> str:
    """Return the code with which a connection has ended, or an empty string if it has not."""
    ended = connection.protocol.ended
    return ended.code if ended else ""


def told(effects: list[Effect], role: str) -> list[object]:
    return [effect.message for effect in effects if isinstance(effect, SendToRoles) and effect.role == role]


def hung(effects: list[Effect]) -> list[Connection]:
    return [effect.connection for effect in effects if isinstance(effect, CloseSocket)]


class Wire:
    """Two ends, driven as the link actor drives them. Side 0 dials."""

    def __init__(self, *, delay_s=0.0, capabilities=CAPABILITIES, metered_s=0.0):
        self.ends = (
            End("a", is_dialer=True, says=hello("a", capabilities=capabilities), metered_s=metered_s),
            End("b", is_dialer=False, says=hello("b", capabilities=CAPABILITIES)),
        )
        self.pair = Pair(*self.ends)
        self.pair.turn()
        self.links = [Server().connections for _ in self.ends]
        self.connections = [Connection(end.protocol, address="192.0.2.1:5") for end in self.ends]
        for end in self.ends:
            end.protocol.events.clear()
        self.delay_s, self.now, self.packets = delay_s, 0.0, 0
        self.cut, self.stalled = set(), set()
        self.under_way = deque()

    def send(self, side, lane=INTERACTIVE, sender="gateway:1", body=b""):
        rest = encode_forward_header(ForwardHeader("a", sender, 1, ("b",)))
        frame = forward_frame(flags=lane, sequence=1, rest=rest, body=body)
        self.ends[side].protocol.send_queue.try_put(frame, lane, first_line(sender))

    def run(self, seconds):
        for _ in range(round(seconds / STEP_S)):
            self.now += STEP_S
            for side, end in enumerate(self.ends):
                link, connection = self.links[side], self.connections[side]
                if end.protocol.next_deadline() <= self.now:
                    link.on_timer(connection, self.now, WALL_S)
                if end.protocol.heartbeat.is_stalled:
                    self.stalled.add(side)
                if end.protocol.has_waiting and link.before_write(connection, self.now):
                    end.protocol.queue_beat(self.now, WALL_S)
                if (data := drain(end)) and side not in self.cut:
                    self.packets += 1
                    self.under_way.append((self.now + self.delay_s, 1 - side, data))
            while self.under_way and self.under_way[0][0] <= self.now:
                _, side, data = self.under_way.popleft()
                self.ends[side].take(data, self.now)

    def states(self):
        """For each side: why it has ended, or whether it has ever stalled."""
        return tuple(code or ("stalled" if side in self.stalled else "") for side, code in enumerate(self.pair.codes()))

    def packets_in(self, seconds):
        before = self.packets
        self.run(seconds)
        return self.packets - before


def quieten(connection, now):
    heartbeat = connection.protocol.heartbeat
    heartbeat.may_idle = True
    heartbeat.heard(now)
    heartbeat.receive(heartbeat.beat(now, 0), now, 0)  # the peer says the same
    assert heartbeat.is_quiet
