"""The consumers of an SQLite store: what a fetch leases, and what a verdict does. All functions block.

A message that a consumer has not finished is in one of three places:

    after the cursor of its `Progress`    it was never delivered, and has no delay
    among the leases of its `Progress`    a worker has it, or has fallen silent
    in `Waiting`                          it waits for a retry, or for the end of its delay

On a full disk, retries stay among the leases.
"""

from __future__ import annotations

import secrets
from collections import defaultdict
from collections.abc import Sequence
from contextlib import closing
from math import inf
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from majula.errors import Conflict, LimitReached
from majula.store.attempts import WAITING, Attempts
from majula.store.clock import StoreClock
from majula.store.engine import (
    BURY_AGAIN_S,
    DEAD_BYTES,
    FROZEN_S,
    MAX_DUE,
    RECONNECT_S,
    Delivery,
    HeldBack,
    Record,
    Settling,
    Work,
    spans,
)
from majula.store.file import StoreFile, Totals, checked_row
from majula.store.job_states import JobStates
from majula.store.message_rows import MessageRows, as_shown
from majula.store.operations import MAX_CONSUMERS, MAX_UNSETTLED, ConsumerLine, Return, Start
from majula.store.progress import IN_PLACE, MAX_LEASES, Lease, Progress
from majula.store.receipts import Claim, read_receipts, receipt_head, receipt_tail
from majula.store.settings import FORWARDER, StoreSettings
from majula.store.shares import Batch, Fetched, Shares, Source
from majula.store.waiting import DELAYED, Waiting
from majula.store.worker_ids import UNKNOWN, WorkerId
from majula.store.workers import Allowance, Workers

# Dead letters that are refused come again so seldom that a fetch finds other messages too.
_BURIALS_PER_S = 10
_MAX_BURIAL_S = 3_600.0
# A stopping worker and `RetryLater(0)` send the same verdict. So it keeps a message's place only after so many first deliveries.
_DELIVERIES_IN_PLACE: Final = {"queue": 1, "log": 8}

_decode_record = msgspec.msgpack.Decoder(Record).decode


def _as_dead(delivery: Delivery, cause: str, lease: Lease) -> Delivery:
    return replace(delivery, cause_of_death=cause, life=f"{lease.turn:x}", last_worker=lease.attempts.worker)


