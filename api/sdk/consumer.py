"""`Consumer`: one worker of a store. It fetches messages, runs the program's handler, and settles them.

It fetches only as many messages as it can begin at once. Further ones would age in its buffer while other workers are idle.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Iterable
from secrets import SystemRandom
from typing import Any, Protocol, overload

import msgspec

from majula.api.sdk.callbacks import callers, ends_task, is_left, wait_for_tasks
from majula.api.sdk.payloads import PayloadType, T
from majula.api.sdk.state import State
from majula.api.sdk.subscription import DRAIN_S
from majula.errors import CallerError, Conflict, ConnectionLost, DeadlineExceeded, LimitReached, MajulaError, NoProvider
from majula.store.operations import MOST_MESSAGES, FetchAnswer, How, Start

_random = SystemRandom()
_log = logging.getLogger("majula.sdk")

_WAIT_S = 10.0
_AFTER_EMPTY_S = 0.05  # a store may answer at once with nothing
_AFTER_ERROR_S = 1.0
_SETTLE_S = 15.0
_DOUBLINGS = 8
_LONGEST_DELAY_S = 86_400.0


class StoredMessage(msgspec.Struct, frozen=True):
    """A message of a store.

    topic, payload, headers, id: as they were appended.
    sequence: its number in the store, from 1.
    attempt: 1 at its first delivery to this consumer.
    receipt: identifies this delivery at the store.
    """

    topic: str
    payload: Any
    headers: dict[str, str]
    id: str
    sequence: int
    attempt: int
    receipt: str

    @overload
    def payload_as(self, type: type[T]) -> T: ...

    @overload
    def payload_as(self, type: Any) -> Any: ...

    def payload_as(self, type: Any) -> Any:
        """The payload, checked and converted to a type.

        Raises:
            InvalidRequest: it does not fit.
        """
        return PayloadType(type).convert(self.payload)


class Fetched(list[StoredMessage]):
    """The messages of one fetch. Those that are not settled within `ack_s` seconds are delivered again."""

    def __init__(self, answer: FetchAnswer) -> None:
        self.ack_s = answer.ack_s
        for one in answer.messages:
            payload = one.payload if one.data is None else one.data
            self.append(StoredMessage(one.topic, payload, one.headers or {}, one.id, one.sequence, one.attempt, one.receipt))


class Owner(Protocol):
    """The part of `Client` that a store and its consumers use."""

    @property
    def state(self) -> State: ...

    def spawn(self, coroutine: Coroutine[Any, Any, None], *, name: str) -> asyncio.Task[None]: ...

    async def call(self, function: str, arguments: object, *, timeout_s: float, type: Any, headers: dict[str, str]) -> Any: ...


class _Source(Protocol):
    """The part of `Store` that a consumer uses."""

    @property
    def name(self) -> str: ...

    async def fetch(self, consumer: str, *, limit: int, wait_s: float, start: Start) -> Fetched: ...

    async def settle(
        self, consumer: str, messages: Iterable[StoredMessage], how: How, *, delay_s: float, timeout_s: float
    ) -> None: ...


class Consumer:
    """A running worker of a store; made by `store.consume`. It ends with `drain`, `stop`, or its client."""

    def __init__(
        self,
        store: _Source,
        name: str,
        handler: Callable[[StoredMessage], Any],
        client: Owner,
        *,
        concurrency: int,
        start: Start,
        backoff_s: float,
    ) -> None:
        self._store = store
        self._name = name
        self._handler = handler
        self._client = client
        self._concurrency = concurrency
        self._start = start
        self._backoff_s = backoff_s
        self._ack_s = 0.0
        self._held: dict[asyncio.Task[None], StoredMessage] = {}  # from the fetch until the store has the verdict
        self._failed: set[asyncio.Task[None]] = set()
        self._has_room = asyncio.Event()
        self._done: list[StoredMessage] = []  # for the next call of `settle`
        self._settling: asyncio.Task[None] | None = None
        self._error: MajulaError | None = None
        self._fetching: asyncio.Task[None]
        self._running: asyncio.Task[None]

    def begin(self, first: Fetched, *, on_end: Callable[[Consumer], None]) -> None:
        """For `Store.consume`: start with the messages of the first fetch."""
        self._take(first)
        self._fetching = self._client.spawn(self._fetch(), name=f"majula fetch {self._store.name}")
        self._running = self._client.spawn(self._run(), name=f"majula consumer {self._store.name}")
        self._running.add_done_callback(lambda _: on_end(self))

    async def wait(self) -> None:
        """Return when the worker has ended. A program that only consumes waits here.

        Raises:
            PermissionDenied, InvalidRequest: the store has begun to refuse its fetches.
            ConnectionLost: the node has ended the client's session for good.
        """
        await asyncio.wait([self._running])
        if self._error is not None:
            raise self._error
        state = self._client.state
        if state.name == "closed" and state.code:
            raise ConnectionLost(state.reason, cause=state.code)

    async def drain(self, *, timeout_s: float = DRAIN_S) -> None:
        """Fetch no more, and return when the messages at hand are handled and settled.

        Raises:
            DeadlineExceeded: some are still being handled, and go on.
        """
        self._fetching.cancel()
        try:
            async with asyncio.timeout(timeout_s):
                await wait_for_tasks(self._held)
        except TimeoutError:
            raise DeadlineExceeded(f"handlers of the store {self._store.name} still run after {timeout_s:g} s") from None

    async def stop(self) -> None:
        """Fetch no more, and cancel the running handlers. Their messages are delivered again after `ack_s`."""
        self._fetching.cancel()
        for task in self._held.keys() - callers():
            task.cancel()
        await wait_for_tasks(self._held)

    async def _run(self) -> None:
        """Tell the store that the messages at hand are being worked on, until there will be no more."""
        while tasks := [task for task in (self._fetching, *self._held) if not task.done()]:
            _, left = await asyncio.wait(tasks, timeout=self._ack_s / 3)
            working = [message for task, message in self._held.items() if task not in self._failed]
            if left and working:
                await self._settle(working, "working", timeout_s=self._ack_s / 3)

    async def _fetch(self) -> None:
        while True:
            while len(self._held) >= self._concurrency:
                self._has_room.clear()
                await self._has_room.wait()
            limit = min(self._concurrency - len(self._held), MOST_MESSAGES)
            try:
                fetched = await self._store.fetch(self._name, limit=limit, wait_s=_WAIT_S, start=self._start)
            except MajulaError as error:
                if self._client.state.name == "closed":
                    return
                # An operator resolves those three at the store, and should not have to restart every worker then.
                if isinstance(error, CallerError) and not isinstance(error, NoProvider | LimitReached | Conflict):
                    _log.error("consumer.ended store=%s consumer=%s error=%s", self._store.name, self._name, error)
                    self._error = error
                    return
                _log.warning("consumer.waiting store=%s consumer=%s error=%s", self._store.name, self._name, error)
                await asyncio.sleep(_AFTER_ERROR_S)
                continue
            self._take(fetched)
            if not fetched:
                await asyncio.sleep(_AFTER_EMPTY_S)

    def _take(self, fetched: Fetched) -> None:
        self._ack_s = fetched.ack_s
        for message in fetched:
            task = self._client.spawn(self._handle(message), name=f"majula handler {self._store.name}")
            self._held[task] = message
            task.add_done_callback(self._release)

    def _release(self, task: asyncio.Task[None]) -> None:
        del self._held[task]
        self._failed.discard(task)
        self._has_room.set()

    async def _handle(self, message: StoredMessage) -> None:
        task = asyncio.current_task()
        assert task is not None
        try:
            result = self._handler(message)
            if is_left(result):
                await result
        except BaseException as error:
            if ends_task(error, task):
                raise
            text = "handler.failed store=%s sequence=%d attempt=%d"
            _log.warning(text, self._store.name, message.sequence, message.attempt, exc_info=error)
            self._failed.add(task)  # a later `working` would replace the delay by `ack_s`
            await self._settle([message], "retry", delay_s=self._delay_s(message.attempt))
            return
        self._done.append(message)
        if self._settling is None:
            self._settling = self._client.spawn(self._settle_done(), name=f"majula settle {self._store.name}")
        await asyncio.shield(self._settling)

    def _delay_s(self, attempt: int) -> float:
        # A quarter more at random, so that messages that failed together do not return together.
        return min(self._backoff_s * 2.0 ** min(attempt - 1, _DOUBLINGS) * _random.uniform(1.0, 1.25), _LONGEST_DELAY_S)

    async def _settle_done(self) -> None:
        """One call for all handlers that have returned in this turn of the event loop."""
        done = self._done
        self._done = []
        self._settling = None
        await self._settle(done, "done")

    async def _settle(
        self, messages: list[StoredMessage], how: How, *, delay_s: float = 0.0, timeout_s: float = _SETTLE_S
    ) -> None:
        try:
            await self._store.settle(self._name, messages, how, delay_s=delay_s, timeout_s=min(timeout_s, _SETTLE_S))
        except MajulaError as error:  # the store delivers them again
            _log.warning("settle.failed store=%s how=%s messages=%d error=%s", self._store.name, how, len(messages), error)
