"""`Consumer`: one worker of a store. It fetches messages, runs the program's handler, and settles them.

It fetches only as many messages as it can begin at once. Further ones would age in its buffer while other workers are idle.

A message whose last worker fell silent is a *suspect*, and runs alone: see `majula.store.attempts`. A crash ends all consumers
of a program, so it has a *turn* in which no consumer of its client fetches or begins anything. The turn is limited, because the
suspect may take hours or wait for another job. It doubles with each attempt, until it is long enough to convict.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Coroutine, Iterable, Set
from contextlib import suppress
from functools import partial
from secrets import SystemRandom
from typing import Any, Protocol, overload

import msgspec

from majula.api.sdk.callbacks import callers, ends_task, error_text, is_left
from majula.api.sdk.payloads import PayloadType, T
from majula.api.sdk.state import State
from majula.api.sdk.subscription import DRAIN_S
from majula.errors import CallerError, Conflict, ConnectionLost, DeadlineExceeded, LimitReached, MajulaError, NoProvider
from majula.store.operations import MOST_MESSAGES, FetchAnswer, How, Start

_random = SystemRandom()
_log = logging.getLogger("majula.sdk")

OVERDUE = "handler_timeout_s has passed"
"""The message of the CancelledError that a handler gets at its timeout."""

_WAIT_S = 10.0
_LAST_FETCH_S = 1.0  # a drain waits so long for its open fetch; the store may be away, or too old to end it
_AFTER_EMPTY_S = 0.05  # a store may answer at once with nothing
_AFTER_ERROR_S = 1.0
_SETTLE_S = 15.0
_DOUBLINGS = 8
_TURN_DOUBLINGS = 20
_LONGEST_DELAY_S = 86_400.0


class StoredMessage(msgspec.Struct, frozen=True):
    """A message of a store.

    topic, payload, headers, id: as they were appended.
    sequence: its number in the store, from 1.
    attempt: 1 at its first delivery to this consumer; 0 from `peek`.
    receipt: identifies this delivery at the store; empty from `peek`.
    stored_at: when it was appended, in seconds since 1970; 0 from a node of version 0.2.
    due_at: from `peek`: when a delayed message is first delivered; else 0.
    alone: its last worker fell silent, so it may have killed that one. `consume` runs no other message beside it.
    """

    topic: str
    payload: Any
    headers: dict[str, str]
    id: str
    sequence: int
    attempt: int
    receipt: str
    stored_at: float = 0.0
    due_at: float = 0.0
    alone: bool = False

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
            delivery = (one.sequence, one.attempt, one.receipt, one.stored_at, one.due_at, one.alone)
            self.append(StoredMessage(one.topic, payload, one.headers or {}, one.id, *delivery))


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

    async def fetch(self, consumer: str, *, limit: int, wait_s: float, start: Start, worker: str) -> Fetched: ...

    async def settle(
        self,
        consumer: str,
        messages: Iterable[StoredMessage],
        how: How = ...,
        *,
        delay_s: float = ...,
        error: str = ...,
        worker: str = ...,
        timeout_s: float = ...,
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
        handler_timeout_s: float | None = None,
        worker: str = "",
        neighbours: Collection[Consumer] = (),
    ) -> None:
        self._store = store
        self._name = name
        self._handler = handler
        self._client = client
        self._concurrency = concurrency
        self._start = start
        self._backoff_s = backoff_s
        self._handler_timeout_s = handler_timeout_s
        self._worker = worker
        self._neighbours = neighbours  # the consumers of the same client
        self._ack_s = 0.0
        self._held: dict[asyncio.Task[None], StoredMessage] = {}  # from the fetch until the store has the verdict
        self._failed: set[asyncio.Task[None]] = set()
        self._turns: dict[asyncio.Task[None], asyncio.Future[None]] = {}  # of suspects; done when the turn has ended
        self._overdue: set[asyncio.Task[None]] = set()  # handlers that still run after their timeout; each keeps its slot
        self._task_ended = asyncio.Event()
        self._done: list[StoredMessage] = []  # for the next call of `settle`
        self._settling: asyncio.Task[None] | None = None
        self._error: MajulaError | None = None
        self._is_fetch_open = False
        self._is_draining = False
        self._ending_fetch: asyncio.Task[None] | None = None  # it outlasts a cancelled drain
        self._fetching: asyncio.Task[None]
        self._running: asyncio.Task[None]

    def begin(self, first: Fetched, *, on_end: Callable[[Consumer], None]) -> None:
        """For `Store.consume`: start with the messages of the first fetch."""
        self._take(first)
        self._fetching = self._client.spawn(self._fetch(), name=f"majula fetch {self._store.name}")
        self._fetching.add_done_callback(self._release)
        self._running = self._client.spawn(self._send_heartbeats(), name=f"majula consumer {self._store.name}")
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
        """Fetch no more, and return when the messages at hand, and those on their way, are handled and settled.

        It does not wait for a handler that is past its `handler_timeout_s`.

        Raises:
            DeadlineExceeded: some are still being handled, and go on.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        if not self._is_fetch_open:
            self._fetching.cancel()
        elif not self._is_draining:
            self._is_draining = True
            ending = self._end_fetch(min(_LAST_FETCH_S, timeout_s / 2))
            self._ending_fetch = self._client.spawn(ending, name=f"majula last fetch {self._store.name}")
        await _wait_for(self._ending_fetch)
        await self._until(self._fetching.done)
        if not await self._until(partial(self._has_ended, callers()), timeout_s=deadline - loop.time()):
            raise DeadlineExceeded(f"handlers of the store {self._store.name} still run after {timeout_s:g} s")
        await self._end_heartbeats()

    async def stop(self) -> None:
        """Fetch no more, and cancel the running handlers. Their messages are delivered again after `ack_s`.

        It does not wait for a handler that is past its `handler_timeout_s`.
        """
        own = callers()
        suspects = [self._held[task] for task in self._turns if task not in own]
        for task in {self._fetching, *self._held, *self._overdue} - own:
            task.cancel()
        if suspects:  # this silence is not theirs
            await self._settle(suspects, "beside", timeout_s=_LAST_FETCH_S)
        await self._until(partial(self._has_ended, own))
        await _wait_for(self._ending_fetch)
        await self._end_heartbeats()

    # --- fetching

    async def _fetch(self) -> None:
        while not self._is_draining:
            await self._until(lambda: self._free_slots() > 0)
            if turns := self._open_turns():
                await asyncio.wait(turns)
                continue
            try:
                fetched = await self._fetch_once()
            except MajulaError as error:
                if self._is_draining or self._client.state.name == "closed":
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
            if not fetched and not self._is_draining:
                await asyncio.sleep(_AFTER_EMPTY_S)

    async def _fetch_once(self) -> Fetched:
        limit = min(self._free_slots(), MOST_MESSAGES)
        self._is_fetch_open = True
        try:
            return await self._store.fetch(self._name, limit=limit, wait_s=_WAIT_S, start=self._start, worker=self._worker)
        finally:
            self._is_fetch_open = False

    def _free_slots(self) -> int:
        return self._concurrency - len(self._held) - len(self._overdue)

    async def _end_fetch(self, timeout_s: float) -> None:
        """Let the store answer the open fetch now. To cancel it would drop the messages that are on their way."""
        asking = self._client.spawn(self._ask_for_answer(), name=f"majula settle {self._store.name}")
        await asyncio.wait([self._fetching], timeout=timeout_s)
        asking.cancel()
        self._fetching.cancel()
        await asyncio.wait([asking])  # or a client that closes next would report that call as cut off

    async def _ask_for_answer(self) -> None:
        with suppress(MajulaError):  # the fetch is cancelled instead
            await self._store.settle(self._name, [], worker=self._worker)

    def _take(self, fetched: Fetched) -> None:
        self._ack_s = fetched.ack_s
        turns = self._open_turns()
        for message in fetched:
            if not message.alone:
                self._hold(message, self._handle(message, turns, []))
                continue
            before = [task for one in {self, *self._neighbours} for task in (*one._held, *one._overdue)]
            task = self._hold(message, self._handle(message, turns, before))
            self._turns[task] = task.get_loop().create_future()

    # --- suspects

    def _open_turns(self) -> list[asyncio.Future[None]]:
        return [turn for one in {self, *self._neighbours} for turn in one._turns.values()]

    def _end_turn(self, task: asyncio.Task[None]) -> None:
        if turn := self._turns.pop(task, None):
            turn.set_result(None)

    async def _isolate(self, task: asyncio.Task[None], suspect: StoredMessage, before: list[asyncio.Task[None]]) -> None:
        """Wait for the other handlers. If they end in time, tell the store that a crash from now on is this message's own."""
        if before:
            await asyncio.wait(before, timeout=self._ack_s)
        if not all(other.done() for other in before):
            self._end_turn(task)
            return
        await self._settle([suspect], "alone")
        self._client.spawn(self._limit_turn(task, suspect, self._turns[task]), name=f"majula turn {self._store.name}")

    async def _limit_turn(self, task: asyncio.Task[None], suspect: StoredMessage, turn: asyncio.Future[None]) -> None:
        await asyncio.wait([turn], timeout=self._ack_s * 2 ** min(suspect.attempt, _TURN_DOUBLINGS))
        if not turn.done():
            await self._settle([suspect], "beside")
            self._end_turn(task)

    # --- the tasks of messages

    def _hold(self, message: StoredMessage, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._client.spawn(work, name=f"majula handler {self._store.name}")
        self._held[task] = message
        task.add_done_callback(self._release)
        return task

    def _release(self, task: asyncio.Task[None]) -> None:
        self._held.pop(task, None)
        self._failed.discard(task)
        self._end_turn(task)
        self._overdue.discard(task)
        self._task_ended.set()

    def _has_ended(self, ignored: Set[asyncio.Task[Any] | None] = frozenset()) -> bool:
        return self._fetching.done() and self._held.keys() <= ignored

    async def _until(self, condition: Callable[[], bool], *, timeout_s: float | None = None) -> bool:
        """Wait for something that the end of a task makes true. False: it is not true in time."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    self._task_ended.clear()
                    await self._task_ended.wait()
        return condition()

    async def _handle(self, message: StoredMessage, turns: list[asyncio.Future[None]], before: list[asyncio.Task[None]]) -> None:
        """turns: of earlier suspects. before: for a suspect, all earlier handlers."""
        task = asyncio.current_task()
        assert task is not None
        if turns:
            await asyncio.wait(turns)
        if message.alone:
            await self._isolate(task, message, before)
        try:
            await self._run_handler(task, message)
        except BaseException as error:
            if task in self._overdue and isinstance(error, Exception):
                text = "handler.failed_late store=%s sequence=%d attempt=%d"
                _log.warning(text, self._store.name, message.sequence, message.attempt, exc_info=error)
                return
            if task in self._overdue or ends_task(error, task):
                raise
            text = "handler.failed store=%s sequence=%d attempt=%d"
            _log.warning(text, self._store.name, message.sequence, message.attempt, exc_info=error)
            self._failed.add(task)  # a later `working` would replace the delay by `ack_s`
            await self._retry(message, f"{type(error).__name__}: {error_text(error)}".removesuffix(": "))
            return
        if task in self._overdue:
            return
        self._done.append(message)
        if self._settling is None:
            self._settling = self._client.spawn(self._settle_done(), name=f"majula settle {self._store.name}")
        await asyncio.shield(self._settling)

    async def _run_handler(self, task: asyncio.Task[None], message: StoredMessage) -> None:
        timer = None
        if self._handler_timeout_s is not None:
            timer = task.get_loop().call_later(self._handler_timeout_s, self._time_out, task, message)
        try:
            result = self._handler(message)
            if is_left(result):
                await result
        finally:
            if timer is not None:
                timer.cancel()

    def _time_out(self, task: asyncio.Task[None], message: StoredMessage) -> None:
        """Another task settles the message, because the handler may never return."""
        _log.warning("handler.timed_out store=%s sequence=%d attempt=%d", self._store.name, message.sequence, message.attempt)
        self._release(task)
        self._overdue.add(task)
        task.get_loop().call_later(self._ack_s, self._report_blockade)
        task.cancel(OVERDUE)
        error = f"TimeoutError: the handler has not returned within its handler_timeout_s of {self._handler_timeout_s:g} s"
        self._failed.add(self._hold(message, self._retry(message, error)))

    def _report_blockade(self) -> None:
        if len(self._overdue) >= self._concurrency and not self._fetching.done():
            text = "consumer.blocked store=%s consumer=%s: all %d handlers hang past their timeout, so it fetches nothing"
            _log.error(text, self._store.name, self._name, len(self._overdue))

    # --- settling

    async def _send_heartbeats(self) -> None:
        """Tell the store that the messages at hand are being worked on, until there will be no more."""
        while not await self._until(self._has_ended, timeout_s=self._ack_s / 3):
            if working := [message for task, message in self._held.items() if task not in self._failed]:
                await self._settle(working, "working", timeout_s=self._ack_s / 3)

    async def _end_heartbeats(self) -> None:
        """Leave none unanswered, which a client that closes next would report as cut off."""
        if self._has_ended():  # a handler that has ended its own worker still needs them
            self._running.cancel()
            await _wait_for(self._running)

    async def _retry(self, message: StoredMessage, error: str) -> None:
        # A quarter more at random, so that messages that failed together do not return together.
        delay_s = self._backoff_s * 2.0 ** min(message.attempt - 1, _DOUBLINGS) * _random.uniform(1.0, 1.25)
        await self._settle([message], "retry", delay_s=min(delay_s, _LONGEST_DELAY_S), error=error)

    async def _settle_done(self) -> None:
        """One call for all handlers that have returned in this turn of the event loop."""
        done = self._done
        self._done = []
        self._settling = None
        await self._settle(done, "done")

    async def _settle(
        self, messages: list[StoredMessage], how: How, *, delay_s: float = 0.0, error: str = "", timeout_s: float = _SETTLE_S
    ) -> None:
        try:
            await self._store.settle(self._name, messages, how, delay_s=delay_s, error=error, timeout_s=min(timeout_s, _SETTLE_S))
        except MajulaError as failure:  # the store delivers them again
            _log.warning("settle.failed store=%s how=%s messages=%d error=%s", self._store.name, how, len(messages), failure)


async def _wait_for(task: asyncio.Task[None] | None) -> None:
    """Even for a finished task, `asyncio.wait` needs that task's event loop, which may have ended."""
    if task is not None and not task.done():
        await asyncio.wait([task])
