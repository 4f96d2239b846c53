"""Many nodes' routers, with their real cores, on one clock: links that come and go, frames that are lost, doubled and overtaken.

What is played: links (a connection with a number, delay, and what it does to a frame), the data plane's obedience (a FORWARD
goes where each node's table says), and the holders of `mesh.X`, which confirm after a moment. Some nodes have a gateway, with its
tables by the real cores, and clients that write to each other (`correspondence`). What is checked, once the mesh has
had its five seconds: every table is that of the shortest paths, by a reference that shares no code with the router; following the
tables from anywhere to anywhere goes in no circle; every node knows exactly what every node that it can reach wants; nobody knows
a node that is gone. And at every step: what is on its way between two neighbours is bounded.
"""

from __future__ import annotations

import hashlib
import heapq
import random
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import lru_cache, partial
from math import inf

import msgspec

from majula.identity.trust import Introduction, Rejected
from majula.messages import link
from majula.routing import effects
from majula.routing.anti_entropy import WINDOW_BATCHES
from majula.routing.forwarding import Hop
from majula.routing.node import RouterCore
from majula.routing.replicas import REPLICATED
from majula.routing.settings import RouterSettings
from majula.tables.effects import CompleteVersion
from majula.tables.mesh import mesh_key, split_mesh_key
from majula.wire.frames import PREFIX_BYTES, FrameReader
from majula.wire.mesh import HOPS, LIFE_BITS, decode_forward_header, life, read_forward
from tests.clocks import Progress

from .correspondence import TABLES, Gateway, Stream

ROLE = "link:sim"


@dataclass(frozen=True)
class RoutingPlan:
    """One run.

    Args:
        seed: of everything.
        nodes: how many.
        changes: links cut and joined, nodes killed and started, interest changed; each is given its time to settle.
        storms: changes that come while others are under way, in a network that loses.
        loss: share of routers' messages that vanish while a storm lasts.
        keys: subjects that a node wants.
        join_s: within which all links come up when the mesh begins.
        streams: clients that write to one of another node all the time.
    """

    seed: int = 1
    nodes: int = 30
    changes: int = 10
    storms: int = 2
    loss: float = 0.1
    keys: int = 3
    join_s: float = 1.0
    streams: int = 4


def _key(node: str) -> bytes:
    return hashlib.blake2b(node.encode(), digest_size=32).digest()


def _sign(node: str) -> Callable[[bytes], bytes]:
    key = _key(node)
    return lambda data: hashlib.blake2b(data, key=key, digest_size=64).digest()


@lru_cache(maxsize=200_000)
def _is_signed(key: bytes, data: bytes, signature: bytes) -> bool:
    return hashlib.blake2b(data, key=key, digest_size=64).digest() == signature


def _introduce(node: str, boot_epoch: int) -> bytes:
    return msgspec.msgpack.encode((node, boot_epoch))


@lru_cache(maxsize=100_000)
def _recognise(block: bytes) -> Introduction | Rejected:
    node, boot_epoch = msgspec.msgpack.decode(block, type=tuple[str, int])
    return Introduction(node, _key(node), bytes(32), boot_epoch, False)


