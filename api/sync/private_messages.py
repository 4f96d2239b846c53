"""`PrivateMessages` of the synchronous client."""

# Written by `make docs` from majula/api/sdk/private_messages.py: change that one.

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Future

from majula.api.sdk.inbox import Callback
from majula.api.sdk.message import PrivateMessage
from majula.api.sync.requests import Requests
from majula.flow import DEFAULT_TTL_S
from majula.flow.operations import BroadcastAnswer


class PrivateMessages(Requests):
    """Send and receive private messages."""

    def send(
        self,
        client: str,
        payload: object = b"",
        *,
        node: str = "",
        ttl_s: float = DEFAULT_TTL_S,
        wait_s: float | None = None,
        headers: dict[str, str] | None = None,
    ) -> str:
        """Send a private message to one client, and wait until it is delivered.

        Messages to one client arrive in the order of these calls, and once each as long as both clients live, even if gateways
        die. A message is kept and repeated until it is acknowledged or `ttl_s` has passed, also while there is no connection.
        Ctrl-C only ends the waiting.

        Args:
            client: The id of the receiver.
            payload: Bytes, which are sent as they are, or any value that msgpack can encode.
            node: The receiver's node. By default, this client's node if the receiver is there, and otherwise the node that has
                it.
            ttl_s: The seconds in which it may be delivered, more than 0 and at most 3,600.
            wait_s: The seconds after which to return `pending`. With None, it waits for the outcome. Waiting for space in the
                buffer does not count.
            headers: Strings for the application.
        Returns:
            The outcome. It is `delivered` if the receiver's SDK has the message, and `written` if the message was written to the
            socket of a receiver that does not acknowledge (plain HTTP, the Go API). It is `pending` if neither is true after
            `wait_s`.
        Raises:
            NoRoute: no client had that id for 5 s, or for `ttl_s` if that is less. Or several other nodes had one, and `nodes`
                names them.
            NoSuchNode: `node` cannot be reached.
            Expired: the message was not acknowledged in `ttl_s`; whether it was received is unknown.
            Overloaded: 1,024 messages or 4 MiB to that client waited for their receipts during all of `ttl_s`. The message was
                not sent.
            PermissionDenied: `scope` names the missing permission.
            InvalidRequest, TooLarge: the message cannot be sent.
            ConnectionLost: the client was closed; whether it was received is unknown.
        Promise: docs/promises.md, P6 and P7. Wire: docs/protocol.md, frames SEND, RECEIPT.
        """
        return self._thread.wait(self._async.send(client, payload, node=node, ttl_s=ttl_s, wait_s=wait_s, headers=headers))

    def send_nowait(
        self,
        client: str,
        payload: object = b"",
        *,
        node: str = "",
        ttl_s: float = DEFAULT_TTL_S,
        headers: dict[str, str] | None = None,
    ) -> Future[str]:
        """Send like `send`, but never wait.

        Returns:
            A future. Its result is `delivered`, `written`, `expired`, `no_route`, the code of a refusal, or `unknown` if the
            client was closed before. It never has an exception, so you may ignore it.
        Raises:
            Overloaded: 1,024 messages or 4 MiB to that client, or 64 MiB to all, wait for their receipts; nothing was queued.
            InvalidRequest, TooLarge, ConnectionLost: see `send`.
        """
        return self._thread.future(self._async.send_nowait, client, payload, node=node, ttl_s=ttl_s, headers=headers)

    def broadcast(
        self,
        payload: object = b"",
        *,
        node: str = "",
        ttl_s: float = DEFAULT_TTL_S,
        wait_s: float = 2.0,
        headers: dict[str, str] | None = None,
    ) -> BroadcastAnswer:
        """Send a private message to every other client of a node, or of all nodes.

        Args:
            payload, ttl_s, headers: The same as in `send`.
            node: The node whose clients get it. By default, the clients of all nodes get it.
            wait_s: The seconds to wait for acknowledgements.
        Returns:
            The counts. Out of `of` clients, `delivered` have the message, and `written` had it written to their sockets.
        Raises:
            ConnectionLost: there is no connection, or it broke; some clients may have the message.
            PermissionDenied, InvalidRequest, Overloaded: the gateway has refused the request.
        """
        return self._thread.wait(self._async.broadcast(payload, node=node, ttl_s=ttl_s, wait_s=wait_s, headers=headers))

    def on_message(self, callback: Callback | None) -> None:
        """Set the callback for private messages: a plain
        function, called for one after the other. It gets the waiting messages first. None removes it.

        Each message is handled in a fresh copy of the present `contextvars` context.

        Without a callback up to 4,096 messages or 16 MiB wait here. Further ones are not acknowledged and wait at their senders.
        """
        self._thread.call(self._async.on_message, self._in_thread(callback))

    def messages(self) -> Iterator[PrivateMessage]:
        """Iterate over private messages, the waiting ones first, until the client is closed.

        Several iterations share the messages: each goes to one of them.

        Raises:
            InvalidRequest: `on_message` has set a callback.
        """
        return self._private_messages()
