"""The queues that exist only in one process, and are fed by topics: control commands, replies, events and broadcasts.

A mailbox belongs to its process and not to a connection, because `rpc://` declares it on one connection and reads it on others.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from weakref import WeakMethod

import majula
from majula.celery.broker import Broker, Envelope, unpack, warn_each_minute
from majula.celery.url import BrokerUrl
from majula.errors import MajulaError, Unavailable

_MAX_MESSAGES = 10_000
_MAX_MAILBOXES = 2_000  # `rpc://` makes one for each thread that sends a task, and deletes none

_level = BrokerUrl().name_of


def queue_topic(url: BrokerUrl, queue: str) -> str:
    """The topic of the messages that name a mailbox."""
    return f"{url.name_of('kombu')}.queue.{_level(queue)}"


def exchange_topic(url: BrokerUrl, exchange: str, key: str) -> str:
    """The topic of a routing key, or the pattern of a binding. It has only the first word; the mailbox compares the others."""
    word = key.partition(".")[0]
    return f"{url.name_of('kombu')}.exchange.{_level(exchange)}.{'*' if word in ('*', '#') else _level(word)}"


class Mailbox:
    """One such queue. Use `Mailbox.open`."""

    def __init__(self, broker: Broker, name: str) -> None:
        self._broker = broker
        self._name = name
        self._subscriptions: dict[tuple[str, str], majula.sync.Subscription] = {}
        self.messages: deque[Envelope] = deque(maxlen=_MAX_MESSAGES)
        self.readers: list[WeakMethod[Callable[[], None]]] = []
        """Each is called after a message has arrived. They are weak, because `rpc://` never closes the connection of a thread."""

    @staticmethod
    def open(broker: Broker, name: str) -> Mailbox:
        """The mailbox of this name, which receives from now on."""
        mailboxes = broker.mailboxes
        mailbox: Mailbox = mailboxes.get(name) or mailboxes.setdefault(name, Mailbox(broker, name))
        mailbox.listen(queue_topic(broker.url, name))
        if len(mailboxes) > _MAX_MAILBOXES:
            unread = (other for other in list(mailboxes.values()) if other is not mailbox and not other._living_readers())
            if oldest := next(unread, None):
                warn_each_minute(f"mailbox.closed: this process has {_MAX_MAILBOXES} queues for replies, so the oldest one ends")
                oldest.close()
        return mailbox

    def listen(self, topic: str, keys: str = "") -> None:
        """Receive the messages of a topic whose routing keys match a regular expression."""
        if (topic, keys) in self._subscriptions:
            return
        subscribe = partial(self._broker.client.subscribe, topic, partial(self._arrive, re.compile(keys)))
        try:
            subscription = subscribe(sync=True)  # else a reply from another node could overtake it
        except Unavailable:  # a link is just failing
            subscription = subscribe()
        if self._subscriptions.setdefault((topic, keys), subscription) is not subscription:
            subscription.unsubscribe()

    def put(self, envelope: Envelope) -> None:
        """Add a message. In a full mailbox, it pushes out the oldest."""
        if len(self.messages) == _MAX_MESSAGES:
            warn_each_minute(f"mailbox.full queue={self._name}: {_MAX_MESSAGES} messages are unread, so the oldest are dropped")
        self.messages.append(envelope)
        for reader in self._living_readers():
            reader()

    def close(self) -> None:
        """End the mailbox and its subscriptions."""
        self._broker.mailboxes.pop(self._name, None)
        for subscription in list(self._subscriptions.values()):
            with suppress(MajulaError):  # the client is closed
                subscription.unsubscribe()

    def _living_readers(self) -> list[Callable[[], None]]:
        return [reader for weak in list(self.readers) if (reader := weak())]

    def _arrive(self, keys: re.Pattern[str], message: majula.Message) -> None:
        envelope = unpack(message.payload)
        if envelope is None:
            warn_each_minute(f"message.malformed queue={self._name}: another program publishes to its topics")
        elif keys.match(envelope["properties"]["delivery_info"]["routing_key"]):
            self.put(envelope)
