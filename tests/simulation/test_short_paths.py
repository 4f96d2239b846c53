"""Frames take the short and the long paths of gateways and links in turns, by a seed. None is lost, doubled or overtaken."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from majula.gateway.egress import Egress
from majula.wire.headers import Call, Register, Result
from majula.wire.mesh import INTERACTIVE
from tests.unit.gateway.clients import read
from tests.unit.gateway.mesh_world import LINK, Mesh
from tests.unit.link import pair
from tests.unit.link.forwarder import GATEWAY, Node, frame

pytestmark = pytest.mark.parametrize("seed", range(8))
STEPS = 1_500


class Calls:
    """A caller at a and a provider at b. Each step is one event; the turns of the gateways end by chance."""

    def __init__(self, random: Random) -> None:
        self.random, self.mesh = random, Mesh(2)
        self.caller, self.provider = self.mesh["a"].client("c"), self.mesh["b"].client("p")
        self.provider.send(Register(0, "f"))
        self.provider.frames()
        self.called, self.received, self.answered, self.results = [], [], [], []
        self.open = []

    def call(self) -> None:
        number = len(self.called) + 1
        self.called.append(str(number).encode().ljust(self.random.choice((5, 5, 3_000))))
        read(self.caller, Call(number, "f", 1, timeout_ms=60_000), body=self.called[-1])

    def answer(self) -> None:
        if self.open:
            header, body = self.open.pop(self.random.randrange(len(self.open)))
            self.answered.append((int(body), body))
            read(self.provider, Result(header.call, 1), body=body)

    def receive(self) -> None:
        calls = self.provider.frames()
        self.open += calls
        self.received += [body for _, body in calls]
        self.results += [(header.call, body) for header, body in self.caller.frames()]

    def set_obstacles(self, chance: float = 0.2) -> None:
        self.mesh.is_blocked = self.random.random() < chance
        for client in (self.caller, self.provider):
            client.reads = self.random.random() >= chance
        self.provider.switch.mesh.set_congested(LINK, "a", self.random.random() < chance, INTERACTIVE)

    def write(self) -> None:
        """A socket has room again."""
        self.caller.flush()
        self.provider.flush()

    def finish(self) -> None:
        self.set_obstacles(0.0)
        self.mesh.settle()
        self.write()
        self.receive()
        while self.open:
            self.answer()
        self.mesh.settle()
        self.receive()


def test_calls_and_results_keep_their_order_through_gateways(seed, monkeypatch):
    was_short, try_now = Counter(), Egress.try_now

    def counted(*arguments):
        found = try_now(*arguments)
        was_short[found] += 1
        return found

    monkeypatch.setattr(Egress, "try_now", counted)
    calls = Calls(Random(seed))
    events = [calls.call, calls.answer, calls.receive, calls.mesh.settle, calls.set_obstacles, calls.write]
    for event in calls.random.choices(events, (3, 4, 3, 6, 2, 1), k=STEPS):
        event()
    calls.finish()
    assert calls.received == calls.called
    assert calls.results == calls.answered and len(calls.results) == len(calls.called)
    assert min(was_short[True], was_short[False]) > 100


class Link:
    """The link of a to b and its far end, driven as the link actor drives them. The wire between them is a stream of bytes."""

    def __init__(self, random: Random) -> None:
        self.random, self.pair = random, pair.linked()
        self.near, self.far = self.pair.dialer.protocol, self.pair.listener.protocol
        self.a, self.b = Node("a", "b"), Node("b", "a")
        self.a.forwarder.peers["b"].main = self.near.send_queue
        self.wire = b""
        self.sent, self.arrived = [], []
        self.was_short = Counter()

    def send(self) -> None:
        # A read may begin where such a payload begins.
        body = self.random.choice((b"body", bytes(3_000), frame("a", "b", flags=INTERACTIVE)))
        sent = frame("a", "b", flags=INTERACTIVE, body=body, sequence=len(self.sent) + 1)
        self.sent.append(sent)
        peer = self.a.forwarder.lone_neighbour(self.a.gateway, sent)
        has_room = self.random.random() < 0.8
        is_short = peer is not None and has_room and self.near.try_send_lone(len(sent), self.pair.now)
        self.was_short["write", is_short] += 1
        if is_short:
            self.wire += sent
        else:
            self.a.take(self.a.gateway, sent)

    def write(self) -> None:
        self.wire += b"".join(self.near.data_to_send(self.random.choice((1, 1 << 20))))

    def read(self) -> None:
        payload_at = self.wire.find(frame("a", "b", flags=INTERACTIVE), 1)
        size = self.random.choice((len(self.wire), len(self.wire), self.random.randrange(100), max(0, payload_at)))
        data, self.wire = self.wire[:size], self.wire[size:]
        if not data:
            return
        role = self.b.forwarder.lone_role(self.b.sources["a"], data)
        is_short = role == GATEWAY and self.far.try_receive_lone(len(data), self.pair.now)
        self.was_short["read", is_short] += 1
        if is_short:
            self.arrived.append(data)
            return
        chunk, spans = self.far.receive(data, self.pair.now, pair.WALL_S)
        others = self.b.forwarder.forward(self.b.sources["a"], chunk, spans)
        self.far.receive_control(chunk, others, self.pair.now, pair.WALL_S)
        self.arrived += self.b.delivered.pop(GATEWAY, [])

    def finish(self) -> None:
        while self.wire or self.near.has_waiting:
            self.write()
            self.read()

    def let_time_pass(self) -> None:
        self.finish()
        self.pair.now += self.random.uniform(0.0, 0.2)
        self.near.on_timer(self.pair.now, pair.WALL_S)
        self.far.on_timer(self.pair.now, pair.WALL_S)
        self.pair.dialer.take(pair.drain(self.pair.listener), self.pair.now)


def test_frames_keep_their_order_through_a_link_that_stays_alive(seed):
    link = Link(Random(seed))
    for event in link.random.choices([link.send, link.write, link.read, link.let_time_pass], (4, 4, 8, 1), k=2 * STEPS):
        event()
    link.finish()
    assert link.arrived == link.sent
    assert link.pair.codes() == ("", "")
    assert len(link.was_short) == 4 and min(link.was_short.values()) > 50
