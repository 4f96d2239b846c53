"""The nodes of `outages`: each actor is its real cores, and a few lines in place of its I/O.

The actors of a node exchange their tables by the real protocol. Messages between two actors stay in order, but each pair has its
own delays. So gateways and links learn of a change at different moments, and routes and subscriptions overtake each other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from math import inf
from random import Random

import msgspec

from majula import roles
from majula.gateway.session import Session
from majula.gateway.session_changes import CONFIRM_S
from majula.gateway.settings import GatewaySettings
from majula.gateway.switch import Switch
from majula.identity.verdicts import Introduction
from majula.messages.base import Address, Message, Role
from majula.routing import effects
from majula.routing.announcements import SIGNATURE_BYTES
from majula.routing.forwarding import FORWARDING, FORWARDING_LINKS, decode_hop
from majula.routing.node import RouterCore
from majula.routing.replicas import REPLICATED
from majula.routing.settings import RouterSettings
from majula.tables import Acknowledged, Changed, Effect, News, TableExchange, Unacknowledged
from majula.tables.effects import CompleteVersion
from majula.tables.publisher import TablePublisher
from majula.topics.interest import INTEREST, SUBSCRIPTIONS, InterestMerge
from majula.wire.frames import PREFIX_BYTES, find_frames
from majula.wire.mesh import LIFE_BITS, decode_forward_header, life, read_forward
from tests.clocks import Progress

from .mesh import World

SEALING_KEY = bytes(32)

# These two are as in the gateway actor.
_BATCH_BYTES = 1 << 20
_TABLES_TIMEOUT_S = 1.0
# A timer takes so long at least. Otherwise a deadline that stays due would stop the clock.
_TICK_S = 0.0001


def key_of(node: str) -> bytes:
    return node.encode().ljust(32)


class Node:
    """The supervisor of one node. `lag_s` is the longest delay of a message between two of its actors."""

    def __init__(self, world: World, name: str, *, lag_s: float) -> None:
        self.world = world
        self.name = name
        self.boot_epoch = 0
        self.factories: dict[Role, Callable[[Node, Role], Actor]] = {roles.ROUTER: Router, roles.TOPIC_MANAGER: TopicManager}
        self.actors: dict[Role, Actor] = {}
        self.incarnations: dict[Role, int] = {}
        self._lag_s = lag_s
        self._lags_s: dict[tuple[Role, Role], float] = {}
        self._last_arrival_at: dict[tuple[Role, Role], float] = {}

    def boot(self) -> None:
        """Start the control actors at once, and then the others in any order."""
        self.boot_epoch += 1
        self.incarnations = {}
        self.start(roles.ROUTER)
        self.start(roles.TOPIC_MANAGER)
        for role in self.factories:
            self.start_later(role, self.world.random.uniform(0.0, 0.5))

    def halt(self) -> None:
        for role in list(self.actors):
            self.kill(role)
        self.incarnations = {}

    def start_later(self, role: Role, delay_s: float) -> None:
        def start_if_needed() -> None:
            if self.is_running and role not in self.actors:
                self.start(role)

        self.world.at(self.world.now + delay_s, start_if_needed)

    @property
    def is_running(self) -> bool:
        return bool(self.incarnations)

    def start(self, role: Role) -> None:
        self.incarnations[role] = self.incarnations.get(role, 0) + 1
        actor = self.factories[role](self, role)
        actor.note("starts")
        others = list(self.actors.values())
        self.actors[role] = actor
        for other in others:
            self.post(actor, other, partial(other.on_role, role, actor))
        for other in others:
            actor.on_role(other.role, other)
        actor.finish_event()

    def kill(self, role: Role) -> None:
        actor = self.actors.pop(role)
        actor.note("is killed")
        actor.is_alive = False
        actor.on_killed()
        for other in self.actors.values():
            self.post(actor, other, partial(other.on_role, role, None))

    def post(self, sender: Actor, receiver: Actor, event: Callable[[], None]) -> None:
        """Give the receiver an event, after all earlier ones from that role. A third of the pairs are slow."""
        pair = (sender.role, receiver.role)
        chance = self.world.random
        if pair not in self._lags_s:
            self._lags_s[pair] = self._lag_s * chance.choice((0.02, 0.02, 1.0))
        arrives_at = self.world.now + _TICK_S + self._lags_s[pair] * chance.random()
        arrives_at = max(arrives_at, self._last_arrival_at.get(pair, 0.0))
        self._last_arrival_at[pair] = arrives_at
        self.world.at(arrives_at, partial(receiver.handle, event))

    def answering(self) -> set[str]:
        """Return the nodes to which the router knows a path without a stall."""
        router = self.actors.get(roles.ROUTER)
        return set(router.core.reach.answering()) if isinstance(router, Router) else set()


class Actor:
    """One start of a role, with its tables, its timer and its copy of the registry."""

    def __init__(self, node: Node, role: Role) -> None:
        self.node = node
        self.world = node.world
        self.role = role
        self.incarnation = node.incarnations[role]
        self.address = f"{role}#{self.incarnation}"
        self.is_alive = True
        self.registry: dict[Role, Actor] = {}
        self.random = Random(self.world.random.getrandbits(64))
        self.tables = TableExchange(
            role=role, incarnation=self.incarnation, random32=self.random.getrandbits(32), now=self.world.now
        )
        self._armed_at = inf
        self._timers = Progress()
        self._tables_due_at = 0.0  # It is cached, because asking after each event is slow.

    def note(self, line: str) -> None:
        self.world.note(f"{self.node.name} {self.role} {line}")

    def handle(self, event: Callable[[], None]) -> None:
        if self.is_alive:
            event()
            self.finish_event()

    def after(self, delay_s: float, event: Callable[[], None]) -> None:
        self.world.at(self.world.now + delay_s, partial(self.handle, event))

    def finish_event(self) -> None:
        self.flush()
        deadline = max(self.next_deadline(), self.world.now + _TICK_S)
        if deadline < self._armed_at:
            self._armed_at = deadline
            self.world.at(deadline, self._fire)

    def _fire(self) -> None:
        if self.world.now >= self._armed_at:
            self._armed_at = inf
            # A deadline that stays due does not stop the clock, but an hour would take millions of ticks.
            self._timers.check(min(self.next_deadline(), self.world.now))
            self.handle(self.on_timer)

    def send(self, role: Role, message: Message) -> None:
        if (receiver := self.registry.get(role)) is not None:
            self.node.post(self, receiver, partial(receiver.on_message, message, self))

    def send_frames(self, role: Role, frames: list[bytes]) -> None:
        if (receiver := self.registry.get(role)) is not None:
            self.node.post(self, receiver, partial(receiver.on_frames, b"".join(frames), self))

    def carry_out(self, table_effects: Iterable[Effect]) -> None:
        for news in self.tables.carry_out(table_effects, self._send_table_message, self.world.now):
            self.on_table(news)
        self._tables_due_at = self.tables.next_deadline()

    def change_table(self, publisher: TablePublisher, key: str, value: bytes | None) -> None:
        publisher.apply({key: value}, self.world.now)
        self._tables_due_at = self.tables.next_deadline()

    def _send_table_message(self, address: Address, message: Message) -> bool:
        for receiver in self.registry.values():
            if receiver.address == address:
                self.node.post(self, receiver, partial(receiver.on_table_message, message, self))
        return True

    def on_table_message(self, message: Message, sender: Actor) -> None:
        self.carry_out(self.tables.receive(message, sender.address, self.world.now) or ())

    # --- each role extends some of these

    def on_role(self, role: Role, actor: Actor | None) -> None:
        if actor is None:
            self.registry.pop(role, None)
            self.carry_out(self.tables.role_changed(role, None, 0, self.world.now))
        else:
            self.registry[role] = actor
            self.carry_out(self.tables.role_changed(role, actor.address, actor.incarnation, self.world.now))

    def next_deadline(self) -> float:
        return self._tables_due_at

    def on_timer(self) -> None:
        if self.world.now >= self._tables_due_at:
            self.carry_out(self.tables.timer(self.world.now))

    def on_table(self, news: News) -> None:
        """A held table has changed, or a published one is confirmed."""

    def on_message(self, message: Message, sender: Actor) -> None:
        """A message has arrived that is not about tables."""

    def on_frames(self, frames: bytes, sender: Actor) -> None:
        """A batch of frames has arrived."""

    def on_killed(self) -> None:
        """The system closes the sockets of the process."""

    def flush(self) -> None:
        """Carry out what the cores have decided."""


class TopicManager(Actor):
    def __init__(self, node: Node, role: Role) -> None:
        super().__init__(node, role)
        self.tables.gather_with_nodes(SUBSCRIPTIONS, of=roles.GATEWAYS, into=INTEREST, merge=InterestMerge(), mesh="interest")


class Router(Actor):
    """The router. Of the replicated tables, only the subscriptions have entries."""

    def __init__(self, node: Node, role: Role) -> None:
        super().__init__(node, role)
        is_restarted = self.incarnation > 1
        self._published = {
            FORWARDING: self.tables.publish(FORWARDING, to=roles.GATEWAYS, is_open=not is_restarted),
            FORWARDING_LINKS: self.tables.publish(FORWARDING_LINKS, to=roles.LINKS, is_open=not is_restarted),
            "mesh.interest": self.tables.publish("mesh.interest", to=roles.TOPIC_MANAGER, needs_holder=True, is_open=False),
        }
        self.tables.hold("node.interest", of=roles.TOPIC_MANAGER, is_relay=True)
        self.core = RouterCore(
            RouterSettings(node_id=node.name, boot_epoch=node.boot_epoch, version="1"),
            epoch=life(node.boot_epoch, self.incarnation),
            introduction=msgspec.msgpack.encode((node.name, node.boot_epoch)),
            key=key_of(node.name),
            sign=lambda data: bytes(SIGNATURE_BYTES),
            verify=lambda key, data, signature: True,
            recognise=_recognise,
            random=self.random,
            now=self.world.now,
            is_restarted=is_restarted,
        )
        for subject in sorted(REPLICATED.keys() - {"interest"}):
            self.core.table_complete(CompleteVersion(f"node.{subject}", 1, 1, False), self.world.now)

    def on_role(self, role: Role, actor: Actor | None) -> None:
        self.core.role_changed(role, actor.incarnation if actor else 0, self.world.now, is_here=actor is not None)
        super().on_role(role, actor)

    def on_message(self, message: Message, sender: Actor) -> None:
        self.core.link_message(sender.role, message, self.world.now)

    def on_frames(self, frames: bytes, sender: Actor) -> None:
        for span in find_frames(frames, 0, len(frames)):
            header = decode_forward_header(read_forward(frames, span).rest)
            _, body_at, end = span
            self.core.frame(header.origin, header.life >> LIFE_BITS, frames[body_at + PREFIX_BYTES : end], self.world.now)

    def on_table(self, news: News) -> None:
        match news:
            case Changed():
                self.core.table_changed(news.table, news.entries.items(), news.removed, self.world.now)
            case Acknowledged():
                self.core.acknowledged(news.token)
            case Unacknowledged():
                self.core.unacknowledged(news.token)

    def next_deadline(self) -> float:
        return min(super().next_deadline(), self.core.next_deadline())

    def on_timer(self) -> None:
        super().on_timer()
        self.core.timer(self.world.now)

    def flush(self) -> None:
        for version in self.tables.take_complete():
            self.core.table_complete(version, self.world.now)
        progress = Progress()
        while core_effects := self.core.take_effects(self.world.now):
            progress.check(self.world.now)
            for effect in core_effects:
                self._carry_out_core_effect(effect, self.world.now)

    def _carry_out_core_effect(self, effect: effects.Effect, now: float) -> None:
        match effect:
            case effects.SendToRole():
                self.send(effect.role, effect.message)
            case effects.SendFrames():
                self.send_frames(effect.role, [effect.frames])
            case effects.Put():
                self.change_table(self._published[effect.table], effect.key, effect.value)
            case effects.Flush() if effect.table in self._published:
                self.carry_out(self.tables.flush(effect.table, now))
            case effects.OpenTables():
                self.carry_out(self.tables.open_table(FORWARDING, now))
                self.carry_out(self.tables.open_table(FORWARDING_LINKS, now))
            case effects.OpenInterest():
                self.carry_out(self.tables.open_table("mesh.interest", now))
            case effects.AwaitAcknowledgement():
                self.carry_out(self.tables.confirm(effect.table, effect.token, now))
            case effects.SetAcknowledged() if effect.complete.table == "node.interest":
                self.carry_out(self.tables.acknowledge(effect.complete))
            case effects.ReportEvent():
                self.note(f"{effect.name} {effect.fields}")


def _recognise(introduction: bytes) -> Introduction:
    node, boot_epoch = msgspec.msgpack.decode(introduction, type=tuple[str, int])
    return Introduction(node, key_of(node), SEALING_KEY, boot_epoch, False)


class Gateway(Actor):
    """A gateway. It calls `on_serving` at the moment at which a real one accepts its first client."""

    def __init__(self, node: Node, role: Role, *, catch_up_s: float, on_serving: Callable[[Gateway], None]) -> None:
        super().__init__(node, role)
        self.started_at = self.world.now
        self.met_at: dict[str, float] = {}  # when the router first said that the subscriptions of a node are here
        self.on_table_changed: Callable[[], None] = lambda: None
        self.switch = Switch(
            node_id=node.name,
            role=role,
            incarnation=self.incarnation,
            settings=GatewaySettings(port=1, boot_epoch=node.boot_epoch, catch_up_s=catch_up_s, has_links=True),
            local_tables=self,
            wall_clock=lambda: self.world.now,
            random=self.random,
            now=self.world.now,
        )
        self._subscriptions = self.tables.publish(SUBSCRIPTIONS, to=roles.TOPIC_MANAGER, needs_holder=True)
        self.tables.hold(INTEREST, of=roles.TOPIC_MANAGER)
        self.tables.hold(FORWARDING, of=roles.ROUTER)
        self._on_serving = on_serving
        self._is_serving = False
        self.after(_TABLES_TIMEOUT_S, self._serve)

    def _serve(self) -> None:
        if not self._is_serving:
            self._is_serving = True
            self._on_serving(self)

    def on_role(self, role: Role, actor: Actor | None) -> None:
        super().on_role(role, actor)
        if role.startswith(roles.LINKS):
            self.switch.mesh.link_gone(role)
            self._flush_link(role)
        elif role.startswith(roles.GATEWAYS):
            self.switch.set_peer(role, actor.incarnation if actor else None, self.world.now)

    def on_frames(self, frames: bytes, sender: Actor) -> None:
        spans = find_frames(frames, 0, len(frames))
        if sender.role.startswith(roles.LINKS):
            self.switch.mesh_ingress.receive(frames, spans, self.world.now)
        else:
            self.switch.peer_ingress.receive(sender.role, frames, spans, self.world.now)

    def on_table(self, news: News) -> None:
        now = self.world.now
        match news:
            case Changed() if news.table == INTEREST:
                interest = {key: msgspec.msgpack.decode(value) for key, value in news.entries.items()}
                self.note(f"has the interest {interest}, without {news.removed}")
                self.switch.apply_interest(news.entries, news.removed, now)
            case Changed():
                rows = {node: _describe_row(row) for node, row in news.entries.items()}
                self.note(f"has the rows {rows}, without {news.removed}")
                self.switch.apply_forwarding(news.entries, news.removed, now)
                for node, row in news.entries.items():
                    if not decode_hop(row).is_syncing:
                        self.met_at.setdefault(node, now)
            case Acknowledged():
                self.switch.session_changes.confirmed(news.token, now)
            case Unacknowledged():
                self.switch.session_changes.unconfirmed(news.token, news.reason, now)
        if self.tables.is_current(INTEREST) and self.tables.is_current(FORWARDING):
            self._serve()
        self.after(_TICK_S, self.on_table_changed)

    def next_deadline(self) -> float:
        return min(super().next_deadline(), self.switch.next_deadline())

    def on_timer(self) -> None:
        super().on_timer()
        self.switch.on_timer(self.world.now)

    def flush(self) -> None:
        sessions, peers, _ = self.switch.take_dirty(self.world.now)
        for session in sessions:
            session.connection.flush()
        for peer in peers:
            progress = Progress()
            while batch := peer.outbox.take(_BATCH_BYTES, self.world.now):
                progress.check(self.world.now)
                self.send_frames(peer.role, batch)
        for role in sorted(self.switch.mesh.take_links()):
            self._flush_link(role)
        if self.switch.chores.are_due:
            self.switch.chores_done()
        if self.switch.has_waiting():
            self.after(_TICK_S, lambda: None)

    def _flush_link(self, role: Role) -> None:
        if role in self.registry:
            progress = Progress()
            while batch := self.switch.mesh.take_batch(role, _BATCH_BYTES, self.world.now):
                progress.check(self.world.now)
                self.send_frames(role, batch)

    # --- LocalTables

    def put(self, table: str, key: str, value: bytes | None) -> None:
        self.change_table(self._subscriptions, key, value)

    def confirm(self, table: str, token: int) -> None:
        self.carry_out(self.tables.confirm(table, token, self.world.now, timeout_s=CONFIRM_S))

    def session_ended(self, session: Session) -> None:
        raise AssertionError(f"the gateway has ended the session of {session.client_id}: {session.ended_by}")


def _describe_row(row: bytes) -> str:
    hop = decode_hop(row)
    text = f"by {hop.peer}, boot {hop.boot_epoch}, {hop.gateways}, {hop.losses} losses, {hop.moves} moves"
    if hop.is_stalled:
        text += ", stalled"
    if hop.is_syncing:
        text += ", syncing"
    return text
