"""JetStream's requests over one NATS connection. Each failure is a MajulaError.

The JetStream layer of nats-py is not used: its `fetch` has no limit in bytes, and shares one inbox between overlapping pulls.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec

from majula.actors.io.nats import NatsConnection, check_size
from majula.errors import DiskFull, LimitReached, MajulaError, TooLarge, Unavailable
from majula.store import nats_messages, streams
from majula.store.engine import Record

if TYPE_CHECKING:
    from nats.aio.client import Client
    from nats.aio.msg import Msg

ANSWER_S: Final = 2.0
"""A request that reaches a dying leader is never answered. After this time the caller may try the next leader."""

_TOO_LARGE: Final = (10054, 10097)  # for the stream: the message, its headers
_NO_RESOURCES: Final = (10002, 10023, 10028, 10047)  # of the account, the server, its memory, its disk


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
    error: dict[str, Any] | None = None


class StreamApi:
    """The requests that concern one stream."""

    def __init__(self, connection: NatsConnection, stream: str) -> None:
        self._connection = connection
        self._stream = stream

    async def ask(self, verb: str, consumer: str = "", request: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """One request of the management API, such as `STREAM.INFO`.

        Raises:
            Refusal, Unavailable
        """
        subject = f"$JS.API.{verb}.{self._stream}.{consumer}".removesuffix(".")
        with self._client() as client:
            reply = await client.request(subject, msgspec.json.encode(request) if request else b"", ANSWER_S)
            answer = msgspec.json.decode(reply.data, type=dict[str, Any])
        if "error" in answer:
            raise Refusal(self._stream, answer["error"])
        return answer

    async def append(self, records: Sequence[Record]) -> list[int]:
        """Publish the records at once and in order; see `Engine.append`."""
        with self._client() as client:
            messages = [self._message_of(client, record) for record in records]
            requests = [client.request(subject, data, ANSWER_S, headers=headers) for subject, data, headers in messages]
            if len(requests) == 1:
                return [self._sequence_in(await requests[0])]
            return [self._sequence_in(reply) for reply in await asyncio.gather(*requests)]

    async def acknowledge(self, receipts: Sequence[str], word: bytes) -> None:
        """Send `word` to each receipt. A consumer handles these in order, so its answer to the last one confirms all."""
        with self._client() as client:
            for receipt in receipts[:-1]:
                await client.publish(receipt, word)
            await client.request(receipts[-1], word, ANSWER_S)

    async def pull(self, consumer: str, *, batch: int, max_bytes: int, wait_s: float) -> tuple[list[Msg], str]:
        """Up to `batch` messages, as soon as there is one, and the status by which the server ended the pull.

        The status is empty if the batch is full or the server fell silent. `max_bytes` does not count for a batch of 1.
        """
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
            try:
                await client.publish(f"$JS.API.CONSUMER.MSG.NEXT.{self._stream}.{consumer}", msgspec.json.encode(request), inbox)
                heard = -1
                while not ended.done() and heard < len(messages):  # a slow line may take longer while messages arrive
                    heard = len(messages)
                    await asyncio.wait([ended], timeout=wait_s + ANSWER_S)
            finally:
                if not client.is_closed:
                    await subscription.unsubscribe()
        return messages, ended.result() if ended.done() else ""

    @contextlib.contextmanager
    def _client(self) -> Iterator[Client]:
        """The client of the present connection; its errors become ours."""
        client = self._connection.client()
        from nats import errors  # noqa: PLC0415  # an extra, which a connection proves to be installed

        try:
            yield client
        except errors.NoRespondersError:
            raise NoResponders(
                f"no NATS server serves the stream {self._stream}: it is missing or has no leader, or JetStream is off"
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
