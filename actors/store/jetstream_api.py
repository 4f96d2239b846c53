"""JetStream's requests over one NATS connection. Each failure is a MajulaError.

The JetStream layer of nats-py is not used: its `fetch` has no limit in bytes, and shares one inbox between overlapping pulls.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, Any, Final

import msgspec

from majula.actors.io.nats import NatsConnection, check_size
from majula.actors.store.stream_probe import StreamProbe
from majula.errors import Conflict, DiskFull, LimitReached, MajulaError, TooLarge, Unavailable
from majula.store import nats_messages, streams
from majula.store.engine import Record

if TYPE_CHECKING:
    from nats.aio.client import Client
    from nats.aio.msg import Msg

    from majula.actors.io.nats_client import SingleUseClient

ANSWER_S: Final = 2.0
"""A request that reaches a dying leader is never answered. After this time the caller may try the next leader."""

_TOO_LARGE: Final = (10054, 10097)  # for the stream: the message, its headers
_NO_RESOURCES: Final = (10002, 10023, 10028, 10047)  # of the account, the server, its memory, its disk
_READING: Final = ("STREAM.INFO", "STREAM.MSG.GET", "CONSUMER.INFO", "CONSUMER.LIST")
_APPENDING_S: Final = 1.0  # between two probes while messages are appended
_CROWDED_S: Final = 0.5  # the pause after a pull for which the consumer's `max_waiting` had no room


class Refusal(Unavailable):
    """JetStream answered with an error; `number` is its `err_code`."""

    def __init__(self, stream: str, error: Mapping[str, Any]) -> None:
        self.number: int = error.get("err_code", 0)
        self.description: str = error.get("description", "")
        super().__init__(f"JetStream refuses a request for the stream {stream}: {self.description}")


class NoResponders(Unavailable):
    """No server listens for a subject."""


class _Confirmation(msgspec.Struct, frozen=True, gc=False):
    stream: str = ""
    seq: int = 0
    domain: str = ""
    error: dict[str, Any] | None = None


@dataclass
class KnownConsumer:
    """A consumer from which this node fetches."""

    info: dict[str, Any]
    """The last answer to `CONSUMER.INFO`."""
    asked_at: float
    """When `info` came."""
    problem: str = ""
    """Why it must not be used; empty: it may."""
    waited_at: float = -inf
    """When a long pull has ended without a message, which proves that the consumer exists; -inf: the last one did not."""


class StreamApi:
    """The requests that concern one stream."""

    def __init__(self, connection: NatsConnection, stream: str, clock: Callable[[], float] = time.monotonic) -> None:
        self.clock = clock
        self.probe = StreamProbe(connection, stream, clock)
        self.used_at = -inf
        """When a request has last changed the stream or a consumer, by `clock`."""
        self.consumers: dict[str, KnownConsumer] = {}
        """The known consumers, by name. The owner enters them, and pulls keep within their limits."""
        self._connection = connection
        self._stream = stream
        self._prefix = f"$JS.{connection.domain}.API" if connection.domain else "$JS.API"

    async def ask(self, verb: str, consumer: str = "", request: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """One request of the management API, such as `STREAM.INFO`.

        Raises:
            Refusal, Unavailable
        """
        subject = f"{self._prefix}.{verb}.{self._stream}.{consumer}".removesuffix(".")
        if verb not in _READING:
            self.used_at = self.clock()
            self.consumers.pop(consumer, None)
        with self._client() as client:
            reply = await client.request(subject, msgspec.json.encode(request) if request else b"", ANSWER_S)
            answer = msgspec.json.decode(reply.data, type=dict[str, Any])
        if "error" in answer:
            raise Refusal(self._stream, answer["error"])
        return answer

    async def append(self, records: Sequence[Record]) -> list[int]:
        """Publish the records at once and in order; see `Engine.append`."""
        self.used_at = self.clock()
        with self._client() as client:
            if self.probe.twin:
                await self.probe.repeat(client, _APPENDING_S)
                self.require_no_twin()
            messages = [self._message_of(client, record) for record in records]
            requests = [client.request(subject, data, ANSWER_S, headers=headers) for subject, data, headers in messages]
            replies = [await requests[0]] if len(requests) == 1 else await asyncio.gather(*requests)
            await self.probe.repeat(client, _APPENDING_S)  # not before the records: others would overtake them meanwhile
            return [self._sequence_in(reply) for reply in replies]

    async def listeners(self, timeout_s: float = ANSWER_S) -> list[str]:
        """The first stream of any domain that answers on the subjects of the store, if there is one. Raises Unavailable."""
        with self._client() as client:
            return await self.probe.listeners(client, timeout_s)

    async def look_for_twin(self) -> None:
        """Send a probe, without waiting for its answers. Raises Unavailable."""
        with self._client() as client:
            await self.probe.repeat(client, _APPENDING_S / 2)

    def require_no_twin(self) -> None:
        if twin := self.probe.twin:
            raise Unavailable(streams.twin_problem(self._stream, twin))

    async def require_one_stream(self) -> None:
        """Raise Unavailable if the stream may have a twin.

        It is for a caller that deletes its own copy of what is confirmed. Without a domain, a confirmation may be the twin's.
        """
        with self._client() as client:
            await self.probe.hold(client)
        self.require_no_twin()
        if self.probe.former_twin and not self._connection.domain:
            raise Unavailable(streams.twin_problem(self._stream, self.probe.former_twin))

    async def acknowledge(self, receipts: Sequence[str], word: bytes) -> None:
        """Send `word` to each receipt. A consumer handles these in order, so its answer to the last one confirms all."""
        self.used_at = self.clock()
        with self._client() as client:
            await self.probe.hold(client)
            self.require_no_twin()
            for receipt in receipts[:-1]:
                await client.publish(receipt, word)
            await client.request(receipts[-1], word, ANSWER_S)

    async def pull(
        self, consumer: str, *, batch: int, max_bytes: int, wait_s: float, until: asyncio.Future[Any]
    ) -> tuple[list[Msg], str]:
        """Up to `batch` messages, as soon as there is one, and the status by which the server ended the pull.

        The status is empty if the batch is full or the server fell silent. `max_bytes` does not count for a batch of 1.
        Once `until` is done or the connection is retired, the pull ends with what the server has sent.
        The consumer's limits may make the batch smaller, and the wait shorter.

        Raises:
            Conflict: the settings of the consumer would lose messages.
        """
        known = self.consumers.get(consumer) or KnownConsumer({"config": {}}, -inf)
        if known.problem:
            raise Conflict(known.problem)
        known.waited_at = -inf
        began_at = self.clock()
        messages, status = await self._pull(consumer, until, *_within(known.info["config"], batch, max_bytes, wait_s))
        if "Exceeded MaxRequest" in status:  # the consumer was edited
            known.info = await self.ask("CONSUMER.INFO", consumer)
            self.consumers.setdefault(consumer, known)
            messages, status = await self._pull(consumer, until, *_within(known.info["config"], batch, max_bytes, wait_s))
        if "Exceeded MaxWaiting" in status:  # the pulls that wait get whatever comes
            await asyncio.wait([until], timeout=min(wait_s, _CROWDED_S))
            return [], "408 Request Timeout"
        if messages:
            self.used_at = self.clock()
            known.asked_at = -inf
        elif status.startswith("408") and self.clock() - began_at > _CROWDED_S:
            known.waited_at = self.clock()
        return messages, status

    async def _pull(
        self, consumer: str, until: asyncio.Future[Any], batch: int, max_bytes: int, wait_s: float
    ) -> tuple[list[Msg], str]:
        messages: list[Msg] = []
        ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()

        async def receive(message: Msg) -> None:
            if message.reply:
                messages.append(message)
            if not ended.done() and not message.reply:
                ended.set_result(" ".join((message.headers or {}).get(name, "") for name in ("Status", "Description")))
            elif not ended.done() and len(messages) == batch:
                ended.set_result("")

        request = {"batch": batch, "expires": streams.nanoseconds(wait_s)}
        if batch > 1:  # with `expires`, `no_wait` waits for the first message only
            request.update(max_bytes=max_bytes, no_wait=True)
        with self._client() as client:
            inbox = client.new_inbox()
            subscription = await client.subscribe(inbox, cb=receive)
            ends = [ended, until, retired := asyncio.create_task(client.retired.wait())]
            try:
                subject = f"{self._prefix}.CONSUMER.MSG.NEXT.{self._stream}.{consumer}"
                await client.publish(subject, msgspec.json.encode(request), inbox)
                heard = -1
                while not any(end.done() for end in ends) and heard < len(messages):  # a slow line may take longer
                    heard = len(messages)
                    await asyncio.wait(ends, timeout=wait_s + ANSWER_S, return_when=asyncio.FIRST_COMPLETED)
                has_moved = retired.done() and client.is_connected
                if (until.done() or has_moved) and not ended.done():
                    await client.stop_interest(subscription)
                    if has_moved:  # the next request takes another connection
                        await client.is_confirmed()
                    # This request makes the consumer drop the pull. Server 2.9 would skip a retried message that meets it.
                    with contextlib.suppress(Unavailable):
                        await self.ask("CONSUMER.INFO", consumer)
            finally:
                retired.cancel()
                if not client.is_closed:
                    await subscription.unsubscribe()
        return messages, ended.result() if ended.done() else ""

    @contextlib.contextmanager
    def _client(self) -> Iterator[SingleUseClient]:
        """The client of the present connection; its errors become ours."""
        client = self._connection.client()
        from nats import errors  # noqa: PLC0415  # an extra, which a connection proves to be installed

        try:
            yield client
        except errors.NoRespondersError:
            domain = self._connection.domain
            other = "JetStream is off, or is behind a leaf node and needs `nats.domain`"
            if domain:
                other = f"the link of a leaf node is down, or no JetStream has the `nats.domain` {domain}"
            raise NoResponders(
                f"no NATS server serves the stream {self._stream}: it is missing or has no leader, or {other}"
            ) from None
        except TimeoutError:
            raise Unavailable(
                f"JetStream did not answer for the stream {self._stream} within {ANSWER_S:g} s: "
                "it has no leader, or the permissions of the NATS user forbid the request"
            ) from None
        except (errors.Error, OSError) as error:
            raise Unavailable(f"the connection to NATS failed: {error}") from None
        except msgspec.DecodeError:
            raise Unavailable(f"a NATS client that is not JetStream answers for the stream {self._stream}; stop it") from None

    def _message_of(self, client: Client, record: Record) -> tuple[str, bytes, dict[str, str]]:
        headers = nats_messages.headers_of(record)
        check_size(client, record.data, headers)
        return streams.subject_of(self._stream, record.topic), record.data, headers

    def _sequence_in(self, reply: Msg) -> int:
        confirmation = msgspec.json.decode(reply.data, type=_Confirmation)
        if confirmation.error is not None:
            raise self._cause_of(Refusal(self._stream, confirmation.error))
        if confirmation.stream != self._stream:
            raise Unavailable(f"the subjects of the store {self._stream} belong to the stream {confirmation.stream!r}")
        if self._connection.domain not in ("", confirmation.domain):
            raise Unavailable(
                f"a stream {self._stream} outside the `nats.domain` {self._connection.domain} takes the messages: delete it"
            )
        if not confirmation.seq:  # server 2.10, for a duplicate of a message that is not committed yet
            raise Unavailable(f"the stream {self._stream} has not confirmed an earlier message with this id yet")
        return confirmation.seq

    def _cause_of(self, refusal: Refusal) -> MajulaError:
        # The failures of a stream's storage share one number, so only their text tells them apart.
        if refusal.number in _TOO_LARGE or "too large" in refusal.description or "to large" in refusal.description:
            return TooLarge(refusal.message)
        if refusal.description.startswith("maximum"):
            message = f"the store {self._stream} is full ({refusal.description}); consume its messages"
            return LimitReached(message, limit="max_bytes")
        if refusal.number in _NO_RESOURCES:
            return DiskFull(refusal.message)
        return refusal


def _within(config: Mapping[str, Any], batch: int, max_bytes: int, wait_s: float) -> tuple[int, int, float]:
    """Batch, bytes and wait of a pull that a consumer with this configuration accepts."""
    if 0 < config.get("max_bytes", 0) < max_bytes:
        batch = 1  # it needs no limit in bytes; with a lower one than its caller's, server 2.9.10 may mix up retries
    return min(batch, config.get("max_batch") or batch), max_bytes, min(wait_s, config.get("max_expires", 0) / 1e9 or wait_s)
