"""The parts of the telemetry actor that talk to the gateways.

`EventPublisher` has a gateway publish the events, and `ClientCollector` fetches the figures of the clients. Each sends a gateway
one small request at a time and waits for the reply. So a busy gateway sets the pace, and serves its clients in between.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.errors import DeadlineExceeded, Unavailable
from majula.messages.base import Address, Role
from majula.messages.telemetry import AwaitRoutes, ClientFigures, PublishEvents, ReadyForEvents, ReportClients
from majula.telemetry.clients import ClientStatistics
from majula.telemetry.event_queue import EventQueue
from majula.telemetry.events import TOPICS

# The supervisor replaces a gateway that hangs, which ends the wait much sooner. This timeout is for a lost reply.
_REPLY_TIMEOUT_S = 60.0
# The registry lists a gateway for a moment after its end, and each request to it fails at once.
_RETRY_PAUSE_S = 0.05
# Figures that are younger are not fetched again, however many readers ask. It is a little less than telemetry's tick.
_MAX_FIGURES_AGE_S = 0.9

_PRESENCE_TOPICS = (TOPICS + "client.connected", TOPICS + "client.disconnected")


class EventPublisher:
    """Publishes events on `$SYS.<name>`, in order and at most once, and has subscribers told of those that are lost."""

    def __init__(self, actor: MajulaActor) -> None:
        self._actor = actor
        self._queue = EventQueue()
        # The running gateways, oldest first. The oldest publishes, because events through two gateways could change their order.
        self._gateways: list[Role] = []
        self._has_router = False
        self._has_news = asyncio.Event()
        if actor.incarnation > 1:
            self._suspect_presence_gap()

    @property
    def lost(self) -> int:
        """The number of events that were dropped, or whose publication was not confirmed."""
        return self._queue.lost

    def publish(self, name: str, payload: bytes) -> None:
        """Queue an event."""
        self._queue.put(TOPICS + name, payload)
        self._has_news.set()

    def count_lost(self, counts: Mapping[str, int]) -> None:
        """Note events that have not reached telemetry. `counts` has their number for each name."""
        for name, count in counts.items():
            self._queue.count_lost(TOPICS + name, count)
        self._has_news.set()

    def role_changed(self, role: Role, *, is_running: bool) -> None:
        """Handle the start or the end of an actor. Any change of a running role means that its actor has ended."""
        if role == roles.ROUTER:
            if self._has_router:
                self._suspect_presence_gap()
            self._has_router = is_running
        elif role.startswith(roles.GATEWAYS):
            if role in self._gateways:
                if role == self._gateways[0]:
                    self._suspect_presence_gap()
                self._gateways.remove(role)
            if is_running:
                self._gateways.append(role)
        self._has_news.set()

    def _suspect_presence_gap(self) -> None:
        """Note that an actor on the path of presence has ended. Nobody knows which events were still in its queues."""
        for topic in _PRESENCE_TOPICS:
            self._queue.suspect_gap(topic)

    async def run(self) -> None:
        """Publish until the task is cancelled."""
        while True:
            await self._has_news.wait()
            self._has_news.clear()
            while self._gateways and self._queue.has_batch:
                try:
                    await self._publish_through(self._gateways[0])
                except Unavailable, DeadlineExceeded:
                    await asyncio.sleep(_RETRY_PAUSE_S)

    async def _publish_through(self, gateway: Role) -> None:
        """Publish until the queue is empty or the gateway has ended."""
        actor = self._actor
        address = actor.roles()[gateway]
        # No event leaves the queue before the gateway has replied. A new gateway does not know the subscribers yet. And the
        # router may report the clients of a dead gateway before this actor has learned of the death.
        await actor.ask(gateway, AwaitRoutes, ReadyForEvents, _REPLY_TIMEOUT_S)
        while self._queue.has_batch and actor.roles().get(gateway) == address:
            batch = self._queue.take()
            try:
                await actor.ask(gateway, partial(PublishEvents, batch=batch), ReadyForEvents, _REPLY_TIMEOUT_S)
            except Unavailable, DeadlineExceeded:
                self._queue.unconfirmed(batch)
                raise


class ClientCollector:
    """Fills `statistics` from the reports of the gateways. It fetches all clients only when somebody reads them."""

    def __init__(self, actor: MajulaActor, statistics: ClientStatistics) -> None:
        self._actor = actor
        self._statistics = statistics
        # A report builds on the one before, so only one round of requests runs at a time.
        self._round_lock = asyncio.Lock()
        self._next_refresh: asyncio.Task[None] | None = None

    def sample(self) -> None:
        """Fetch one report from each gateway, unless a round is running. That limits the time over which a rate is averaged."""
        if not self._round_lock.locked():
            self._actor.spawn(self._sample(), name="telemetry.sample_clients")

    def refresh(self) -> asyncio.Future[None]:
        """Return a future that is done when the statistics have all present clients and no others. Readers share a round."""
        if self._next_refresh is None:
            self._next_refresh = self._actor.spawn(self._refresh(), name="telemetry.refresh_clients")
        # A reader that gives up must not cancel the round, because the report under way would be lost.
        return asyncio.shield(self._next_refresh)

    async def _sample(self) -> None:
        async with self._round_lock:
            for gateway, address in self._gateways():
                await self._fetch_report(gateway, address, self._actor.loop.time() - _MAX_FIGURES_AGE_S)

    async def _refresh(self) -> None:
        async with self._round_lock:
            self._next_refresh = None  # Later readers need later reports.
            await asyncio.gather(*(self._fetch_all(gateway, address) for gateway, address in self._gateways()))

    def _gateways(self) -> list[tuple[Role, Address]]:
        return [(role, address) for role, address in self._actor.roles().items() if role.startswith(roles.GATEWAYS)]

    async def _fetch_all(self, gateway: Role, address: Address) -> None:
        checked_before = self._actor.loop.time() - _MAX_FIGURES_AGE_S
        has_more = True
        while has_more:
            has_more = await self._fetch_report(gateway, address, checked_before)

    async def _fetch_report(self, gateway: Role, address: Address, checked_before: float) -> bool:
        """Fetch and apply one report. Return whether the gateway has more to report."""
        request = partial(ReportClients, is_first=not self._statistics.knows(gateway), checked_before=checked_before)
        try:
            report = await self._actor.ask(gateway, request, ClientFigures, _REPLY_TIMEOUT_S)
        except Unavailable, DeadlineExceeded:
            # A report may be lost, so the next request starts from nothing.
            self._statistics.forget(gateway)
            await asyncio.sleep(_RETRY_PAUSE_S)
            return self._actor.roles().get(gateway) == address
        # The last report of a gateway may arrive together with the news of its end.
        if self._actor.roles().get(gateway) != address:
            return False
        self._statistics.update(gateway, report)
        return report.has_more