class Node:
    """One node: the core, and what its actor, its tables and its links would be."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.boot_epoch = self.incarnation = 0
        self.core: RouterCore | None = None
        self.wants: dict[str, bytes] = {}
        self.tables: dict[str, dict[str, bytes]] = {}
        self.armed = inf
        self.release = "1"
        self.version = 0
        self.waiting: dict[int, float] = {}
        self.numbers: dict[str, int] = {}
        self.gateway: Gateway | None = None

    def start(self, *, is_new_boot: bool) -> None:
        """The node starts, or its router alone does."""
        world = self.world
        if is_new_boot:
            self.boot_epoch += 1
            self.incarnation = 0
        self.incarnation += 1
        self.tables = {}
        self.waiting = {}
        if self.gateway is not None:
            if is_new_boot:
                self.serve()
            else:
                self.gateway.router_restarted()
        self.core = RouterCore(
            RouterSettings(node_id=self.name, boot_epoch=self.boot_epoch, version=self.release),
            epoch=life(self.boot_epoch, self.incarnation),
            introduction=_introduce(self.name, self.boot_epoch),
            key=_key(self.name),
            sign=_sign(self.name),
            verify=_is_signed,
            recognise=_recognise,
            random=random.Random(world.random.getrandbits(64)),
            now=world.now,
            is_restarted=not is_new_boot,
        )
        self.core.role_changed("gateway:1", self.incarnation, world.now, is_here=True)
        self.core.role_changed(ROLE, self.boot_epoch, world.now, is_here=True)
        self.core.table_changed("node.interest", self.wants.items(), (), world.now)
        for table in REPLICATED:
            self.tell_whole(f"node.{table}", is_urgent=False)
        self.armed = inf
        self.step()

    def stop(self) -> None:
        self.core = None
        if self.gateway is not None:
            self.gateway.stop()

    def serve(self) -> None:
        """Have a gateway that holds the router's tables."""
        self.gateway = Gateway(
            self.world, self.tables, lambda token, is_acknowledged: self._told(self.core, token, is_acknowledged)
        )

    def want(self, subject: str, value: bytes | None, *, is_urgent: bool = False) -> int:
        """The node's interest changes; the version of its table."""
        core = self.core
        if value is None:
            self.wants.pop(subject, None)
        else:
            self.wants[subject] = value
        if core is None:
            return 0
        changed = [] if value is None else [(subject, value)]
        core.table_changed("node.interest", changed, [subject] if value is None else [], self.world.now)
        self.tell_whole("node.interest", is_urgent=is_urgent)
        self.step()
        return self.version

    def tell_whole(self, table: str, *, is_urgent: bool) -> None:
        assert self.core is not None
        self.version += 1
        self.core.table_complete(CompleteVersion(table, 1, self.version, is_urgent), self.world.now)

    def step(self) -> None:
        """Carry out what the core has decided, and arm its timer."""
        core, world = self.core, self.world
        if core is None:
            return
        for order in core.take_effects(world.now):
            self._carry_out(order)
        deadline = core.next_deadline()
        if deadline < self.armed:
            self.armed = deadline
            world.at(deadline, self._fire)

    def _fire(self) -> None:
        if self.core is None or self.armed > self.world.now:
            return
        self.armed = inf
        self.core.timer(self.world.now)
        self.step()

    def _carry_out(self, order: effects.Effect) -> None:
        world = self.world
        match order:
            case effects.Put(table=table, key=key, value=value):
                content = self.tables.setdefault(table, {})
                if value is None:
                    content.pop(key, None)
                else:
                    content[key] = value
                world.changed_at = world.now
                if self.gateway is not None:
                    self.gateway.put(table, key, value)
            case effects.Flush(table=table) if self.gateway is not None:
                self.gateway.flush(table)
            case effects.OpenTables() if self.gateway is not None:
                self.gateway.open()
            case effects.AwaitAcknowledgement(table=table, token=token) if self.gateway is not None and table in TABLES:
                self.gateway.confirm(table, token)
            case effects.SendToRole(message=link.Transmit() as message):
                world.transmit(self, message)
            case effects.SendFrames(frames=frames):
                world.forward(self, frames)
            case effects.AwaitAcknowledgement(token=token):
                # Its holder is in force at its gateways a moment later.
                core = self.core
                world.at(world.now + world.random.uniform(0.0005, 0.01), lambda: self._told(core, token, True))
            case effects.SetAcknowledged(complete=complete):
                # Of several versions only the newest is told.
                done = [version for version in self.waiting if version <= complete.version]
                if done and complete.table == "node.interest":
                    for version in done:
                        del self.waiting[version]
                    world.acknowledged(self, complete.version)
            case _:
                pass

    def _told(self, core: RouterCore | None, token: int, is_acknowledged: bool) -> None:
        if core is None or self.core is not core:
            return
        if is_acknowledged:
            core.acknowledged(token)
        else:
            core.unacknowledged(token)
        self.step()


