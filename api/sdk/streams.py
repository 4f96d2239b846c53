"""The provider's end of streamed results: runs each generator as far ahead as one batch, and answers the calls of its reader.

`majula.api.streams` describes those calls.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from time import monotonic
from typing import Any, Protocol

import msgspec

from majula.api.sdk.callbacks import ends_task, parent_handler
from majula.api.sdk.functions import Function
from majula.api.sdk.incoming import Arrival, arrival
from majula.api.streams import HEADER, Batch
from majula.errors import Cancelled, InvalidRequest, ProviderLost
from majula.wire.calls import HOLD, OPEN, PULL
from majula.wire.headers import MSGPACK, Call, Encoding, Fault
from majula.wire.sizes import too_large
from majula.wire.values import decode_value, encode_value

_log = logging.getLogger("majula.sdk")

BATCH_BYTES = 256 << 10
"""The size limit of a batch. A larger item travels alone, so that it may have all of `message_bytes`."""

FIRST_ITEMS = 16
BATCH_ITEMS = 4_096
"""The most items in the first batch, and in any. A batch that is taken full doubles the next, so that a generator runs far ahead
only of a reader who has read much."""

HOLD_S = 30.0
"""A stream is closed if its caller does not hold it so long after the first batch."""

_TURN_S = 0.002
"""A generator that never waits yields to the event loop after this time."""

_FRAMING_BYTES = 512  # of a batch without items: an id and two names
_ITEM_BYTES = 5  # the header of bytes in msgpack
_ID_CHARACTERS = 64

_encode = msgspec.msgpack.Encoder().encode
_NOTHING = encode_value(None)

_Key = tuple[str, str, str, str]
"""Client id and node of the caller, the function, and the stream's id. Only calls that have all four reach a stream."""


class Oversized(Exception):
    """A result or item is over the limit. Its caller gets `too_large`, unlike for a `TooLarge` that escapes from the handler."""

    def __init__(self, what: str, size: int, limit_bytes: int) -> None:
        super().__init__(too_large(what, size, limit_bytes).message)


class Owner(Protocol):
    """What streams need from their provider."""

    client_id: str
    node_id: str
    message_bytes: int
    served: int

    def send_result(self, number: int, encoding: Encoding, body: bytes) -> None: ...

    def send_fault(self, number: int, fault: Fault, data: bytes = b"") -> None: ...

    def fault_of(self, function: Function, error: BaseException) -> tuple[Fault, bytes]: ...

    def report_end(self) -> None: ...


def _words(header: Call) -> list[str]:
    return (header.headers or {}).get(HEADER, "").split(" ")


def is_opening(header: Call) -> bool:
    """Whether the caller can read a stream."""
    words = _words(header)
    return len(words) > 1 and words[0] == OPEN and len(words[1]) <= _ID_CHARACTERS and words[1].isascii()


def _key(header: Call, node_id: str) -> _Key:
    return header.source, header.source_node or node_id, header.function, "".join(_words(header)[1:2])


class Streams:
    """The streams of one provider.

    Args:
        spawn: starts a task that the client ends when it closes.
    """

    def __init__(self, owner: Owner, spawn: Callable[..., asyncio.Task[None]]) -> None:
        self.tasks: dict[asyncio.Task[None], Function] = {}
        """The task of each stream, with its function, until the generator has ended."""
        self._owner = owner
        self._spawn = spawn
        self._streams: dict[_Key, _Stream] = {}
        self._calls: dict[int, _Stream] = {}  # by the number of each call without an answer

    def count(self, concurrency: int) -> int:
        """The streams that count against `concurrency`. As many again may be closing, as a cancelled call does."""
        return max(len(self._streams), len(self.tasks) - concurrency)

    def open(self, function: Function, source: Iterator[Any] | AsyncIterator[Any], arrived: Arrival) -> None:
        """Start a stream in a copy of the present context. Its first batch answers the call."""
        header = arrived[0]
        key = _key(header, self._owner.node_id)
        if key in self._streams:
            self._owner.send_fault(header.call, Fault(InvalidRequest.code, "a stream with this id is open already"))
            return
        stream = self._streams[key] = _Stream(self._owner, self._calls, key, header.call)
        items = source if isinstance(source, AsyncIterator) else _each(source)
        task = stream.task = self._spawn(stream.run(function, items, _for_stream(arrived)), name=f"majula stream {function.name}")
        self.tasks[task] = function

        def ended(_: object) -> None:
            if self._streams.get(key) is stream:
                del self._streams[key]
            del self.tasks[task]
            self._owner.report_end()

        task.add_done_callback(ended)

    def follow(self, header: Call) -> None:
        """A call came that has the header of streams, and opens none."""
        verb = _words(header)[0]
        stream = self._streams.get(_key(header, self._owner.node_id))
        if verb not in (HOLD, PULL):
            fault = Fault(InvalidRequest.code, f"the header {HEADER} is `open ID`, `hold ID` or `pull ID`")
        elif stream is None or stream.is_over:
            fault = Fault(ProviderLost.code, f"this caller has no such stream of {header.function}: it was closed or is lost")
        elif stream.take(verb, header.call):
            return
        else:
            fault = Fault(InvalidRequest.code, f"another `{verb}` of this stream has no answer yet")
        self._owner.send_fault(header.call, fault)

    def cancel(self, number: int) -> None:
        """A call was cancelled. If it is a stream's, that is closed."""
        stream = self._calls.pop(number, None)
        if stream is not None:
            stream.close()
            self._streams.pop(stream.key, None)

    def end_session(self) -> None:
        """Close all streams. Their calls cannot be answered any more."""
        self._calls.clear()
        for stream in self._streams.values():
            stream.close()
        self._streams.clear()


