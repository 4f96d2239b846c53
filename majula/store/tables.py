"""Queues and logs in the tables of a `StoreFile`: the requests within one transaction of a `Database`. All functions block.

No request reads more rows than it returns or deletes, so its cost does not depend on the backlog. The exceptions are
scans and searches, which have bounds of their own, and the first append with a delay, which makes an index.
"""

from __future__ import annotations

import secrets
import sqlite3
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from math import inf
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from majula.errors import Conflict, LimitReached, TooLarge
from majula.messages.base import prepare_for_threads
from majula.sqlite_file import placed_crc
from majula.store.attempts import WAITING, Attempts
from majula.store.engine import (
    BURY_AGAIN_S,
    DEAD_BYTES,
    FROZEN_S,
    MAX_DUE,
    RECONNECT_S,
    Contents,
    Delivery,
    Record,
    Settling,
    Work,
    spans,
)
from majula.store.erasure import IS_ERASED, TOMBSTONE, Erasure
from majula.store.file import MESSAGES, TOTALS, UNDELAYED_INDEX, Damaged, StoreFile, Totals, about_row, checked_row
from majula.store.job_states import JobStates
from majula.store.log_pages import ScanAnswer
from majula.store.operations import (
    DEAD,
    MAX_CONSUMERS,
    MAX_UNSETTLED,
    ConsumerLine,
    DeleteAnswer,
    EraseRequest,
    Return,
    Scan,
    Selection,
    Start,
)
from majula.store.progress import IN_PLACE, MAX_LEASES, Lease, Progress
from majula.store.receipts import Claim, read_receipts, receipt_head, receipt_tail
from majula.store.recent_ids import RecentIds
from majula.store.records import has_id
from majula.store.scans import LogScanner
from majula.store.schedules import ScheduleState
from majula.store.settings import FORWARDER, StoreSettings
from majula.store.shares import Batch, Fetched, Shares, Source
from majula.store.topic_index import BLOCK_BYTES, MAX_UNINDEXED, TopicIndex
from majula.store.waiting import DELAYED, Waiting
from majula.store.worker_ids import UNKNOWN, WorkerId
from majula.store.workers import Allowance, Workers

# What one transaction deletes at most, as requests wait meanwhile. A purge must also fit into the reserve of a full disk.
_EXPIRED: Final = 20_000
_PURGED = 1_000
_PURGED_BYTES = 32 << 20
# Dead letters that are refused come again so seldom that a fetch finds other messages too.
_BURIALS_PER_S = 10
_LONGEST_BURIAL_S = 3_600.0
# A stopping worker and `RetryLater(0)` send the same verdict. So it keeps a message's place only after so many first deliveries.
_DELIVERIES_IN_PLACE: Final = {"queue": 1, "log": 8}
_INDEX_BYTES: Final = 16  # of a message in `UNDELAYED_INDEX`
_STEP_S: Final = 1.0  # the wall clock has been set if it has moved by so much against the store's
_DOUBT_S: Final = 3_600.0  # a wall clock that is behind at the start, and is not set within this time, is taken to be right

_ONWARDS: Final = f"{MESSAGES} WHERE sequence >= ? AND NOT {IS_ERASED} ORDER BY sequence LIMIT ?"
_UNDELAYED_ONWARDS: Final = (
    f"{MESSAGES} INDEXED BY undelayed WHERE is_delayed IS NULL AND sequence >= ? ORDER BY sequence LIMIT ?"
)

_encode = msgspec.msgpack.Encoder().encode
_decode_record = msgspec.msgpack.Decoder(Record).decode


def _random() -> int:
    return secrets.randbits(32) or 1


def _as_dead(delivery: Delivery, cause: str, lease: Lease) -> Delivery:
    return replace(delivery, cause_of_death=cause, life=f"{lease.turn:x}", last_worker=lease.attempts.worker)


