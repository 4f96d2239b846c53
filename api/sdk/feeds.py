"""The side of `Store.follow` that faces the gateway. A `Feed` keeps one follow in place, and fills the buffer of its follower.

Answers come by callback, not by a future, because the first frames of a follow may arrive in the same read as its REPLY.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from random import Random
from typing import NamedTuple

import msgspec

from majula.api.sdk import events
from majula.api.sdk.payloads import PayloadType
from majula.api.sdk.retries import Retry
from majula.errors import (
    DeadlineExceeded,
    InvalidRequest,
    LimitReached,
    MajulaError,
    NotFound,
    NotNow,
    PermissionDenied,
    ProtocolError,
    Unavailable,
    from_code,
)
from majula.operations import Operation
from majula.store import operations as declared
from majula.store.log_pages import FollowedBatch, LogEntry
from majula.store.operations import FollowRequest
from majula.wire.headers import MSGPACK, Followed, Request

MAX_BUFFERED = 16_384
MAX_BUFFERED_BYTES = 16 << 20
"""The bounds of one follower's buffer. The batch that reaches one of them is still taken whole."""

_REQUEST_S = declared.SCAN_S + 5  # The first page may take that long over a slow link, and a repetition would begin it anew.
_PAUSES = Retry(attempts=1 << 62)
_ANSWER = PayloadType(declared.FollowAnswer)
_BATCH = PayloadType(FollowedBatch)


def final_error(error: MajulaError) -> MajulaError | None:
    """The error for the program, if repeating a request for a follow or a history would not help; else None."""
    if type(error) is NotFound and "operation" in error.detail:
        return InvalidRequest("the node of this client is too old for `follow` and `history`; upgrade it")
    if isinstance(error, LimitReached) and "retry_after_s" in error.detail:
        return None  # A rate limit passes, and must not end a follower that only resumes.
    return error if isinstance(error, InvalidRequest | PermissionDenied | LimitReached | ProtocolError) else None


def repetition_pause_s(attempt: int, error: MajulaError, random: Random) -> float:
    """The pause after an error that is not final."""
    pause_s = _PAUSES.pause_s(attempt, NotNow(), random)
    assert pause_s is not None
    named_s = error.detail.get("retry_after_s")
    return pause_s + named_s if isinstance(named_s, int | float) else pause_s


class Buffered(NamedTuple):
    """A message that waits for the program, or a gap if `entry` is None."""

    entry: LogEntry | None
    cursor_before: str
    bytes_before: int


class Buffer:
    """The messages and gaps that wait. The event loop adds them, and any thread of a synchronous program may take them.

    It has no lock: a signal handler that interrupts the holder and uses the client would wait for a loop that waits for the lock.
    """

    def __init__(self, cursor: str) -> None:
        self.end_cursor = cursor
        """The place after everything that was received."""
        self._items: deque[Buffered] = deque()
        self._added_bytes = 0

    def __len__(self) -> int:
        return len(self._items)

    @property
    def cursor(self) -> str:
        """The place after everything that was taken."""
        end_cursor = self.end_cursor  # Read later, it could be past an item that has just been added.
        first = self._first()
        return end_cursor if first is None else first.cursor_before

    @property
    def is_full(self) -> bool:
        first = self._first()
        if first is None:
            return False
        return len(self._items) >= MAX_BUFFERED or self._added_bytes - first.bytes_before >= MAX_BUFFERED_BYTES

    def add(self, batch: FollowedBatch, size_bytes: int) -> None:
        if batch.gap:
            self._items.append(Buffered(None, self.end_cursor, self._added_bytes))
        for entry in batch.messages:
            self._items.append(Buffered(entry, self.end_cursor, self._added_bytes))
            self._added_bytes += size_bytes // len(batch.messages)
            self.end_cursor = entry.cursor
        self.end_cursor = batch.cursor or self.end_cursor

    def take(self) -> Buffered | None:
        try:
            return self._items.popleft()
        except IndexError:
            return None

    def discard(self) -> None:
        """Drop everything that waits, after the end of the feed. `cursor` stays before it."""
        self.end_cursor = self.cursor
        self._items.clear()

    def _first(self) -> Buffered | None:
        try:
            return self._items[0]
        except IndexError:
            return None


