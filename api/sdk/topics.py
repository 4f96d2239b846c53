"""`Topics`: publish and subscribe."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import Any

from majula.api.sdk import events
from majula.api.sdk.calls import REQUEST_S, check_timeout
from majula.api.sdk.interests import is_pattern, warn_publisher, warn_subscriber
from majula.api.sdk.message import Message
from majula.api.sdk.middleware import Passed, Step
from majula.api.sdk.outbox import FLUSHED, QUEUED, REFUSED, Added
from majula.api.sdk.payloads import PayloadType
from majula.api.sdk.session import Session
from majula.api.sdk.subscription import MAX_QUEUED, MAX_QUEUED_RETAINED, Callback, ErrorCallback, RunCallback, Subscription
from majula.errors import ConnectionLost, DeadlineExceeded, InvalidRequest, Overloaded
from majula.topics.names import check_topic
from majula.wire import headers as wire
from majula.wire.frames import encode_run
from majula.wire.headers import RETAIN

PRESENCE = "$SYS.client.*"
NODES = "$SYS.node.*"


def _receiving(subscription: str, queue: str, message: Message) -> Step:
    return Step("receive", message.topic, message.headers or {}, subscription=subscription, group=queue)


class Topics(Session):
    """Publish and subscribe."""

    async def publish(
        self,
        topic: str,
        payload: object = b"",
        *,
        retain: bool = False,
        ack: bool = False,
        headers: dict[str, str] | None = None,
    ) -> None:
        """Publish a message to all subscribers of a topic, at most once each, in order.

        Returns when the message is in this client's buffer, and waits while that is full. The buffer is written at once, or as
        soon as there is a connection.

        Args:
            topic: The topic, of at most 256 bytes. Dots separate its levels.
            payload: Bytes, which are sent as they are, or any value that msgpack can encode.
            retain: Keep the message as the topic's last value. The payload `b""` removes that value.
            ack: Return only when the gateway has accepted the message.
            headers: Strings for the application.
        Raises:
            InvalidRequest: the topic, payload or headers cannot be sent.
            TooLarge: the payload is over the gateway's `message_bytes` (default 1 MiB).
            Overloaded: the buffer is full and there is no connection.
            DeadlineExceeded: with `ack`, no answer came within 30 s, which include the wait for the buffer.
            ConnectionLost: with `ack`, the connection broke before the answer; or the client is closed.
        Promise: docs/promises.md, P1. Wire: docs/protocol.md, frame PUBLISH.
        """
        if self._middleware and not isinstance(headers, Passed):
            with self._middleware.begin("publish", topic, headers) as passed:
                await self.publish(topic, payload, retain=retain, ack=ack, headers=passed)
            return
        if ack:
            await self._publish_acknowledged(topic, payload, retain, headers)
            return
        verdict = self._outbox.add(topic, payload, retain, headers)
        if verdict != QUEUED:
            await self._publish(verdict, topic, payload, retain, headers)

    def publish_nowait(
        self, topic: str, payload: object = b"", *, retain: bool = False, headers: dict[str, str] | None = None
    ) -> None:
        """Publish like `publish`, but never wait.

        Raises:
            Overloaded: the buffer is full; nothing was queued.
            InvalidRequest, TooLarge, ConnectionLost: see `publish`.
        """
        if self._middleware and not isinstance(headers, Passed):
            with self._middleware.begin("publish", topic, headers) as passed:
                self.publish_nowait(topic, payload, retain=retain, headers=passed)
        elif self._outbox.add(topic, payload, retain, headers) == REFUSED:
            self._check_not_closed()
            raise Overloaded("the buffer of this client is full", retry_after_s=0.01)

    async def subscribe(
        self,
        topic: str,
        callback: Callback | None = None,
        *,
        queue: str = "",
        retained: bool = False,
        sync: bool = False,
        pattern: bool | None = None,
        max_queued: int = MAX_QUEUED,
        type: Any = None,
        on_error: ErrorCallback | None = None,
        timeout_s: float = REQUEST_S,
    ) -> Subscription:
        """Receive the messages of a topic. Returns when the subscription is active at this client's gateway.

        Args:
            topic: A topic or a pattern. In a pattern, `*` matches one level, and a final `>` matches all further ones.
            callback: The function that gets each `Message`. It may be plain or async. By default, you iterate over the
                subscription.
            queue: The name of a queue group. Each message goes to one of its members.
            retained: Receive the matching retained values first, and later the changes that did not come live.
            sync: Return only when it is active at every gateway of every reachable node.
            pattern: Whether `topic` is a pattern. By default, it is one if it contains `*` or `>`. With False, these characters
                are literal.
            max_queued: The limit for messages that wait for an iterator or async callback. With `retained`, the default has space
                for 262,144 stored values beside that.
            type: Convert payloads to this type. A message that does not fit goes to `on_error` instead. By default, nothing is
                converted.
            on_error: A plain function that is called with the `Message` and the error when a payload does not fit `type` or the
                callback raises. By default, such errors are logged. The subscription counts them in `failures`.
            timeout_s: The seconds to wait, including the wait for a connection.
        Raises:
            DeadlineExceeded: the subscription was not active in time, and is withdrawn.
            InvalidRequest, PermissionDenied, LimitReached, Unavailable: the gateway has refused the request. Wire:
                docs/protocol.md, frame SUBSCRIBE.
        """
        loop = self._running_loop()
        check_topic(topic)
        if max_queued < 1:
            raise InvalidRequest("max_queued must be at least 1")
        if retained and max_queued == MAX_QUEUED:
            max_queued = MAX_QUEUED_RETAINED
        deadline = loop.time() + check_timeout(timeout_s)
        is_wild = is_pattern(topic) if pattern is None else pattern
        if pattern is None and not is_wild:
            warn_subscriber(topic)
        admit = None
        if self._middleware:
            step_of = partial(_receiving, topic, queue)
            wrap = partial(self._middleware.around_callback, step_of=step_of)
            if callback is None:
                admit = partial(self._middleware.admit, step_of=step_of)
            else:
                callback = callback.wrapped(wrap) if isinstance(callback, RunCallback) else wrap(callback)
        subscription = Subscription(
            self,
            topic,
            callback,
            pattern=is_wild,
            queue=queue,
            retained=retained,
            max_queued=max_queued,
            payload_type=None if type is None else PayloadType(type),
            on_error=on_error,
            loop=self._running_loop,
            follow=self._reports.follow,
            admit=admit,
        )
        same = self._interests.same(topic, is_wild, queue)
        # The last request is repeated after a reconnection, for all subscriptions that are the same to the gateway.
        template = wire.Subscribe(0, topic, is_wild, queue, retained or any(one.wants_retained for one in same), sync)
        again = (retained or sync) and bool(same)
        self._interests.add(subscription)
        try:
            await self._request(lambda ticket: events.AddDesired(template, ticket, deadline, again))
        except BaseException:
            self._withdraw(subscription)
            raise
        return subscription

    async def presence(self, callback: Callback | None = None) -> Subscription:
        """Subscribe to `$SYS.client.connected` and `$SYS.client.disconnected`, whose payload is a map. `clients()` lists the
        clients that are connected now.

        Args:
            callback: The function that gets each `Message`, as for `subscribe`. By default, you iterate over the subscription.
        """
        return await self.subscribe(PRESENCE, callback)

    async def node_events(self, callback: Callback | None = None) -> Subscription:
        """Subscribe to `$SYS.node.joined`, `$SYS.node.unreachable` and `$SYS.node.left` as this client's node sees them, and to
        the starts and stops of every node. The payload is a map; its `node` is the node that reports. `nodes()` lists the nodes
        that are known now.

        Args:
            callback: The function that gets each `Message`, as for `subscribe`. By default, you iterate over the subscription.
        """
        return await self.subscribe(NODES, callback)

    async def end_subscription(self, subscription: Subscription) -> None:
        """End a subscription, for `Subscription.unsubscribe`."""
        if self._withdraw(subscription) and self._writer.is_open:
            # Messages that are under way arrive before the answer. The subscription has ended even without one.
            with contextlib.suppress(ConnectionLost, DeadlineExceeded):
                await self._ping()

    async def stop_messages(self, subscription: Subscription) -> None:
        """Return when no further message comes for the subscription. Those in flight still come."""
        wanted = (subscription.topic, subscription.pattern, subscription.queue)
        same = self._interests.same(*wanted)
        if subscription in same and all(one.is_draining for one in same):
            self._step(events.RemoveDesired(("topic", *wanted)))
            if self._writer.is_open:
                with contextlib.suppress(ConnectionLost, DeadlineExceeded):  # as in `end_subscription`
                    await self._ping()
        self._interests.remove(subscription)

    def _withdraw(self, subscription: Subscription) -> bool:
        """Remove a subscription; True if it was the last one like it, so that the gateway was told to stop."""
        if subscription not in self._interests.same(subscription.topic, subscription.pattern, subscription.queue):
            return False
        self._interests.remove(subscription)
        subscription.end()
        if self._interests.same(subscription.topic, subscription.pattern, subscription.queue):
            return False
        self._step(events.RemoveDesired(("topic", subscription.topic, subscription.pattern, subscription.queue)))
        return True

    async def _publish(self, verdict: Added, topic: str, payload: object, retain: bool, headers: dict[str, str] | None) -> None:
        """The part of `publish` that may wait."""
        if verdict == FLUSHED:
            await asyncio.sleep(0)  # a program that publishes in a loop must not stop the reading
            return
        while verdict == REFUSED:
            self._check_not_closed()
            if not self._writer.is_open:
                raise Overloaded(f"no connection to the node, and {self._outbox.waiting_bytes} bytes wait for one")
            await self._writer.wait_for_room()
            verdict = self._outbox.add(topic, payload, retain, headers)

    async def _publish_acknowledged(self, topic: str, payload: object, retain: bool, headers: dict[str, str] | None) -> None:
        check_topic(topic)
        warn_publisher(topic)
        encoding, data = self._encode(payload)
        self._outbox.check_size(data)
        header = wire.Publish(topic, encoding, RETAIN if retain else 0, headers=headers or None)
        loop = self._running_loop()
        deadline = loop.time() + REQUEST_S
        while self._writer.is_open and not self._outbox.has_room(len(data)):
            if loop.time() >= deadline:
                raise DeadlineExceeded(f"the buffer of this client was full for {REQUEST_S:g} s; the message was not sent")
            await self._writer.wait_for_room(timeout_s=deadline - loop.time())
        await self._request(lambda ticket: events.SendRequest(header, ticket, deadline, encode_run([data])))
        self._acknowledged += 1