class Tables:
    """The SQLite tables of one store, with the methods of `Engine`. A request that raises a MajulaError has changed nothing."""

    def __init__(self, file: StoreFile, connection: sqlite3.Connection, settings: StoreSettings) -> None:
        self._file = file
        self._connection = connection
        self._settings = settings
        self._run = connection.execute
        self._waiting = Waiting(connection)
        self._shares: defaultdict[str, Shares] = defaultdict(Shares)
        self._workers: dict[str, Workers] = {}
        self._changed: set[str] = set()
        self._extended: set[str] = set()  # saved with the next change, so that a disk that refuses writes can be read
        self._served_at: float | None = None
        self._ids = RecentIds(connection)
        self._mark = 0
        """The mark of the messages of one commit; 0 before its first append."""
        rows = {name: checked_row(name, 0, data, crc) for name, data, crc in self._run("SELECT name, data, crc FROM about")}
        self.totals = msgspec.msgpack.decode(rows.pop(TOTALS, b""), type=Totals)
        self._consumers = {name: msgspec.msgpack.decode(data, type=Progress) for name, data in rows.items()}
        self._topics = TopicIndex(connection, self.totals)
        self.erasure = Erasure(file, connection, self.totals, self._first())
        self._now = self.totals.clock
        self._offset_s = self.totals.offset_s
        self._started_at = inf
        has_index = self._run("SELECT 1 FROM sqlite_master WHERE name = 'undelayed'").fetchone()
        self._undelayed_onwards = _UNDELAYED_ONWARDS if has_index else _ONWARDS
        if file.is_restored and self.totals.kind == "log":
            self.totals.epoch ^= 1 + secrets.randbelow(0xFFFF)
            self._changed.add(TOTALS)

    def check(self) -> None:
        """Raise ValueError if rows are missing, and Damaged if the store has another kind."""
        totals = self.totals
        found = self._run("SELECT (SELECT count(*) FROM messages), (SELECT count(*) FROM waiting)").fetchone()
        waiting = totals.delayed + sum(progress.retries for progress in self._consumers.values())
        if (*found, len(self._consumers)) != (totals.messages, waiting, totals.consumers):
            raise ValueError("rows are missing")
        if totals.kind != self._settings.kind:
            raise Damaged(f"{self._file.path} has a {totals.kind}: set `kind: {totals.kind}`, or move the file away")

    def set_time(self, now: float, wall: float) -> None:
        """Set the time of the next requests, by the store's clock and by the wall clock."""
        totals = self.totals
        offset_s = wall - now
        is_running = self._started_at < inf
        was_set = is_running and abs(offset_s - self._offset_s) > _STEP_S
        self._started_at = min(self._started_at, now)
        is_doubt_over = was_set or now > self._started_at + _DOUBT_S
        if is_doubt_over and totals.highest_offset_s > offset_s + _STEP_S:
            totals.highest_offset_s = offset_s
            self._changed.add(TOTALS)
        if abs(offset_s - totals.offset_s) > _STEP_S:
            self._changed.add(TOTALS)
        self._now = now
        self._offset_s = offset_s
        self._mark = 0

    # --- appends

    def append(self, records: Sequence[Record]) -> list[int]:
        self._mark = self._mark or _random()
        totals = self.totals
        now = self._now
        mark = self._mark
        sequences: list[int] = []
        rows: list[tuple[int, float, bytes, int, int | None]] = []
        delayed: list[tuple[int, Lease]] = []
        ids: dict[str, int] = {}
        size = 0
        for record in records:
            id = record.repeat_key or record.id
            sequence = id and (ids.get(id) or self._ids.sequence_of(id, now))
            if not sequence:
                sequence = totals.last + len(rows) + 1
                data = _encode(replace(record, mark=mark))
                size += len(data)
                rows.append((sequence, now, data, placed_crc(sequence, int(now), data), 1 if record.delay_s else None))
                if id:
                    ids[id] = sequence
                if record.delay_s:
                    delayed.append((sequence, Lease(Attempts(), now + record.delay_s, mark)))
            sequences.append(sequence)
        if rows:
            if delayed and self._undelayed_onwards == _ONWARDS:
                self._file.claim(totals.messages * _INDEX_BYTES)
                self._run(UNDELAYED_INDEX)
                self._undelayed_onwards = _UNDELAYED_ONWARDS
            self._make_space(size)
            self._connection.executemany("INSERT INTO messages VALUES (?, ?, ?, ?, ?)", rows)
            self._ids.add(ids, now)
            if delayed:
                self._waiting.add(DELAYED, delayed)
            totals.last += len(rows)
            totals.messages += len(rows)
            totals.delayed += len(delayed)
            totals.bytes += size
            self._changed.add(TOTALS)
        return sequences

    def _make_space(self, size: int) -> None:
        settings = self._settings
        excess = self.totals.bytes + size - settings.max_bytes
        if size > settings.max_bytes:
            raise TooLarge(f"these messages have {size} bytes, the store {settings.name} keeps {settings.max_bytes} in all")
        if excess > 0 and settings.kind == "queue":
            raise LimitReached(settings.queue_is_full(), limit="max_bytes")
        self._file.claim(size)
        if excess > 0:
            self._drop_oldest(lambda _, __, dropped_bytes: dropped_bytes < excess)

    # --- schedules

    def advance_schedule(self, name: str, state: ScheduleState, jobs: Sequence[Record]) -> None:
        """Append the jobs of a schedule and note its state: both or neither."""
        self.append(jobs)
        self.totals.schedules[name] = state
        self._changed.add(TOTALS)

    def forget_removed_schedules(self) -> None:
        """Delete the states of the schedules that the settings no longer have."""
        for name in self.totals.schedules.keys() - {schedule.name for schedule in self._settings.schedules}:
            del self.totals.schedules[name]
            self._changed.add(TOTALS)

    # --- deliveries

    def fetch(
        self,
        consumer: str,
        limit: int,
        limit_bytes: int,
        start: Start,
        announces: bool = False,
        *,
        worker: WorkerId = UNKNOWN,
        wait_s: float = 0.0,
    ) -> Fetched:
        """The next messages of a consumer, as far as `Workers` allows them to this worker.

        Args:
            announces: the worker will say when it runs a suspect alone.
            wait_s: for how long the fetch stays open if it gets nothing, unless `end_wait` is called.
        """
        progress = self._consumers.get(consumer) or self._add_consumer(consumer, start)
        progress.drop_before(self._first())
        workers = self._workers_of(consumer)
        allowance = workers.allowance(worker, limit, self._now)
        batch = Batch(
            allowance.limit,
            limit_bytes,
            turn=_random(),
            worker=worker.number,
            is_excused=allowance.is_held_back,
            announces=announces,
        )
        if batch.room:
            self._fill(consumer, batch, retries_due_at=self._now - allowance.retry_lag_s)
        if batch.deliveries:
            progress.note_holder(worker)
            workers.delivered(worker.number, allowance, self._now)
            return Fetched(batch.deliveries)
        workers.begin_wait(worker.number, allowance, until=self._now + wait_s)
        return Fetched([], self._next_due_at(consumer, allowance) - self._now, allowance.is_restricted, allowance.is_trial)

    def end_wait(self, consumer: str, worker: WorkerId) -> None:
        """Note that the open fetch of a worker has ended before its time."""
        if workers := self._workers.get(consumer):
            workers.end_wait(worker.number)

    def _workers_of(self, consumer: str) -> Workers:
        if consumer not in self._workers:
            self._workers[consumer] = Workers(self._consumers[consumer], self._settings.attempts, self._now)
        return self._workers[consumer]

    def _max_leases(self) -> int:
        """On a full disk, retries stay among the leases, and all must fit into the reserve."""
        return MAX_UNSETTLED if self._file.is_full else MAX_LEASES

    def _free_leases(self, progress: Progress) -> int:
        return max(self._max_leases() - len(progress.leases), 0)

    def _fill(self, consumer: str, batch: Batch, *, retries_due_at: float) -> None:
        """Lease messages. Those that a silent or stopping worker has left come first, and the others get their `Shares`.

        retries_due_at: a message that has been delivered before is taken only if it was due by then.
        """
        progress = self._consumers[consumer]
        lapsed = progress.lapsed(retries_due_at)
        has_retries = progress.retries and retries_due_at > -inf
        if lapsed or has_retries:
            self._lease_due(consumer, self._interrupted(consumer, lapsed, batch.room), batch)
        held_retries = {sequence: lease for sequence, lease in lapsed if not lease.is_interrupted}

        def add(source: Source, count: int) -> None:
            new_leases = min(count, self._free_leases(progress))
            if source == "new":
                self._lease_new(consumer, batch, new_leases)
            elif source == "delayed":
                self._lease_due(consumer, self._waiting.due(DELAYED, self._now, new_leases), batch)
            else:
                due = [*held_retries.items(), *self._waiting.due(consumer, retries_due_at, new_leases)]
                due = sorted(due, key=lambda entry: entry[1].due_at)[:count]
                self._lease_due(consumer, due, batch)
                for sequence, _ in due:
                    held_retries.pop(sequence, None)

        sources: set[Source] = set()
        if has_retries or held_retries:
            sources.add("retries")
        if self.totals.delayed:
            sources.add("delayed")
        if progress.cursor < self.totals.last:
            sources.add("new")
        self._shares[consumer].fill(batch, sources, add)

    def _interrupted(self, consumer: str, lapsed: list[tuple[int, Lease]], limit: int) -> list[tuple[int, Lease]]:
        """The messages that go first: those of silent workers, with the suspects ahead, and then those handed back."""
        progress = self._consumers[consumer]
        found = [(sequence, lease) for sequence, lease in lapsed if lease.is_interrupted][:limit]
        found.sort(key=lambda entry: not entry[1].attempts.is_suspect)
        if progress.retries:
            found += self._waiting.due(consumer, IN_PLACE, min(limit - len(found), self._free_leases(progress)))
        return found

    def _lease_due(self, consumer: str, due: list[tuple[int, Lease]], batch: Batch) -> None:
        """Lease messages whose former leases, or whose delays, have ended, for as long as the batch takes them."""
        for sequence, former in due:
            row = self._row(sequence)
            if not batch.reserve(len(checked_row(*row))):
                return
            delivery = self._lease_again(consumer, row, former, batch)
            batch.deliveries.append(delivery)
            if delivery.is_suspect:  # they come first, so no living message is before it
                batch.close()
                return

    def _lease_again(self, consumer: str, row: Any, former: Lease, batch: Batch) -> Delivery:
        sequence, stored_at, data, _ = row
        record = _decode_record(data)
        progress = self._consumers[consumer]
        if sequence not in progress.leases:
            self._stop_waiting(consumer, sequence, sequence)
        is_worker = not self._is_forwarder(consumer)  # an outage is no fault of a message
        cause = former.attempts.cause_of_death(self._settings.attempts if is_worker else 0)
        if former.attempts.stage != WAITING and self._workers_of(consumer).fell_silent(sequence, former, self._now):
            former = replace(former, history=former.attempts.pardoned())
            cause = ""
        due_at = self._now + self._settings.ack_s
        if cause:  # it keeps its turn, so that a repeated burial has the same `life`
            history = progress.with_worker(former.attempts.given_up(cause), former.worker)
            lease = replace(former, history=history, due_at=due_at, mark=record.mark)
        else:
            history = former.attempts.delivered(announces=batch.announces)
            lease = batch.lease(history, due_at, record.mark)
        progress.leases[sequence] = lease
        self._changed.add(consumer)
        receipt = f"{receipt_head(self.totals.file_id, consumer)}{sequence}{receipt_tail(history.count, record.mark, lease.turn)}"
        delivery = Delivery(sequence, history.count, receipt, record, stored_at + self._offset_s, failures=history.failures)
        if cause:
            return _as_dead(delivery, cause, lease)
        return replace(delivery, is_suspect=is_worker and former.attempts.is_suspect, is_excused=lease.is_excused)

    def _lease_new(self, consumer: str, batch: Batch, count: int) -> None:
        """Lease up to `count` messages after the consumer's cursor, for as long as the batch takes them."""
        progress = self._consumers[consumer]
        head = receipt_head(self.totals.file_id, consumer)
        mark = None
        with closing(self._run(self._undelayed_onwards, (self.erasure.skip(progress.cursor + 1), count))) as rows:
            for sequence, stored_at, data, crc in rows:
                if not batch.reserve(len(checked_row(sequence, stored_at, data, crc))):
                    break
                record = _decode_record(data)
                if record.mark != mark:  # the messages of one commit have the same
                    mark = record.mark
                    lease = batch.lease(1, self._now + self._settings.ack_s, mark)
                    tail = receipt_tail(1, mark, batch.turn)
                    self._changed.add(consumer)
                progress.cursor = sequence
                progress.leases[sequence] = lease
                shown_at = stored_at + self._offset_s
                delivery = Delivery(sequence, 1, f"{head}{sequence}{tail}", record, shown_at, is_excused=batch.is_excused)
                batch.deliveries.append(delivery)

    def _waiting_names(self, consumer: str, progress: Progress) -> list[str]:
        """The names under which the consumer has rows in `Waiting`."""
        names = []
        if progress.retries:
            names.append(consumer)
        if self.totals.delayed:
            names.append(DELAYED)
        return names

    def _next_due_at(self, consumer: str, allowance: Allowance) -> float:
        """When a fetch that has got nothing may get a message, unless a request comes first."""
        if not allowance.limit:
            return allowance.changes_at
        progress = self._consumers[consumer]
        times = [allowance.changes_at, progress.next_due_at() + allowance.retry_lag_s]
        if self._free_leases(progress):
            if progress.retries:
                times.append(self._waiting.next_due_at(consumer) + allowance.retry_lag_s)
            if self.totals.delayed:
                times.append(self._waiting.next_due_at(DELAYED))
        return min(times)

    def _stop_waiting(self, consumer: str | None, first: int, last: int) -> None:
        """Remove these sequences from the delayed messages, and from the retries of a consumer, or with None of all."""
        if self.totals.delayed:
            self.totals.delayed -= self._waiting.remove(DELAYED, first, last)
        names = self._consumers if consumer is None else [consumer]
        for name in names:
            progress = self._consumers[name]
            if progress.retries and (count := self._waiting.remove(name, first, last)):
                progress.retries -= count
                self._changed.add(name)

    def _row(self, sequence: int) -> Any:
        row = self._run(f"{MESSAGES} WHERE sequence = ?", (sequence,)).fetchone()
        if row is None:
            raise ValueError(f"message {sequence} is missing")
        return row

    def _first(self) -> int:
        """The oldest sequence that is kept, or else the next one."""
        return int(self._run("SELECT min(sequence) FROM messages").fetchone()[0] or self.totals.last + 1)

    def _is_forwarder(self, consumer: str) -> bool:
        return consumer == FORWARDER and bool(self._settings.forward)

    def _add_consumer(self, consumer: str, start: Start) -> Progress:
        name = self._settings.name
        if self._settings.kind == "queue" and any(map(self._is_forwarder, self._consumers)):
            raise Conflict(f"the queue {name} forwards its messages: consume them from {self._settings.forward}, or peek here")
        if self._settings.kind == "queue" and self._consumers:
            raise Conflict(f"the queue {name} has the consumer {next(iter(self._consumers))}: use that name, or forget it first")
        if len(self._consumers) >= MAX_CONSUMERS:
            raise LimitReached(f"the store {name} has {MAX_CONSUMERS} consumers: forget one", limit="consumers")
        cursor = 0
        if self._settings.kind == "log" and start != "first":
            cursor = self.totals.last if start == "new" else start - 1
        progress = self._consumers[consumer] = Progress(cursor)
        self._changed.add(consumer)
        return progress

    def settle(self, consumer: str, receipts: Sequence[str], how: Settling, delay_s: float, error: str = "") -> list[Delivery]:
        claims = read_receipts(receipts, self.totals.file_id, consumer, store=self._settings.name)
        progress = self._consumers.get(consumer)
        if progress is None or not claims:
            return []
        self._changed.add(consumer)
        if how in ("done", "drop"):
            self._finish(consumer, claims, how)
            return []
        if how in ("retry", "postpone", "give_up"):
            progress.drop_before(self._first())
            return self._return(consumer, self._claimed(consumer, claims), how, delay_s, error)
        for sequence, lease in self._claimed(consumer, claims).items():
            if sequence in progress.leases and lease.attempts.stage != WAITING:
                history = lease.history if how == "working" else lease.attempts.announced(is_alone=how == "alone")
                progress.leases[sequence] = replace(lease, history=history, due_at=self._now + self._settings.ack_s)
        return []

    def _claimed(self, consumer: str, claims: Sequence[Claim]) -> dict[int, Lease]:
        """The leases of these claims, by sequence. A worker whose message has gone to another one has no say in it."""
        progress = self._consumers[consumer]
        claimed = {}
        for sequence, attempt, mark, turn in claims:
            lease = progress.leases.get(sequence) or (self._waiting.find(consumer, sequence) if progress.retries else None)
            if lease is not None and (lease.attempts.count, lease.mark, lease.turn) == (attempt, mark, turn):
                claimed[sequence] = lease
        return claimed

    def _return(self, consumer: str, leases: dict[int, Lease], how: Return, delay_s: float, error: str) -> list[Delivery]:
        """Apply a verdict other than `done`. Returns the messages that it gives up."""
        progress = self._consumers[consumer]
        excused = self._workers_of(consumer).failed(leases, self._now) if how == "retry" else set()
        head = receipt_head(self.totals.file_id, consumer)
        dead: list[Delivery] = []
        dead_bytes = 0
        for sequence, lease in leases.items():
            attempt = lease.attempts.count
            attempts = lease.attempts.returned(
                attempt, "postpone" if sequence in excused else how, error, self._settings.attempts
            )
            keeps_place = how == "postpone" and not delay_s and attempt <= _DELIVERIES_IN_PLACE[self._settings.kind]
            returned = replace(lease, history=attempts, due_at=IN_PLACE if keeps_place else self._now + delay_s)
            if cause := attempts.cause_of_death(self._settings.attempts):
                returned = replace(lease, history=progress.with_worker(attempts, lease.worker), due_at=self._now)
                if dead_bytes < DEAD_BYTES:
                    receipt = f"{head}{sequence}{receipt_tail(attempt, lease.mark, lease.turn)}"
                    shown = replace(self._shown(self._row(sequence)), attempt=attempt, receipt=receipt)
                    dead.append(_as_dead(shown, cause, returned))
                    dead_bytes += len(shown.record.data)
                    pause_s = max(BURY_AGAIN_S, min(progress.retries / _BURIALS_PER_S, _LONGEST_BURIAL_S))
                    returned = replace(returned, due_at=self._now + pause_s)
            if cause or lease.attempts.stage != WAITING:  # else the delay of the first verdict stands
                self._postpone(consumer, sequence, returned)
        return dead

    def _finish(self, consumer: str, claims: Sequence[Claim], how: Settling) -> None:
        """Apply `done` or `drop`, also of a worker that has been silent for too long."""
        progress = self._consumers[consumer]
        finished = []
        successful: set[int] = set()
        for sequence, attempt, mark, turn in claims:
            lease = progress.leases.get(sequence) or (self._waiting.find(consumer, sequence) if progress.retries else None)
            if lease is None or lease.mark != mark:
                continue
            if how == "done" and not isinstance(lease.history, int) and lease.history.was_returned(attempt):
                continue
            self._release(consumer, sequence)
            finished.append(sequence)
            if how == "done" and lease.turn == turn:  # else the lease is another worker's by now
                successful.add(lease.worker)
        for worker in successful:
            self._workers_of(consumer).succeeded(worker, self._now)
        if self._settings.kind == "queue":
            self._delete(finished)

    def _postpone(self, consumer: str, sequence: int, lease: Lease) -> None:
        progress = self._consumers[consumer]
        if self._file.is_full and sequence in progress.leases:  # rows without a limit would use up the reserve
            progress.leases[sequence] = lease
            return
        self._release(consumer, sequence)
        self._waiting.add(consumer, [(sequence, lease)])
        progress.retries += 1

    def _release(self, consumer: str, sequence: int) -> None:
        """The message no longer has a lease, and no longer waits for a retry."""
        if self._consumers[consumer].leases.pop(sequence, None) is None:
            self._stop_waiting(consumer, sequence, sequence)

    def skip_downtime(self) -> None:
        """Extend the leases by the time in which the store could not hear its workers. Call it at least each second.

        In a file that was just opened, also after a failure, that is the time since its last write.
        """
        served_at = self._served_at
        self._served_at = self._now
        if served_at is None:
            served_at = self.totals.clock
        elif self._now - served_at < FROZEN_S:
            return
        away_s = self._now - served_at
        reconnected_at = self._now + min(self._settings.ack_s + away_s, RECONNECT_S)
        for name, progress in self._consumers.items():
            if progress.leases and not self._is_forwarder(name):
                progress.extend_leases(served_at, away_s, reconnected_at)
                self._extended.add(name)

    def reclaim(self, consumer: str) -> None:
        """End the leases of a consumer whose only worker has restarted."""
        if (progress := self._consumers.get(consumer)) and progress.leases:
            progress.leases = {sequence: replace(lease, due_at=self._now) for sequence, lease in progress.leases.items()}
            self._changed.add(consumer)

    def forget(self, consumer: str) -> None:
        progress = self._consumers.get(consumer)
        if progress is None:
            return
        if self._settings.kind == "queue":  # the next consumer finds a message with a delay only among the waiting ones
            query = f"{MESSAGES} WHERE sequence = ? AND is_delayed"
            for sequence in [*progress.leases, *self._waiting.sequences(consumer, self.totals.last)]:
                if row := self._run(query, (sequence,)).fetchone():
                    record = _decode_record(checked_row(*row))
                    self._waiting.add(DELAYED, [(sequence, Lease(Attempts(), self._now, record.mark))])
                    self.totals.delayed += 1
        self._waiting.remove(consumer, 0, self.totals.last)
        del self._consumers[consumer]
        self._shares.pop(consumer, None)
        self._workers.pop(consumer, None)
        self._changed.add(consumer)

    # --- looking

    def peek(self, start: int, limit: int, limit_bytes: int) -> list[Delivery]:
        with closing(self._run(_ONWARDS, (self.erasure.skip(start), limit))) as rows:
            return self._described(rows, limit_bytes)

    def find(self, only: Selection, start: int, limit: int, limit_bytes: int) -> tuple[list[Delivery], int]:
        """A `peek` of some jobs of a queue. If it finds none, it may also return a sequence at which to go on."""
        sequences, following = self._job_states().find(only, start, limit)
        return self._described(map(self._row, sequences), limit_bytes), following

    def _described(self, rows: Iterable[Any], limit_bytes: int) -> list[Delivery]:
        shown: list[Delivery] = []
        for row in rows:
            limit_bytes -= len(checked_row(*row))
            if limit_bytes < 0 and shown:
                break
            shown.append(self._shown(row))
        if self._settings.kind == "log":  # each of its consumers would have states of its own
            return shown
        return list(map(self._job_states().describe, shown))

    def _job_states(self) -> JobStates:
        consumer, progress = next(iter(self._consumers.items()), ("", Progress()))
        progress.drop_before(self._first())
        is_forwarder = self._is_forwarder(consumer)
        return JobStates(self._waiting, consumer, progress, now=self._now, offset_s=self._offset_s, is_forwarder=is_forwarder)

    def _shown(self, row: Any) -> Delivery:
        record = _decode_record(checked_row(*row))
        return Delivery(row[0], 0, "", record, row[1] + self._offset_s)

    def contents(self) -> Contents:
        totals = self.totals
        first = self._first()
        newest = self._run("SELECT max(sequence) FROM messages").fetchone()[0] or 0  # later ones may have been damaged
        overdue_s = max(round(self._now - self._waiting.next_due_at(DELAYED), 3), 0.0) if totals.delayed else 0.0
        lines = []
        for name, progress in sorted(self._consumers.items()):
            progress.drop_before(first)
            unsettled = len(progress.leases) + progress.retries
            unfetched = max(0, newest - progress.cursor) - self.erasure.count(after=progress.cursor)
            backlog = totals.messages if totals.kind == "queue" else unsettled + unfetched
            oldest_s = max(self._age_s(self._undelayed_onwards, progress.cursor + 1), overdue_s)
            if unsettled:
                oldest = min([*progress.leases, *self._waiting.sequences(name, totals.last, 1)])
                oldest_s = max(oldest_s, self._age_s(_ONWARDS, oldest))
            max_leases = min(MAX_UNSETTLED * max(len(progress.holders()), 1), self._max_leases())
            lines.append(ConsumerLine(name, backlog, unsettled, oldest_s, max_leases + progress.retries))
        oldest_s = max(self._age_s(self._undelayed_onwards, first), overdue_s, *(line.oldest_s for line in lines))
        unread_s = self._now - totals.unread_at if totals.unread else inf
        work = self._work() if totals.kind == "queue" else Work()
        erased = self.erasure.count()
        size_bytes = totals.bytes - erased * len(TOMBSTONE)
        figures = (
            totals.messages - erased,
            size_bytes,
            totals.last,
            oldest_s,
            tuple(lines),
            totals.unread,
            unread_s,
            totals.delayed,
        )
        held_back = tuple(worker for name, workers in self._workers.items() for worker in workers.held_back(name, self._now))
        return Contents(*figures, work, held_back)

    def _work(self) -> Work:
        consumer, progress = next(iter(self._consumers.items()), ("", Progress()))
        running = [lease for lease in progress.leases.values() if lease.due_at > self._now]
        due = self.totals.messages - self.totals.delayed - progress.retries - len(running)
        due += sum(self._waiting.count_due(name, self._now, MAX_DUE) for name in self._waiting_names(consumer, progress))
        return Work(due, has_worker=any(lease.attempts.stage != WAITING for lease in running))

    def _age_s(self, query: str, sequence: int) -> float:
        """The age of the query's first message from this sequence on, since the end of its delay; 0: there is none."""
        row = self._run(query, (self.erasure.skip(sequence), 1)).fetchone()
        if row is None:
            return 0.0
        return round(float(self._now - _decode_record(checked_row(*row)).delay_s - row[1]), 3)

    # --- followers

    def scan(self, scan: Scan, message_bytes: int) -> ScanAnswer:
        first = self._first()
        scanner = LogScanner(self._connection, self.totals, first=first, offset_s=self._offset_s, message_bytes=message_bytes)
        return scanner.scan(scan)

    def needs_indexing(self, unindexed: int = MAX_UNINDEXED) -> bool:
        """Whether the index lacks so many messages, and the disk has space for them."""
        return self.totals.last - self.totals.prefixes_indexed >= unindexed and self._file.can_spare(BLOCK_BYTES)

    def index_topics(self) -> None:
        """Add some of the messages to the index of topics, if that is needed."""
        if self.needs_indexing():
            self._topics.extend()
            self._changed.add(TOTALS)

    # --- deleting

    def delete(self, sequences: Sequence[int]) -> None:
        self._delete(sequences)
        self._withdraw(sequences)

    def erase(self, request: EraseRequest, start: int, last: int) -> tuple[int, int]:
        """Erase some of the messages from `start` to `last`. Return their number, and the next `start`, or 0 at the end."""
        rows, following = self.erasure.find(request, start, last)
        if rows and not request.dry_run:
            self.erasure.overwrite(rows)
            self._withdraw([row[0] for row in rows])
            self._changed.add(TOTALS)
        return len(rows), following

    def _withdraw(self, sequences: Sequence[int]) -> None:
        """End the leases, retries and delays of these messages."""
        for first, last in spans(sequences):
            self._stop_waiting(None, first, last)
        for name, progress in self._consumers.items():
            for sequence in progress.leases.keys() & sequences:
                del progress.leases[sequence]
                self._changed.add(name)

    def delete_job(self, sequence: int, id: str | None) -> DeleteAnswer:
        found = self.peek(sequence, 1, 0)
        if not found or found[0].sequence != sequence or not has_id(found[0].record, id):
            return DeleteAnswer(deleted=False)
        self.delete([sequence])
        # A program that moves a job deletes it, and appends it again under the same id. That is no repetition.
        # A dead letter keeps its id, because its queue repeats the append if the confirmation was lost.
        if not self._settings.name.endswith(DEAD):
            self._ids.free(found[0].record.id)
        return DeleteAnswer(deleted=True, was_running=found[0].state == "running")

    def _delete(self, sequences: Sequence[int]) -> None:
        for span in spans(sequences):
            (size,) = self._run("SELECT sum(length(data)) FROM messages WHERE sequence BETWEEN ? AND ?", span).fetchone()
            if size is not None:  # else they have expired
                self.totals.messages -= self._run("DELETE FROM messages WHERE sequence BETWEEN ? AND ?", span).rowcount
                self.totals.bytes -= size
                self._changed.add(TOTALS)

    def purge(self, last: int) -> int:
        """Delete some of the messages and tombstones up to this sequence. Return their number, or 0 if none is left."""
        return self._drop_oldest(lambda _, count, size: count < _PURGED and size < _PURGED_BYTES, last=last, is_loss=False)

    def expire(self) -> None:
        """Delete some of the messages beyond `max_age_s`, and of the ids and rows of the index that no longer count."""
        if self.totals.indexed and self._file.can_spare(BLOCK_BYTES):
            self._topics.trim(self._first())
        if max_age_s := self._settings.max_age_s:
            self._drop_oldest(lambda stored_at, count, _: stored_at <= self._now - max_age_s and count < _EXPIRED)
        self._ids.expire(_EXPIRED, self._now)

    def _drop_oldest(self, goes: Callable[[float, int, int], bool], *, last: float = inf, is_loss: bool = True) -> int:
        """Delete the oldest messages, and return their number.

        goes: decides whether a message is deleted, by its time and by the number and bytes of those before it.
        """
        gone: list[tuple[int, int]] = []
        messages: list[int] = []  # those of them that are no tombstones
        size = 0
        query = f"SELECT sequence, stored_at, length(data), {IS_ERASED} FROM messages ORDER BY sequence"  # noqa: S608 - a constant
        with closing(self._run(query)) as rows:
            for sequence, stored_at, length, is_erased in rows:
                if not isinstance(stored_at, float) or not isinstance(length, int):
                    raise ValueError(f"message {sequence} is malformed")
                if sequence > last or not goes(stored_at, len(gone), size):
                    break
                gone.append((sequence, length))
                if not is_erased:
                    messages.append(sequence)
                self.totals.dropped_at = stored_at
                size += length
        if gone:
            self.totals.messages -= len(gone)
            self.totals.bytes -= size
            if is_loss and messages:
                self._count_unread(messages)
            self.erasure.drop_oldest(gone)
            self._stop_waiting(None, 0, gone[-1][0])
            self._changed.add(TOTALS)
        return len(gone)

    def _count_unread(self, gone: Sequence[int]) -> None:
        """Count the deleted messages that a consumer has not finished. A log without consumers is kept for no one."""
        unread = set(gone)
        if self._settings.kind == "log":
            slowest = min((progress.cursor for progress in self._consumers.values()), default=gone[-1])
            unread = {sequence for sequence in gone if sequence > slowest}
        for name, progress in self._consumers.items():
            if self._is_forwarder(name):  # it has its batch in memory, and still sends it
                if self._settings.kind == "queue":
                    unread -= progress.leases.keys()
                continue
            unread.update(sequence for sequence in progress.leases if gone[0] <= sequence <= gone[-1])
            if progress.retries:
                unread.update(self._waiting.sequences(name, gone[-1]))
        if unread:
            self.totals.unread += len(unread)
            self.totals.unread_at = self._now

    def accept_loss(self) -> None:
        """Forget that this file replaces a vanished one."""
        self.totals.lost = 0
        self._changed.add(TOTALS)

    def save(self) -> bool:
        """Write the totals and the consumers, if requests have changed any."""
        if not self._changed:
            return False
        self.totals.consumers = len(self._consumers)
        self.totals.note_time(self._now, self._offset_s)
        for name in self._changed | self._extended | {TOTALS}:
            value = self.totals if name == TOTALS else self._consumers.get(name)
            if value is None:
                self._run("DELETE FROM about WHERE name = ?", (name,))
                continue
            if self._file.is_full and isinstance(value, Progress):
                value.shorten_errors()
            _, data, crc = row = about_row(name, value)
            # REPLACE would also write the page of the index.
            if not self._run("UPDATE about SET data = ?, crc = ? WHERE name = ?", (data, crc, name)).rowcount:
                self._run("INSERT INTO about VALUES (?, ?, ?)", row)
        self._changed.clear()
        self._extended.clear()
        return True


prepare_for_threads(Totals, Progress)