class _Phase(Enum):
    ASKING = auto()  # A request is open. Frames before its REPLY belong to an earlier follow in this slot.
    FOLLOWING = auto()
    WAITING = auto()  # The request will be repeated.
    FULL = auto()  # It has unfollowed until the program has emptied the buffer.
    ENDED = auto()


class Feed:
    """One follow, over as many requests and connections as it takes.

    Attributes:
        problem: why no messages can come now, or empty.
        has_begun: a request has succeeded, and the place of the first message is known.
        error: why it has ended, unless the program has closed it or its client.
        is_cut_off: it has ended with its client.
    """

    def __init__(self, feeds: Feeds, request: FollowRequest, timeout_s: float) -> None:
        self.request = request
        self.buffer = Buffer(request.after)
        self.problem = ""
        self.has_begun = False
        self.error: MajulaError | None = None
        self.is_cut_off = False
        self._feeds = feeds
        self._loop = feeds.running_loop()
        self._phase = _Phase.WAITING
        self._changed = asyncio.Event()
        self._attempt = 0
        self._last_failure: MajulaError = DeadlineExceeded(f"the store {request.name} has not answered in {timeout_s:g} s")
        self._repetition: asyncio.TimerHandle | None = None
        self._first_deadline = self._loop.call_later(timeout_s, self._time_out, timeout_s)

    @property
    def has_ended(self) -> bool:
        return self._phase is _Phase.ENDED

    # --- for the follower

    async def wait_until_begun(self) -> None:
        """Wait until the feed has begun or ended."""
        while not self.has_begun and not self.has_ended:
            await self._wait_for_change()

    async def wait_for_item(self, timeout_s: float | None) -> None:
        """Wait until the buffer has an item, or the feed has ended. It takes nothing, so a cancellation loses nothing."""
        try:
            async with asyncio.timeout(timeout_s):
                while not self.buffer and not self.has_ended:
                    if self._phase is _Phase.FULL:
                        self._ask()
                    await self._wait_for_change()
        except TimeoutError:
            cause = f": {self.problem}" if self.problem else ""
            raise DeadlineExceeded(f"no message on {self.request.topic} in time{cause}") from None

    def end(self, error: MajulaError | None = None) -> None:
        """End for good. The buffer keeps its items."""
        if self.has_ended:
            return
        self._enter(_Phase.ENDED)
        self._first_deadline.cancel()
        self.error = error
        self.problem = error.message if error else ""
        self._feeds.remove(self)
        self._unfollow()  # A request that has expired here may have succeeded at the gateway, so every phase needs this.

    def end_soon(self) -> None:
        """`end` for the garbage collector, which runs in any thread and at any line."""
        with suppress(RuntimeError):  # The event loop is closed.
            if not self.has_ended:
                self._loop.call_soon_threadsafe(self.end)

    # --- for the session

    def resume(self) -> None:
        """Send the request now, if it waits to be sent."""
        if self._phase is _Phase.WAITING:
            self._ask()

    def end_session(self, error: MajulaError) -> None:
        if self._phase is _Phase.FOLLOWING:  # An open request fails by itself.
            self._repeat_later(error)

    def receive(self, body: bytes) -> None:
        if self._phase is not _Phase.FOLLOWING:
            return
        try:
            batch: FollowedBatch = _BATCH.read(MSGPACK, body)
        except InvalidRequest as error:
            self.end(ProtocolError(f"the messages of {self.request.name} cannot be read: {error}"))
            return
        self.problem = batch.problem
        self.buffer.add(batch, len(body))
        self._note_beginning()
        self._changed.set()
        if batch.error is not None:
            self.end(from_code(batch.error.code, batch.error.message, batch.error.detail))
        elif self.buffer.is_full:
            self._enter(_Phase.FULL)
            self._unfollow()

    # --- inside

    def _ask(self) -> None:
        self._enter(_Phase.ASKING)
        request = self.request
        if self.buffer.end_cursor:
            request = msgspec.structs.replace(request, last=0, after=self.buffer.end_cursor)
        self._feeds.send(declared.FOLLOW, request, self._answered)

    def _answered(self, reply: events.Settle) -> None:
        if self.has_ended:
            return
        if reply.error is None:
            self._begin(reply)
        elif error := final_error(reply.error):
            self.end(error)
        else:
            self._repeat_later(reply.error)

    def _begin(self, reply: events.Settle) -> None:
        try:
            answer: declared.FollowAnswer = _ANSWER.read(reply.encoding, reply.body)
        except InvalidRequest as error:
            self.end(ProtocolError(f"the answer to {declared.FOLLOW.name} cannot be read: {error}"))
            return
        # Only a batch moves an existing cursor, because only a batch tells of a gap on the way.
        self.buffer.end_cursor = self.buffer.end_cursor or answer.cursor
        self._attempt = 0
        self.problem = ""
        self._note_beginning()
        self._enter(_Phase.FOLLOWING)

    def _note_beginning(self) -> None:
        # Without a cursor, a new connection would search for `last` from a later end, and skip messages.
        if self.buffer.end_cursor:
            self.has_begun = True
            self._first_deadline.cancel()

    def _time_out(self, timeout_s: float) -> None:
        """End a feed that has not begun, unless the store is still searching for `last`."""
        if self._phase is not _Phase.FOLLOWING:
            self.end(self._last_failure)
        elif self.problem:
            self.end(Unavailable(self.problem))
        else:
            self._first_deadline = self._loop.call_later(timeout_s, self._time_out, timeout_s)

    def _repeat_later(self, error: MajulaError) -> None:
        self._enter(_Phase.WAITING)
        self._last_failure = error
        self.problem = error.message
        self._attempt += 1
        self._repetition = self._loop.call_later(repetition_pause_s(self._attempt, error, self._feeds.random), self._ask)

    def _unfollow(self) -> None:
        request = declared.UnfollowRequest(self.request.name, self.request.topic, self.request.slot)
        self._feeds.send(declared.UNFOLLOW, request, lambda _: None)  # Without a connection, the follow has ended anyway.

    def _enter(self, phase: _Phase) -> None:
        if self._repetition is not None:
            self._repetition.cancel()
        self._phase = phase
        self._changed.set()

    async def _wait_for_change(self) -> None:
        self._feeds.running_loop()  # This raises an error after a fork and in another event loop, where nothing would come.
        self._changed.clear()
        await self._changed.wait()


