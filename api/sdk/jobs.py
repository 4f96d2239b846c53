"""What the handler of a store gets, returns and raises."""

from __future__ import annotations

import asyncio
import concurrent.futures
import inspect
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from typing import Any, overload

import msgspec

from majula.api.sdk.callbacks import is_generator
from majula.api.sdk.payloads import PayloadType
from majula.errors import InvalidRequest
from majula.store.operations import MAX_RETRY_S, FetchAnswer, FetchedMessage
from majula.wire.headers import JSON
from majula.wire.values import Encoded

_NO_GENERATOR = "a generator is no handler of a store, because its body would not run: remove the `yield`"
PLAIN_ONLY = "a child process runs plain functions; call `asyncio.run` within one, or leave out `processes=True`"

Initializer = Callable[[], object]


class StoredMessage(msgspec.Struct, frozen=True):
    """A message of a store.

    topic, payload, headers, id: The values that were appended.
    sequence: Its number in the store, from 1.
    attempt: The number of this delivery to this consumer, counted from 1. It is 0 in the result of `peek`.
    receipt: The name of this delivery at the store. It is empty in the result of `peek`.
    stored_at: The time at which it was appended, in seconds since 1970.
    due_at: In the result of `peek`, the time at which its retry, or else its delay, is due. Otherwise it is 0.
    alone: Whether two of its workers fell silent, so that it may have killed them. `consume` runs no other message beside it.
    failures: The number of its earlier deliveries that count against the store's `attempts`.
    is_last_attempt: Whether a failure now makes it a dead letter, unless the store holds the worker back by then.
    source_node: The node whose program or `forward` has appended it. The mesh proves it, and no sender can set it. It is empty
        for a captured message, and for one that a node of version 0.3 has stored.
    source_stored_at: The time at which the forwarding store got it, by the clock of that node. It is 0 if the message was not
        forwarded.
    state: In a `peek` of a queue on SQLite, the job is `waiting` for a worker, `delayed` until `due_at`, `running` at a worker,
        or `given_up` while its dead letter is not stored yet. Otherwise the state is empty.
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
    failures: int = 0
    is_last_attempt: bool = False
    source_node: str = ""
    source_stored_at: float = 0.0
    state: str = ""

    @overload
    def payload_as[T](self, type: type[T]) -> T: ...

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
        messages = [
            StoredMessage(
                one.topic,
                _payload_of(one),
                one.headers or {},
                one.id,
                one.sequence,
                one.attempt,
                one.receipt,
                one.stored_at,
                one.due_at,
                one.alone,
                max(one.attempt - 1, 0) if one.failures is None else one.failures,
                one.is_last_attempt,
                one.source_node,
                one.source_stored_at,
                one.state,
            )
            for one in answer.messages
        ]
        super().__init__(messages)


def _payload_of(message: FetchedMessage) -> Any:
    if message.json_text is not msgspec.UNSET:
        return Encoded(JSON, message.json_text.encode())
    return message.payload if message.data is None else message.data


class RetryLater(Exception):
    """Raise it in the handler of a store to get the message again later. This does not count as a failure.

    Args:
        delay_s: The seconds until then, at most a day.
    Raises:
        InvalidRequest: the delay is invalid.
    """

    def __init__(self, delay_s: float) -> None:
        if not (is_number(delay_s) and 0 <= delay_s <= MAX_RETRY_S):
            raise InvalidRequest(f"delay_s of RetryLater is a number of seconds from 0 to {MAX_RETRY_S}, not {delay_s!r:.80}")
        super().__init__(delay_s)  # so that it can come out of a process pool
        self.delay_s = float(delay_s)

    def __str__(self) -> str:
        return f"in {self.delay_s:g} s"


class GiveUp(Exception):
    """Raise it in the handler of a store to make the message a dead letter at once, whatever attempts it has left.

    Args:
        reason: The reason why the message is given up. The dead letter keeps it.
    """

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)


class ChildDied(Exception):
    """The failure of a job whose child process has ended while it ran."""


def overdue(timeout_s: float) -> TimeoutError:
    """The failure of a job that has passed its time limit."""
    return TimeoutError(f"the handler has not returned within its handler_timeout_s of {timeout_s:g} s")


def is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def check_handler(handler: Callable[..., object]) -> None:
    """Check the handler of a store.

    Raises:
        InvalidRequest: calling it would not do its work.
    """
    if not callable(handler):
        raise InvalidRequest("the handler is not callable")
    if is_generator(handler):
        raise InvalidRequest(_NO_GENERATOR)


def to_completion(handler: Callable[[StoredMessage], object], type: Any) -> Callable[[StoredMessage], Awaitable[None]]:
    """Return an async handler that returns only when the work of `handler` has succeeded.

    It converts each payload to `type`, unless that is None.

    Raises:
        InvalidRequest: the handler or the type cannot be used.
    """
    check_handler(handler)
    wanted = None if type is None else PayloadType(type)

    async def run(message: StoredMessage) -> None:
        if wanted is not None:
            message = msgspec.structs.replace(message, payload=wanted.convert(message.payload))
        result = handler(message)
        # A handler may return work that is still running, and so may that work.
        while result is not None:
            pending = result
            if isinstance(result, concurrent.futures.Future):
                pending = asyncio.wrap_future(result)
            if not inspect.isawaitable(pending):
                check_result(pending)
                return
            try:
                result = await pending
            except (SystemExit, KeyboardInterrupt) as error:
                if not asyncio.isfuture(pending):
                    raise
                # It comes from another thread or process, so it must not end this program.
                raise RuntimeError(f"the work has ended with {error!r}") from error
            # The connections and records of some libraries return themselves when they are awaited.
            if result is pending:
                return

    return run


def check_result(result: Any) -> None:
    """Raise unless what a handler has returned means success."""
    if isinstance(result, RetryLater | GiveUp) or result is RetryLater or result is GiveUp:
        raise result  # `return` in place of `raise`, as in RQ, must lose no job
    if isinstance(result, Generator | AsyncGenerator):
        raise TypeError(_NO_GENERATOR)
    if type(result).__module__ == "multiprocessing.pool":
        raise TypeError("a worker cannot wait for a result of multiprocessing.Pool: use concurrent.futures.ProcessPoolExecutor")
