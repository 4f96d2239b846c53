"""`Topics` of the synchronous client."""

# Written by `make docs` from majula/api/sdk/topics.py: change that one.

from __future__ import annotations

from typing import Any

from majula.api.sdk.calls import REQUEST_S
from majula.api.sdk.subscription import MAX_QUEUED, Callback, ErrorCallback
from majula.api.sync.session import Session
from majula.api.sync.subscription import Subscription


class Topics(Session):
    """Publish and subscribe."""

    def publish(
        self, topic: str, payload: object = b"", *, retain: bool = False, ack: bool = False, headers: dict[str, str] | None = None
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
        payload = self._encoded(payload)
        if ack or not self._publish_directly(topic, payload, retain, headers):
            self._thread.wait(self._async.publish(topic, payload, retain=retain, ack=ack, headers=headers))

    def publish_nowait(
        self, topic: str, payload: object = b"", *, retain: bool = False, headers: dict[str, str] | None = None
    ) -> None:
        """Publish like `publish`, but never wait.

        Raises:
            Overloaded: the buffer is full; nothing was queued.
            InvalidRequest, TooLarge, ConnectionLost: see `publish`.
        """
        payload = self._encoded(payload)
        if not self._publish_directly(topic, payload, retain, headers):
            self._thread.call(self._async.publish_nowait, topic, payload, retain=retain, headers=headers)

    def subscribe(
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
            callback: The function that gets each `Message`. It is a plain function. By default, you iterate over the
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
        return self._subscribed(
            self._thread.wait(
                self._async.subscribe(
                    topic,
                    self._in_runs(callback),
                    queue=queue,
                    retained=retained,
                    sync=sync,
                    pattern=pattern,
                    max_queued=max_queued,
                    type=type,
                    on_error=self._in_order(on_error),
                    timeout_s=timeout_s,
                )
            )
        )

    def presence(self, callback: Callback | None = None) -> Subscription:
        """Subscribe to `$SYS.client.connected` and `$SYS.client.disconnected`, whose payload is a map. `clients()` lists the
        clients that are connected now.

        Args:
            callback: The function that gets each `Message`, as for `subscribe`. By default, you iterate over the subscription.
        """
        return self._subscribed(self._thread.wait(self._async.presence(self._in_runs(callback))))

    def node_events(self, callback: Callback | None = None) -> Subscription:
        """Subscribe to `$SYS.node.joined`, `$SYS.node.unreachable` and `$SYS.node.left` as this client's node sees them, and to
        the starts and stops of every node. The payload is a map; its `node` is the node that reports. `nodes()` lists the nodes
        that are known now.

        Args:
            callback: The function that gets each `Message`, as for `subscribe`. By default, you iterate over the subscription.
        """
        return self._subscribed(self._thread.wait(self._async.node_events(self._in_runs(callback))))
