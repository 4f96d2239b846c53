"""The transport and the channel that kombu calls. Its `virtual` classes supply exchanges and bindings, in memory."""

from __future__ import annotations

import atexit
import os
import re
import socket
import time
import uuid
import weakref
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from celery._state import _get_active_apps
from kombu.transport import base, virtual

import majula
from majula.celery import timeouts, url
from majula.celery.broker import OUTAGES, Broker, Envelope, pack, warn_once
from majula.celery.intake import DONE, Intake, Verdict
from majula.celery.mailboxes import Mailbox, exchange_topic, queue_topic
from majula.errors import InvalidRequest, MajulaError

_PRIVATE_QUEUE = re.compile(r"(\.pidbox|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})$")  # of one worker, monitor or caller
# kombu reads these itself, and copies the policy of each publication there.
_RETRY_OPTIONS = re.compile(r"max_retries|interval_\w+|connect_retries_timeout|retry_errors|errback|callback|on_revive")
# On Redis, on its Sentinel and on SQS, each of these can keep applications apart.
_SEPARATING_OPTIONS = ("global_keyprefix", "fanout_prefix", "master_name", "queue_name_prefix")
_REJECTED = Verdict("give_up", error="its worker has rejected it: the task is unregistered or invalid, or has raised Reject")
_REQUEUED = "its workers have requeued it too often: the task raises Reject, or ends its process"
_TURN_S = 0.005  # for so long messages are delivered, before Celery's loop may do other work


class _Consumer(NamedTuple):
    messages: deque[Any]
    deliver: Callable[[Envelope], object]
    cancel: Callable[[], None]


