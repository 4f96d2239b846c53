"""The topic manager: who subscribes to what, and the retained value of each topic.

It is not involved in publishing. It merges the gateways' local parts `subscriptions` and the subscriptions of other nodes
into the table `interest`. It also orders retained values and publishes them as the table `retained`. The router exchanges
both with other nodes. While the topic manager is away, the gateways use their copies. When it is back, it recovers both
tables from them. The rules are in `majula.tables` and `majula.topics`, those of other nodes' rights in
`majula.auth.retained_readers`.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from itertools import islice
from math import inf

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.auth.remote_policy import RemotePolicy, RemoteRule
from majula.auth.retained_readers import RetainedReaders
from majula.findings import Finding
from majula.messages.base import Address, Message, Role
from majula.messages.operations import Caller
from majula.messages.tables import Retain, Retained
from majula.tables import Acknowledged, Changed, Effect, TableExchange, Unacknowledged
from majula.topics.interest import INTEREST, SUBSCRIPTIONS, InterestMerge
from majula.topics.listing import TopicListing
from majula.topics.operations import LIST, TopicsAnswer, TopicsRequest
from majula.topics.retained import RETAINED, RetainedSettings
from majula.topics.retained_order import MESH_RETAINED, NODE_RETAINED, Proposal, RetainedChanges, RetainedOrder

# Retained publishes that come while the values are recovered. Each gateway sends at most 256 before the first is settled.
EARLY = 4_096

# Each list holds the keys of all topics while it is made.
LISTS = Bound(4, "too many lists are being made")

# Retained values of other nodes that take about 10 ms to process.
PORTION = 1_000

# The router brings the values of other nodes at once. If it is away, do not wait longer than this.
MESH_S = 2.0

# A gateway that does not acknowledge hangs. Its supervisor ends it within 4 s, and then nobody waits for it.
SETTLE_S = 10.0


class TopicManagerActor(MajulaActor):
    """Role `topic_manager`."""

    config_type = RetainedSettings

    async def on_start(self, config: RetainedSettings) -> None:
        self._tables = TableExchange(
            role=self.role, incarnation=self.incarnation, random32=secrets.randbits(32), now=self.loop.time()
        )
        self._interest = InterestMerge()
        self._tables.gather_with_nodes(SUBSCRIPTIONS, of=roles.GATEWAYS, into=INTEREST, merge=self._interest, mesh="interest")
        self._retained = self._tables.recover(RETAINED, of=roles.GATEWAYS)
        self._order = RetainedOrder(self.node_id, limit_bytes=config.limit_bytes)
        self._rules = _rules_of(config)
        self._order.may_publish = _publishers(self._rules)
        self._readers = RetainedReaders(self.node_id, self._rules, secrets.token_bytes)
        self._unreviewed: list[str] = []
        self._is_settled = asyncio.Event()
        self._is_settled.set()
        self._announced = self._tables.publish(NODE_RETAINED, to=roles.ROUTER, is_open=False)
        self._tables.hold(MESH_RETAINED, of=roles.ROUTER)
        self._is_loaded = False
        self._unseen: dict[str, bytes | None] = {}  # changed keys of `mesh.retained`; bounded by that table
        self._mesh_at = inf
        self._early: list[tuple[Retain, Address]] = []
        self._settling: dict[int, tuple[Address, int]] = {}
        self._tokens = 0
        self._refused = 0
        self._arm()

    def on_settings(self, config: RetainedSettings) -> None:
        """A lower limit applies to values that are retained from now on, a new policy to all."""
        self._order.limit_bytes = config.limit_bytes
        if self._is_loaded:  # values of other nodes may fit now
            self._change(self._order.timer(self.loop.time(), _wall_us()))
            self._arm()
        if (rules := _rules_of(config)) != self._rules:
            self._rules = rules
            self._order.may_publish = _publishers(rules)
            self._readers.set_rules(rules)
            self._change(RetainedChanges({}, {}))  # the former keys go
            self._unreviewed = self._order.known_topics()
            self._look()

    def settings_in_force(self) -> Awaitable[None] | None:
        return self._until_settled() if self._unreviewed else None

    async def _until_settled(self) -> None:
        await self._is_settled.wait()

    def findings(self) -> Iterator[Finding]:
        yield from self._order.findings()
        yield from self._readers.findings()

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        self._step(self._tables.role_changed(role, address, incarnation, self.loop.time()))

    def on_message(self, message: Message, sender: Address) -> None:
        effects = self._tables.receive(message, sender, self.loop.time())
        if effects is not None:
            self._step(effects)
        elif isinstance(message, Retain):
            if self._is_loaded:
                self._retain(message, sender)
            elif len(self._early) < EARLY:
                self._early.append((message, sender))
            else:
                self.send(sender, Retained(number=message.number, code="overloaded"))

    def on_writable(self, target: Address) -> None:
        self._step(self._tables.writable(target, self.loop.time()))

    def on_deadline(self, deadline: float) -> None:
        now = max(deadline, self.loop.time())
        self._change(self._order.timer(now, _wall_us()))
        self._step(self._tables.timer(now))

    def statistics(self) -> dict[str, int | float | str]:
        return {
            **self._tables.statistics(),
            **self._order.statistics(),
            **self._readers.statistics(),
            "retained_refused": self._refused,
            "interest_unreadable": self._interest.unreadable,
        }

    def _step(self, effects: list[Effect]) -> None:
        now = self.loop.time()
        for news in self._tables.carry_out(effects, self.send, now):
            match news:
                case Changed(table=table, entries=entries, removed=removed) if table == MESH_RETAINED:
                    self._unseen |= {**entries, **dict.fromkeys(removed)}
                    self._look()
                case Changed(table=table, entries=entries) if table == RETAINED:
                    self.spawn(self._load(entries), name="retained")
                case Acknowledged(token=token):
                    self._settle(token, "")
                case Unacknowledged(token=token):
                    self._settle(token, "unavailable")
        self._begin(now)
        self._arm()

    async def _load(self, entries: Mapping[str, bytes]) -> None:
        """Take over the recovered values in portions. 400,000 at once would block the actor until its supervisor ends it."""
        left = iter([*entries.items()])
        while portion := dict(islice(left, PORTION)):
            self._change(self._order.load(portion))
            await asyncio.sleep(0)
        self._is_loaded = True
        if self._rules:  # they may have changed while this actor was away
            self._unreviewed = self._order.known_topics()
        self._mesh_at = self.loop.time() + MESH_S
        self._look()
        early, self._early = self._early, []
        for message, sender in early:
            self._retain(message, sender)
        self._step([])

    def _begin(self, now: float) -> None:
        """Announce the retained values of this node, once those of other nodes were processed, or if there is no router to
        bring them."""
        if self._mesh_at < inf and not self._has_work and (now >= self._mesh_at or self._tables.is_current(MESH_RETAINED)):
            self._mesh_at = inf
            self._change(self._order.begin(now))
            self._step(self._tables.open_table(NODE_RETAINED, now))

    @property
    def _has_work(self) -> bool:
        return bool(self._unseen or self._unreviewed) or self._readers.has_more

    def _look(self) -> None:
        if self._is_loaded and self._has_work and self._is_settled.is_set():
            self._is_settled.clear()
            self.spawn(self._look_at_mesh(), name="mesh.retained")

    async def _look_at_mesh(self) -> None:
        """Process the values of other nodes and changed rights in portions. 100,000 at once would block for seconds."""
        while self._has_work:
            if self._unseen:
                self._read_portion()
            topics = self._unreviewed[-PORTION:]
            del self._unreviewed[-PORTION:]
            self._change(self._order.review(topics, self.loop.time(), _wall_us()))
            self._arm()
            await asyncio.sleep(0)
        self._is_settled.set()
        self._step([])

    def _read_portion(self) -> None:
        portion = {key: self._unseen.pop(key) for key in tuple(islice(self._unseen, PORTION))}
        entries, removed = self._readers.read(portion)
        self._change(self._order.mesh_changed(entries, removed, self.loop.time(), _wall_us()))
        if reread := self._readers.take_reread():
            self._unseen = reread | self._unseen
        if self._readers.take_outdated():
            self._unreviewed = self._order.known_topics()

    def _change(self, changes: RetainedChanges) -> None:
        now = self.loop.time()
        self._retained.apply(changes.here, now)
        self._announced.apply(self._readers.announce(changes.node), now)
        if self._readers.has_more:
            self._look()

    def _retain(self, message: Retain, sender: Address) -> None:
        now = self.loop.time()
        proposal = Proposal(message.sequence, message.is_informed)
        if message.is_removal:
            self._change(self._order.remove(message.topic, now, _wall_us(), proposal))
        else:
            changes = self._order.put(message.topic, message.frame, now, _wall_us(), proposal)
            if changes is None:
                self._refused += 1
                self.send(sender, Retained(number=message.number, code="limit_reached"))
                return
            self._change(changes)
            if self._order.stays_here(message.topic):
                self.send(sender, Retained(number=message.number, code="too_large"))
                return
        self._tokens += 1
        self._settling[self._tokens] = (sender, message.number)
        self._step(self._tables.confirm(RETAINED, self._tokens, now, timeout_s=SETTLE_S))

    def _settle(self, token: int, code: str) -> None:
        sender, number = self._settling.pop(token)
        self.send(sender, Retained(number=number, code=code))

    @serves(LIST, bound=LISTS)
    async def list_topics(self, request: TopicsRequest, caller: Caller) -> TopicsAnswer:
        listing = TopicListing(self._interest, self._order, request)
        answer = listing.step()
        while answer is None:
            await asyncio.sleep(0)  # other messages are handled between two portions
            answer = listing.step()
        return answer

    def _arm(self) -> None:
        mesh_at = inf if self._has_work else self._mesh_at
        deadline = min(self._tables.next_deadline(), self._order.next_deadline(), mesh_at)
        self.arm(deadline if deadline < inf else None)


def _rules_of(config: RetainedSettings) -> tuple[RemoteRule, ...]:
    return tuple(RemoteRule(*rule) for rule in config.remote_policy)


def _publishers(rules: tuple[RemoteRule, ...]) -> Callable[[str, str], bool]:
    """Tells whether a node may publish to a topic."""
    policy = RemotePolicy(rules)

    def may_publish(node: str, topic: str) -> bool:
        grants = policy.rights(node).publish
        return grants is None or grants.allows("publish", topic)

    return may_publish


def _wall_us() -> int:
    return time.time_ns() // 1_000