class World:
    """All nodes, links and the clock."""

    def __init__(self, plan: RoutingPlan, trace: Callable[[str], None] | None) -> None:
        self.plan = plan
        self.random = random.Random(plan.seed)
        self.trace = trace
        self.now = 0.0
        self.steps = 0
        self.changed_at = 0.0
        self.loss = self.duplicates = self.reorder = 0.0
        self.nodes = {f"n{number}": Node(self, f"n{number}") for number in range(plan.nodes)}
        self.links: dict[tuple[str, str], float] = {}
        """One-way delay of each link that is up."""
        self.alive: dict[tuple[str, str], int] = {}
        self.sent: Counter[tuple[str, str]] = Counter()
        self.streams: list[Stream] = []
        self.lost_frames = 0
        self.missed = 0
        self._connections = 0
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = 0
        self._last: dict[tuple[str, str], float] = {}

    # --- clock

    def at(self, when: float, action: Callable[[], None]) -> None:
        self._order += 1
        heapq.heappush(self._events, (max(when, self.now), self._order, action))

    def run(self, until: float) -> None:
        events = self._events
        progress = Progress()
        while events and events[0][0] <= until:
            self.now, _, action = heapq.heappop(events)
            progress.check(self.now)
            self.steps += 1
            action()
        self.now = until

    def note(self, line: str) -> None:
        if self.trace is not None:
            self.trace(f"{self.now:9.4f} {line}")

    # --- links

    def join(self, one: str, other: str, delay_s: float | None = None) -> None:
        """A link comes up."""
        pair = ends(one, other)
        if delay_s is not None:
            self.links[pair] = delay_s
        if pair in self.alive or self.nodes[one].core is None or self.nodes[other].core is None:
            return
        self._connections += 1
        number = self.alive[pair] = self._connections
        self.note(f"UP   {one} - {other}")
        for near, far in ((one, other), (other, one)):
            self._tell_up(near, far, number, is_dialed=near == one)

    def _tell_up(self, near: str, far: str, number: int, *, is_dialed: bool) -> None:
        node, peer = self.nodes[near], self.nodes[far]
        weight = 1_000 * self.links[ends(near, far)]
        up = link.Up(far, number, is_dialed, peer.boot_epoch, _key(far), bytes(32), f"{far}:1", weight=weight)
        if node.core is not None:
            node.core.link_message(ROLE, up, self.now)
            node.step()

    def cut(self, one: str, other: str) -> None:
        """A link goes down; each end finds out by itself, within a second."""
        pair = ends(one, other)
        number = self.alive.pop(pair, None)
        if number is None:
            return
        self.note(f"DOWN {one} - {other}")
        for near, far in ((one, other), (other, one)):
            self.at(self.now + self.random.uniform(0.0, 1.0), partial(self._tell_down, near, far, number))

    def _tell_down(self, near: str, far: str, number: int) -> None:
        node = self.nodes[near]
        if node.core is not None:
            node.core.link_message(ROLE, link.Down(far, number, "silent"), self.now)
            node.step()

    def transmit(self, node: Node, message: link.Transmit) -> None:
        pair = ends(node.name, message.peer)
        if self.alive.get(pair) != message.connection:
            return
        self.sent[pair] += 1
        copies = 1
        if self.loss and self.random.random() < self.loss:
            copies = 0
        elif self.duplicates and self.random.random() < self.duplicates:
            copies = 2
        for _ in range(copies):
            way = (node.name, message.peer)
            when = self.now + self.links[pair] * self.random.uniform(1.0, 1.2)
            if not (self.reorder and self.random.random() < self.reorder):
                when = max(when, self._last.get(way, 0.0))
                self._last[way] = when
            self.at(when, lambda: self._receive(node.name, message))

    def _receive(self, sender: str, message: link.Transmit) -> None:
        if self.alive.get(ends(sender, message.peer)) != message.connection:
            return
        node = self.nodes[message.peer]
        if node.core is not None:
            node.core.link_message(ROLE, link.Received(sender, message.connection, message.body), self.now)
            node.step()

    def forward(self, node: Node, frame: bytes) -> None:
        """A FORWARD goes where the tables of each node say."""
        chunk, spans = FrameReader(limit_bytes=1 << 20).feed(frame)
        head = read_forward(chunk, spans[0])
        rest = decode_forward_header(head.rest)
        body = chunk[spans[0][1] : spans[0][2]]
        target = rest.destinations[0]
        self._hop(node.name, target, lambda: self._heard(target, rest.origin, rest.life >> LIFE_BITS, body), HOPS)

    def _heard(self, at: str, origin: str, boot_epoch: int, body: bytes) -> None:
        node = self.nodes[at]
        if node.core is not None:
            chunk, spans = FrameReader(limit_bytes=1 << 20).feed(body)
            node.core.frame(origin, boot_epoch, chunk[spans[0][0] + PREFIX_BYTES : spans[0][1]], self.now)
            node.step()

    def carry(self, source: str, target: str, arrive: Callable[[], None]) -> None:
        """A client's frame goes where its gateway's table says first."""
        gateway = self.nodes[source].gateway
        assert gateway is not None
        self._hop(source, target, arrive, HOPS, first=gateway.hop(target))

    def _hop(self, at: str, target: str, arrive: Callable[[], None], hops_left: int, *, first: Hop | None = None) -> None:
        node = self.nodes[at]
        if node.core is None:
            return
        if at == target:
            arrive()
            return
        hop = first or node.core.reach.rows.get(target)
        pair = ends(at, hop.peer) if hop is not None else ("", "")
        if hop is None or hops_left == 0 or pair not in self.alive or (self.loss and self.random.random() < self.loss):
            self.lost_frames += 1
            return
        peer = hop.peer
        self.at(self.now + self.links[pair], lambda: self._hop(peer, target, arrive, hops_left - 1))

    # --- nodes

    def kill(self, name: str) -> None:
        """kill -9 of a node: its links end at once."""
        self.note(f"KILL {name}")
        self.nodes[name].stop()
        for stream in self.streams:
            if name in (stream.source, stream.target):
                stream.begin()
        for pair in [pair for pair in self.alive if name in pair]:
            number = self.alive.pop(pair)
            far = pair[1] if pair[0] == name else pair[0]
            self.at(self.now + 0.005, partial(self._tell_down, far, name, number))

    def start(self, name: str) -> None:
        """The node starts again, and its links come back."""
        self.note(f"START {name}")
        self.nodes[name].start(is_new_boot=True)
        for pair in [pair for pair in self.links if name in pair]:
            self.at(self.now + self.random.uniform(0.0, 0.3), partial(self.join, *pair))

    def restart_router(self, name: str) -> None:
        """kill -9 of a router alone: links live, and tell their connections to its next life."""
        self.note(f"ROUTER {name}")
        self.nodes[name].start(is_new_boot=False)
        for pair, number in self.alive.items():
            if name in pair:
                far = pair[1] if pair[0] == name else pair[0]
                self._tell_up(name, far, number, is_dialed=pair[0] == name)
        core = self.nodes[name].core
        assert core is not None
        core.link_message(ROLE, link.ChannelState(link.Channel("sim", "listening", name)), self.now)
        self.nodes[name].step()

    # --- confirmations

    def acknowledged(self, node: Node, version: int) -> None:
        """Somebody hears that its interest is in force everywhere: is it?"""
        assert node.core is not None
        for name in node.core.reach.rows:
            other = self.nodes[name]
            if other.core is None or node.name not in other.core.reach.rows:
                continue  # one side does not know yet that the other is gone
            content = other.gateway.held("mesh.interest") if other.gateway is not None else other.tables.get("mesh.interest", {})
            for subject, value in node.wants.items():
                if content.get(mesh_key(node.name, subject)) != value and node.numbers.get(subject, 0) <= version:
                    self.missed += 1

    # --- what must hold

    def components(self) -> Iterator[set[str]]:
        edges: dict[str, list[str]] = {name: [] for name, node in self.nodes.items() if node.core is not None}
        for one, other in self.alive:
            edges[one].append(other)
            edges[other].append(one)
        left = set(edges)
        while left:
            found, todo = set(), [left.pop()]
            while todo:
                at = todo.pop()
                found.add(at)
                for peer in edges[at]:
                    if peer in left:
                        left.discard(peer)
                        todo.append(peer)
            yield found

    def problems(self, *, sample: int = 40) -> Iterator[str]:
        """What is not as it should be, in words. The distances are checked from `sample` nodes, the rest at all."""
        costs: dict[str, dict[str, int]] = {}
        for one, other in self.alive:
            said = [self._said_cost(one, other), self._said_cost(other, one)]
            if None in said:
                yield f"{one} - {other} is up, but not for both"
                continue
            cost = max(at for at in said if at is not None)
            costs.setdefault(one, {})[other] = cost
            costs.setdefault(other, {})[one] = cost
        for component in self.components():
            wanted = {mesh_key(name, subject): value for name in component for subject, value in self.nodes[name].wants.items()}
            for name in component:
                yield from self._problems_of(name, component, wanted)
            for name in sorted(component)[:: max(1, len(component) // sample)]:
                yield from self._wrong_paths(name, costs)
            for stream in self.streams:
                if stream.source in component:
                    yield from stream.problems(is_reached=stream.target in component)

    def _said_cost(self, one: str, other: str) -> int | None:
        core = self.nodes[one].core
        connection = core.neighbours.get(other) if core is not None else None
        return connection.announced_cost if connection is not None else None

    def _problems_of(self, name: str, component: set[str], wanted: dict[str, bytes]) -> Iterator[str]:
        node = self.nodes[name]
        core = node.core
        assert core is not None
        reached = core.reach.rows.keys() | {name}
        if reached != component:
            yield f"{name} reaches {len(reached)} nodes instead of {len(component)}: {sorted(reached ^ component)[:5]}"
        if syncing := [other for other, hop in core.reach.rows.items() if hop.is_syncing]:
            yield f"{name} still waits for the subscriptions of {syncing[:5]}"
        # What nodes that are away subscribe to stays for a while.
        known, away = node.tables.get("mesh.interest", {}), core.reach.away
        content = {key: value for key, value in known.items() if split_mesh_key(key)[0] not in away}
        expected = wanted.copy()
        for subject in node.wants:
            del expected[mesh_key(name, subject)]
        if content != expected:
            wrong = sorted(key for key in content.keys() | expected.keys() if content.get(key) != expected.get(key))
            yield f"{name} knows {len(content)} subjects instead of {len(expected)}; wrong: {wrong[:5]}"
        if node.gateway is not None:
            for table in TABLES:
                if node.gateway.held(table) != node.tables.get(table, {}):
                    yield f"the gateway of {name} has another copy of {table}"

    def _wrong_paths(self, name: str, costs: dict[str, dict[str, int]]) -> Iterator[str]:
        core = self.nodes[name].core
        assert core is not None
        distances = {name: 0}
        todo = [(0, name)]
        while todo:
            cost, at = heapq.heappop(todo)
            if cost > distances[at]:
                continue
            for peer, step in costs.get(at, {}).items():
                if cost + step < distances.get(peer, 1 << 60):
                    distances[peer] = cost + step
                    heapq.heappush(todo, (cost + step, peer))
        for target, hop in core.reach.rows.items():
            if round(hop.cost * 1_000) != distances.get(target):
                yield f"{name} -> {target} costs {hop.cost} instead of {distances.get(target, 0) / 1_000}"
            at, passed = name, 0
            while at != target:
                passed += 1
                step_core = self.nodes[at].core
                row = step_core.reach.rows.get(target) if step_core is not None else None
                if row is None or passed > HOPS:
                    yield f"{name} -> {target} ends or circles at {at} after {passed} hops"
                    break
                at = row.peer

    def bounds(self) -> Iterator[str]:
        """What may never be too much."""
        for name, node in self.nodes.items():
            if node.core is None:
                continue
            for peer in node.core.neighbours.peers():
                session = node.core.flooding.session(peer)
                if session is not None and session.in_flight > WINDOW_BATCHES:
                    yield f"{name} has {session.in_flight} batches on the way to {peer}"


def ends(one: str, other: str) -> tuple[str, str]:
    return (one, other) if one < other else (other, one)
