"""Several nodes as `world` has one, joined by links that carry FORWARDs at once, and their tables.

A link carries what a switch gives it to the destinations themselves, as all links on the way together do: to the gateway that a
FORWARD names, or to the entry. `cut` takes the rows of the forwarding tables away; `carries` decides about each FORWARD; while
`is_blocked` the links take nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import msgspec

from majula.auth.remote_policy import RemoteRule
from majula.gateway.settings import GatewayLimits
from majula.gateway.switch import Switch
from majula.routing.forwarding import Hop, encode_hop
from majula.rpc.services import REGISTRATIONS
from majula.tables.mesh import mesh_key
from majula.topics.interest import SUBSCRIPTIONS
from majula.wire.frames import FrameReader
from majula.wire.mesh import Forward, ForwardHeader, decode_forward_header, read_forward
from tests.clocks import Progress

from .world import Node

LINK = "link:test"
Sent = tuple[str, Forward, ForwardHeader, bytes]
"""The node that sent it, what it is, and all of it."""


class Mesh:
    """Nodes `a`, `b`, `c` ..., each with so many gateways, all of which reach each other.

    Args:
        via: the next hop that all nodes have to all others, empty: each is a neighbour of each.
        policy, settings: of all nodes.
        resends: the nodes are of the present version, and not of one before 0.4.0.
    """

    def __init__(
        self,
        nodes: int = 2,
        gateways: int = 1,
        *,
        via: str = "",
        limits: GatewayLimits | None = None,
        policy: tuple[RemoteRule, ...] = (),
        resends: bool = False,
        **settings: object,
    ) -> None:
        names = "abcdefgh"[:nodes]
        self.via = via
        self.resends = resends
        self.nodes = {
            name: Node(gateways, limits or GatewayLimits(), node_id=name, policy=policy, settle_all=self.settle, **settings)
            for name in names
        }
        for name, node in self.nodes.items():
            node.changed = self._changed(name)
            for switch in node.switches:
                switch.mesh.send_to_link = partial(self._take_at_once, switch)
        self.at_once: dict[Switch, list[bytes]] = {}  # taken past the outboxes, and not carried yet
        self.sent: list[Sent] = []
        self.carries: Callable[[Sent], bool] = lambda sent: True
        self.is_blocked = False
        self.hops: dict[tuple[str, str], Hop] = {}
        for name in names:
            for other in names:
                if other != name:
                    self.connect(name, other)

    def __getitem__(self, name: str) -> Node:
        return self.nodes[name]

    def connect(self, name: str, other: str, **more: object) -> None:
        """`name` reaches `other`, with another row than before where `more` says so."""
        row = self.hops.get((name, other))
        if row is None:
            roles = {switch.role: 1 for switch in self.nodes[other].switches}
            row = Hop(self.via or other, LINK, 1.0, 1, b"key", b"sealing key", 1, roles, resends=self.resends)
            row = msgspec.structs.replace(row, queue_groups_catch_up=self.resends)
        row = self.hops[name, other] = msgspec.structs.replace(row, **more)
        for switch in self.nodes[name].switches:
            switch.apply_forwarding({other: encode_hop(row)}, [], self.nodes[name].now)

    def cut(self, name: str, other: str) -> None:
        """The two cannot reach each other, and each forgets what the other offers. What it subscribes to is remembered."""
        for at, away in ((name, other), (other, name)):
            self.hops.pop((at, away), None)
            node = self.nodes[at]
            for switch in node.switches:
                switch.apply_forwarding({}, [away], node.now)
            keys = [mesh_key(away, key) for key in self.nodes[away].tables[1]._services]
            node.apply(REGISTRATIONS, node.tables[1].apply_mesh({}, keys))
        self.settle()

    def settle(self) -> None:
        """Turn all loops until nothing waits anywhere."""
        progress = Progress()
        while sum([node.turn() for node in self.nodes.values()]) + sum(
            [self._carry(name, switch) for name, node in self.nodes.items() for switch in node.switches]
        ):
            progress.check(self.nodes["a"].now)

    def advance(self, seconds: float) -> None:
        """Move the clocks, firing each deadline when it is due."""
        until = self.nodes["a"].now + seconds
        progress = Progress()
        while True:
            switches = [(node, switch) for node in self.nodes.values() for switch in node.switches]
            due = min(switch.next_deadline() for _, switch in switches)
            if due > until:
                break
            progress.check(due)
            for node, switch in switches:
                node.now = max(node.now, due)
                switch.on_timer(node.now)
            self.settle()
        for node in self.nodes.values():
            node.now = until

    def forwards(self) -> list[Sent]:
        """What was carried since the last time."""
        sent, self.sent = self.sent, []
        return sent

    def deliver(self, sent: Sent, to: str, role: str = "") -> None:
        """Give a FORWARD to a gateway of `to`, as its link does."""
        node = self.nodes[to]
        at = role or sent[2].receiver or min(switch.role for switch in node.switches)
        switch = next(switch for switch in node.switches if switch.role == at)
        chunk, spans = FrameReader(limit_bytes=1 << 30).feed(sent[3])
        switch.mesh_ingress.receive(chunk, spans, node.now)

    # --- inside

    def _take_at_once(self, switch: Switch, link: str, frame: bytes) -> bool:
        if not self.is_blocked:
            self.at_once.setdefault(switch, []).append(frame)
        return not self.is_blocked

    def _carry(self, name: str, switch: Switch) -> bool:
        batch = self.at_once.pop(switch, [])
        switch.mesh.take_links()
        progress = Progress()
        while not self.is_blocked and (more := switch.mesh.take_batch(LINK, 1 << 20, self.nodes[name].now)):
            progress.check(self.nodes[name].now)
            batch += more
        for frame in batch:
            _, spans = FrameReader(limit_bytes=1 << 30).feed(frame)
            forward = read_forward(frame, spans[0])
            sent = (name, forward, decode_forward_header(forward.rest), frame)
            self.sent.append(sent)
            if self.carries(sent):
                for to in sent[2].destinations:
                    self.deliver(sent, to)
        return bool(batch)

    def _changed(self, name: str) -> Callable[[str, dict[str, bytes | None]], None]:
        def tell(table: str, changes: dict[str, bytes | None]) -> None:
            index = 0 if table == SUBSCRIPTIONS else 1
            entries = {mesh_key(name, key): value for key, value in changes.items() if value is not None}
            removed = [mesh_key(name, key) for key, value in changes.items() if value is None]
            for other, node in self.nodes.items():
                if other != name and (other, name) in self.hops:
                    node.apply(table, node.tables[index].apply_mesh(entries, removed))

        return tell


def total(mesh: Mesh, name: str, figure: str) -> int:
    return sum(int(switch.statistics()[figure]) for switch in mesh[name].switches)