class Channel(virtual.Channel):  # type: ignore[misc]
    """Sends each message to stores or to a topic, and reads stores and mailboxes."""

    supports_fanout = True

    def __init__(self, connection: Transport, **options: Any) -> None:
        super().__init__(connection, **options)
        self._transport = connection
        self._kombu_connection = connection.client  # a closed transport forgets it, but a producer may keep its channel
        self._pid = os.getpid()
        self._intake = Intake(connection.broker)
        self._unacknowledged: dict[str, Callable[[], None]] = {}  # how to requeue each message of a mailbox

    # --- declaring

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> Any:
        return base.to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:
        """Open a mailbox, or note the name of a store. Only a passive declaration counts the messages."""
        queue = queue or f"amq.gen-{uuid.uuid4()}"
        if passive:
            return super().queue_declare(queue, passive=True)
        arguments = options.get("arguments") or {}
        is_temporary = options.get("auto_delete") or "x-expires" in arguments
        if options.get("exclusive") or (is_temporary and _PRIVATE_QUEUE.search(queue)):
            if queue not in self._transport.broker.mailboxes:
                self._wait_for_node()
            Mailbox.open(self._transport.broker, queue)
        else:
            self._transport.stored_queues.add(queue)
            for ignored in (*arguments, *(["auto_delete"] if options.get("auto_delete") else [])):
                warn_once(f"option.unsupported name={ignored}: Majula ignores this option of queues")
        return virtual.base.queue_declare_ok_t(queue, 0, 0)

    def queue_bind(self, queue: str, exchange: str | None = None, routing_key: str = "", **options: Any) -> None:
        broker = self._transport.broker
        kind = self.typeof(exchange)
        if kind.type == "fanout":  # as on Redis, each process that reads the queue gets every message
            self._transport.stored_queues.discard(queue)
            Mailbox.open(broker, queue).listen(exchange_topic(broker.url, exchange or "", "#"))
        elif mailbox := broker.mailboxes.get(queue):
            keys = kind.key_to_pattern(routing_key) if kind.type == "topic" else f"{re.escape(routing_key)}$"
            mailbox.listen(exchange_topic(broker.url, exchange or "", routing_key), keys)
        else:
            super().queue_bind(queue, exchange, routing_key, **options)

    def _queue_bind(self, *binding: object) -> None:
        """Each process knows only its own bindings."""

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **options: Any) -> None:
        if mailbox := self._transport.broker.mailboxes.get(queue):
            mailbox.close()
        elif not (if_unused or if_empty or self._is_mailbox(queue)):
            self._purge(queue)

    def _has_queue(self, queue: str, **options: Any) -> bool:
        return queue in self._transport.broker.mailboxes or self._transport.broker.node_of(queue) is not None

    def _size(self, queue: str) -> int:
        broker = self._transport.broker
        if mailbox := broker.mailboxes.get(queue):
            return len(mailbox.messages)
        stores = broker.client.stores(node=broker.node_of(queue) or "").stores
        return sum(store.messages for store in stores if store.name == broker.url.name_of(queue))

    def _purge(self, queue: str) -> int:
        broker = self._transport.broker
        if mailbox := broker.mailboxes.get(queue):
            count = len(mailbox.messages)
            mailbox.messages.clear()
            return count
        node = broker.node_of(queue)
        if node is None:
            warn_once(f"purge.skipped queue={queue}: no node in reach has the store {broker.url.name_of(queue)}")
            return 0
        return broker.client.purge_store(broker.url.name_of(queue), node=node).messages

    # --- publishing

    def basic_publish(self, message: Envelope, exchange: str, routing_key: str, **options: Any) -> None:
        broker = self._transport.broker
        properties = message["properties"]
        properties["majula_id"] = _id_of(properties)
        properties["delivery_info"] = {"exchange": exchange, "routing_key": routing_key}
        if properties.get("priority"):
            warn_once("priority.unsupported: Majula ignores the priorities of tasks; route urgent ones to a queue of their own")
        if exchange:
            self._publish_to_exchange(message, exchange, routing_key)
        elif self._is_mailbox(routing_key):
            broker.client.publish(queue_topic(broker.url, routing_key), pack(message), ack=True)
        else:
            self._append(routing_key, message)

    def _publish_to_exchange(self, message: Envelope, exchange: str, routing_key: str) -> None:
        broker = self._transport.broker
        is_task = "correlation_id" in message["properties"]  # events, commands and their replies have none
        if is_task:
            self._transport.declare_configured_queues(self)
        kind = self.typeof(exchange).type
        queues = self._lookup(exchange, routing_key)
        for queue in queues:
            self._append(queue, message)
        if kind == "fanout":
            self._wait_for_node()
        if kind == "fanout" or not is_task:
            # Events go to a topic exchange from the worker's own loop, which must not wait for a node that restarts.
            topic = exchange_topic(broker.url, exchange, routing_key.lstrip("*#"))
            broker.client.publish(topic, pack(message), ack=kind != "topic")
        elif not queues:
            raise InvalidRequest(f"no queue of `task_queues` is bound to the exchange {exchange!r} with the key {routing_key!r}")

    def _append(self, queue: str, message: Envelope) -> None:
        send_timeouts = timeouts.of_send(self._kombu_connection) or timeouts.of_other_use(self._kombu_connection)
        self._transport.broker.append(queue, message, send_timeouts)

    def _wait_for_node(self) -> None:
        """Apply the timeouts of a send before it subscribes or publishes, which would wait 30 s for a frozen node."""
        if send_timeouts := timeouts.of_send(self._kombu_connection):
            self._transport.broker.wait_for_node(send_timeouts)

    def _is_mailbox(self, queue: str) -> bool:
        """Whether a queue is a mailbox, here or in another process. That of a reply is known only by its name."""
        is_private = _PRIVATE_QUEUE.search(queue) and queue not in self._transport.stored_queues
        return bool(is_private) or queue in self._transport.broker.mailboxes

    # --- consuming

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self._intake.limit(prefetch_count)

    def basic_consume(self, queue: str, no_ack: bool, callback: Callable[[Any], object], consumer_tag: str, **_: Any) -> None:
        transport = self._transport
        mailbox = Mailbox.open(transport.broker, queue) if self._is_mailbox(queue) else None

        def deliver(envelope: Envelope) -> None:
            callback(self._message(envelope, mailbox, no_ack))

        if mailbox is not None:
            mailbox.readers.append(reader := weakref.WeakMethod(transport.wake))
            consumer = _Consumer(mailbox.messages, deliver, partial(mailbox.readers.remove, reader))
        else:
            atexit.register(self.close)
            fetcher = self._intake.start(queue, transport.wake)
            consumer = _Consumer(fetcher.messages, deliver, partial(self._intake.cancel, fetcher))
        self._consumers.add(consumer_tag)
        transport.consumers[self.channel_id, consumer_tag] = consumer
        transport.wake()

    def basic_cancel(self, consumer_tag: str) -> None:
        self._consumers.discard(consumer_tag)
        consumer = self._transport.consumers.pop((self.channel_id, consumer_tag), None)
        if consumer is not None and self._pid == os.getpid():
            consumer.cancel()

    def basic_get(self, queue: str, no_ack: bool = False, **options: Any) -> Any:
        mailbox = self._transport.broker.mailboxes.get(queue)
        if mailbox is not None:
            envelope = _pop(mailbox.messages)
        else:
            atexit.unregister(self.close)
            atexit.register(self.close)
            envelope = self._intake.get(queue)
        return None if envelope is None else self._message(envelope, mailbox, no_ack)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        if multiple:
            raise NotImplementedError("Majula acknowledges each message by itself")
        if self._unacknowledged.pop(delivery_tag, None) is None:
            self._intake.settle(delivery_tag, DONE)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        if put_back := self._unacknowledged.pop(delivery_tag, None):
            if requeue:
                put_back()
        elif requeue:  # it counts as a failure, or a task that kills its process would come again for ever
            self._intake.settle(delivery_tag, Verdict("retry", 2.0 ** min(self._intake.failures(delivery_tag), 8), _REQUEUED))
        else:
            self._intake.settle(delivery_tag, _REJECTED)

    def close(self) -> None:
        atexit.unregister(self.close)
        super().close()
        if self._pid == os.getpid():  # a forked child closes what it has inherited, but the tasks are its parent's
            self._intake.close()

    def _message(self, envelope: Envelope, mailbox: Mailbox | None, no_ack: bool) -> Any:
        message = self.Message(envelope, channel=self)
        if mailbox is None and no_ack:
            self._intake.settle(message.delivery_tag, DONE)
        elif mailbox is not None and not no_ack:
            self._unacknowledged[message.delivery_tag] = partial(mailbox.put, envelope)
        return message