class Consumers:
    """All consumers of one store. `Engine` describes `fetch`, `settle` and `forget`, and `Tables` saves what they change.

    Args:
        progress: how far each consumer has come according to the file, by its name.
    """

    def __init__(
        self,
        progress: dict[str, Progress],
        *,
        settings: StoreSettings,
        file: StoreFile,
        totals: Totals,
        clock: StoreClock,
        messages: MessageRows,
        waiting: Waiting,
    ) -> None:
        self._progress = progress
        self._settings = settings
        self._file = file
        self._totals = totals
        self._clock = clock
        self._messages = messages
        self._waiting = waiting
        self._shares: defaultdict[str, Shares] = defaultdict(Shares)
        self._workers: dict[str, Workers] = {}
        self._changed: set[str] = set()
        self._extended: set[str] = set()
        """The consumers whose leases were extended. They are saved with the next change, so that a disk that refuses writes
        can still be read."""
        self._served_at: float | None = None
        """The time of the last `skip_downtime`."""

    def __len__(self) -> int:
        return len(self._progress)

    # --- fetches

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
        """Lease the next messages of a consumer, as far as `Workers` allows them to this worker.

        Args:
            announces: whether the worker will say when it runs a suspect alone.
            wait_s: for how long the fetch stays open if it gets nothing, unless `end_wait` is called.
        """
        now = self._clock.now
        progress = self._progress.get(consumer)
        if progress is None:
            progress = self._add(consumer, start)
        progress.drop_before(self._messages.first())

        workers = self._workers_of(consumer)
        allowance = workers.allowance(worker, limit, now)
        batch = Batch(
            allowance.limit,
            limit_bytes,
            turn=secrets.randbits(32) or 1,  # 0 is the turn of a lease that version 0.2 has stored.
            worker=worker.number,
            is_excused=allowance.is_held_back,
            announces=announces,
        )
        if batch.room:
            self._fill(consumer, batch, retries_due_at=now - allowance.retry_lag_s)
        if batch.deliveries:
            progress.note_holder(worker)
            workers.delivered(worker.number, allowance, now)
            return Fetched(batch.deliveries)

        workers.begin_wait(worker.number, allowance, until=now + wait_s)
        due_in_s = self._next_due_at(consumer, allowance) - now
        return Fetched([], due_in_s, allowance.is_restricted, allowance.is_trial)

    def end_wait(self, consumer: str, worker: WorkerId) -> None:
        """Note that the open fetch of a worker has ended before its time."""
        if workers := self._workers.get(consumer):
            workers.end_wait(worker.number)

    def _add(self, consumer: str, start: Start) -> Progress:
        """Create a consumer. Raise Conflict or LimitReached if the store can have no further one."""
        name = self._settings.name
        is_queue = self._settings.kind == "queue"
        if is_queue and any(map(self._is_forwarder, self._progress)):
            raise Conflict(f"the queue {name} forwards its messages: consume them from {self._settings.forward}, or peek here")
        if is_queue and self._progress:
            raise Conflict(f"the queue {name} has the consumer {next(iter(self._progress))}: use that name, or forget it first")
        if len(self._progress) >= MAX_CONSUMERS:
            raise LimitReached(f"the store {name} has {MAX_CONSUMERS} consumers: forget one", limit="consumers")

        if is_queue or start == "first":
            cursor = 0
        elif start == "new":
            cursor = self._totals.last
        else:
            cursor = start - 1
        progress = Progress(cursor)
        self._progress[consumer] = progress
        self._changed.add(consumer)
        return progress

    def _is_forwarder(self, consumer: str) -> bool:
        return consumer == FORWARDER and bool(self._settings.forward)

    def _workers_of(self, consumer: str) -> Workers:
        if consumer not in self._workers:
            self._workers[consumer] = Workers(self._progress[consumer], self._settings.attempts, self._clock.now)
        return self._workers[consumer]

    def _max_leases(self) -> int:
        # On a full disk, retries stay among the leases, and all must fit into the reserve.
        return MAX_UNSETTLED if self._file.is_full else MAX_LEASES

    def _free_leases(self, progress: Progress) -> int:
        return max(self._max_leases() - len(progress.leases), 0)

    def _fill(self, consumer: str, batch: Batch, *, retries_due_at: float) -> None:
        """Lease messages. Those that a silent or stopping worker has left come first, and the others get their `Shares`.

        Args:
            retries_due_at: a message that has been delivered before is taken only if it was due by then.
        """
        progress = self._progress[consumer]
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
                self._lease_due(consumer, self._waiting.due(DELAYED, self._clock.now, new_leases), batch)
            else:
                due = [*held_retries.items(), *self._waiting.due(consumer, retries_due_at, new_leases)]
                due = sorted(due, key=lambda entry: entry[1].due_at)[:count]
                self._lease_due(consumer, due, batch)
                for sequence, _ in due:
                    held_retries.pop(sequence, None)

        sources: set[Source] = set()
        if has_retries or held_retries:
            sources.add("retries")
        if self._totals.delayed:
            sources.add("delayed")
        if progress.cursor < self._totals.last:
            sources.add("new")
        self._shares[consumer].fill(batch, sources, add)

    def _interrupted(self, consumer: str, lapsed: list[tuple[int, Lease]], limit: int) -> list[tuple[int, Lease]]:
        """Return the messages that go first: those of silent workers, with the suspects ahead, and then those handed back."""
        progress = self._progress[consumer]
        interrupted = [(sequence, lease) for sequence, lease in lapsed if lease.is_interrupted][:limit]
        interrupted.sort(key=lambda entry: not entry[1].attempts.is_suspect)
        if progress.retries:
            new_leases = min(limit - len(interrupted), self._free_leases(progress))
            interrupted += self._waiting.due(consumer, IN_PLACE, new_leases)
        return interrupted

    def _lease_due(self, consumer: str, due: list[tuple[int, Lease]], batch: Batch) -> None:
        """Lease messages whose former leases, or whose delays, have ended, for as long as the batch takes them."""
        read_row = self._messages.row
        for sequence, former in due:
            row = read_row(sequence)
            if not batch.reserve(len(checked_row(*row))):
                return
            delivery = self._lease_again(consumer, row, former, batch)
            batch.deliveries.append(delivery)
            # A suspect runs alone. Suspects come first, so no living message is before it.
            if delivery.is_suspect:
                batch.close()
                return

    def _lease_again(self, consumer: str, row: Any, former: Lease, batch: Batch) -> Delivery:
        """Lease a message that is due. It is delivered as a dead one if it has no attempt left."""
        clock = self._clock
        sequence, stored_at, data, _ = row
        record = _decode_record(data)
        progress = self._progress[consumer]
        if sequence not in progress.leases:
            self.stop_waiting(sequence, sequence, consumer)

        # The forwarder has no limit of attempts, because an outage is no fault of a message.
        is_worker = not self._is_forwarder(consumer)
        cause = former.attempts.cause_of_death(self._settings.attempts if is_worker else 0)
        if former.attempts.stage != WAITING:
            is_pardoned = self._workers_of(consumer).fell_silent(sequence, former, clock.now)
            if is_pardoned:
                former = replace(former, history=former.attempts.pardoned())
                cause = ""

        due_at = clock.now + self._settings.ack_s
        if cause:
            # The lease keeps its turn, so that a repeated burial has the same `life`.
            history = progress.with_worker(former.attempts.given_up(cause), former.worker)
            lease = replace(former, history=history, due_at=due_at, mark=record.mark)
        else:
            history = former.attempts.delivered(announces=batch.announces)
            lease = batch.lease(history, due_at, record.mark)
        progress.leases[sequence] = lease
        self._changed.add(consumer)

        head = receipt_head(self._totals.file_id, consumer)
        receipt = f"{head}{sequence}{receipt_tail(history.count, record.mark, lease.turn)}"
        delivery = Delivery(sequence, history.count, receipt, record, stored_at + clock.offset_s, failures=history.failures)
        if cause:
            return _as_dead(delivery, cause, lease)
        return replace(delivery, is_suspect=is_worker and former.attempts.is_suspect, is_excused=lease.is_excused)

    def _lease_new(self, consumer: str, batch: Batch, count: int) -> None:
        """Lease up to `count` messages after the consumer's cursor, for as long as the batch takes them."""
        progress = self._progress[consumer]
        head = receipt_head(self._totals.file_id, consumer)
        due_at = self._clock.now + self._settings.ack_s
        offset_s = self._clock.offset_s
        mark = None
        with closing(self._messages.onwards(progress.cursor + 1, count, skips_delayed=True)) as rows:
            for sequence, stored_at, data, crc in rows:
                if not batch.reserve(len(checked_row(sequence, stored_at, data, crc))):
                    break
                record = _decode_record(data)
                # The messages of one commit have the same mark, so they share a lease and the tail of their receipts.
                if record.mark != mark:
                    mark = record.mark
                    lease = batch.lease(1, due_at, mark)
                    tail = receipt_tail(1, mark, batch.turn)
                    self._changed.add(consumer)
                progress.cursor = sequence
                progress.leases[sequence] = lease
                receipt = f"{head}{sequence}{tail}"
                batch.deliveries.append(Delivery(sequence, 1, receipt, record, stored_at + offset_s, is_excused=batch.is_excused))

    def _next_due_at(self, consumer: str, allowance: Allowance) -> float:
        """Return when a fetch that has got nothing may get a message, unless a request comes first."""
        if not allowance.limit:
            return allowance.changes_at
        progress = self._progress[consumer]
        times = [allowance.changes_at, progress.next_due_at() + allowance.retry_lag_s]
        if self._free_leases(progress):
            if progress.retries:
                times.append(self._waiting.next_due_at(consumer) + allowance.retry_lag_s)
            if self._totals.delayed:
                times.append(self._waiting.next_due_at(DELAYED))
        return min(times)

    # --- verdicts

    def settle(self, consumer: str, receipts: Sequence[str], how: Settling, delay_s: float, error: str = "") -> list[Delivery]:
        """Apply a verdict or a sign of life, and return the messages that it gives up."""
        claims = read_receipts(receipts, self._totals.file_id, consumer, store=self._settings.name)
        progress = self._progress.get(consumer)
        if progress is None or not claims:
            return []
        self._changed.add(consumer)
        if how in ("done", "drop"):
            self._finish(consumer, claims, how)
            return []
        if how in ("retry", "postpone", "give_up"):
            progress.drop_before(self._messages.first())
            return self._return(consumer, self._claimed(consumer, claims), how, delay_s, error)

        due_at = self._clock.now + self._settings.ack_s
        for sequence, lease in self._claimed(consumer, claims).items():
            if sequence in progress.leases and lease.attempts.stage != WAITING:
                history = lease.history
                if how != "working":
                    history = lease.attempts.announced(is_alone=how == "alone")
                progress.leases[sequence] = replace(lease, history=history, due_at=due_at)
        return []

    def _claimed(self, consumer: str, claims: Sequence[Claim]) -> dict[int, Lease]:
        """Return the leases of these claims, by sequence. A worker whose message has gone to another one has no say in it."""
        progress = self._progress[consumer]
        claimed = {}
        for sequence, attempt, mark, turn in claims:
            lease = progress.leases.get(sequence)
            if lease is None and progress.retries:
                lease = self._waiting.find(consumer, sequence)
            if lease is not None and (lease.attempts.count, lease.mark, lease.turn) == (attempt, mark, turn):
                claimed[sequence] = lease
        return claimed

    def _return(self, consumer: str, leases: dict[int, Lease], how: Return, delay_s: float, error: str) -> list[Delivery]:
        """Apply a verdict other than `done`, and return the messages that it gives up."""
        now = self._clock.now
        progress = self._progress[consumer]
        excused: set[int] = set()
        if how == "retry":
            excused = self._workers_of(consumer).failed(leases, now)

        head = receipt_head(self._totals.file_id, consumer)
        dead: list[Delivery] = []
        dead_bytes = 0
        for sequence, lease in leases.items():
            attempt = lease.attempts.count
            verdict = "postpone" if sequence in excused else how
            attempts = lease.attempts.returned(attempt, verdict, error, self._settings.attempts)
            cause = attempts.cause_of_death(self._settings.attempts)
            if not cause:
                # A message that already waits keeps the delay of its first verdict.
                if lease.attempts.stage != WAITING:
                    keeps_place = how == "postpone" and not delay_s and attempt <= _DELIVERIES_IN_PLACE[self._settings.kind]
                    due_at = IN_PLACE if keeps_place else now + delay_s
                    self._postpone(consumer, sequence, replace(lease, history=attempts, due_at=due_at))
                continue

            # A dead message that does not fit into this answer is due at once, so that the next fetch returns it.
            given_up = replace(lease, history=progress.with_worker(attempts, lease.worker), due_at=now)
            if dead_bytes < DEAD_BYTES:
                receipt = f"{head}{sequence}{receipt_tail(attempt, lease.mark, lease.turn)}"
                shown = as_shown(self._messages.row(sequence), self._clock.offset_s)
                dead.append(_as_dead(replace(shown, attempt=attempt, receipt=receipt), cause, given_up))
                dead_bytes += len(shown.record.data)
                pause_s = max(BURY_AGAIN_S, min(progress.retries / _BURIALS_PER_S, _MAX_BURIAL_S))
                given_up = replace(given_up, due_at=now + pause_s)
            self._postpone(consumer, sequence, given_up)
        return dead

    def _finish(self, consumer: str, claims: Sequence[Claim], how: Settling) -> None:
        """Apply `done` or `drop`, also of a worker that has been silent for too long."""
        progress = self._progress[consumer]
        finished = []
        successful: set[int] = set()
        for sequence, attempt, mark, turn in claims:
            lease = progress.leases.get(sequence)
            if lease is None and progress.retries:
                lease = self._waiting.find(consumer, sequence)
            if lease is None or lease.mark != mark:
                continue
            if how == "done" and not isinstance(lease.history, int) and lease.history.was_returned(attempt):
                continue
            self._release(consumer, sequence)
            finished.append(sequence)
            # With another turn, the lease is another worker's by now.
            if how == "done" and lease.turn == turn:
                successful.add(lease.worker)
        for worker in successful:
            self._workers_of(consumer).succeeded(worker, self._clock.now)
        if self._settings.kind == "queue":
            self._messages.delete(finished)

    def _postpone(self, consumer: str, sequence: int, lease: Lease) -> None:
        """Let a message wait until this lease is due."""
        progress = self._progress[consumer]
        # The rows of `Waiting` have no limit, so they would use up the reserve of a full disk.
        if self._file.is_full and sequence in progress.leases:
            progress.leases[sequence] = lease
            return
        self._release(consumer, sequence)
        self._waiting.add(consumer, [(sequence, lease)])
        progress.retries += 1

    def _release(self, consumer: str, sequence: int) -> None:
        """End the lease of a message, or its wait for a retry."""
        if self._progress[consumer].leases.pop(sequence, None) is None:
            self.stop_waiting(sequence, sequence, consumer)

    # --- restarts, and consumers that end

    def skip_downtime(self) -> None:
        """Extend the leases by the time in which the store could not hear its workers. Call it at least each second.

        In a file that was just opened, also after a failure, that is the time since its last write.
        """
        now = self._clock.now
        served_at = self._served_at
        self._served_at = now
        if served_at is None:
            served_at = self._totals.clock
        elif now - served_at < FROZEN_S:
            return
        away_s = now - served_at
        reconnected_at = now + min(self._settings.ack_s + away_s, RECONNECT_S)
        for name, progress in self._progress.items():
            if progress.leases and not self._is_forwarder(name):
                progress.extend_leases(served_at, away_s, reconnected_at)
                self._extended.add(name)

    def reclaim(self, consumer: str) -> None:
        """End the leases of a consumer whose only worker has restarted."""
        progress = self._progress.get(consumer)
        if progress is not None and progress.leases:
            progress.leases = {sequence: replace(lease, due_at=self._clock.now) for sequence, lease in progress.leases.items()}
            self._changed.add(consumer)

    def forget(self, consumer: str) -> None:
        """Delete a consumer, if it exists."""
        progress = self._progress.get(consumer)
        if progress is None:
            return
        # The next consumer of a queue finds a message with a delay only among the waiting ones.
        if self._settings.kind == "queue":
            for sequence in [*progress.leases, *self._waiting.sequences(consumer, self._totals.last)]:
                record = self._messages.delayed_record(sequence)
                if record is not None:
                    self._waiting.add(DELAYED, [(sequence, Lease(Attempts(), self._clock.now, record.mark))])
                    self._totals.delayed += 1
        self._waiting.remove(consumer, 0, self._totals.last)
        del self._progress[consumer]
        self._shares.pop(consumer, None)
        self._workers.pop(consumer, None)
        self._changed.add(consumer)

    # --- deleted messages

    def withdraw(self, sequences: Sequence[int]) -> None:
        """End the leases, retries and delays of these messages."""
        for first, last in spans(sequences):
            self.stop_waiting(first, last)
        for name, progress in self._progress.items():
            for sequence in progress.leases.keys() & sequences:
                del progress.leases[sequence]
                self._changed.add(name)

    def stop_waiting(self, first: int, last: int, consumer: str | None = None) -> None:
        """Remove these sequences from the delayed messages, and from the retries of one consumer, or by default of all."""
        if self._totals.delayed:
            self._totals.delayed -= self._waiting.remove(DELAYED, first, last)
        names = self._progress if consumer is None else [consumer]
        for name in names:
            progress = self._progress[name]
            if not progress.retries:
                continue
            removed = self._waiting.remove(name, first, last)
            if removed:
                progress.retries -= removed
                self._changed.add(name)

    def count_unread(self, oldest: Sequence[int]) -> int:
        """Return how many of the oldest messages, given by their ascending sequences, a consumer has not finished."""
        unread = set(oldest)
        if self._settings.kind == "log":
            # A log without consumers is kept for no one.
            slowest = min((progress.cursor for progress in self._progress.values()), default=oldest[-1])
            unread = {sequence for sequence in oldest if sequence > slowest}
        for name, progress in self._progress.items():
            # The forwarder has its batch in memory, and still sends it.
            if self._is_forwarder(name):
                if self._settings.kind == "queue":
                    unread -= progress.leases.keys()
                continue
            unread.update(sequence for sequence in progress.leases if oldest[0] <= sequence <= oldest[-1])
            if progress.retries:
                unread.update(self._waiting.sequences(name, oldest[-1]))
        return len(unread)

    # --- what operators see

    def lines(self, overdue_s: float) -> tuple[ConsumerLine, ...]:
        """Return the backlog of each consumer, ordered by name.

        Args:
            overdue_s: for how long the first of the delayed messages has been due.
        """
        now = self._clock.now
        messages = self._messages
        first = messages.first()
        newest = messages.newest()
        lines = []
        for name, progress in sorted(self._progress.items()):
            progress.drop_before(first)
            unsettled = len(progress.leases) + progress.retries
            unfetched = max(0, newest - progress.cursor) - messages.erasure.count(after=progress.cursor)
            backlog = self._totals.messages if self._totals.kind == "queue" else unsettled + unfetched

            oldest_s = max(messages.age_s(progress.cursor + 1, now, skips_delayed=True), overdue_s)
            if unsettled:
                oldest = min([*progress.leases, *self._waiting.sequences(name, self._totals.last, 1)])
                oldest_s = max(oldest_s, messages.age_s(oldest, now))

            workers = max(len(progress.holders()), 1)
            max_leases = min(MAX_UNSETTLED * workers, self._max_leases())
            lines.append(ConsumerLine(name, backlog, unsettled, oldest_s, max_leases + progress.retries))
        return tuple(lines)

    def held_back(self) -> tuple[HeldBack, ...]:
        """Return the workers of all consumers that are reported as held back."""
        return tuple(worker for name, workers in self._workers.items() for worker in workers.held_back(name, self._clock.now))

    def work(self) -> Work:
        """Return how many jobs of a queue are due, and whether a worker has any."""
        now = self._clock.now
        consumer, progress = self._only_consumer()
        running = [lease for lease in progress.leases.values() if lease.due_at > now]
        due = self._totals.messages - self._totals.delayed - progress.retries - len(running)
        if progress.retries:
            due += self._waiting.count_due(consumer, now, MAX_DUE)
        if self._totals.delayed:
            due += self._waiting.count_due(DELAYED, now, MAX_DUE)
        return Work(due, has_worker=any(lease.attempts.stage != WAITING for lease in running))

    def job_states(self) -> JobStates:
        """Return what the jobs of a queue are doing now."""
        clock = self._clock
        consumer, progress = self._only_consumer()
        progress.drop_before(self._messages.first())
        is_forwarder = self._is_forwarder(consumer)
        return JobStates(self._waiting, consumer, progress, now=clock.now, offset_s=clock.offset_s, is_forwarder=is_forwarder)

    def _only_consumer(self) -> tuple[str, Progress]:
        """Return the name and progress of a queue's consumer. A queue without one gets an empty name and a new `Progress`."""
        return next(iter(self._progress.items()), ("", Progress()))

    # --- the file

    def count_retries(self) -> int:
        """Return how many rows all consumers have in `Waiting`."""
        return sum(progress.retries for progress in self._progress.values())

    def take_changes(self, *, saves_anyway: bool) -> dict[str, Progress | None]:
        """Return the progress that has to be saved, by consumer. It is None for a consumer that was forgotten.

        Args:
            saves_anyway: whether the transaction writes in any case, so that extended leases can be saved with it.
        """
        if not self._changed and not saves_anyway:
            return {}
        changes = {name: self._progress.get(name) for name in self._changed | self._extended}
        self._changed.clear()
        self._extended.clear()
        return changes
