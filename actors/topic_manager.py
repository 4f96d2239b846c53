"""The topic manager knows who subscribes to what, and the retained value of each topic.

Published messages do not pass through it. It merges the gateways' local parts of the table `subscriptions` and the subscriptions
of other nodes into the table `interest`. It also orders retained values, and publishes them as the table `retained`. The router
exchanges both with other nodes.

While the topic manager is down, the gateways use their copies. After a start it recovers both tables from them. For retained
values that takes four steps: it loads the gateways' copy, adds what only its file has, merges the values of other nodes, and
then announces its own.

The rules are in `majula.tables` and `majula.topics`. `majula.auth.retained_readers` decides which nodes may read a value.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from itertools import batched, islice
from math import inf
from pathlib import Path

from msgspec.structs import replace
from thespian.actors import ActorAddress

from majula import roles
from majula.actors.io.retained_saver import RetainedSaver, remove_file
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.auth.remote_policy import RemotePolicy, RemoteRule
from majula.auth.retained_readers import RetainedReaders
from majula.errors import LimitReached, TooLarge, Unavailable
from majula.findings import Finding
from majula.messages.base import Address, Message, Role
from majula.messages.operations import Caller
from majula.messages.tables import Retain, Retained
from majula.tables import Acknowledged, Changed, Effect, TableExchange, Unacknowledged
from majula.topics.interest import INTEREST, SUBSCRIPTIONS, InterestMerge
from majula.topics.listing import TopicListing
from majula.topics.operations import LIST, SAVE, SaveRequest, TopicsAnswer, TopicsRequest
from majula.topics.retained import RETAINED, RetainedSettings
from majula.topics.retained_order import MESH_RETAINED, NODE_RETAINED, Proposal, RetainedChanges, RetainedOrder

# So many batches of values may wait during the recovery. A gateway sends at most four before the first is answered.
_MAX_EARLY_REQUESTS = 256

# Few lists are made at a time, because each holds the keys of all topics meanwhile.
_LISTINGS = Bound(4, "too many lists are being made")

# So many retained values are processed in one turn of the loop, which takes about 10 ms.
_BATCH_SIZE = 1_000

# The router sends the values of other nodes at once. If it is down, the start goes on without them after this time.
_MESH_TIMEOUT_S = 2.0

# A gateway that hangs is ended sooner, and then nobody waits for it. One that is held up for longer makes the request fail.
_ACKNOWLEDGE_TIMEOUT_S = 10.0


class TopicManagerActor(MajulaActor):
    """The role `topic_manager`."""

    config_type = RetainedSettings

    async def on_start(self, config: RetainedSettings) -> None:
        now = self.loop.time()
        self._tables = TableExchange(role=self.role, incarnation=self.incarnation, random32=secrets.randbits(32), now=now)

        # The exchange merges the subscriptions by itself. All further state is about retained values.
        self._interest = InterestMerge()
        self._tables.gather_with_nodes(SUBSCRIPTIONS, of=roles.GATEWAYS, into=INTEREST, merge=self._interest, mesh="interest")

        # The gateways get all values. The router gets those that this node announces, and sends those of other nodes.
        self._retained_table = self._tables.recover(RETAINED, of=roles.GATEWAYS, opens_table=False)
        self._announced_table = self._tables.publish(NODE_RETAINED, to=roles.ROUTER, is_open=False)
        self._tables.hold(MESH_RETAINED, of=roles.ROUTER)

        # These decide which value of a topic wins, and which nodes may publish and read it.
        self._remote_rules = _read_remote_rules(config)
        self._order = RetainedOrder(self.node_id, limit_bytes=config.limit_bytes)
        self._order.may_publish = _make_publish_check(self._remote_rules)
        self._readers = RetainedReaders(self.node_id, self._remote_rules, secrets.token_bytes)

        # The saver is None until the values are loaded, and if they are kept only in memory.
        self._settings = config
        self._saver: RetainedSaver | None = None

        # Until the values are loaded, requests wait here with their senders.
        self._loaded = asyncio.Event()
        self._early_requests: list[tuple[Retain, ActorAddress]] = []
        # The start waits for the values of other nodes until this time. It is infinite before and after that wait.
        self._mesh_deadline = inf

        # The changes of `mesh.retained` that are not merged yet, with None for a removal. That table bounds their number.
        self._mesh_changes: dict[str, bytes | None] = {}
        # The topics that must be checked against changed rights of other nodes.
        self._topics_to_review: list[str] = []
        # A task works off this backlog. The event is set while no such task runs.
        self._backlog_done = asyncio.Event()
        self._backlog_done.set()

        # The sender and answer of each request whose changes the gateways have yet to acknowledge, by its token.
        self._pending_requests: dict[int, tuple[ActorAddress, Retained]] = {}
        self._last_token = 0
        self._refused_count = 0

        self._arm_timer()

    def on_settings(self, config: RetainedSettings) -> None:
        """Apply the limit and the policy. A lower limit applies only to later values, but a new policy applies to all."""
        self._order.limit_bytes = config.limit_bytes
        if self._loaded.is_set():
            # A higher limit may have made room for values of other nodes.
            self._publish(self._order.timer(self.loop.time(), _wall_us()))
            self._arm_timer()

        rules = _read_remote_rules(config)
        if rules != self._remote_rules:
            self._apply_remote_rules(rules)

    def _apply_remote_rules(self, rules: tuple[RemoteRule, ...]) -> None:
        self._remote_rules = rules
        self._order.may_publish = _make_publish_check(rules)
        self._readers.set_rules(rules)
        # Even an empty change withdraws the sealing keys of the former rules.
        self._publish(RetainedChanges(here={}, node={}))
        self._topics_to_review = self._order.known_topics()
        self._start_backlog_task()

    def settings_in_force(self) -> Awaitable[None] | None:
        """Make the answer to a changed policy wait until all topics are reviewed."""
        if not self._topics_to_review:
            return None
        return self._wait_for_backlog()

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        self._step(self._tables.role_changed(role, address, incarnation, self.loop.time()))

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        table_effects = self._tables.receive(message, sender.actorAddressString, self.loop.time())
        if table_effects is not None:
            self._step(table_effects)
            return
        if not isinstance(message, Retain):
            return

        if self._loaded.is_set():
            self._retain(message, sender)
        elif len(self._early_requests) < _MAX_EARLY_REQUESTS:
            self._early_requests.append((message, sender))
        else:
            self.send(sender, Retained(number=message.number, code="overloaded"))

    def on_writable(self, target: Address) -> None:
        self._step(self._tables.writable(target, self.loop.time()))

    def on_timer(self, now: float) -> None:
        self._publish(self._order.timer(now, _wall_us()))
        self._step(self._tables.timer(now))

    async def on_stop(self) -> None:
        if self._saver is not None:
            await self._saver.save()
            await self._saver.close()

    def statistics(self) -> dict[str, int | float | str]:
        return {
            **self._tables.statistics(),
            **self._order.statistics(),
            **self._readers.statistics(),
            "retained_refused": self._refused_count,
            "interest_unreadable": self._interest.unreadable,
        }

    def findings(self) -> Iterator[Finding]:
        yield from self._order.findings()
        yield from self._readers.findings()
        if self._saver is not None:
            yield from self._saver.findings()

    # --- requests

    @serves(LIST, bound=_LISTINGS)
    async def list_topics(self, request: TopicsRequest, caller: Caller) -> TopicsAnswer:
        await self._loaded.wait()
        listing = TopicListing(self._interest, self._order, request)
        while True:
            answer = listing.step()
            if answer is not None:
                return answer
            # Let the actor handle other messages between two batches.
            await asyncio.sleep(0)

    @serves(SAVE)
    async def save(self, request: SaveRequest, caller: Caller) -> None:
        await self._loaded.wait()
        if self._saver is None:
            return
        failure = await self._saver.save()
        if failure:
            raise Unavailable(f"the retained values cannot be written: {failure}", write_failure=failure)

    def _retain(self, request: Retain, sender: ActorAddress) -> None:
        """Store and remove retained values. The answer follows when all gateways have acknowledged the changes."""
        now = self.loop.time()
        wall_us = _wall_us()
        all_changes = RetainedChanges(here={}, node={})
        refused: dict[int, str] = {}
        for index, value in enumerate(request.values):
            proposal = Proposal(value.sequence, value.is_informed)
            if value.frame:
                changes = self._order.put(value.topic, value.frame, now, wall_us, proposal)
            else:
                changes = self._order.remove(value.topic, now, wall_us, proposal)
            if changes is None:
                self._refused_count += 1
                refused[index] = LimitReached.code
                continue
            all_changes.here.update(changes.here)
            all_changes.node.update(changes.node)
            if self._order.stays_here(value.topic):
                # This node keeps the value, but cannot send it to the others.
                refused[index] = TooLarge.code
        self._publish(all_changes)

        self._last_token += 1
        self._pending_requests[self._last_token] = (sender, Retained(request.number, refused))
        self._step(self._tables.confirm(RETAINED, self._last_token, now, timeout_s=_ACKNOWLEDGE_TIMEOUT_S))

    def _answer_request(self, token: int, *, error_code: str = "") -> None:
        sender, answer = self._pending_requests.pop(token)
        self.send(sender, replace(answer, code=error_code))

    # --- tables

    def _step(self, table_effects: Iterable[Effect] = ()) -> None:
        """Carry out the effects of the tables, continue the start if it can go on, and set the timer."""
        now = self.loop.time()
        for event in self._tables.carry_out(table_effects, self.send, now):
            match event:
                case Changed(table=table, entries=entries, removed=removed) if table == MESH_RETAINED:
                    self._mesh_changes.update(entries)
                    self._mesh_changes.update(dict.fromkeys(removed))
                    self._start_backlog_task()
                case Changed(table=table, entries=entries) if table == RETAINED:
                    self.spawn(self._load_recovered(entries), name="retained")
                case Acknowledged(token=token):
                    self._answer_request(token)
                case Unacknowledged(token=token):
                    self._answer_request(token, error_code="unavailable")
        self._begin_announcing_if_ready(now)
        self._arm_timer()

    def _publish(self, changes: RetainedChanges) -> None:
        """Write changed values into the tables for the gateways and for other nodes, and later into the file."""
        now = self.loop.time()
        self._retained_table.apply(changes.here, now)
        if self._saver is not None:
            self._saver.note(changes.here)
        self._announced_table.apply(self._readers.announce(changes.node), now)
        if self._readers.has_more:
            self._start_backlog_task()

    def _arm_timer(self) -> None:
        deadline = min(self._tables.next_deadline(), self._order.next_deadline())
        # The start cannot go on while there is a backlog, whose task ends with a step of its own.
        if not self._has_backlog:
            deadline = min(deadline, self._mesh_deadline)
        self.arm(deadline)

    # --- the start

    async def _load_recovered(self, entries: Mapping[str, bytes]) -> None:
        """Load the gateways' copy in batches. 400,000 values at once would block the actor until its supervisor ends it."""
        for batch in batched(list(entries.items()), _BATCH_SIZE, strict=False):
            self._publish(self._order.load(dict(batch)))
            await asyncio.sleep(0)
        await self._load_file()
        self._loaded.set()
        self._step(self._tables.open_table(RETAINED, self.loop.time()))

        if self._remote_rules:
            # The rules may have changed while this actor was down.
            self._topics_to_review = self._order.known_topics()
        self._mesh_deadline = self.loop.time() + _MESH_TIMEOUT_S
        self._start_backlog_task()

        early_requests = self._early_requests
        self._early_requests = []
        for request, sender in early_requests:
            self._retain(request, sender)
        self._step()

    async def _load_file(self) -> None:
        """Add the records of the file, and begin to save changes."""
        if not self._settings.data_dir:
            return
        data_dir = Path(self._settings.data_dir)
        if not self._settings.is_on_disk:
            await remove_file(data_dir)
            return

        saver = RetainedSaver(data_dir, self._retained_table, self.findings_changed)
        try:
            saved = await saver.read()
            for batch in batched(saved.records.items(), _BATCH_SIZE, strict=False):
                self._publish(self._order.restore(dict(batch), saved.ages_s, self.loop.time()))
                await asyncio.sleep(0)
        except BaseException:
            saver.close()
            raise
        saver.note_differences(saved)
        self._saver = saver
        self.spawn(saver.run(), name="retained.save").add_done_callback(lambda _: saver.close())
        self.findings_changed()

    def _begin_announcing_if_ready(self, now: float) -> None:
        """Announce this node's values once those of other nodes are merged, or the router has failed to send them in time."""
        is_waiting_for_mesh = self._mesh_deadline < inf
        if not is_waiting_for_mesh or self._has_backlog:
            return
        if now >= self._mesh_deadline or self._tables.is_current(MESH_RETAINED):
            self._mesh_deadline = inf
            self._publish(self._order.begin(now))
            self._step(self._tables.open_table(NODE_RETAINED, now))

    # --- the backlog

    @property
    def _has_backlog(self) -> bool:
        return bool(self._mesh_changes or self._topics_to_review or self._readers.has_more)

    async def _wait_for_backlog(self) -> None:
        await self._backlog_done.wait()

    def _start_backlog_task(self) -> None:
        """Start working off the backlog, unless the values are not loaded yet or the task runs already."""
        if self._loaded.is_set() and self._has_backlog and self._backlog_done.is_set():
            self._backlog_done.clear()
            self.spawn(self._work_off_backlog(), name="mesh.retained")

    async def _work_off_backlog(self) -> None:
        """Apply the values of other nodes and changed rights in batches. 100,000 values at once would block for seconds."""
        while self._has_backlog:
            if self._mesh_changes:
                self._merge_batch()
            # This runs without topics too, because each `_publish` also announces more of what `_readers` has left.
            self._review_batch()
            self._arm_timer()
            await asyncio.sleep(0)
        self._backlog_done.set()
        self._step()

    def _merge_batch(self) -> None:
        keys = list(islice(self._mesh_changes, _BATCH_SIZE))
        batch = {key: self._mesh_changes.pop(key) for key in keys}
        entries, removed = self._readers.read(batch)
        self._publish(self._order.mesh_changed(entries, removed, self.loop.time(), _wall_us()))

        # Sealed values are read again when their key has arrived. A newer change of the same entry wins.
        readable_entries = self._readers.take_reread()
        if readable_entries:
            self._mesh_changes = readable_entries | self._mesh_changes

        # All values are announced again when a node that cannot open sealed ones has come or gone.
        if self._readers.take_outdated():
            self._topics_to_review = self._order.known_topics()

    def _review_batch(self) -> None:
        topics = self._topics_to_review[-_BATCH_SIZE:]
        del self._topics_to_review[-_BATCH_SIZE:]
        self._publish(self._order.review(topics, self.loop.time(), _wall_us()))


def _read_remote_rules(config: RetainedSettings) -> tuple[RemoteRule, ...]:
    return tuple(RemoteRule(*rule) for rule in config.remote_policy)


def _make_publish_check(rules: tuple[RemoteRule, ...]) -> Callable[[str, str], bool]:
    """Return a function that tells whether these rules let a node publish to a topic."""
    policy = RemotePolicy(rules)

    def may_publish(node: str, topic: str) -> bool:
        grants = policy.rights(node).publish
        return grants is None or grants.allows("publish", topic)

    return may_publish


def _wall_us() -> int:
    return time.time_ns() // 1_000
