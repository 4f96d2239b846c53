"""A subscription of a synchronous program."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from types import TracebackType
from typing import Self

from majula.api.sdk.callbacks import is_in_handler
from majula.api.sdk.message import Message
from majula.api.sdk.subscription import DRAIN_S
from majula.api.sdk.subscription import Subscription as AsyncSubscription
from majula.api.sync.iterators import Fetched
from majula.api.sync.thread import LoopThread
from majula.errors import ConnectionLost, MajulaError

_BATCH = 256
"""Limit for waiting messages that are fetched together. A change of threads costs as much as twenty messages."""


class Subscription:
    """The result of `Client.subscribe`. A callback is called in a callback thread, for one message after the other. Without a
    callback, iterate: `for message in subscription`. Several threads may iterate; each message goes to one of them.
    """

    def __init__(self, subscription: AsyncSubscription, thread: LoopThread) -> None:
        self._async = subscription
        self._thread = thread
        self._fetched: Fetched[Message] = Fetched(thread, f"message on {subscription.topic}")
        self._fetch = partial(subscription.receive_some, _BATCH)

    @property
    def topic(self) -> str:
        """The topic or pattern, as subscribed."""
        return self._async.topic

    @property
    def queued(self) -> int:
        """Number of waiting messages."""
        return self._async.queued + len(self._fetched)

    @property
    def received(self) -> int:
        """Number of messages, including dropped ones."""
        return self._async.received

    @property
    def dropped(self) -> int:
        """Number of messages that were dropped because the queue of this subscription was full."""
        return self._async.dropped

    @property
    def failures(self) -> int:
        """Number of exceptions of the callback, and of messages that do not fit the type."""
        return self._async.failures

    def __iter__(self) -> Iterator[Message]:
        return self

    def __next__(self) -> Message:
        try:
            return self._fetched.take(self._fetch)
        except ConnectionLost:
            if self._async.is_cut_off and is_in_handler():  # its work must not look complete
                raise
            raise StopIteration from None

    def receive(self, *, timeout_s: float | None = None) -> Message:
        """Return the next message, without a loop.

        Args:
            timeout_s: seconds to wait; None: no limit.
        Raises:
            DeadlineExceeded: no message in time.
            ConnectionLost: the subscription has ended, and no message waits.
            MajulaError: the gateway withdrew the subscription.
        """
        return self._fetched.take(self._fetch, timeout_s)

    def unsubscribe(self) -> None:
        """End the subscription. An iterator still gets the queued messages. A callback finishes the message that it works on, and
        is not called again: `drain` has it handle the queued ones, too."""
        self._thread.wait(self._async.unsubscribe())

    def drain(self, *, timeout_s: float = DRAIN_S) -> None:
        """End the subscription after its last message: no new ones come, and the callback handles those that have come.

        Without a callback, return when no further message comes. An iterator gets the queued ones, then it ends.

        Args:
            timeout_s: seconds to wait for the callback.
        Raises:
            DeadlineExceeded: messages are left; the callback does not get them any more.
        """
        self._thread.wait(self._async.drain(timeout_s=timeout_s))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        try:
            self.unsubscribe()
        except MajulaError:
            if error is None:  # it would hide the exception of the block
                raise
