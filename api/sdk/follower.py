"""What a program gets from `Store.follow` and `Store.history`."""

from __future__ import annotations

import inspect
import logging
import time
import weakref
from collections.abc import Callable, Generator, Iterable
from types import TracebackType
from typing import Any, Self, overload

import msgspec

from majula.api.sdk.callbacks import is_async, is_in_handler
from majula.api.sdk.feeds import Feed
from majula.api.sdk.payloads import PayloadType, decode_payload
from majula.errors import Compacted, ConnectionLost, InvalidRequest
from majula.store.cursors import as_place
from majula.store.log_pages import LogEntry
from majula.wire.headers import Encoding
from majula.wire.values import encode_value

_log = logging.getLogger("majula.sdk")


class LogMessage(msgspec.Struct, frozen=True):
    """A message of a log, from `Store.follow` or `Store.history`.

    topic, headers, id: The values that were appended.
    sequence: Its number in the log, from 1.
    stored_at: The time at which it was appended, in seconds since 1970.
    cursor: Its place, for `after` of `follow` and `before` of `history`.
    data: The encoded payload.
    encoding: The encoding of `data`. It is 0 for bytes, 1 for msgpack, and 2 for JSON.
    """

    topic: str
    headers: dict[str, str]
    id: str
    sequence: int
    stored_at: float
    cursor: str
    data: bytes
    encoding: Encoding

    @property
    def payload(self) -> Any:
        """The decoded payload. Without a `type`, each access decodes it again.

        Raises:
            InvalidRequest: `data` is not valid in its encoding.
        """
        return decode_payload(self.encoding, self.data)

    @overload
    def payload_as[T](self, type: type[T]) -> T: ...

    @overload
    def payload_as(self, type: Any) -> Any: ...

    def payload_as(self, type: Any) -> Any:
        """The payload, checked and converted to a type.

        Raises:
            InvalidRequest: it does not fit.
        """
        return PayloadType(type).read(self.encoding, self.data)


class TypedLogMessage(LogMessage, frozen=True):
    """A message that was read with a type."""

    value: Any

    @property
    def payload(self) -> Any:
        """The payload, converted to that type."""
        return self.value


GapCallback = Callable[[], object]
UnfitCallback = Callable[[LogMessage, Exception], object]


class History(list[LogMessage]):
    """The result of `Store.history`: a list of messages, the oldest first.

    Attributes:
        cursor: The value for `before` that gets the messages before these.
        has_more: Whether the log has earlier messages, though perhaps only of other topics.
        gap: Whether messages may be missing, because the log no longer has the place of `before`, or has been replaced.
    """

    def __init__(self, messages: Iterable[LogMessage], *, cursor: str, has_more: bool, gap: bool) -> None:
        super().__init__(messages)
        self.cursor = cursor
        self.has_more = has_more
        self.gap = gap


class EntryReader:
    """Makes messages of the entries that a gateway sends. The arguments are those of `Store.follow`."""

    def __init__(self, type: Any, on_error: UnfitCallback | None) -> None:
        if on_error is not None and (not callable(on_error) or is_async(on_error)):
            raise InvalidRequest("on_error must be a plain function, not an async one")
        self._type = None if type is None else PayloadType(type)
        self._on_error = on_error

    def read(self, entry: LogEntry) -> LogMessage | None:
        """The message. None: it does not fit the type, which has been reported."""
        encoding, data = encode_value(entry.payload) if entry.data is None else (entry.encoding, entry.data)
        fields = (entry.topic, entry.headers or {}, entry.id, entry.sequence, entry.stored_at, entry.cursor, data, encoding)
        if self._type is None:
            return LogMessage(*fields)
        try:
            return TypedLogMessage(*fields, self._type.read(encoding, data))
        except Exception as error:  # The type's own code may raise anything.
            if self._on_error is None:
                _log.error("message.unfit topic=%s sequence=%d error=%s", entry.topic, entry.sequence, error)
            else:
                self._on_error(LogMessage(*fields), error)
            return None


class Follower:
    """The result of `Store.follow`. Iterate: `async for message in follower`.

    `await follower` and `async with follower` wait until the follow is in place. It ends with that block, with `close`, with the
    client, or when the program no longer refers to it, as after a `break` out of `async for message in store.follow(...)`.
    A slow program misses nothing while the log keeps the messages: the follower pauses, and then catches up.
    """

    def __init__(self, feed: Feed, reader: EntryReader, on_gap: GapCallback | None) -> None:
        self._feed = feed
        self._reader = reader
        self._on_gap = on_gap
        weakref.finalize(self, feed.end_soon)  # The client refers only to the feed.

    @property
    def cursor(self) -> str:
        """The place up to which the program has got all messages and gaps. Pass it as `after` to go on from there.

        It also advances while only other topics get messages. It is empty until the follow is in place.
        As `before` of `history`, it gives all messages up to here.
        A gap may be told again, unless the program has got the message after it.
        """
        return as_place(self._feed.buffer.cursor)

    @property
    def problem(self) -> str:
        """The reason why no messages can come now, as while the store or the connection is away. Otherwise it is empty."""
        return self._feed.problem

    async def receive(self, *, timeout_s: float | None = None) -> LogMessage:
        """Return the next message, without a loop.

        Args:
            timeout_s: The seconds to wait. With None, there is no limit.
        Raises:
            DeadlineExceeded: no message came in time.
            Compacted: messages may be missing here, and there is no `on_gap`. The next call goes on after the gap.
            ConnectionLost: the follower or its client is closed.
            MajulaError: the gateway has refused or ended the follow.
        """
        message = await self._next(timeout_s)
        if message is None:
            raise self._why_ended()
        return message

    async def close(self) -> None:
        """End the follow and its iteration. Waiting messages are dropped, and `cursor` stays before them."""
        self._feed.end()
        self._feed.buffer.discard()

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        await self._feed.wait_until_begun()
        if not self._feed.has_begun:
            raise self._why_ended()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> LogMessage:
        message = await self._next(None)
        if message is None:
            self._check_clean_end()
            raise StopAsyncIteration
        return message

    async def _next(self, timeout_s: float | None) -> LogMessage | None:
        """The next message. None: the follow has ended."""
        began_at = time.monotonic()
        while not self._feed.has_ended or self._feed.buffer:
            item = self._feed.buffer.take()
            if item is None:
                await self._feed.wait_for_item(time_left_s(timeout_s, began_at))
            elif item.entry is None:
                result = self._tell_gap()
                if inspect.isawaitable(result):
                    await result
            elif message := self._reader.read(item.entry):
                return message
        return None

    # --- The synchronous follower calls these too, in the program's thread.

    def _tell_gap(self) -> object:
        if self._on_gap is not None:
            return self._on_gap()
        request = self._feed.request
        cause = f"the log {request.name} has dropped them or was replaced"
        raise Compacted(f"messages of {request.topic} may be missing here: {cause}; iterate again to go on, or pass `on_gap`")

    def _why_ended(self) -> Exception:
        return self._feed.error or ConnectionLost(f"the follower of {self._feed.request.topic} or its client is closed")

    def _check_clean_end(self) -> None:
        # The work of a handler must not look complete if its client has cut it off.
        if self._feed.error is not None or (self._feed.is_cut_off and is_in_handler()):
            raise self._why_ended()


def time_left_s(timeout_s: float | None, began_at: float) -> float | None:
    """What is left of a timeout, or None without one."""
    return None if timeout_s is None else began_at + timeout_s - time.monotonic()