class Feeds:
    """The feeds of one session, by the header of their frames."""

    def __init__(
        self, *, step: Callable[[events.Event], None], running_loop: Callable[[], asyncio.AbstractEventLoop], random: Random
    ) -> None:
        self.running_loop = running_loop
        self.random = random
        self._step = step
        self._feeds: dict[Followed, Feed] = {}

    def open(self, request: FollowRequest, timeout_s: float) -> Feed:
        """Begin a follow. It takes the lowest free slot, so that the gateway can send the same frames to many sessions."""
        if len(self._feeds) >= declared.MAX_FOLLOWS:
            raise LimitReached(f"a client has at most {declared.MAX_FOLLOWS} followers; close some", limit="follows")
        slot = 0
        while (header := Followed(request.name, request.topic, slot)) in self._feeds:
            slot += 1
        feed = Feed(self, msgspec.structs.replace(request, slot=slot), timeout_s)
        self._feeds[header] = feed
        feed.resume()
        return feed

    def remove(self, feed: Feed) -> None:
        del self._feeds[Followed(feed.request.name, feed.request.topic, feed.request.slot)]

    def send(self, operation: Operation, request: msgspec.Struct, on_answer: Callable[[events.Settle], None]) -> None:
        deadline = asyncio.get_running_loop().time() + _REQUEST_S
        self._step(events.SendRequest(Request(0, operation.name), on_answer, deadline, msgspec.msgpack.encode(request)))

    def receive(self, header: Followed, body: bytes) -> None:
        feed = self._feeds.get(header)
        if feed is not None:  # Frames may still come after an unfollow.
            feed.receive(body)

    def resume(self) -> None:
        for feed in list(self._feeds.values()):
            feed.resume()

    def end_session(self, error: MajulaError) -> None:
        for feed in self._feeds.values():
            feed.end_session(error)

    def close(self, error: MajulaError | None) -> None:
        """End all feeds with the client. error: the error by which the gateway has closed the client."""
        for feed in list(self._feeds.values()):
            feed.is_cut_off = True
            feed.end(error)
