"""What a worker tells its store of each message, and how that gets there while the store is away."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Coroutine, Iterable
from secrets import SystemRandom
from typing import Any, NamedTuple, Protocol

from majula.api.sdk.failures import describe, leading
from majula.api.sdk.jobs import Fetched, GiveUp, RetryLater, StoredMessage
from majula.api.sdk.state import State
from majula.errors import CallerError, Conflict, InvalidRequest, LimitReached, MajulaError, NoProvider
from majula.store.operations import MAX_RETRY_S, How, Start

_random = SystemRandom()
_log = logging.getLogger("majula.sdk")

AFTER_ERROR_S = 0.5
_SETTLE_S = 15.0
_GATHER_S = 0.01
_DOUBLINGS = 8


class Owner(Protocol):
    """The part of `Client` that a store and its consumers use."""

    @property
    def state(self) -> State: ...

    def spawn(self, coroutine: Coroutine[Any, Any, None], *, name: str) -> asyncio.Task[None]: ...

    async def call(self, function: str, arguments: object, *, timeout_s: float, type: Any, headers: dict[str, str]) -> Any: ...


class Source(Protocol):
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


class Verdict(NamedTuple):
    """The arguments of a `settle`. instead: the verdict for a store that refuses this one, as those of version 0.3 do."""

    how: How
    delay_s: float = 0.0
    error: str = ""
    instead: Verdict | None = None


DONE = Verdict("done")


def verdict_on(error: BaseException, message: StoredMessage, backoff_s: float) -> Verdict:
    """What the store is told of a message whose handler has raised this error."""
    error = leading(error)
    text = describe(error)
    if isinstance(error, RetryLater):
        return Verdict("postpone", error.delay_s, instead=Verdict("retry", error.delay_s, text))
    # A quarter more at random, so that messages that failed together do not return together.
    delay_s = backoff_s * 2.0 ** min(message.failures, _DOUBLINGS) * _random.uniform(1.0, 1.25)
    retry = Verdict("retry", min(delay_s, MAX_RETRY_S), text)
    return Verdict("give_up", error=text, instead=retry) if isinstance(error, GiveUp) else retry


def hand_back(message: StoredMessage, delay_s: float) -> Verdict:
    """The verdict that returns a message without a failure.

    An older store would count a retry as a failure, so there the lease ends. That silence is no fault of a suspect.
    """
    return Verdict("postpone", delay_s, instead=Verdict("beside") if message.alone else None)


def is_final(error: MajulaError) -> bool:
    """Whether an error is permanent.

    An operator resolves the three excepted ones at the store, and should not have to restart every worker then.
    """
    return isinstance(error, CallerError) and not isinstance(error, NoProvider | LimitReached | Conflict)


class Verdicts:
    """The calls of `settle` of one worker. None raises: a store that hears nothing delivers the messages again."""

    def __init__(self, store: Source, consumer: str, client: Owner) -> None:
        self._store = store
        self._consumer = consumer
        self._client = client
        self._batches: dict[Verdict, tuple[list[StoredMessage], asyncio.Task[None]]] = {}

    def send(self, message: StoredMessage, verdict: Verdict, *, may_wait: bool = False) -> asyncio.Task[None]:
        """Send a verdict.

        The task ends when the store has it, or never will. Equal ones of a turn of the event loop share a call.
        may_wait: so do all that are `done` within `_GATHER_S`.
        """
        if verdict not in self._batches:
            delivery = self._deliver(verdict, _GATHER_S if may_wait and verdict is DONE else 0.0)
            self._batches[verdict] = [], self._client.spawn(delivery, name=f"majula settle {self._store.name}")
        messages, task = self._batches[verdict]
        messages.append(message)
        return task

    async def tell(self, messages: list[StoredMessage], verdict: Verdict, timeout_s: float = _SETTLE_S) -> bool:
        """Try for a limited time to give the store a verdict. False: another try may help."""
        how, delay_s, error, instead = verdict
        try:
            limit_s = min(timeout_s, _SETTLE_S)
            await self._store.settle(self._consumer, messages, how, delay_s=delay_s, error=error, timeout_s=limit_s)
        except MajulaError as failure:
            _log.warning("settle.failed store=%s how=%s messages=%d error=%s", self._store.name, how, len(messages), failure)
            if instead is not None and isinstance(failure, InvalidRequest):
                return await self.tell(messages, instead, timeout_s)
            return is_final(failure) or self._client.state.name == "closed"
        return True

    async def _deliver(self, verdict: Verdict, after_s: float) -> None:
        if after_s:
            await asyncio.sleep(after_s)
        messages, _ = self._batches.pop(verdict)
        while not await self.tell(messages, verdict):  # noqa: ASYNC110  # nothing announces that a store is back
            await asyncio.sleep(AFTER_ERROR_S)
