"""`PrivateMessages`: messages from one client to another."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from functools import partial

from majula.api.sdk.callbacks import is_in_handler
from majula.api.sdk.flows import UNKNOWN, Elsewhere
from majula.api.sdk.inbox import Callback
from majula.api.sdk.message import PrivateMessage
from majula.api.sdk.middleware import OpenStep, Passed, Step
from majula.api.sdk.payloads import check_headers
from majula.api.sdk.requests import ASK_S, Requests
from majula.errors import ConnectionLost, Expired, MajulaError, NoRoute, NoSuchNode, Overloaded, TooLarge, from_code
from majula.flow import DEFAULT_TTL_S
from majula.flow.operations import BROADCAST, BroadcastAnswer, BroadcastRequest
from majula.wire.headers import RAW, Encoding, check_name

_log = logging.getLogger("majula.sdk")

_MAX_HEADERS_CHARACTERS = 8_192
"""The limit for all headers of a message together. In UTF-8 they fill at most half of a frame's header."""

_MAX_VALID_NAMES = 1_024


class PrivateMessages(Requests):
    """Send and receive private messages."""

    async def send(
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
        Cancelling the task only ends the waiting.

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
        loop = self._running_loop()
        if self._middleware and not isinstance(headers, Passed):
            with self._middleware.begin("send", "", headers, client, node) as passed:
                return await self.send(client, payload, node=node, ttl_s=ttl_s, wait_s=wait_s, headers=passed)
        encoding, data = self._checked(client, payload, headers)
        future: asyncio.Future[str] = loop.create_future()
        await self._flows.wait_and_send(
            future, client, data, loop.time(), node=node, encoding=encoding, headers=headers or None, ttl_s=ttl_s
        )
        if not self._writer.is_open:
            self._set_timer()  # the message may expire before the next connection
        if wait_s is None:
            state = await future
        else:
            await asyncio.wait({future}, timeout=wait_s)
            state = future.result() if future.done() else "pending"
        return _outcome(state, client, node, ttl_s)

    def send_nowait(
        self,
        client: str,
        payload: object = b"",
        *,
        node: str = "",
        ttl_s: float = DEFAULT_TTL_S,
        headers: dict[str, str] | None = None,
    ) -> asyncio.Future[str]:
        """Send like `send`, but never wait.

        Returns:
            A future. Its result is `delivered`, `written`, `expired`, `no_route`, the code of a refusal, or `unknown` if the
            client was closed before. It never has an exception, so you may ignore it.
        Raises:
            Overloaded: 1,024 messages or 4 MiB to that client, or 64 MiB to all, wait for their receipts; nothing was queued.
            InvalidRequest, TooLarge, ConnectionLost: see `send`.
        """
        if self._middleware and not isinstance(headers, Passed):
            opened = self._middleware.begin("send", "", headers, client, node)
            with opened.starting() as passed:
                sent = self.send_nowait(client, payload, node=node, ttl_s=ttl_s, headers=passed)
            sent.add_done_callback(partial(_end_sending, opened, client, node, ttl_s))
            return sent
        loop = self._loop
        flows = self._flows
        data: bytes
        encoding: Encoding
        if (
            type(payload) is bytes
            and loop is not None
            and self._writer.is_open
            and headers is None
            and client in flows.valid_names
            and len(payload) <= self._outbox.message_bytes
        ):
            # No checks are left to do. They are a third of the cost of a message.
            data = payload
            encoding = RAW
        else:
            loop = self._running_loop()
            encoding, data = self._checked(client, payload, headers)
        if flows.waiting and (client, node) in flows.waiting:
            raise Overloaded(f"other messages to {client!r} wait for room", retry_after_s=0.05)
        future: asyncio.Future[str] = loop.create_future()
        flows.send(future, client, data, loop.time(), node=node, encoding=encoding, headers=headers or None, ttl_s=ttl_s)
        if not self._writer.is_open:
            self._set_timer()
        return future

    def _checked(self, client: str, payload: object, headers: dict[str, str] | None) -> tuple[Encoding, bytes]:
        """Check the message; return its payload as bytes."""
        if not self._writer.is_open:
            self._check_not_closed()
        if client not in self._flows.valid_names:
            self._check_name(client)
        encoding, data = (RAW, payload) if type(payload) is bytes else self._encode(payload)
        if len(data) > self._outbox.message_bytes:
            self._outbox.check_size(data)
        if headers is not None:
            _check_headers(headers)
        return encoding, data

    def _check_name(self, client: str) -> None:
        """Check a client id, and remember it."""
        check_name(client, what="client")
        names = self._flows.valid_names
        if len(names) >= _MAX_VALID_NAMES:
            names.clear()
        names.add(client)

    async def broadcast(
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
        if self._middleware and not isinstance(headers, Passed):
            with self._middleware.begin("send", "", headers, "", node) as passed:
                return await self.broadcast(payload, node=node, ttl_s=ttl_s, wait_s=wait_s, headers=passed)
        if headers is not None:
            _check_headers(headers)
        request = BroadcastRequest(payload, node, ttl_s, wait_s, headers or None)
        answer: BroadcastAnswer = await self.ask(BROADCAST, request, timeout_s=wait_s + ASK_S)
        return answer

    def on_message(self, callback: Callback | None) -> None:
        """Set the callback for private messages: a plain function, called as messages are read, which must not block, or an
        `async def`, awaited for one after the other. It gets the waiting messages first. None removes it.

        Each message is handled in a fresh copy of the present `contextvars` context.

        Without a callback up to 4,096 messages or 16 MiB wait here. Further ones are not acknowledged and wait at their senders.
        """
        self._running_loop()
        self._flows.inbox.set_callback(None if callback is None else self._middleware.around_callback(callback, _receiving))

    async def messages(self) -> AsyncIterator[PrivateMessage]:
        """Iterate over private messages, the waiting ones first, until the client is closed.

        Several iterations share the messages: each goes to one of them.

        Raises:
            InvalidRequest: `on_message` has set a callback.
        """
        self._running_loop()
        while (message := await self._flows.inbox.next()) is not None:
            try:
                admitted = self._middleware.admit(message, _receiving) if self._middleware else message
            except Exception as error:
                self._flows.inbox.failed(error)
            else:
                yield admitted
        if is_in_handler():  # its work must not look complete
            raise ConnectionLost("the private messages have ended with their client")


def _outcome(state: str, client: str, node: str, ttl_s: float) -> str:
    """Return the state of a sent message, or raise its error."""
    match state:
        case "delivered" | "written" | "pending":
            return state
        case Elsewhere(nodes=nodes):
            several = f"there is no client {client!r} at this node, but at {', '.join(nodes)}: choose one as node"
            raise NoRoute(several, client=client, nodes=[*nodes])
        case "no_route":
            raise NoRoute(f"there is no client {client!r}" + (f" at {node!r}" if node else ""), client=client)
        case "no_such_node":
            raise NoSuchNode(f"no node {node!r} can be reached from here", node=node)
        case "expired":
            raise Expired(f"{client!r} has not acknowledged the message in {ttl_s:g} s", client=client)
        case TooLarge.code:
            raise TooLarge(f"the message to {client!r} is over limits.message_bytes of a gateway on its way", client=client)
        case str() if state == UNKNOWN:
            raise ConnectionLost("the client was closed before the message was acknowledged")
        case _:
            raise from_code(state, f"the message to {client!r} was refused: {state}", {"client": client})


def _end_sending(opened: OpenStep, client: str, node: str, ttl_s: float, future: asyncio.Future[str]) -> None:
    """Show the middleware the error that `send` would raise. The program has the state from its future."""
    failure: BaseException | None = None
    try:
        _outcome(future.result(), client, node, ttl_s)
    except (MajulaError, asyncio.CancelledError) as error:
        failure = error
    try:
        opened.end(failure)
    except Exception:
        _log.exception("middleware.failed kind=send client=%s", client)


def _receiving(message: PrivateMessage) -> Step:
    return Step("receive_private", "", message.headers or {}, message.source, message.source_node)


def _check_headers(headers: dict[str, str]) -> None:
    check_headers(headers.items())
    if sum(len(name) + len(value) for name, value in headers.items()) > _MAX_HEADERS_CHARACTERS:
        raise TooLarge("the headers of this message are too large", limit_bytes=_MAX_HEADERS_CHARACTERS)
