"""Export topics to NATS and import subjects from it, while this bridge is on duty."""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from contextlib import AsyncExitStack
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from majula.actors.io.nats import NatsConnection, check_size
from majula.actors.nats.counts import Counts
from majula.api.sdk.client import Client
from majula.api.sdk.message import Message
from majula.errors import CallerError, MajulaError
from majula.nats import envelopes
from majula.nats.order import LATE, Numbering, Order
from majula.nats.settings import BridgeSettings
from majula.nats.subjects import check_import, check_subject, queue_group
from majula.system.memory import budget
from majula.wire.reserved import NATS

if TYPE_CHECKING:
    from nats.aio.msg import Msg
    from nats.aio.subscription import Subscription

    from majula.actors.io.nats_client import SingleUseClient

AWAY_BYTES = 2 << 20
"""Exports that wait while there is no connection."""

_BURST_BYTES = budget(32 << 20)  # with a connection: of exports, and of each import
_BURST_MESSAGES = 262_144
_TURN = 256  # messages after which the sender lets the event loop read and write

_check_subject = lru_cache(maxsize=4_096)(check_subject)
_check_import = lru_cache(maxsize=4_096)(check_import)


def _size(message: Message) -> int:
    """The bytes that a waiting message counts. 32 are for its number, so that empty messages are bounded too."""
    size = len(message.data) + len(message.topic) + 32
    return size + sum(len(name) + len(value) for name, value in message.headers.items()) if message.headers else size


class Exporter:
    """Carries publications from the mesh to NATS, for one duty."""

    def __init__(self, settings: BridgeSettings, client: Client, connection: NatsConnection, counts: Counts) -> None:
        self.waiting_bytes = 0
        self.is_subscribed = False
        self._settings = settings
        self._client = client
        self._connection = connection
        self._counts = counts
        self._numbering = Numbering(secrets.token_hex(6))
        self._waiting: deque[tuple[Message, str, int]] = deque()
        self._last_used: SingleUseClient | None = None
        self._has_work = asyncio.Event()
        self._is_idle = asyncio.Event()

    async def run(self) -> None:
        """Export until cancelled."""
        try:
            async with AsyncExitStack() as subscriptions:
                for pattern in self._settings.exports:
                    # A queue group, so that two duties that overlap export nothing twice.
                    subscription = await self._client.subscribe(pattern, self._take, queue=NATS)
                    subscriptions.push_async_callback(subscription.unsubscribe)
                self.is_subscribed = True
                while True:
                    while self._waiting:
                        await self._send_some(await self._connection.connected())
                    self._has_work.clear()
                    self._is_idle.set()
                    await self._has_work.wait()
        finally:
            self._is_idle.set()
            if self._waiting:
                self._counts.lose("duty", self._waiting[0][0].topic, len(self._waiting))

    async def until_sent(self) -> None:
        """Wait until no message waits."""
        await self._is_idle.wait()

    def _take(self, message: Message) -> None:
        topic = message.topic
        # The mark names its topic, because programs pass headers on to messages of their own.
        if message.headers and message.headers.get(envelopes.IMPORTED) == topic:
            return
        number = self._numbering.next(topic)
        size = _size(message)
        if self._waiting and self.waiting_bytes + size > (_BURST_BYTES if self._connection.is_connected else AWAY_BYTES):
            self._counts.lose("buffer", topic, 1)
            return
        if not self._waiting:
            self._has_work.set()
            self._is_idle.clear()
        self._waiting.append((message, number, size))
        self.waiting_bytes += size

    async def _send_some(self, nats: SingleUseClient) -> None:
        if self._last_used is not None and self._last_used is not nats:
            await self._last_used.is_confirmed()  # else these messages could overtake those of the retired connection
        self._last_used = nats
        site = self._settings.connection.site
        for _ in range(_TURN):
            if not self._waiting or not nats.is_connected:
                break
            message, number, size = self._waiting.popleft()
            self.waiting_bytes -= size
            try:
                _check_subject(message.topic)
                data, headers = envelopes.pack(message.encoding, message.data, message.headers)
                headers[envelopes.SITE] = site
                headers[envelopes.SEQUENCE] = number
                check_size(nats, data, headers)
            except CallerError as error:
                self._counts.refuse(message.topic, error)
                continue
            await nats.publish(message.topic, data, headers=headers)
            self._counts.exported += 1
        await asyncio.sleep(0)


class Importer:
    """Carries publications from NATS to the mesh, for one duty."""

    def __init__(self, settings: BridgeSettings, client: Client, connection: NatsConnection, counts: Counts) -> None:
        self.is_subscribed = False
        self._settings = settings
        self._client = client
        self._connection = connection
        self._counts = counts
        self._site = settings.connection.site
        self._order = Order()

    async def run(self) -> None:
        """Import until cancelled. A retired connection imports until the next one does."""
        subscribed: dict[SingleUseClient, list[Subscription]] = {}
        try:
            while True:
                nats = await self._connection.connected()
                retired = list(subscribed)
                await self._subscribe(nats, subscribed.setdefault(nats, []))
                for former in retired:
                    await former.finish(subscribed[former])
                    del subscribed[former]
                await nats.retired.wait()
                self.is_subscribed = nats.is_connected
        finally:
            self.is_subscribed = False
            for nats, subscriptions in subscribed.items():
                await nats.abandon(subscriptions)

    async def _subscribe(self, nats: SingleUseClient, subscriptions: list[Subscription]) -> None:
        limits: dict[str, Any] = {"pending_msgs_limit": _BURST_MESSAGES, "pending_bytes_limit": _BURST_BYTES + nats.max_payload}
        for pattern in self._settings.imports:
            if nats.is_connected:
                subscription = await nats.subscribe(pattern, queue_group(self._site), self._take, **limits)
                subscriptions.append(subscription)
        self.is_subscribed = await nats.is_confirmed()

    async def _take(self, message: Msg) -> None:
        topic = message.subject
        headers = envelopes.spelled(message.headers)
        if headers.get(envelopes.SITE) == self._site:
            return
        try:
            _check_import(topic, self._settings.imports)
            missed = self._order.missed_before(topic, headers.pop(envelopes.SEQUENCE, ""))
            if missed == LATE:
                return  # it was counted as a gap
            if missed:
                self._counts.lose("gap", topic, missed)
            payload = envelopes.unpack(message.data, headers)
            envelopes.mark_imported(topic, headers)
            await self._client.publish(topic, payload, headers=headers)
        except CallerError as error:
            self._counts.refuse(topic, error)
        except MajulaError:
            self._counts.lose("node", topic, 1)
        else:
            self._counts.imported += 1
