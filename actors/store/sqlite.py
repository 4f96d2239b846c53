"""The engine `sqlite`: a `Database` in a thread of its own. All requests that came during one commit share the next."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, field

from majula.actors.io.disk_thread import DiskThread
from majula.errors import MajulaError, Overloaded, Unavailable
from majula.inventory import Entry
from majula.store.database import Database, Request
from majula.store.engine import Contents, Delivery, Record, Settling
from majula.store.log_pages import ScanAnswer
from majula.store.operations import BackupAnswer, DeleteAnswer, EraseRequest, Scan, Selection, Start
from majula.store.schedules import ScheduleState
from majula.store.settings import FORWARDER, StoreSettings
from majula.store.shares import Fetched
from majula.store.tables import Tables
from majula.store.topic_index import MAX_UNINDEXED, MAX_UNINDEXED_UNUSED
from majula.store.worker_ids import UNKNOWN, WorkerId
from majula.system import clock
from majula.system.memory import budget

_TIDY_S: Final = 1.0
_DEFER_S: Final = 30.0
_STALLED_S: Final = 10.0
_BACKUP_POLL_S: Final = 0.25
# What may wait for the disk.
_WAITING_BYTES: Final = budget(64 << 20)
_WAITING_REQUESTS: Final = 16_384
_MAX_SEARCHES: Final = 2  # for a topic or for failing jobs in one commit, which appends share
# A restricted fetch rests for so long for each other one. Together they then ask about 200 times a second, however many they are.
_REST_S: Final = 0.005
# The idle fetches that join one commit. Each delays the answer to its appends by some 50 µs, so further ones get a later commit.
_MAX_JOINING: Final = 16


@asynccontextmanager
async def _until(deadline: float, event: asyncio.Event | None) -> AsyncIterator[None]:
    """End the block with TimeoutError at the deadline, or when the event is set."""

    async def hasten(event: asyncio.Event) -> None:
        await event.wait()
        if not timeout.expired():
            timeout.reschedule(0)

    async with asyncio.timeout_at(deadline) as timeout:
        hastening = None if event is None else asyncio.create_task(hasten(event))
        try:
            yield
        finally:
            if hastening is not None:
                hastening.cancel()


class _Fetch(Struct, eq=False):
    """An open fetch. take: calls `Consumers.fetch`, given the `Tables` and `wait_s`."""

    consumer: str
    limit: int
    take: Callable[..., Fetched]
    deadline: float
    worker_calls: asyncio.Event | None
    alarm: asyncio.Event = field(default_factory=asyncio.Event)
    """It ends a rest in the line."""
    resting: asyncio.Task[Any] | None = None
    """Its task, during a rest in the line."""
    joined: asyncio.Future[Fetched | MajulaError] | None = None
    """Its answer from the commit of an append."""

    def request(self, now: float) -> Callable[[Tables], Fetched]:
        return partial(self.take, wait_s=max(self.deadline - now, 0.0))

    def is_called(self) -> bool:
        return self.worker_calls is not None and self.worker_calls.is_set()

    def is_over(self, now: float) -> bool:
        return now >= self.deadline or self.is_called()


class SqliteEngine:
    """An `Engine` that keeps a store in an SQLite file. It needs a task for `run`.

    Args:
        path, settings, entry: as for `Database`.
        spares_disk: the progress of the forwarder and the chores share the commit of the next append, or wait for `_DEFER_S`.
            That halves the writes to an SD card. After a crash, the last two batches may be forwarded again.
    """

    def __init__(self, path: Path, settings: StoreSettings, entry: Entry | None = None, *, spares_disk: bool = False) -> None:
        self._path = path
        self._spares_disk = spares_disk
        self._deferring_until = -inf
        self._has_deferred_settle = False
        self._loop = asyncio.get_running_loop()
        self._database = Database(path, settings, entry)
        self._thread = DiskThread(f"store:{settings.name}")
        self._waiting: list[tuple[Request, asyncio.Future[Any]]] = []
        self._waiting_bytes = 0
        self._waiting_jobs = 0
        """How many messages without a delay the waiting requests append."""
        self._must_tidy = True
        self._must_index = False
        """Each commit takes a step of indexing, from a scan until the index is whole. Only the store's thread sets it."""
        self._searches = asyncio.Semaphore(_MAX_SEARCHES)
        self._crash: asyncio.Future[Exception | None] = self._loop.create_future()
        """The unexpected error of a commit; None: the engine was closed without one."""
        self._written = asyncio.Event()
        """Set and replaced after each commit that has changed something, and when a worker leaves."""
        self._lines: dict[str, deque[_Fetch]] = {}
        """The idle fetches of each consumer that has any, the oldest first."""
        self._restricted = 0
        """How many open fetches wait beside their lines."""
        self._awaiting_trial: set[_Fetch] = set()
        """Those of them whose trial job is due."""
        self._busy_since: float | None = None
        """When the present commit was scheduled; None: no commit is under way."""
        self._salvages = 0
        self.deletions = 0
        """Steps of purges and erasures, and deleted running jobs. The forwarder learns by it that its batch may be unwanted."""
        self._is_closed = False

    @property
    def problem(self) -> str:
        if self._salvages:
            return f"the readable messages of {self._path} are being copied"
        if self._busy_since is not None and self._loop.time() - self._busy_since > _STALLED_S:
            return f"the disk of {self._path} has not answered for more than {_STALLED_S:g} s"
        return self._database.problem

    @property
    def loss(self) -> str:
        """What the store has lost. A damaged file is a `problem` instead: it stops the store."""
        return self._database.loss

    async def run(self) -> None:
        """Tidy the file until the engine is closed. Raises the unexpected error of a commit, after which no other begins."""
        while not self._crash.done():
            self._must_tidy = True
            self._schedule_commit()
            await asyncio.wait([self._crash], timeout=_TIDY_S)
        if error := self._crash.result():
            raise error

    def _schedule_commit(self) -> None:
        if self._busy_since is None:
            self._busy_since = self._loop.time()
            self._loop.call_soon(self._begin_commit)  # the other requests of this turn of the loop share it

    def _begin_commit(self) -> None:
        if self._is_closed:
            return
        batch = {answer: request for request, answer in self._waiting if not answer.cancelled()}
        if self._waiting_jobs:  # else the commit may be deferred, and a worker would get a lease that is not on disk
            batch |= self._join_idle_fetches()
        may_defer = self._spares_disk and self._loop.time() < self._deferring_until
        if not may_defer:
            self._deferring_until = self._loop.time() + _DEFER_S
            self._has_deferred_settle = False
        commit = partial(self._commit, list(batch.values()), tidies=self._must_tidy, may_defer=may_defer)
        self._waiting = []
        self._waiting_bytes = self._waiting_jobs = 0
        self._must_tidy = False
        self._busy_since = self._loop.time()
        self._thread.run(commit, partial(self._end_commit, list(batch), self._database.writes))

    def _join_idle_fetches(self) -> dict[asyncio.Future[Any], Request]:
        """Return the requests of as many idle fetches as the waiting jobs need. These jobs then begin after one sync, not two."""
        now = self._loop.time()
        joining: dict[asyncio.Future[Any], Request] = {}
        with_trial = {fetch.consumer for fetch in self._awaiting_trial}
        for consumer, line in self._lines.items():
            # The line would take every job, and a worker that is held back could never show that it has recovered.
            if consumer in with_trial:
                continue
            jobs = self._waiting_jobs
            for fetch in line:
                if jobs <= 0 or len(joining) >= _MAX_JOINING:
                    break
                # A fetch that is cancelled or over stays in line until its task runs. It would take a job for nobody.
                if fetch.resting is None or fetch.resting.cancelling() or fetch.is_over(now):
                    continue
                fetch.joined = self._loop.create_future()
                fetch.alarm.set()  # so its rest ends before this commit does
                joining[fetch.joined] = fetch.request(now)
                jobs -= fetch.limit
        return joining

    def _end_commit(self, answers: list[asyncio.Future[Any]], writes_before: int, results: list[Any] | Exception) -> None:
        if isinstance(results, Exception):
            if not self._crash.done():
                self._crash.set_result(results)
            return
        for answer, result in zip(answers, results, strict=True):
            if not answer.cancelled():
                answer.set_result(result)
        if self._database.writes != writes_before:
            self._wake()
        self._busy_since = None
        if self._waiting or self._must_tidy or self._must_index:
            self._begin_commit()

    def _commit(self, requests: list[Request], *, tidies: bool, may_defer: bool) -> list[Any]:
        """Commit the requests together with the due chores. It runs in the store's thread."""
        chores: list[Request] = [lambda tables: tables.consumers.skip_downtime()]
        if tidies:
            self._database.tidy(clock.now())
            chores += [Tables.expire, Tables.forget_removed_schedules]
        if self._must_index:
            chores.append(self._index_topics)
            may_defer = False
        results = self._database.commit([*chores, *requests], clock.now(), time.time(), may_defer=may_defer)
        if self._must_index and self._database.problem:  # else a step that fails would be repeated without a pause
            self._must_index = False
        return results[len(chores) :]

    def _index_topics(self, tables: Tables) -> None:
        tables.index_topics()
        self._must_index = tables.needs_indexing()

    async def _between_commits[T](self, function: Callable[[float, float], T]) -> T:
        """Call a function in the thread, with the steady clock and the wall clock."""
        if self._is_closed:
            raise Unavailable("the store is stopping", retry_after_s=1.0)
        return await self._thread.submit(lambda: function(clock.now(), time.time()))

    async def _ask[T](self, request: Callable[[Tables], T], size_bytes: int = 0, *, jobs: int = 0, may_defer: bool = False) -> T:
        if self._is_closed:
            raise Unavailable("the store is stopping", retry_after_s=1.0)
        if self._waiting_bytes > _WAITING_BYTES or len(self._waiting) >= _WAITING_REQUESTS:
            raise Overloaded(f"too many requests wait for the disk of {self._path}", retry_after_s=0.1)
        answer: asyncio.Future[T | MajulaError] = self._loop.create_future()
        self._waiting.append((request, answer))
        self._waiting_bytes += size_bytes
        self._waiting_jobs += jobs
        if not may_defer:
            self._deferring_until = -inf
        self._schedule_commit()
        result = await answer
        if isinstance(result, MajulaError):
            raise result.with_traceback(None)  # one error may answer many requests
        return result

    async def append(self, records: Sequence[Record]) -> list[int]:
        size_bytes = sum(len(record.data) for record in records)
        jobs = sum(1 for record in records if not record.delay_s)
        return await self._ask(lambda tables: tables.append(records), size_bytes, jobs=jobs)

    async def schedule_states(self) -> dict[str, ScheduleState]:
        """How far each schedule has come, by name."""
        return await self._ask(lambda tables: dict(tables.totals.schedules), may_defer=True)

    async def advance_schedule(self, name: str, state: ScheduleState, jobs: Sequence[Record]) -> None:
        """Append the jobs of a schedule and note its state, in one transaction. It raises as `append` does."""
        await self._ask(lambda tables: tables.advance_schedule(name, state, jobs), jobs=len(jobs))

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
        def take(tables: Tables, wait_s: float) -> Fetched:
            return tables.consumers.fetch(
                consumer, limit, limit_bytes, start, worker_calls is not None, worker=worker, wait_s=wait_s
            )

        fetch = _Fetch(consumer, limit, take, self._loop.time() + wait_s, worker_calls)
        fetched = None
        try:
            fetched = await self._ask_for(fetch)
            while not fetched.deliveries and not fetch.is_over(self._loop.time()):
                # The idle workers of a consumer wait in line, so that a message wakes one of them. A restricted worker waits
                # beside the line, because at its head it would keep messages from the others.
                if fetched.is_restricted:
                    fetched = await self._wait_beside_line(fetch, fetched)
                else:
                    fetched = await self._wait_in_line(fetch, fetched)
            return fetched.deliveries
        finally:
            if not (fetched and fetched.deliveries) and self._loop.time() < fetch.deadline:
                self._end_wait(consumer, worker)

    async def _ask_for(self, fetch: _Fetch) -> Fetched:
        return await self._ask(fetch.request(self._loop.time()), may_defer=fetch.consumer == FORWARDER)

    async def _wait_in_line(self, fetch: _Fetch, fetched: Fetched) -> Fetched:
        """Wait until a fetch gets messages, is over, or is restricted. Only the head of the line asks after each change."""
        line = self._lines.setdefault(fetch.consumer, deque())
        line.append(fetch)
        try:
            while True:
                fetch.alarm.clear()
                if fetch.joined is not None:
                    result = await fetch.joined
                    fetch.joined = None
                    # A disk that refuses the append may still be readable, so the fetch fails only by a commit of its own.
                    fetched = await self._ask_for(fetch) if isinstance(result, MajulaError) else result
                elif fetch is line[0] and not fetch.is_called():
                    fetched = await self._ask_for(fetch)
                if fetched.deliveries or fetched.is_restricted or fetch.is_over(self._loop.time()):
                    return fetched
                due_at = self._loop.time() + fetched.due_in_s if fetch is line[0] else inf
                fetch.resting = asyncio.current_task()
                with suppress(TimeoutError):
                    async with _until(min(fetch.deadline, due_at), fetch.worker_calls):
                        await fetch.alarm.wait()
                fetch.resting = None
        finally:
            was_head = fetch is line[0]
            line.remove(fetch)
            if not line:
                del self._lines[fetch.consumer]
            elif was_head:
                line[0].alarm.set()

    async def _wait_beside_line(self, fetch: _Fetch, fetched: Fetched) -> Fetched:
        """Repeat a restricted fetch after each change, until it gets messages, is over, or may join the line."""
        self._restricted += 1
        try:
            while not fetch.is_called():
                written = self._written
                fetched = await self._ask_for(fetch)
                if fetched.deliveries or not fetched.is_restricted or self._loop.time() >= fetch.deadline:
                    break
                if fetched.awaits_trial:
                    self._awaiting_trial.add(fetch)
                with suppress(TimeoutError):
                    async with _until(min(fetch.deadline, self._loop.time() + fetched.due_in_s), fetch.worker_calls):
                        if self._restricted > 1:  # else each commit would wake them all
                            await asyncio.sleep(_REST_S * (self._restricted - 1))
                        await written.wait()
            return fetched
        finally:
            self._restricted -= 1
            self._awaiting_trial.discard(fetch)

    def _end_wait(self, consumer: str, worker: WorkerId) -> None:
        """Tell the tables that a worker has left, and wake the fetches that are held back for it. Nobody awaits that."""
        if worker == UNKNOWN:  # the forwarder is the only worker of its consumer
            return
        if self._is_closed or len(self._waiting) >= _WAITING_REQUESTS:  # then it counts as present until its deadline
            return
        self._waiting.append((lambda tables: tables.consumers.end_wait(consumer, worker), self._loop.create_future()))
        self._schedule_commit()
        self._wake()  # their requests come after this one

    def _wake(self) -> None:
        self._written.set()
        self._written = asyncio.Event()
        for line in self._lines.values():
            line[0].alarm.set()

    async def settle(
        self, consumer: str, receipts: Sequence[str], how: Settling, delay_s: float, error: str = ""
    ) -> list[Delivery]:
        def request(tables: Tables) -> list[Delivery]:
            return tables.consumers.settle(consumer, receipts, how, delay_s, error)

        may_defer = consumer == FORWARDER and not self._has_deferred_settle  # so a crash repeats no whole backlog
        self._has_deferred_settle |= may_defer
        return await self._ask(request, sum(map(len, receipts)), may_defer=may_defer)

    async def reclaim(self, consumer: str) -> None:
        """End the leases of a consumer whose only worker has restarted."""
        # This is not deferred: if it were undone, newer messages would pass.
        await self._ask(lambda tables: tables.consumers.reclaim(consumer))

    async def peek(self, start: int, *, limit: int, limit_bytes: int) -> list[Delivery]:
        return await self._ask(lambda tables: tables.peek(start, limit, limit_bytes))

    async def find(self, only: Selection, start: int, *, limit: int, limit_bytes: int) -> list[Delivery]:
        """A `peek` of the running or the failing jobs of a queue. A long search takes several commits."""
        while True:
            async with self._searches:
                found, start = await self._ask(partial(Tables.find, only=only, start=start, limit=limit, limit_bytes=limit_bytes))
            if found or not start:
                return found

    async def scan(self, scan: Scan, *, message_bytes: int, wait_s: float, stop: asyncio.Event) -> ScanAnswer:
        """Read a page of a log. At its end, wait for news up to `wait_s`, or until `stop` is set."""

        def request(tables: Tables) -> ScanAnswer:
            self._must_index |= tables.needs_indexing(MAX_UNINDEXED if scan.topic else MAX_UNINDEXED_UNUSED)
            return tables.scan(scan, message_bytes)

        deadline = self._loop.time() + wait_s
        while True:
            written = self._written
            async with self._searches if scan.topic else nullcontext():
                answer = await self._ask(request, may_defer=True)
            if answer.cursor != scan.cursor or self._loop.time() >= deadline or stop.is_set():
                return answer
            with suppress(TimeoutError):
                async with _until(deadline, stop):
                    await written.wait()

    async def delete(self, sequences: Sequence[int]) -> None:
        await self._ask(lambda tables: tables.delete(sequences))

    async def delete_job(self, sequence: int, id: str | None) -> DeleteAnswer:
        def request(tables: Tables) -> DeleteAnswer:
            answer = tables.delete_job(sequence, id)
            if answer.was_running:  # counted here, because the caller may be cancelled before the answer
                self.deletions += 1
            return answer

        return await self._ask(request)

    async def purge(self) -> int:
        last = await self._ask(lambda tables: tables.totals.last)

        def step(tables: Tables) -> tuple[int, int]:
            tombstones_before = tables.erasure.count()
            rows = tables.purge(last)
            return rows, tombstones_before - tables.erasure.count()

        total = 0
        while True:
            rows, tombstones = await self._ask(step)
            if not rows:
                return total
            total += rows - tombstones
            self.deletions += 1

    async def erase(self, request: EraseRequest) -> AsyncIterator[int]:
        """Erase messages that a log has now, and yield the number of each step. The disk may have them until `wipe`."""
        start = request.sequence or 1
        last = request.sequence or await self._ask(lambda tables: tables.totals.last)
        while start:
            async with self._searches:
                count, start = await self._ask(partial(Tables.erase, request=request, start=start, last=last))
            if count and not request.dry_run:
                self.deletions += 1
            yield count

    async def wipe(self) -> None:
        """Remove the erased messages from the file and its write-ahead log, as soon as no backup reads the file."""
        while not await self._between_commits(self._database.wipe):  # noqa: ASYNC110 - the thread may end a backup by itself
            await asyncio.sleep(_BACKUP_POLL_S)

    async def backup(self, copy: int, position: int) -> BackupAnswer:
        return await self._between_commits(lambda now, wall: self._database.backup(copy, position, now, wall))

    async def forget(self, consumer: str) -> None:
        await self._ask(lambda tables: tables.consumers.forget(consumer))

    async def contents(self) -> Contents:
        return await self._ask(Tables.contents, may_defer=True)

    async def accept_loss(self) -> str:
        self._salvages += 1
        try:
            return await self._between_commits(self._database.salvage)
        finally:
            self._salvages -= 1

    async def file_id(self) -> str:
        """The id of the file: random, and the same for as long as the file exists.

        With a sequence and its mark it identifies a message.
        """
        return await self._ask(lambda tables: tables.totals.file_id, may_defer=True)

    async def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        if not self._crash.done():
            self._crash.set_result(None)
        self._wake()
        for _, answer in self._waiting:
            if not answer.cancelled():
                answer.set_result(Unavailable("the store is stopping", retry_after_s=1.0))
        closed = self._thread.submit(lambda: self._database.finish(clock.now(), time.time()))
        self._thread.close()
        await closed
