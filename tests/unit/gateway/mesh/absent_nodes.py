"""A mesh in which the publisher `a` loses other nodes and finds them again, step by step as its router would tell it."""

from __future__ import annotations

import msgspec

from majula.tables.mesh import mesh_key
from majula.topics.interest import SUBSCRIPTIONS
from majula.wire.frames import split_run
from majula.wire.headers import Publish, Slow, Subscribe
from tests.unit.gateway.mesh_world import Mesh

UNKNOWN_LOSS = Slow(1, between_nodes=True, count_unknown=True)


def loss(messages):
    return Slow(messages, between_nodes=True)


def heard(client):
    """The numbers and the notices that a subscriber has got since the last call."""
    items = []
    for header, body in client.frames():
        items += map(int, split_run(body)) if isinstance(header, Publish) else [header]
    return items


class Lines(Mesh):
    """All nodes are behind one hub. Frames from and to the nodes that are `down` are lost."""

    def __init__(self, nodes=3, gateways=1, *, is_linked=True, **settings):
        self._is_linked = is_linked
        super().__init__(nodes, gateways, via="hub", **{"resends": True} | settings)
        self._is_linked = True
        self.down = set()
        self.carries = self._pass_on
        self.writer = self["a"].client("writer")
        self.switch = self["a"].switches[0]

    def connect(self, name, other, **more):
        if self._is_linked:
            super().connect(name, other, **more)

    def _pass_on(self, sent):
        name, _, header, _ = sent
        for node in header.destinations:
            if self.down.isdisjoint((name, node)):
                self.deliver(sent, node)
        return False

    def reader(self, node, *topics, gateway=1, queue=""):
        client = self[node].client(gateway=gateway)
        for topic in topics or ["t"]:
            client.send(Subscribe(0, topic, queue=queue))
        return client

    def publish(self, *numbers, topic="t", size=0):
        for number in numbers:
            self.writer.publish(topic, (b"%d" % number).ljust(size))

    def configure(self, **settings):
        self.switch.apply_settings(msgspec.structs.replace(self["a"].settings(1), **settings))

    def leave(self, node):
        self.down.add(node)
        self.cut("a", node)

    def expire(self, node):
        """The router of `a` forgets the node's subscriptions."""
        self["a"].apply(SUBSCRIPTIONS, self["a"].tables[0].apply_mesh({}, self._subscriptions(node)))

    def link(self, node, **row):
        """Both have a row for each other, and the node's subscriptions are on their way."""
        self.down.discard(node)
        self.connect(node, "a")
        self.connect("a", node, is_syncing=True, **row)
        self.settle()

    def tell_subscriptions(self, node):
        self["a"].apply(SUBSCRIPTIONS, self["a"].tables[0].apply_mesh(self._subscriptions(node), []))

    def sync(self, node):
        self.tell_subscriptions(node)
        self.connect("a", node, is_syncing=False)
        self.settle()
        self.advance(2.0)

    def come_back(self, node, **row):
        self.link(node, **row)
        self.sync(node)

    def figure(self, name):
        return self.switch.statistics()[name]

    def _subscriptions(self, node):
        merge = self[node].tables[0]
        return {mesh_key(node, key): merge.for_mesh(key) for key in merge.subjects() if merge.for_mesh(key)}