class _Stream:
    """One generator, and what it has yielded that its reader has not asked for yet."""

    def __init__(self, owner: Owner, calls: dict[int, _Stream], key: _Key, opening: int) -> None:
        self.key = key
        self.task: asyncio.Task[None]
        self.is_over = False
        self._owner = owner
        self._calls = calls
        self._id = key[3]
        self._loop = asyncio.get_running_loop()
        # The numbers of the calls that wait, or 0 if none does.
        self._pull = opening
        self._hold = 0
        calls[opening] = self
        self._asked = asyncio.Event()
        self._unheld: asyncio.TimerHandle | None = None
        self._is_new = True
        self._is_complete = False  # the generator has ended well, so the waiting items are the last batch
        self._items: list[Any] = []
        self._bytes = 0
        self._window = FIRST_ITEMS

    def take(self, verb: str, number: int) -> bool:
        """Take a call of the reader. False: one of this kind waits already."""
        if self._hold if verb == HOLD else self._pull:
            return False
        self._calls[number] = self
        if verb == HOLD:
            self._hold = number
            if self._unheld is not None:
                self._unheld.cancel()
        else:
            self._pull = number
            if self._items and not self._is_complete:
                self._send_batch()
            self._asked.set()
        return True

    def close(self) -> None:
        """End the stream before its generator has."""
        if not self.is_over:
            self._end()
            for number in (self._pull, self._hold):
                if self._calls.get(number) is self:
                    del self._calls[number]
                    self._owner.send_fault(number, Fault(Cancelled.code, "the stream was closed"))
            self.task.cancel()

    async def run(self, function: Function, items: AsyncIterator[Any], arrived: Arrival) -> None:
        arrival.set(arrived)
        parent_handler.set(self.task)
        fault = None
        try:
            try:
                await self._produce(items)
            finally:
                if (close := getattr(items, "aclose", None)) is not None:
                    await close()
        except BaseException as error:
            if not (self.is_over and isinstance(error, asyncio.CancelledError)):
                fault = self._owner.fault_of(function, error)
            if ends_task(error, self.task) and not isinstance(error, Exception):
                self.close()
                raise
        if self.is_over:
            return
        self._is_complete = fault is None
        await self._until_pulled()
        self._end()
        if self._hold:
            self._owner.send_result(self._answered(self._hold), *_NOTHING)
        if fault is None:
            self._owner.served += 1
            self._send_batch(more=False)
        else:
            self._owner.send_fault(self._answered(self._pull), *fault)

    async def _produce(self, items: AsyncIterator[Any]) -> None:
        allowed = self._owner.message_bytes
        limit = min(BATCH_BYTES, allowed) - _FRAMING_BYTES
        pause_at = 0.0
        async for item in items:
            if self.is_over:
                return  # the generator has swallowed its cancellation
            encoding, data = encode_value(item)
            size = len(data) + _ITEM_BYTES
            if size > limit:
                if len(data) > allowed:
                    raise Oversized("an item", len(data), allowed)
                await self._send_alone(encoding, data)
                continue
            if self._bytes + size > limit:
                await self._until_taken()
            self._items.append(msgspec.Raw(data) if encoding == MSGPACK else decode_value(encoding, data))
            self._bytes += size
            if self._pull:
                self._send_batch()
                pause_at = 0.0  # it is written before the generator goes on, which may compute for long
            elif len(self._items) >= self._window:
                self._window = min(2 * self._window, BATCH_ITEMS)
                await self._until_taken()
            if monotonic() > pause_at:
                await asyncio.sleep(0)
                pause_at = monotonic() + _TURN_S

    async def _send_alone(self, encoding: Encoding, data: bytes) -> None:
        if self._is_new:
            self._send_batch()  # an item alone would look like the result of an ordinary function
        await self._until_pulled()
        number = self._pull
        self._pull = 0
        self._owner.send_result(self._answered(number), encoding, data)
        await asyncio.sleep(0)

    def _send_batch(self, *, more: bool = True) -> None:
        owner = self._owner
        batch = Batch(self._id, msgspec.Raw(_encode(self._items)), more, owner.client_id, owner.node_id)
        if self._is_new and more:
            self._unheld = self._loop.call_later(HOLD_S, self.close)
        number = self._pull
        self._pull = 0
        self._items = []
        self._bytes = 0
        self._is_new = False
        owner.send_result(self._answered(number), MSGPACK, _encode(batch))

    async def _until_taken(self) -> None:
        while self._items:
            self._asked.clear()
            await self._asked.wait()

    async def _until_pulled(self) -> None:
        """Return when a pull waits. Earlier pulls have taken the items, unless those are the last batch."""
        while not self._pull:
            self._asked.clear()
            await self._asked.wait()

    def _answered(self, number: int) -> int:
        del self._calls[number]
        return number

    def _end(self) -> None:
        self.is_over = True
        if self._unheld is not None:
            self._unheld.cancel()


async def _each(items: Iterator[Any]) -> AsyncGenerator[Any]:
    try:
        for item in items:
            yield item
    finally:
        if (close := getattr(items, "close", None)) is not None:
            close()


def _for_stream(arrived: Arrival) -> Arrival:
    """The arrival with the deadline of the whole stream, if its caller has named one beside that of the first batch."""
    header, at, node = arrived
    ms = "".join(_words(header)[2:3])
    is_named = ms.isascii() and ms.isdigit() and len(ms) < 8
    return (msgspec.structs.replace(header, timeout_ms=int(ms)), at, node) if is_named else arrived
