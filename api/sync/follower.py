"""A follower of a log in a synchronous program."""

from __future__ import annotations

import time
from contextlib import suppress
from types import TracebackType
from typing import Self

from majula.api.sdk import follower as asynchronous
from majula.api.sdk.follower import LogMessage, time_left_s
from majula.api.sync.session import Wrapper
from majula.api.sync.thread import check_result
from majula.errors import ConnectionLost


class Follower(Wrapper[asynchronous.Follower]):
    """The result of `Store.follow`. Iterate: `for message in follower`. `on_gap` and `on_error` run in the iterating thread.

    It ends with its `with` block, with `close`, with the client, or when the program no longer refers to it.
    """

    @property
    def cursor(self) -> str:
        """The place up to which the program has got all messages and gaps. Pass it as `after` to go on from there."""
        return self._async.cursor

    @property
    def problem(self) -> str:
        """Why no messages can come now, as while the store or the connection is away; else empty."""
        return self._async.problem

    def receive(self, *, timeout_s: float | None = None) -> LogMessage:
        """Return the next message, without a loop.

        Args:
            timeout_s: seconds to wait; None: no limit.
        Raises:
            DeadlineExceeded: no message in time.
            Compacted: messages may be missing here, and there is no `on_gap`. The next call goes on after the gap.
            ConnectionLost: the follower or its client is closed.
            MajulaError: the gateway has ended the follow.
        """
        message = self._next(timeout_s)
        if message is None:
            raise self._async._why_ended()
        return message

    def close(self) -> None:
        """End the follow and its iteration, from any thread. Waiting messages are dropped, and `cursor` stays before them."""
        with suppress(ConnectionLost):  # The follow has ended with the client.
            self._thread.call(self._async._feed.end)
        self._async._feed.buffer.discard()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> LogMessage:
        message = self._next(None)
        if message is None:
            self._async._check_clean_end()
            raise StopIteration
        return message

    def _next(self, timeout_s: float | None) -> LogMessage | None:
        """The next message. None: the follow has ended. This thread takes it, so Ctrl-C during the wait loses none."""
        feed = self._async._feed
        began_at = time.monotonic()
        while not feed.has_ended or feed.buffer:
            item = feed.buffer.take()
            if item is None:
                try:
                    self._thread.wait(feed.wait_for_item(time_left_s(timeout_s, began_at)))
                except ConnectionLost:  # Another thread has closed the client.
                    return None
            elif item.entry is None:
                check_result(self._async._tell_gap())
            elif message := self._async._reader.read(item.entry):
                return message
        return None
