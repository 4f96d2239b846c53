"""Three topic managers keep retained values for each other while they are cut off, die and restart, with clocks that are wrong.

Clients publish and remove values at random nodes. What a node announces reaches those that it is connected with after a while,
in order; who is cut off is forgotten after a while, and heard of again. A topic manager that restarts has the copy of its
gateways; a node that restarts has its file, which may be old or missing. What must hold:

- a record never gives way to an older one at a node that remembers it: no value comes back, no removal is undone;
- who publishes after having seen a value replaces it, whatever the clocks say;
- the limit holds at any time;
- when all is quiet and connected, all nodes have the same records, none older than the newest that a living node ever had, each
  is announced by one node, and nobody says anything any more.
"""

from __future__ import annotations

from math import inf

import msgspec

from majula.tables.mesh import mesh_key
from majula.topics.retained import ENTRY_BYTES, REMOVAL, RetainedValue
from majula.topics.retained_order import HERE, RetainedChanges, RetainedOrder
from majula.wire.frames import encode_frame, encode_run
from majula.wire.headers import RETAINED, Publish
from tests.simulation.network import Faults, Network, SimulationFailure
from tests.simulation.node import Outcome, Plan

NODES = ("n1", "n2", "n3")
TOPICS = ("a", "b", "c", "d")
WALL_US = 1_700_000_000_000_000
SKEW_US = 3_600_000_000
DETECTED_S = 1.0
QUIET_S = 30.0
_Place = tuple[int, str]


class _Node:
    """One node in one life of its topic manager. `here` is the copy that its gateways have."""

    def __init__(self, world: _World, name: str, *, limit_bytes: int) -> None:
        self.world, self.name = world, name
        self.limit_bytes = limit_bytes
        self.skew_us = world.net.random.randrange(-SKEW_US, SKEW_US)
        self.here: dict[str, bytes] = {}
        self.saved = world.files.get(name, {})
        self.told: dict[str, bytes] = {}
        self.newest: dict[str, _Place] = {}
        self.began = 0
        self.start()

    def start(self) -> None:
        """A topic manager starts: from the gateways' copy, then with what is connected."""
        self.began += 1
        self.order = RetainedOrder(self.name, limit_bytes=self.limit_bytes)
        self.told = {}
        self.heard: dict[str, dict[str, bytes]] = {}  # node -> what it announces, as it has come here
        self._armed = inf
        self.take(self.order.load(self.here))
        self.take(self.order.restore(self.saved, {}, self.world.net.now))
        self.saved = {}  # From now on, the gateways have more.
        self.take(self.order.begin(self.world.net.now))

    def wall_us(self) -> int:
        return WALL_US + self.skew_us + int(self.world.net.now * 1e6)

    def put(self, topic: str, text: bytes) -> None:
        before = self.here.get(topic)
        frame = encode_frame(Publish(topic, flags=RETAINED), encode_run([text]))
        changes = self.order.put(topic, frame, self.world.net.now, self.wall_us())
        if changes is None:
            return
        self.take(changes)
        if self.here.get(topic) in {None, before}:
            self.world.fail(f"{self.name} accepted a value of {topic} and does not have it")

    def remove(self, topic: str) -> None:
        self.take(self.order.remove(topic, self.world.net.now, self.wall_us()))
        if topic in self.here:
            self.world.fail(f"{self.name} removed the value of {topic} and has it still")

    def hears(self, node: str, told: dict[str, bytes]) -> None:
        """Another node announces this now; nothing: it cannot be reached."""
        before = self.heard.get(node, {})
        self.world.net.trace(f"        {node} -> {self.name} {sorted(told)}")
        self.heard[node] = told
        changed = {mesh_key(node, key): value for key, value in told.items() if before.get(key) != value}
        removed = [mesh_key(node, key) for key in before if key not in told]
        self.take(self.order.mesh_changed(changed, removed, self.world.net.now, self.wall_us()))

    def timer(self, life: int) -> None:
        if life != self.began or self.world.nodes.get(self.name) is not self:
            return
        self._armed = inf
        before = self.order.next_deadline()
        self.take(self.order.timer(self.world.net.now, self.wall_us()))
        if before <= self.world.net.now and self.order.next_deadline() <= self.world.net.now:
            self.world.fail(f"the timer of {self.name} stands still")

    def take(self, changes: RetainedChanges) -> None:
        for table, difference in ((self.here, changes.here), (self.told, changes.node)):
            for key, value in difference.items():
                if value is None:
                    table.pop(key, None)
                else:
                    table[key] = value
        if changes.node:
            self.world.announced(self)
        self._check()
        deadline = self.order.next_deadline()
        if deadline < self._armed:
            self._armed = deadline
            life = self.began
            self.world.net.at(deadline, lambda: self.timer(life))

    def places(self) -> dict[str, _Place]:
        found: dict[str, _Place] = {}
        for key, value in self.here.items():
            record = msgspec.msgpack.decode(value, type=RetainedValue)
            topic = key.removeprefix(REMOVAL)
            if topic in found:
                self.world.fail(f"{self.name} has both a value and a removal of {topic}")
            found[topic] = (record.sequence, record.node)
        return found

    def _check(self) -> None:
        places = self.places()
        if not self.world.is_small:  # what has no room is forgotten, and an older value may come when its keeper is cut off
            for topic, place in self.newest.items():
                if topic not in places:
                    self.world.fail(f"{self.name} has forgotten {topic}")
                if places[topic] < place:
                    self.world.fail(f"{self.name}: {topic} went back from {place} to {places[topic]}")
        self.newest |= places
        size = sum(ENTRY_BYTES + len(key) + len(value) for key, value in self.here.items() if not key.startswith(REMOVAL))
        if size > self.limit_bytes or size != self.order.size_bytes:
            self.world.fail(f"{self.name} has {size} bytes, counts {self.order.size_bytes}, may have {self.limit_bytes}")


