"""Streamed results as their caller reads them, in the Python client and in the gateway for HTTP.

A stream is three kinds of ordinary calls of one function, told apart by the header `majula-stream`. The first, `open`, has the
arguments, and gets the first batch. `hold` has no answer until the end: whatever ends a call, a lost caller too, so ends the
stream. Each `pull` gets the next batch. docs/protocol.md has the rules.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncGenerator, Callable
from typing import Final, NamedTuple

import msgspec

from majula.errors import DeadlineExceeded, MajulaError, NoProvider, NoSuchNode, Overloaded, ProviderLost, RemoteError
from majula.wire.calls import HOLD, OPEN, PULL, STREAM
from majula.wire.headers import JSON, MSGPACK
from majula.wire.values import Encoded

HEADER: Final = STREAM

MAX_STREAM_S: Final = 3_600.0
"""The longest time that a stream may take, as any call."""

_PAUSE_S: Final = 0.05


class Batch(msgspec.Struct, frozen=True):
    """The result of `open` or `pull`. Any other result is one item.

    stream: the id that the caller has chosen.
    items: an array.
    more: False in the last batch.
    provider, node: whom the next calls name.
    """

    stream: str
    items: msgspec.Raw
    more: bool
    provider: str = ""
    node: str = ""


class Part(NamedTuple):
    """What one call has brought: an array of items, or one item."""

    payload: Encoded
    is_array: bool


Start = Callable[[str, float, Batch | None], "asyncio.Future[Encoded]"]
"""Starts a call, given the value of its header, its seconds, and the first batch; without one it is the call with the arguments.
Cancelling the future cancels the call."""

_DECODERS: Final = {MSGPACK: msgspec.msgpack.Decoder(Batch).decode, JSON: msgspec.json.Decoder(Batch).decode}


async def read_parts(start: Start, *, timeout_s: float, first_timeout_s: float) -> AsyncGenerator[Part]:
    """The parts of a stream. One is fetched ahead. It ends without an error only after the provider has said that it is complete.

    Raises:
        MajulaError: a call has failed; the parts before it come first.
    """
    calls = _Calls(start, timeout_s)
    try:
        result = await calls.open(min(first_timeout_s, timeout_s))
        batch = first = _batch(result, calls.id)
        while first is not None and (batch is None or batch.more):
            calls.pull(first)
            yield _part(result, batch)
            result = await calls.pulled(first)
            batch = _batch(result, calls.id)
        yield _part(result, batch)
    finally:
        calls.end()


def _batch(result: Encoded, id: str) -> Batch | None:
    decode = _DECODERS.get(result.encoding)
    try:
        batch: Batch | None = None if decode is None else decode(result.data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        # As an item, a malformed first batch would look like a complete stream.
        if (msgspec.json.encode(id) if result.encoding == JSON else msgspec.msgpack.encode(id)) in result.data:
            raise RemoteError(f"a batch of the stream is malformed: {error}", type="ValidationError") from None
        return None
    return batch if batch is not None and batch.stream == id else None


def _part(result: Encoded, batch: Batch | None) -> Part:
    return Part(result, False) if batch is None else Part(Encoded(result.encoding, bytes(batch.items)), True)


class _Calls:
    """The calls of one stream."""

    def __init__(self, start: Start, timeout_s: float) -> None:
        self.id = secrets.token_urlsafe(12)
        self._start = start
        self._loop = asyncio.get_running_loop()
        self._timeout_s = timeout_s
        self._deadline = self._loop.time() + timeout_s
        self._next: asyncio.Future[Encoded] | None = None
        self._hold: asyncio.Future[Encoded] | None = None
        self._has_ended = False

    def open(self, timeout_s: float) -> asyncio.Future[Encoded]:
        self._next = self._start(f"{OPEN} {self.id} {round(self._timeout_s * 1e3)}", timeout_s, None)
        return self._next

    def pull(self, first: Batch) -> None:
        """Ask for the next part. A failure is left for `pulled`."""
        self._keep_held(first)
        self._next = self._hold if self._broken() else self._follow(PULL, first)

    async def pulled(self, first: Batch) -> Encoded:
        while True:
            assert self._next is not None
            try:
                return await self._next
            except Overloaded as error:  # a full queue on the way: the provider has not seen the call
                await asyncio.sleep(min(error.retry_after_s or _PAUSE_S, self._deadline - self._loop.time()))
                self.pull(first)
            except DeadlineExceeded:
                raise  # the provider then cancels the held call
            except MajulaError as error:
                # The held call saw why the stream broke. A later one only finds it gone.
                cause = self._broken() or error
                if isinstance(cause, NoProvider | NoSuchNode):  # these would say that the function has not run
                    raise ProviderLost(f"the provider of the stream is gone: {cause}") from None
                if isinstance(cause, MajulaError):
                    cause.detail.pop("is_away", None)
                raise cause from None

    def end(self) -> None:
        self._has_ended = True
        for call in (self._hold, self._next):
            if call is not None and not call.cancel():
                _error_of(call)  # else asyncio logs it

    def _keep_held(self, first: Batch) -> None:
        """Keep the stream held.

        A refused hold is repeated by a timer too: the next pull may come later than the provider waits.
        """

        def ended(hold: asyncio.Future[Encoded]) -> None:
            if isinstance(error := _error_of(hold), Overloaded):
                self._loop.call_later(error.retry_after_s or _PAUSE_S, repeat)

        def repeat() -> None:
            # After the generator's error a hold would get `provider_lost`, which hides it.
            if not self._has_ended and isinstance(_error_of(self._next), Overloaded | None):
                self._keep_held(first)

        if self._hold is None or isinstance(_error_of(self._hold), Overloaded):
            self._hold = self._follow(HOLD, first)
            self._hold.add_done_callback(ended)

    def _broken(self) -> BaseException | None:
        error = _error_of(self._hold)
        return None if isinstance(error, Overloaded) else error

    def _follow(self, verb: str, first: Batch) -> asyncio.Future[Encoded]:
        try:
            left_s = self._deadline - self._loop.time()
            if left_s <= 0:
                raise DeadlineExceeded(f"the stream had not ended after {self._timeout_s:g} s")
            return self._start(f"{verb} {self.id}", min(left_s, self._timeout_s), first)
        except MajulaError as error:
            failed: asyncio.Future[Encoded] = self._loop.create_future()
            failed.set_exception(error)
            return failed


def _error_of(call: asyncio.Future[Encoded] | None) -> BaseException | None:
    return call.exception() if call is not None and call.done() and not call.cancelled() else None
