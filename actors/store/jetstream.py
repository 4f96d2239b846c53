"""The engine `nats`: a store is a stream of JetStream, and a consumer is a durable pull consumer.

Messages and progress are in the servers, so any number of nodes may offer one store. Each adds what it knows of attempts.

The servers apply an acknowledgement to whichever message has its sequence, also in a stream that was restored or made anew. So a
receipt is compared with the stored message, unless that was stored or fetched after the last sign of such a change.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec.structs import replace

from majula.actors.io.nats import NatsConnection
from majula.actors.store.downtime import Downtime
from majula.actors.store.jetstream_api import ANSWER_S, NoResponders, Refusal, StreamApi
from majula.actors.store.stream import Stream
from majula.errors import InvalidRequest, MajulaError, Overloaded, Unavailable
from majula.store import nats_messages, streams
from majula.store.attempts import WAITING, Attempts
from majula.store.engine import BURY_AGAIN_S, DEAD_BYTES, Contents, Delivery, Record, Settling
from majula.store.nats_attempts import ConsumerAttempts, Receipt
from majula.store.operations import MAX_CONSUMERS, BackupAnswer, DeleteAnswer, Return, Start
from majula.store.records import has_id
from majula.store.settings import StoreSettings
from majula.store.worker_ids import UNKNOWN, WorkerId

if TYPE_CHECKING:
    from nats.aio.msg import Msg

_SHORTEST_PULL_S: Final = 0.25  # a pull that expires before a busy server has looked at it is empty although messages wait
_MAX_PULL_S: Final = 3.0  # a pull is lost with its leader, and nothing tells its sender
_IDLE_PULL_S: Final = 10.0  # each costs some 450 bytes
_GRACE_S: Final = 0.25
"""A pull may end by itself for so long before it is given up. Giving up delays what is between two servers by `ack_s`."""
_PEEK_S: Final = 2.0  # each message costs a round trip, so a peek over a slow line returns fewer
_AT_ONCE: Final = 16  # requests for single messages
_RECEIPT_CHARACTERS: Final = 256
_NOT_DELETED: Final = (10043, 10057)  # JetStream's `err_code`s, also for a message that does not exist


class _Arrival(NamedTuple):
    """A message of a pull."""

    receipt: Receipt
    delivery: Delivery
    """The delivery, with the number of its former attempts."""
    size_bytes: int
    """The size of the message in the answer of a fetch."""


class JetStreamEngine:
    """An `Engine` that keeps a store in a stream of JetStream.

    The connection belongs to the caller. path: the file of its `StreamMemory`.
    """

    def __init__(self, settings: StoreSettings, connection: NatsConnection, path: Path) -> None:
        self._settings = settings
        self._name = settings.name
        self._connection = connection
        self._api = StreamApi(connection, settings.name)
        self._stream = Stream(settings, connection, self._api, path)
        self._receipt = streams.receipt_pattern(settings.name)
        self._flowing: set[str] = set()  # consumers whose last pull had messages, so they exist
        self._attempts: dict[str, ConsumerAttempts] = {}
        self._started_mark = self._doubted_mark = time.time_ns()
        self._continuity: object = None
        self._downtime = Downtime(settings.ack_s)
        self._handing_back: set[asyncio.Task[None]] = set()

    @property
    def problem(self) -> str:
        return self._stream.problem

    @property
    def loss(self) -> str:
        return self._stream.memory.loss

    async def accept_loss(self) -> str:
        loss = await self._stream.memory.accept()
        if loss:
            self._doubt_receipts()
        return loss

    async def append(self, records: Sequence[Record]) -> list[int]:
        self._require_open()
        reached = self._stream.memory.last_sequence
        sequences = await self._api.append(records)
        self._stream.memory.last_sequence = max(self._stream.memory.last_sequence, *sequences)
        if min(sequences) <= reached:  # a repeated id, or the stream has gone back
            for table in self._attempts.values():
                table.doubt(sequences)
        return sequences

    async def forget(self, consumer: str) -> None:
        self._require_open()
        self._flowing.discard(consumer)
        self._attempts.pop(consumer, None)
        await self._stream.find("CONSUMER.DELETE", consumer)

    async def contents(self) -> Contents:
        self._require_open()
        return await self._stream.contents()

    async def recent_contents(self) -> Contents:
        """The figures of the store, which may be cached while it is idle; see `Stream.recent_contents`."""
        self._require_open()
        return await self._stream.recent_contents()

    async def close(self) -> None:
        self._downtime.close()
        if self._handing_back:
            _, late = await asyncio.wait(self._handing_back, timeout=ANSWER_S)
            for task in late:
                task.cancel()
            await asyncio.gather(*late, return_exceptions=True)
        await self._stream.close()

    def _require_open(self) -> None:
        """Raise unless the stream is open.

        Servers that have restarted may have other files, so each new connection is a reason for doubt, as each loss is.
        """
        self._stream.require_open()
        continuity = (self._connection.client().ended, self.loss)
        if continuity != self._continuity:
            self._continuity = continuity
            self._downtime.ended()
            self._doubt_receipts()

    def _table_of(self, consumer: str) -> ConsumerAttempts:
        crashed_mark = self._started_mark if self._stream.memory.has_crashed else 0
        table = self._attempts.pop(consumer, None) or ConsumerAttempts(self._settings.attempts, crashed_mark)
        self._attempts[consumer] = table
        if len(self._attempts) > MAX_CONSUMERS:  # some were forgotten at other nodes
            del self._attempts[next(iter(self._attempts))]
        return table

    # --- fetch

    async def fetch(
        self,
        consumer: str,
        *,
        limit: int,
        limit_bytes: int,
        wait_s: float,
        start: Start,
        worker: WorkerId = UNKNOWN,
        worker_calls: asyncio.Event | None = None,
    ) -> list[Delivery]:
        deadline = time.monotonic() + wait_s
        while True:
            self._require_open()
            is_assumed = consumer in self._flowing
            pull_s = _SHORTEST_PULL_S  # a pull for a consumer that was forgotten elsewhere gets no answer
            if not is_assumed:
                info = await self._stream.consumer(consumer, start)
                self._table_of(consumer).finished_up_to(info["ack_floor"]["stream_seq"])
                max_pull_s = _MAX_PULL_S if self._stream.is_busy() else _IDLE_PULL_S
                pull_s = min(max(deadline - time.monotonic(), pull_s), max_pull_s)
            if worker_calls is not None and worker_calls.is_set():
                return []
            table = self._table_of(consumer)
            batch = table.batch(limit, limit_bytes, time.monotonic())
            messages, status = await self._pull(consumer, batch, limit_bytes, pull_s, worker_calls)
            if not messages and "MaxBytes" in status:
                table.expect_large(time.monotonic() + 2 * self._settings.ack_s + _MAX_PULL_S)
                messages, status = await self._pull(consumer, 1, limit_bytes, _SHORTEST_PULL_S, worker_calls)
            if messages:
                self._flowing.add(consumer)
                if deliveries := await self._deliver(consumer, messages, limit_bytes, worker, announces=worker_calls is not None):
                    return deliveries
                continue  # all are withheld
            self._flowing.discard(consumer)
            table.nothing_is_due()
            if worker_calls is not None and worker_calls.is_set():
                return []
            if "Exceeded" in status:
                raise Overloaded(f"JetStream refuses a fetch of the consumer {consumer} of the store {self._name}: {status}")
            has_time = time.monotonic() < deadline
            if status.startswith("408"):
                if not has_time:
                    return []
                if "Pending" in status:  # other workers take what there is; a pull for one message waits in line
                    limit = 1
            elif not is_assumed and (status or not has_time):  # a cluster drops pulls while a consumer gets its leader
                raise Unavailable(f"the consumer {consumer} of the stream {self._name} does not deliver: {status or 'no answer'}")

    async def _pull(
        self, consumer: str, batch: int, limit_bytes: int, wait_s: float, worker_calls: asyncio.Event | None
    ) -> tuple[list[Msg], str]:
        """Fetch messages by `StreamApi.pull`. If it is cancelled, what the server has sent goes back."""

        async def called() -> None:
            await (worker_calls or asyncio.Event()).wait()
            await asyncio.sleep(_GRACE_S)

        async def take_back() -> None:
            await asyncio.wait([pulling], timeout=_GRACE_S)
            until.cancel()
            with suppress(MajulaError):  # they come again after `ack_s`
                messages, _ = await pulling
                if messages:
                    await self._hand_back(
                        consumer, [arrival.receipt for arrival in self._arrived(consumer, messages, limit_bytes)]
                    )

        until = asyncio.create_task(called())
        pulling = asyncio.create_task(self._api.pull(consumer, batch=batch, max_bytes=limit_bytes, wait_s=wait_s, until=until))
        pulling.add_done_callback(lambda _: until.cancel())
        try:
            return await asyncio.shield(pulling)
        except asyncio.CancelledError:
            self._spawn(take_back())
            raise

    def _arrived(self, consumer: str, messages: Sequence[Msg], limit_bytes: int) -> list[_Arrival]:
        """The messages of a pull, without those that a worker may still have. Those go back for a later time."""
        table = self._table_of(consumer)
        arrived = []
        for message in messages:
            receipt = self._receipt_of(consumer, message.reply)
            if receipt is None:
                raise Unavailable(f"the stream {self._name} delivered a message with the unknown receipt {message.reply[:256]!r}")
            if receipt.number == 1:  # the server sends what is due again first
                table.nothing_is_due()
            elif left_s := table.withhold(receipt, time.monotonic(), self._downtime.reports_until(receipt.mark)):
                self._spawn(self._send_back(consumer, [receipt], left_s))
                continue
            record = nats_messages.record_of(self._name, message.subject, message.headers or {}, message.data, receipt.mark)
            size_bytes = nats_messages.size_of(record)
            pulled_bytes = _size(message)
            if pulled_bytes > limit_bytes:
                table.expect_large(0.0)  # its size is known from now on
            former, cause = table.arrived(receipt, max(size_bytes, pulled_bytes))
            arrived.append(_Arrival(receipt, self._delivery_of(consumer, receipt, record, former, cause), size_bytes))
        return arrived

    async def _deliver(
        self, consumer: str, messages: Sequence[Msg], limit_bytes: int, worker: WorkerId, *, announces: bool
    ) -> list[Delivery]:
        """The messages of a pull that may go together. The others are handed back."""
        kept: list[tuple[Receipt, Delivery]] = []
        surplus: list[Receipt] = []
        first_living: Delivery | None = None
        for receipt, delivery, size_bytes in self._arrived(consumer, messages, limit_bytes):
            limit_bytes -= size_bytes
            is_living = not delivery.cause_of_death
            is_too_much = bool(kept) and limit_bytes < 0
            # A suspect is the only living message of its answer.
            must_go_apart = first_living is not None and (first_living.is_suspect or delivery.is_suspect)
            if is_too_much or (is_living and must_go_apart):
                surplus.append(receipt)
                continue
            kept.append((receipt, delivery))
            if is_living and first_living is None:
                first_living = delivery
        try:
            await self._hand_back(consumer, surplus)
        except asyncio.CancelledError:
            self._spawn(self._hand_back(consumer, [receipt for receipt, _ in kept]))
            raise
        table = self._table_of(consumer)
        given = [(delivery, table.given(receipt, announces=announces, worker=worker.label)) for receipt, delivery in kept]
        return [replace(delivery, attempt=attempts.count, failures=attempts.failures) for delivery, attempts in given]

    def _delivery_of(self, consumer: str, receipt: Receipt, record: Record, attempts: Attempts, cause: str) -> Delivery:
        known = self._api.consumers.get(consumer)
        life = known.info.get("created", "") if known and cause else ""
        content = receipt.subject, record, _stored_at(record)
        last_worker = attempts.worker if cause else ""
        return Delivery(receipt.sequence, attempts.count, *content, attempts.is_suspect, cause, life, last_worker=last_worker)

    async def _hand_back(self, consumer: str, receipts: Sequence[Receipt]) -> None:
        for receipt in receipts:
            self._table_of(consumer).handed_back(receipt)
        await self._send_back(consumer, receipts, 0.0)

    async def _send_back(self, consumer: str, receipts: Sequence[Receipt], delay_s: float) -> None:
        with suppress(Unavailable):  # they come again after `ack_s`, uncounted all the same
            await self._acknowledge(consumer, receipts, _retry_after(delay_s))

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(coroutine, name=f"hand back {self._name}")
        self._handing_back.add(task)
        task.add_done_callback(self._handing_back.discard)

    # --- settle

    async def settle(
        self, consumer: str, receipts: Sequence[str], how: Settling, delay_s: float, error: str = ""
    ) -> list[Delivery]:
        parsed = []
        for subject in dict.fromkeys(receipts):
            # A receipt is a subject. Unchecked, it would let a caller publish anywhere as this node's NATS user.
            receipt = self._receipt_of(consumer, subject)
            if receipt is None:
                raise InvalidRequest(f"a receipt is not one of the store {self._name} and the consumer {consumer}")
            parsed.append(receipt)
        self._require_open()
        if not parsed:
            return []
        table = self._table_of(consumer)
        valid = await self._of_present_messages(table, parsed)
        if how in ("retry", "postpone", "give_up"):
            return await self._return(consumer, valid, how, delay_s, error)
        if how == "done":
            valid = [receipt for receipt in valid if not table.was_returned(receipt)]
        elif how != "drop":  # after a retry, a sign of life would replace the delay by `ack_s`
            valid = [receipt for receipt in valid if (attempts := table.attempts_of(receipt)) and attempts.stage != WAITING]
            now = time.monotonic()
            for receipt in valid:
                table.renew(
                    receipt, now + self._settings.ack_s, is_after_downtime=now < self._downtime.reports_until(receipt.mark)
                )
        await self._acknowledge(consumer, valid, b"+ACK" if how in ("done", "drop") else b"+WPI")
        for receipt in valid:
            table.settled(receipt, how)
        return []

    async def _return(
        self, consumer: str, receipts: Sequence[Receipt], how: Return, delay_s: float, error: str
    ) -> list[Delivery]:
        table = self._table_of(consumer)
        limit = self._settings.attempts
        exhausted = {}  # the attempts of the messages for which this was the last one
        for receipt in receipts:
            attempts = table.attempts_of(receipt)
            if attempts and attempts.stage != WAITING:
                failed = attempts.returned(receipt.number, how, error, limit)
                if failed.cause_of_death(limit):
                    exhausted[receipt] = failed
        records = await self._records_to_bury(consumer, list(exhausted))
        # The table changes after those requests, which may fail, and before the server can deliver a message again.
        receipts = [receipt for receipt in receipts if table.can_be_returned(receipt)]
        for receipt in receipts:
            table.settled(receipt, how, error)

        living = [receipt for receipt in receipts if receipt not in exhausted]
        dead_without_record = [receipt for receipt in receipts if receipt in exhausted and receipt not in records]
        dead = [receipt for receipt in receipts if receipt in records]
        await self._acknowledge(consumer, living, _retry_after(delay_s))
        for receipt in living:
            table.return_confirmed(receipt)
        await self._acknowledge(consumer, dead_without_record, _retry_after(0.0))
        await self._acknowledge(consumer, dead, _retry_after(BURY_AGAIN_S))
        letters = []
        for receipt in dead:
            failed = exhausted[receipt]
            letters.append(self._delivery_of(consumer, receipt, records[receipt], failed, failed.cause_of_death(limit)))
        return letters

    async def _records_to_bury(self, consumer: str, receipts: Sequence[Receipt]) -> dict[Receipt, Record]:
        """The records within `DEAD_BYTES` that the server takes for unsettled. A log keeps what was finished at other nodes."""
        if not receipts:
            return {}
        info = await self._stream.find("CONSUMER.INFO", consumer)
        if info is None:
            return {}
        records: dict[Receipt, Record] = {}
        left_bytes = DEAD_BYTES
        for receipt in receipts:
            is_unsettled = info["ack_floor"]["stream_seq"] < receipt.sequence <= info["delivered"]["stream_seq"]
            record = await self._record_of(receipt) if is_unsettled else None
            if record is None:
                continue
            if records:  # the first one is taken whatever its size
                left_bytes -= nats_messages.size_of(record)
            if left_bytes < 0:
                break
            records[receipt] = record
        return records

    async def _of_present_messages(self, table: ConsumerAttempts, receipts: Sequence[Receipt]) -> list[Receipt]:
        """The receipts without those of messages that a restore has replaced."""

        def is_doubted(receipt: Receipt) -> bool:
            verdict = table.vouches_for(receipt)
            return receipt.mark <= self._doubted_mark if verdict is None else not verdict

        async def is_stored(receipt: Receipt) -> bool:
            return await self._record_of(receipt) is not None

        doubted = [receipt for receipt in receipts if is_doubted(receipt)]
        gone = {receipt for receipt, verdict in zip(doubted, await _each(is_stored, doubted), strict=True) if not verdict}
        return [receipt for receipt in receipts if receipt not in gone]

    def _doubt_receipts(self) -> None:
        self._doubted_mark = time.time_ns()
        for table in self._attempts.values():
            table.doubt()

    async def _record_of(self, receipt: Receipt) -> Record | None:
        """The record of a receipt. None: its message is not in the stream."""
        answer = await self._stream.find("STREAM.MSG.GET", request={"seq": receipt.sequence})
        record = None if answer is None else nats_messages.stored_record(self._name, answer["message"])
        if record is not None and record.mark != receipt.mark:
            self._doubt_receipts()
            return None
        return record

    async def _acknowledge(self, consumer: str, receipts: Sequence[Receipt], word: bytes) -> None:
        if not receipts:
            return
        try:
            await self._api.acknowledge([receipt.subject for receipt in receipts], word)
        except NoResponders:
            if await self._stream.find("CONSUMER.INFO", consumer) is not None:  # a forgotten consumer has nothing to settle
                raise

    def _receipt_of(self, consumer: str, subject: str) -> Receipt | None:
        """The receipt that a subject stands for. None: it is no acknowledgement of this stream and consumer."""
        match = self._receipt.fullmatch(subject) if len(subject) <= _RECEIPT_CHARACTERS else None
        if match is None or match["consumer"] != consumer:
            return None
        sequence, _, mark = map(int, subject[match.start("sequence") :].split(".")[:3])
        number = int(match["attempt"])
        return Receipt(subject, sequence, number, mark) if 0 < sequence < 1 << 63 and 0 < number < 1 << 53 else None

    # --- for operators

    async def peek(self, start: int, *, limit: int, limit_bytes: int) -> list[Delivery]:
        self._require_open()
        deadline = time.monotonic() + _PEEK_S
        shown: list[Delivery] = []
        while len(shown) < limit and (not shown or time.monotonic() < deadline):
            answer = await self._stream.find("STREAM.MSG.GET", request={"seq": start, "next_by_subj": ">"})
            if answer is None:
                break
            record = nats_messages.stored_record(self._name, answer["message"])
            limit_bytes -= nats_messages.size_of(record)
            if shown and limit_bytes < 0:
                break
            shown.append(Delivery(answer["message"]["seq"], 0, "", record, _stored_at(record)))
            start = shown[-1].sequence + 1
        return shown

    async def delete(self, sequences: Sequence[int]) -> None:
        self._require_open()
        # A cluster resets the stream's replicas when it is asked to delete a sequence that the stream has not reached.
        state = (await self._api.ask("STREAM.INFO"))["state"]
        first = max(state["first_seq"], 1)
        await _each(self._delete, [sequence for sequence in sequences if first <= sequence <= state["last_seq"]])

    async def delete_job(self, sequence: int, id: str | None) -> DeleteAnswer:
        self._require_open()
        answer = await self._stream.find("STREAM.MSG.GET", request={"seq": sequence})
        if answer is None or not has_id(nats_messages.stored_record(self._name, answer["message"]), id):
            return DeleteAnswer(deleted=False)
        return DeleteAnswer(deleted=await self._delete(sequence))

    async def _delete(self, sequence: int) -> bool:
        """Returns whether the message was there."""
        try:
            await self._api.ask("STREAM.MSG.DELETE", request={"seq": sequence, "no_erase": True})
        except Refusal as refusal:
            if refusal.number not in _NOT_DELETED or await self._stream.find("STREAM.MSG.GET", request={"seq": sequence}):
                raise
            return False
        self._stream.purged()
        return True

    async def purge(self) -> int:
        self._require_open()
        # Not up to a sequence: server 2.9 would keep the later messages, but never repeat those that workers hold.
        answer = await self._api.ask("STREAM.PURGE")
        self._stream.purged()
        return int(answer["purged"])

    async def backup(self, copy: int, position: int) -> BackupAnswer:
        raise InvalidRequest(f"the store {self._name} is a stream of JetStream: run `nats stream backup {self._name} FOLDER`")


async def _each[In, Out](request: Callable[[In], Awaitable[Out]], items: Sequence[In]) -> list[Out]:
    answers: list[Out] = []
    for at in range(0, len(items), _AT_ONCE):
        answers += await asyncio.gather(*map(request, items[at : at + _AT_ONCE]))
    return answers


def _retry_after(delay_s: float) -> bytes:
    return b'-NAK {"delay":%d}' % streams.nanoseconds(delay_s) if delay_s else b"-NAK"


def _stored_at(record: Record) -> float:
    return record.mark / 1e9


def _size(message: Msg) -> int:
    """An upper bound of what the server counts against the bytes of a pull."""
    headers = sum(len(name) + len(value.encode()) + 4 for name, value in (message.headers or {}).items())
    return len(message.data) + len(message.subject.encode()) + len(message.reply) + headers + 64
