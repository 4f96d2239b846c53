"""A simulation of the copies of a service that lose their database for a time, on real gateways and a simulated clock."""

from __future__ import annotations

import heapq
import itertools
from collections import deque
from dataclasses import dataclass
from random import Random

from majula.gateway.settings import GatewayLimits
from majula.wire.headers import MSGPACK, Call, Cancel, Fault, Result
from tests.unit.gateway.clients import provider
from tests.unit.gateway.mesh_world import Mesh

# The gateways of the copies and those of the callers. Each is a node and a port.
LAYOUTS = {
    "one gateway": ([("a", 1)], [("a", 1)]),
    "two gateways": ([("a", 1), ("a", 2)], [("a", 1), ("a", 2)]),
    "another node": ([("b", 1)], [("a", 1)]),
    "two other nodes": ([("b", 1), ("c", 1)], [("a", 1), ("a", 2)]),
    "all nodes": ([("a", 1), ("b", 1), ("c", 1)], [("a", 1), ("b", 1), ("c", 1)]),
}
DOWN_AT = 1.0


@dataclass(frozen=True)
class Scene:
    """What happens in a run.

    Attributes:
        load: the share of all copies' capacity that the calls need.
        spread_s: the first copy is back after `outage_s`, and the others within this time after it.
        spared: so many copies have no outage.
        hangs: whether a call during the outage gets no answer. Otherwise it fails at once.
        after_s: for how long calls are made after the last copy is back.
    """

    seed: int = 0
    copies: int = 8
    layout: str = "one gateway"
    callers: int = 2
    pool: int = 2
    query_s: float = 0.4
    timeout_s: float = 5.0
    load: float = 0.5
    outage_s: float = 15.0
    spread_s: float = 2.0
    spared: int = 0
    hangs: bool = False
    after_s: float = 12.0

    @property
    def all_back_at(self):
        return DOWN_AT + self.outage_s + self.spread_s


class Copy:
    """A provider that runs `pool` queries at once. Further calls wait in it."""

    def __init__(self, fleet, name, place, back_at):
        self.client = provider(fleet.mesh[place[0]], name, place[1], function="f")
        self.back_at = back_at
        self.served_at = []
        self._fleet = fleet
        self._waiting = deque()
        self._running = set()

    def serve(self):
        """Handle the frames that have come, and return whether there were any."""
        headers = self.client.headers()
        for header in headers:
            if isinstance(header, Call):
                self._accept(header.call)
            elif isinstance(header, Cancel):
                self._running.discard(header.call)
                if header.call in self._waiting:
                    self._waiting.remove(header.call)
        while self._waiting and len(self._running) < self._fleet.scene.pool:
            call = self._waiting.popleft()
            self._running.add(call)
            self._fleet.schedule(self._fleet.now + self._fleet.scene.query_s, self._finish, call)
        return bool(headers)

    def _accept(self, call):
        if not DOWN_AT <= self._fleet.now < self.back_at:
            self._waiting.append(call)
            self.served_at.append(self._fleet.now)
        elif not self._fleet.scene.hangs:
            self.client.send(Result(call, 0, Fault("remote_error", "the database is down", "OSError")))

    def _finish(self, call):
        if call in self._running:
            self._running.remove(call)
            self.client.send(Result(call, MSGPACK), b"\xc0")


class Fleet:
    """One finished run. The seed gives the same calls and outages whatever the limits are.

    Attributes:
        made_at: when each call was made.
        failed_at: when each of the failed calls was made.
    """

    def __init__(self, scene, **limits):
        self.scene = scene
        self.now = 0.0
        self.made_at = []
        self.failed_at = []
        self._events = []
        self._order = itertools.count()
        chance = Random(scene.seed)
        copy_places, caller_places = LAYOUTS[scene.layout]
        nodes, ports = zip(*copy_places, *caller_places, strict=True)
        self.mesh = Mesh(len(set(nodes)), gateways=max(ports), limits=GatewayLimits(**limits))

        first_back_at = DOWN_AT + scene.outage_s
        returns = [DOWN_AT] * scene.spared + [first_back_at]
        returns += [chance.uniform(first_back_at, scene.all_back_at) for _ in range(scene.copies - len(returns))]
        chance.shuffle(returns)
        places = itertools.cycle(copy_places)
        self.copies = [Copy(self, f"copy-{number}", next(places), back_at) for number, back_at in enumerate(returns)]
        places = itertools.islice(itertools.cycle(caller_places), scene.callers)
        self._callers = [self.mesh[node].client(f"caller-{number}", port) for number, (node, port) in enumerate(places)]

        calls_per_s = scene.load * scene.copies * scene.pool / scene.query_s
        ends_at = scene.all_back_at + scene.after_s
        for number in range(int(ends_at * calls_per_s)):
            self.schedule((number + chance.random()) / calls_per_s, self._call, chance.choice(self._callers))
        for second in range(int(ends_at + scene.timeout_s) + 2):
            self.schedule(second, self._tick)
        self._run()

    def schedule(self, at, action, *arguments):
        heapq.heappush(self._events, (at, next(self._order), action, arguments))

    def failures(self, since=0.0):
        return sum(at >= since for at in self.failed_at)

    def _run(self):
        while self._events:
            at, _, action, arguments = heapq.heappop(self._events)
            self.mesh.advance(at - self.now)
            self.now = at
            action(*arguments)
            while any([copy.serve() for copy in self.copies]):  # noqa: C419 - each copy gets its turn
                pass
            for caller in self._callers:
                self.failed_at += [self.made_at[result.call - 1] for result in caller.headers() if result.fault]

    def _call(self, caller):
        self.made_at.append(self.now)
        caller.send(Call(len(self.made_at), "f", timeout_ms=int(1_000 * self.scene.timeout_s)))

    def _tick(self):
        for node in self.mesh.nodes.values():
            for switch in node.switches:
                switch.calls.outliers.tick(node.now)
