"""Meshes whose paths stall and move as a test says."""

from __future__ import annotations

from collections import defaultdict, deque

from majula.wire.headers import Register, Subscribe
from majula.wire.mesh import COPY
from tests.clocks import Progress
from tests.unit.gateway.mesh_world import Mesh


class Paths(Mesh):
    """Frames of `a` for `b` take the numbered `path`, which keeps them while it is `stalled`. `c` is behind `b`."""

    def __init__(self, gateways=1):
        super().__init__(3, gateways, resends=True)
        self.path, self.stalled, self.under_way = 0, set(), defaultdict(deque)
        self.connect("a", "c", peer="b", link=self.hops["a", "b"].link)
        self.carries = self._take
        self.near, self.far = self["a"].client("near"), self["b"].client("far", gateways)
        self.far.send(Subscribe(0, "t"))
        self.far.send(Register(0, "f"))

    def _take(self, sent):
        name, _, header, _ = sent
        if name != "a" or "b" not in header.destinations:
            return True
        if "c" in header.destinations:
            self.deliver(sent, "c")
        self.under_way[self.path].append(sent)
        if self.path not in self.stalled:
            self.deliver(self.under_way[self.path].pop(), "b")
        return False

    def move(self, path, **more):
        self.path = path
        self.connect("a", "b", moves=self.hops["a", "b"].moves + 1, **more)
        self.settle()

    def pass_one(self, path):
        self.deliver(self.under_way[path].popleft(), "b")
        self.settle()

    def resume(self, path):
        progress = Progress()
        while self.under_way[path]:
            progress.check(self["a"].now)
            self.pass_one(path)
        self.stalled.discard(path)

    def publish(self, *numbers):
        for number in numbers:
            self.near.publish("t", b"%d" % number)

    def share(self, topic):
        """Subscribe at both `b` and `c`, so that one FORWARD has two destinations."""
        for client in (self.far, self["c"].client("sharing")):
            client.send(Subscribe(0, topic))

    def received(self):
        return [int(message) for message in self.far.messages()]

    def figure(self, name):
        return self["a"].switches[0].mesh.statistics()[name]


class Fleet(Mesh):
    """`a` publishes to members behind one hub. What it publishes in `stall` is lost with its path, and answers are `held`."""

    def __init__(self):
        super().__init__(8, via="hub", resends=True)
        self.near, self.egress, self.held = self["a"].client("near"), self["a"].switches[0].mesh, []
        self.members = {name: self[name].client("member") for name in "bcdefgh"}
        for member in self.members.values():
            member.send(Subscribe(0, "t"))

    def stall(self, messages, heard_by=""):
        def carry(sent):
            for name in heard_by:
                self.deliver(sent, name)

        self.carries = carry
        for message in messages:
            self.near.publish("t", message)
        self.carries = lambda sent: sent[0] == "a" or self.held.append(sent)

    def move(self, **more):
        for name in self.members:
            self.connect("a", name, moves=self.hops["a", name].moves + 1, **more)
        self.settle()

    def answer(self, count):
        for _ in range(count):
            self.deliver(self.held.pop(0), "a")
            self.settle()

    def copies(self):
        return ["".join(header.destinations) for _, forward, header, _ in self.forwards() if forward.flags == COPY]

    def all_have(self, messages):
        return all(member.messages() == messages for member in self.members.values())