class Transport(virtual.Transport):  # type: ignore[misc]
    """The transport of `majula://`. A program that cannot import this package names it in `broker_transport`."""

    Channel = Channel
    driver_type = driver_name = "majula"
    can_parse_url = True
    implements = virtual.Transport.implements.extend(asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"]))
    connection_errors = (*virtual.Transport.connection_errors, *OUTAGES)

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        if len(client.alt) > 1:
            raise InvalidRequest("Majula takes one broker URL; the node finds the queues of other nodes by itself")
        # Celery shows `hostname` in its banner and in `inspect stats`, but never `password`.
        self._url, client.hostname = url.parse(_whole_url(client.hostname), client.password or "")
        client.password = self._url.token or None
        if not self._url.prefix:
            _refuse_separation(client)
        if re.search(r"[?&]prefix=(&|$)", client.hostname):  # as from a variable that is not set
            warn_once("prefix.empty: the broker URL has an empty prefix, so this application shares the queues without one")
        for name in client.transport_options:
            if name in url.OPTIONS:
                raise InvalidRequest(f"`{name}` belongs in the broker URL, as majula://?{name}=VALUE")
            if not _RETRY_OPTIONS.fullmatch(name) and name not in timeouts.TIMEOUT_OPTIONS:
                warn_once(f"option.unsupported name={name}: Majula ignores this entry of broker_transport_options")
        self.stored_queues: set[str] = set()
        self.consumers: dict[tuple[int, str], _Consumer] = {}
        self._has_configured_queues = False
        self._sockets: tuple[socket.socket, ...] = ()  # other threads write to the second, to wake the reader of the first

    @property
    def broker(self) -> Broker:
        """The broker of this process. A forked child may go on with the connections of its parent."""
        return Broker.of(self._url)

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return uri

    def driver_version(self) -> str:
        return majula.__version__

    def establish_connection(self) -> Any:
        if self.broker.is_closed:
            self.broker.discard()
        if send_timeouts := timeouts.of_send(self.client):
            self.broker.wait_for_node(send_timeouts)
        elif not timeouts.is_implicit_check():
            self.broker.check(timeouts.of_check(self.client))
        elif not self.broker.was_connected:  # later, the client outlasts outages by itself, as one that waits for a result must
            self.broker.wait_for_node(timeouts.of_other_use(self.client))
        # After a failed check, kombu establishes the same transport again, and an event loop may be watching its socket.
        if not self._sockets:
            self._open_sockets()
        return super().establish_connection()

    def verify_connection(self, connection: object) -> bool:
        """Return whether the node answers now."""
        if timeouts.is_implicit_check():  # a worker keeps its connection through an outage, and with it its tasks
            return True
        try:
            self.broker.check(timeouts.of_check(self.client))
        except MajulaError:
            return False
        return True

    def _open_sockets(self) -> None:
        self._sockets = socket.socketpair()
        self._sockets[1].setblocking(False)
        for end in self._sockets:
            weakref.finalize(self, end.close).atexit = False

    def close_connection(self, connection: object) -> None:
        super().close_connection(connection)
        for end in self._sockets:
            end.close()

    def declare_configured_queues(self, channel: Any) -> None:
        """Learn the bindings in `task_queues`. Celery declares only one queue for a task, and expects the broker to know all."""
        if self._has_configured_queues:
            return
        for app in list(_get_active_apps()):
            if app.configured and app.connection_for_write().as_uri() == self.client.hostname:
                for queue in list(app.amqp.queues.values()):
                    is_broadcast = queue.exchange is not None and queue.exchange.type == "fanout"
                    if is_broadcast:
                        queue.exchange(channel).declare()
                    else:
                        queue(channel).declare()
        self._has_configured_queues = True

    def wake(self) -> None:
        """Wake the thread that reads messages."""
        with suppress(OSError):  # it has been woken often enough, or the connection is closed
            self._sockets[1].send(b".")

    def drain_events(self, connection: object, timeout: float | None = None) -> None:
        deadline = None if timeout is None else time.monotonic() + timeout
        while not self._deliver_one():
            if not self._wait(None if deadline is None else max(deadline - time.monotonic(), 0.0)):
                raise TimeoutError

    def register_with_event_loop(self, connection: object, loop: Any) -> None:
        loop.add_reader(self._sockets[0], self._on_wake)

    def _on_wake(self) -> None:
        self._wait(0.0)
        deadline = time.monotonic() + _TURN_S
        while self._deliver_one():
            if time.monotonic() > deadline:
                self.wake()
                return

    def _wait(self, timeout_s: float | None) -> bool:
        try:
            self._sockets[0].settimeout(timeout_s)
            self._sockets[0].recv(4096)
        except BlockingIOError, TimeoutError:
            return False
        return True

    def _deliver_one(self) -> bool:
        for key, consumer in list(self.consumers.items()):
            if (envelope := _pop(consumer.messages)) is not None:
                if isinstance(envelope, Exception):
                    raise envelope
                self.consumers[key] = self.consumers.pop(key)  # the others come first next time
                consumer.deliver(envelope)
                return True
        return False


def _refuse_separation(connection: Any) -> None:
    """Raise InvalidRequest for a setting that keeps applications apart on another broker. Here they would share their tasks."""
    options = connection.transport_options
    # `fanout_prefix=True` is Redis's default, and names no application.
    found = [name for name in _SEPARATING_OPTIONS if options.get(name) and options[name] is not True]
    if str(connection.virtual_host) not in ("/", "0"):  # the number of a database of Redis
        found.append("broker_vhost")
    if found:
        raise InvalidRequest(
            f"`{found[0]}` does not keep applications apart on Majula; either remove it and keep the present queues, "
            "or drain them and add ?prefix=NAME to the broker URL"
        )


def _id_of(properties: dict[str, Any]) -> str:
    """Return the same id for each attempt at a send, so that the store recognizes a repetition."""
    kept = properties  # kombu's retry publishes them again
    call = timeouts.variables_of("Celery.send_task")
    if call and call["task_id"] == properties.get("correlation_id"):
        kept = call["message"].properties  # Celery's retry of a callback publishes a new copy of these
    return str(kept.setdefault("majula_id", uuid.uuid4().hex))


def _pop(messages: deque[Any]) -> Any:
    try:
        return messages.popleft()
    except IndexError:  # another thread may read the same mailbox, so a test before would not do
        return None


def _whole_url(hostname: str | None) -> str:
    """With `broker_transport` and no `broker_url`, kombu has only its default host."""
    return hostname if hostname and "://" in hostname else "majula://"
