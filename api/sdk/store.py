"""`Store`: append messages to a store, and consume them. Each method calls one of the store's four functions."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial
from typing import Any

import msgspec

from majula.api.sdk.calls import Retry, check_timeout
from majula.api.sdk.consumer import Consumer, Fetched, Owner, StoredMessage
from majula.api.sdk.middleware import Chain, Passed, Step
from majula.errors import (
    ConnectionLost,
    DeadlineExceeded,
    DiskFull,
    InvalidRequest,
    MajulaError,
    NoProvider,
    NotNow,
    ProviderLost,
    Unavailable,
)
from majula.store import operations as declared
from majula.store.operations import How, NewMessage, Start
from majula.wire.outcomes import UNKNOWN

PATIENCE_S = 15.0
"""For so long a request is repeated. It outlasts the restart of a store, and an election in JetStream."""

_PAUSES = Retry(attempts=1 << 30, limit_s=0.5)
_LAST_ATTEMPT_S = 0.25  # with less time, `deadline_exceeded` would hide why the earlier attempts failed
_NO_MIDDLEWARE = Chain()
_random = secrets.SystemRandom()  # differs between forked workers


def _checked(request: msgspec.Struct) -> None:
    """Raise InvalidRequest for what the store would refuse, so that the error does not wait for an absent store."""
    try:
        msgspec.convert(msgspec.structs.asdict(request), type(request))
    except msgspec.ValidationError as error:
        raise InvalidRequest(str(error)) from None


def check_store_name(name: str, *, what: str = "store") -> None:
    """Raises:
    InvalidRequest: no store or consumer can have this name.
    """
    try:
        msgspec.convert(name, declared.Name)
    except msgspec.ValidationError:
        raise InvalidRequest(f"the name of a {what} has 1 to 64 letters, digits, _ and -, unlike {name!r:.80}") from None


def _prepared(message: NewMessage) -> NewMessage:
    """The message with an id, and with bytes in the field that keeps them bytes in JSON."""
    if isinstance(message.payload, bytes | bytearray | memoryview) and message.data is None:
        message = msgspec.structs.replace(message, payload=None, data=bytes(message.payload))
    return message if message.id else msgspec.structs.replace(message, id=secrets.token_urlsafe(12))


class Store:
    """A queue or log of messages on disk, at any node of the mesh; made by `client.store(name)`.

    A request is repeated until its `timeout_s` while the store is away or busy. After that it raises the last error: `NoProvider`
    if no node offers the store. Promises: docs/guides/stores.md.
    """

    def __init__(self, name: str, client: Owner, consumers: set[Consumer], middleware: Chain = _NO_MIDDLEWARE) -> None:
        check_store_name(name)
        self._name = name
        self._client = client
        self._consumers = consumers
        self._middleware = middleware

    @property
    def name(self) -> str:
        """The name of the store."""
        return self._name

    async def append(
        self, topic: str, payload: object, *, id: str = "", headers: dict[str, str] | None = None, timeout_s: float = PATIENCE_S
    ) -> int:
        """Store a message, and return its sequence number once the store has confirmed it.

        Args:
            topic: what the message is about: no blanks, wildcards or empty levels. Subscribers do not get the message.
            payload: bytes, or any value that msgpack can encode.
            id: a message with the same id is not stored again within two minutes. Empty: a random one.
            headers: strings for the application.
            timeout_s: seconds to keep trying, at most 120.
        Raises:
            LimitReached: the queue is full.
            DiskFull, TooLarge, InvalidRequest, PermissionDenied: the message was refused.
            NoProvider, Unavailable, DeadlineExceeded: no confirmation in time. If `outcome` in the detail is `unknown`, the
                message may be stored; `ids` there has the id with which to repeat it.
        """
        (sequence,) = await self.append_many([NewMessage(topic, payload, None, headers, id)], timeout_s=timeout_s)
        return sequence

    async def append_many(self, messages: Iterable[NewMessage], *, timeout_s: float = PATIENCE_S) -> list[int]:
        """Store 1 to 256 messages in order, with one call, and return their sequence numbers. Raises as `append`.

        Args:
            messages: `majula.NewMessage(topic, payload)` each; together at most `message_bytes`. After an error, some may be
                stored.
            timeout_s: seconds to keep trying, at most 120.
        """
        if timeout_s > declared.DUPLICATES_S:
            raise InvalidRequest(f"timeout_s is at most {declared.DUPLICATES_S:g}: a later attempt could store a message twice")
        prepared = [_prepared(message) for message in messages]
        if not self._middleware:
            return await self._append(prepared, timeout_s)
        with ExitStack() as steps:
            for at, message in enumerate(prepared):
                passed = steps.enter_context(self._middleware.begin("append", message.topic, message.headers, store=self._name))
                prepared[at] = msgspec.structs.replace(message, headers=dict(passed) or None)
            return await self._append(prepared, timeout_s)

    async def consume(
        self,
        consumer: str,
        handler: Callable[[StoredMessage], Any],
        *,
        concurrency: int = 1,
        start: Start = "first",
        backoff_s: float = 1.0,
        timeout_s: float = PATIENCE_S,
    ) -> Consumer:
        """Begin to hand the messages to `handler`, and return. It goes on across restarts of the store and lost connections.

        A message is done when the handler returns. If it raises, the message comes again, up to the store's `attempts`. A handler
        may take longer than `ack_s`. It may get a message twice. Each runs in a fresh copy of the present `contextvars` context.

        Args:
            consumer: the name under which the store keeps the progress. Workers with the same name share the messages.
            handler: plain (must not block the loop) or async.
            concurrency: most messages that this worker handles at one time, 1 to 1,000. It fetches no more than that.
            start: where a new consumer of a log begins: `first`, `new`, or a sequence number.
            backoff_s: the pause after the first failure of a message. It doubles with each attempt, up to 256 times as long.
            timeout_s: seconds to wait for the store at the beginning.
        Raises:
            Conflict: the store is a queue, and has a consumer of another name.
            NoProvider, InvalidRequest, PermissionDenied: the first fetch has failed.
        """
        if not callable(handler):
            raise InvalidRequest("the handler is not callable")
        if not 1 <= concurrency <= declared.MOST_UNSETTLED:
            raise InvalidRequest(f"concurrency is 1 to {declared.MOST_UNSETTLED}, not {concurrency}")
        if not 0 <= backoff_s <= 86_400:
            raise InvalidRequest(f"backoff_s is 0 to 86400, not {backoff_s}")
        first = await self.fetch(consumer, limit=min(concurrency, declared.MOST_MESSAGES), start=start, timeout_s=timeout_s)
        handler = self._middleware.around_callback(handler, partial(self._consuming, consumer))
        made = Consumer(self, consumer, handler, self._client, concurrency=concurrency, start=start, backoff_s=backoff_s)
        self._consumers.add(made)
        made.begin(first, on_end=self._consumers.discard)
        return made

    async def fetch(
        self, consumer: str, *, limit: int = 1, wait_s: float = 0.0, start: Start = "first", timeout_s: float = PATIENCE_S
    ) -> Fetched:
        """Take messages, for a program that settles them itself. The list may be empty although messages wait.

        Args:
            consumer, start: as for `consume`.
            limit: most messages, 1 to 256.
            wait_s: seconds to wait for the first one, at most 60.
            timeout_s: further seconds to keep trying.
        Returns:
            A list of `StoredMessage`. Its attribute `ack_s` has the seconds in which to settle them.
        """
        check_store_name(consumer, what="consumer")
        request = declared.FetchRequest(consumer, limit, wait_s, start)
        _checked(request)
        answer = await self._call("fetch", request, wait_s + check_timeout(timeout_s), type=declared.FetchAnswer)
        return Fetched(answer)

    async def settle(
        self,
        consumer: str,
        messages: Iterable[StoredMessage],
        how: How = "done",
        *,
        delay_s: float = 0.0,
        timeout_s: float = PATIENCE_S,
    ) -> None:
        """Tell the store what became of fetched messages.

        Args:
            consumer: that fetched them.
            messages: at most 1,000.
            how: `done`; `retry`: deliver them again after `delay_s`; `working`: their `ack_s` starts anew.
            delay_s: for `retry`, at most a day.
            timeout_s: seconds to keep trying.
        """
        request = declared.SettleRequest(consumer, [message.receipt for message in messages], how, delay_s)
        _checked(request)
        if request.receipts:
            await self._call("settle", request, timeout_s)

    async def forget(self, consumer: str, *, timeout_s: float = PATIENCE_S) -> None:
        """Delete the progress of a consumer, but no message. Stop its workers first: their next fetch creates it anew."""
        check_store_name(consumer, what="consumer")
        await self._call("forget", declared.ForgetRequest(consumer), timeout_s)

    async def _append(self, messages: list[NewMessage], timeout_s: float) -> list[int]:
        try:
            answer = await self._call("append", declared.AppendRequest(messages), timeout_s)
        except MajulaError as error:
            error.detail["ids"] = [message.id for message in messages]
            raise
        return list(answer["sequences"])

    def _consuming(self, consumer: str, message: StoredMessage) -> Step:
        return Step("consume", message.topic, message.headers, store=self._name, group=consumer)

    async def _call(self, verb: declared.Verb, request: msgspec.Struct, timeout_s: float, *, type: Any = None) -> Any:
        function = declared.function_of(self._name, verb)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + check_timeout(timeout_s)
        may_have_run = False
        attempt = 0
        cause = ""  # the last attempt is cut short, so its error says little
        while True:
            attempt += 1
            try:
                left_s = max(deadline - loop.time(), 1e-3)
                return await self._client.call(function, request, timeout_s=left_s, type=type, headers=Passed())
            except MajulaError as error:
                may_have_run |= isinstance(error, ProviderLost | ConnectionLost | DeadlineExceeded | Unavailable)
                pause_s = self._pause_s(attempt, error)
                if pause_s is None or loop.time() + pause_s + _LAST_ATTEMPT_S >= deadline:
                    if may_have_run:
                        error.detail["outcome"] = UNKNOWN
                    if isinstance(error, NoProvider):
                        error.args = (f"{error.message}; `majula store list --node NODE` shows the stores of a node",)
                    elif isinstance(error, DeadlineExceeded) and cause:
                        error.args = (f"{error.message}; before that: {cause}",)
                    raise
                cause = error.message
            await asyncio.sleep(pause_s)

    def _pause_s(self, attempt: int, error: MajulaError) -> float | None:
        """None: another attempt does not help."""
        if isinstance(error, DiskFull) or self._client.state.name == "closed":
            return None
        # A store that restarts has no provider for a moment. A deadline may be that of its engine, with time left here.
        return _PAUSES.pause_s(attempt, NotNow() if isinstance(error, NoProvider | DeadlineExceeded) else error, _random)