class _World:
    """Nodes, and who reaches whom."""

    def __init__(self, plan: Plan, net: Network) -> None:
        self.plan, self.net = plan, net
        self.is_quiet = False
        self.is_small = net.random.random() < 0.3
        self.limits = {node: net.random.choice((400, 800)) if self.is_small else 1 << 20 for node in NODES}
        self.files: dict[str, dict[str, bytes]] = {}
        self.cuts: set[frozenset[str]] = set()
        self.lives = 0
        self.said = 0
        self._arrives: dict[tuple[str, str], float] = {}
        self.nodes: dict[str, _Node] = {}
        for node in NODES:
            self.boot(node)
        net.at(0.01, self.change)
        net.at(0.5, self.fault)

    def boot(self, node: str) -> None:
        """The node starts with what its file has."""
        self.lives += 1
        self.net.trace(f"BOOT    {node}")
        self.nodes.pop(node, None)
        self.nodes[node] = _Node(self, node, limit_bytes=self.limits[node])
        self.meet(node)

    def meet(self, node: str) -> None:
        """`node` hears of those that it reaches, and they of it."""
        for other in NODES:
            if other != node and other in self.nodes:
                self.tell(other, node)
                self.tell(node, other)

    def meet_all(self) -> None:
        for node in NODES:
            self.meet(node)

    def announced(self, node: _Node) -> None:
        self.said += 1
        for other in NODES:
            if other != node.name and self.nodes.get(node.name) is node:
                self.tell(node.name, other)

    def tell(self, origin: str, to: str) -> None:
        """What `origin` announces at this moment arrives at `to`, behind what it has announced before."""
        is_cut = frozenset((origin, to)) in self.cuts
        told = {} if is_cut or origin not in self.nodes else dict(self.nodes[origin].told)
        delay_s = DETECTED_S if is_cut else self.net.random.uniform(0.001, 0.3)
        at = max(self._arrives.get((origin, to), 0.0), self.net.now + delay_s)
        self._arrives[(origin, to)] = at
        if to in self.nodes:
            self.net.at(at, lambda: self.nodes[to].hears(origin, told) if to in self.nodes else None)

    def change(self) -> None:
        if self.is_quiet:
            return
        random = self.net.random
        node, topic = self.nodes.get(random.choice(NODES)), random.choice(TOPICS)
        if node is not None:
            if random.random() < 0.6:
                self.net.trace(f"PUT     {node.name} {topic}")
                node.put(topic, f"{node.name} {self.net.steps} ".encode() * random.choice((1, 1, 8)))
            else:
                self.net.trace(f"REMOVE  {node.name} {topic}")
                node.remove(topic)
            if random.random() < 0.2:
                self.files[node.name] = dict(node.here)
        self.net.at(self.net.now + random.expovariate(5.0), self.change)

    def fault(self) -> None:
        if self.is_quiet:
            return
        random = self.net.random
        choice, node = random.random(), random.choice(NODES)
        if choice < 0.5:
            pair = frozenset(random.sample(NODES, 2))
            self.cuts ^= {pair}
            self.net.trace(f"{'CUT' if pair in self.cuts else 'HEAL':8}{sorted(pair)}")
            one, two = sorted(pair)
            self.tell(one, two)
            self.tell(two, one)
        elif choice < 0.8 and node in self.nodes:
            self.net.trace(f"RESTART the topic manager of {node}")
            self.nodes[node].start()
            self.meet(node)
        elif node in self.nodes:
            self.net.trace(f"KILL    {node}")
            del self.nodes[node]
            for other in NODES:
                if other != node:
                    self.tell(node, other)
            self.net.at(self.net.now + random.uniform(0.1, 4.0), lambda: self.boot(node))
        self.net.at(self.net.now + random.expovariate(1.0), self.fault)

    def check_quiet(self) -> None:
        nodes = [*self.nodes.values()]
        if self.is_small:
            return  # who has no room lacks something
        newest: dict[str, _Place] = {}
        for node in nodes:
            for topic, place in node.newest.items():
                newest[topic] = max(newest.get(topic, place), place)
        for node in nodes:
            if node.here != nodes[0].here:
                self.fail(f"{node.name} and {nodes[0].name} have different records")
            if node.places() != newest:
                self.fail(f"{node.name} has not the newest records: {node.places()}, not {newest}")
        announced = sorted(key for node in nodes for key in node.told if key != HERE)
        if announced != sorted(nodes[0].here):
            self.fail(f"announced is {announced}, there is {sorted(nodes[0].here)}")

    def fail(self, what: str) -> None:
        raise SimulationFailure(
            f"FAILED retained: {what} at step {self.net.steps:,}, t = {self.net.now:.3f} s\n"
            f"replay:  python -m tests.simulation retained --seed {self.plan.seed:#x} --steps {self.plan.steps} "
            f"--until {self.net.steps} --trace"
        )


def run(plan: Plan, *, until: int | None = None, trace: bool = False) -> Outcome:
    """One run: faults for `plan.steps` events, then everybody is connected, then all must be equal.

    Raises:
        SimulationFailure: an invariant does not hold.
    """
    net = Network(seed=plan.seed, faults=Faults(), trace=print if trace else None)
    world = _World(plan, net)
    while net.steps < plan.steps and net.step():
        if net.steps == until:
            return Outcome(net.steps, net.now, world.said, world.lives)
    world.is_quiet = True
    world.cuts.clear()
    end = net.now + QUIET_S
    net.at(net.now + 5.0, world.meet_all)
    said = 0
    while net.next_at() <= end:
        net.step()
        if net.now <= end - 10.0:
            said = world.said
        elif world.said != said and not world.is_small:
            world.fail("somebody still has something to say")
        if net.steps == until:
            break
    else:
        world.check_quiet()
    return Outcome(net.steps, net.now, world.said, world.lives)
