"""`Consumer`: one worker of a store. It fetches messages, runs the program's handler, and settles them.

One task fetches, and another renews the leases. Each message becomes a *job* with a task of its own:

    `_start_jobs` -> `_run_job` -> `_run_and_conclude` -> `_call_handler` -> the program's handler

The worker then *concludes* the job by choosing its verdict, and *releases* it when the store has that verdict.

It fetches only as many messages as it can begin at once. Further ones would age in its buffer while other workers are idle.
`prefetch` has the exception: short jobs in child processes.

A message that has lost two workers is a *suspect*, and runs alone: see `majula.store.attempts`. A crash ends all consumers
of a program, so the suspect has a *turn* in which no consumer of its client fetches or begins anything else.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Set
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, Any

from majula.api.sdk.awaited_threads import Work, awaited_threads
from majula.api.sdk.callbacks import callers, ends_task, must_be_awaited, parent_handler
from majula.api.sdk.failures import NoChild, describe, free_locals, is_refused_by_pool, leading
from majula.api.sdk.jobs import Fetched, RetryLater, StoredMessage, overdue
from majula.api.sdk.prefetch import Prefetch
from majula.api.sdk.subscription import DRAIN_S
from majula.api.sdk.verdicts import AFTER_ERROR_S, DONE, Owner, Source, Verdict, Verdicts, hand_back, is_final, verdict_on
from majula.errors import ConnectionLost, DeadlineExceeded, MajulaError, Unavailable
from majula.store.operations import MAX_MESSAGES, MAX_RETRY_S, How, Start

if TYPE_CHECKING:
    from majula.api.sdk.children import Children

__all__ = ["OVERDUE", "Consumer", "Fetched", "Owner", "StoredMessage", "close_consumers", "note_exit"]

_log = logging.getLogger("majula.sdk")

OVERDUE = "handler_timeout_s has passed"
"""The message of the CancelledError that a handler gets at its timeout."""

_FETCH_WAIT_S = 10.0  # A fetch waits so long at the store for its first message.
_AFTER_EMPTY_S = 0.05  # A store may answer at once with nothing, and the worker must not spin then.
_MAX_TURN_DOUBLINGS = 7  # `attempt` also counts postponements, so it can be any number.

_BROKEN_AFTER = 3  # A pool is broken when it has refused so many different jobs, with no success between.
_REFUSED_S = 1.0  # A refused job is delayed so long, so that others are tried first.
_MAX_EXCUSES = 10  # After so many deliveries without a failure, a refusal counts against the job: it may break its own pool.

# A worker that ends waits so long for each of these:
_LAST_FETCH_S = 1.0  # its open fetch, because the store may be away, or too old to end it;
_LAST_LINE_S = 0.02  # a handler that has just told the program that its work is done;
_THREAD_S = 1.0  # a thread, which cannot be cancelled, and a child, which would be interrupted;
_VERDICTS_S = 2.0  # the store's confirmation of the verdicts.

_Tasks = Set[asyncio.Task[Any] | None]
_receipt: ContextVar[str] = ContextVar("receipt")
"""The receipt of the message whose handler has started the present code."""


class _Job:
    """One delivery of a message. It takes a slot until its handler has ended and the store has the verdict."""

    def __init__(self, message: StoredMessage) -> None:
        self.message = message
        self.task: asyncio.Task[None]
        self.slot_freed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.verdict: How | None = None
        """The first verdict, of the worker or of the program."""
        self.has_begun = False
        self.is_concluded = False
        """Whether the worker has made its final decision on the job."""
        self.is_cut_off = False
        """Whether the worker has cancelled the handler because it stops."""
        self.is_overdue = False
        """Whether the worker has cancelled the handler at its timeout."""
        self.threads: list[Work] = []
        """The work in threads that the handler awaited when it was cancelled."""


class Consumer:
    """A running worker of a store. It is made by `store.consume`. It ends with `drain`, `stop`, or its client."""

    def __init__(
        self,
        store: Source,
        name: str,
        handler: Callable[[StoredMessage], Any],
        client: Owner,
        *,
        concurrency: int,
        start: Start,
        backoff_s: float,
        handler_timeout_s: float | None = None,
        worker: str = "",
        neighbours: Collection[Consumer] = (),
        has_threads: bool = False,
        children: Children | None = None,
        on_broken: Callable[[MajulaError], None] | None = None,
    ) -> None:
        self._store = store
        self._name = name
        self._handler = handler
        self._client = client
        self._concurrency = concurrency
        self._start = start
        self._backoff_s = backoff_s
        self._handler_timeout_s = handler_timeout_s
        self._worker = worker
        self._neighbours = neighbours  # These are the consumers of the same client.
        self._has_threads = has_threads  # The synchronous client runs each handler in a thread.
        self._children = children
        self._prefetch = None if children is None else Prefetch(concurrency)
        self._on_broken = on_broken
        self._verdicts = Verdicts(store, name, client)

        self._ack_s = 0.0
        """The length of a lease, as the last fetch has named it."""
        self._jobs: set[_Job] = set()
        self._leased: dict[str, _Job] = {}
        """The jobs whose verdict the store does not have yet, by their receipts."""
        self._turns: dict[_Job, asyncio.Future[None]] = {}
        """The turn of each suspect. The future is done when the turn has ended."""
        self._refusals: set[int | str] = set()
        """What the pool has refused since the last success. It has at most `_BROKEN_AFTER` entries."""
        self._changed = asyncio.Event()
        self._error: MajulaError | None = None
        self._is_fetch_open = False
        self._is_last_fetch = False
        self._is_stopping = False
        self._has_crashed = False

        self._fetching: asyncio.Task[None]
        self._renewing: asyncio.Task[None]
        """The task that renews the leases. The worker lives as long as this task."""
        self._ending_fetch: asyncio.Task[None] | None = None  # It is a task so that it outlasts a cancelled drain.
        self._closing_children: asyncio.Task[None] | None = None

    def begin(self, first: Fetched, *, on_end: Callable[[Consumer], None]) -> None:
        """Start the worker with the messages of its first fetch. `Store.consume` calls this."""
        self._start_jobs(first)
        self._fetching = self._client.spawn(self._keep_fetching(), name=f"majula fetch {self._store.name}")
        self._fetching.add_done_callback(lambda _: self._changed.set())
        self._renewing = self._client.spawn(self._renew_leases(), name=f"majula consumer {self._store.name}")
        self._renewing.add_done_callback(lambda _: on_end(self))

        children = self._children
        if children is not None:
            closing = self._close_at_end(children)
            self._closing_children = self._client.spawn(closing, name=f"majula children {self._store.name}")
            # No child may be left, even if that task is cancelled.
            self._closing_children.add_done_callback(lambda _: children.kill())

    async def wait(self) -> None:
        """Return when the worker has ended. A program that only consumes waits here.

        Raises:
            PermissionDenied, InvalidRequest: the store has begun to refuse its fetches.
            Unavailable: its process pool is broken, or it cannot start child processes.
            ConnectionLost: the node has ended the client's session for good.
        """
        last_task = self._closing_children or self._renewing
        await asyncio.wait([last_task])
        if self._error is not None:
            raise self._error
        state = self._client.state
        if state.name == "closed" and state.code:
            raise ConnectionLost(state.reason, cause=state.code)

    async def drain(self, *, timeout_s: float = DRAIN_S) -> None:
        """Fetch no more, and return when the messages at hand, and those on their way, are handled and settled.

        It does not wait for a handler that is past its `handler_timeout_s`, except for the cleanup in a child process.

        Raises:
            DeadlineExceeded: some are still being handled, and go on until `stop` hands them back.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        self._fetch_no_more(min(_LAST_FETCH_S, timeout_s / 2))  # What the last fetch brings needs time too.
        await _wait_unless_done(self._ending_fetch)
        await self._until(self._fetching.done)

        calling = callers()  # A handler that drains its own worker cannot wait for itself.
        is_drained = await self._until(partial(self._has_ended, calling), timeout_s=deadline - loop.time())
        if not is_drained:
            if self._unconcluded(calling):
                raise DeadlineExceeded(f"handlers of the store {self._store.name} still run after {timeout_s:g} s")
            raise DeadlineExceeded(f"the store {self._store.name} has not confirmed handled messages within {timeout_s:g} s")
        await self._end_tasks()

    async def stop(self) -> None:
        """Fetch no more, cancel the running handlers, and hand their messages back. That counts as no failure.

        Other workers get them at once. A handler that awaits a thread has a second to finish; after that, its message is handed
        back for `ack_s` later. A handler in a child process has a second too. It is then interrupted, and has 2 s to clean up
        before it is killed. `stop` waits 2 s at most for the store, and not for a task or thread past its `handler_timeout_s`.
        """
        calling = callers()
        # A handler may call this through another task, as `gather` makes one.
        calling_job = self._leased.get(_receipt.get(""))
        if calling_job is not None:
            calling.add(calling_job.task)
        # If another stop has cancelled the calling handler, it waits for that handler's end.
        if any(job.is_cut_off and job.task in calling for job in self._jobs):
            return
        await self._stop(calling, cleanup_s=None)

    # --- the end of the worker

    async def _stop(self, calling: _Tasks, *, cleanup_s: float | None) -> None:
        """Stop the worker. The handlers in `calling` wait for this, and go on. The others get `cleanup_s`, unless it is None."""
        self._is_stopping = True
        if cleanup_s is not None and self._children is not None:
            cleanup_s += self._children.cleanup_s  # A job goes back only when its child is killed.
        self._fetch_no_more(_LAST_FETCH_S)

        await self._until(lambda: not self._unconcluded(calling), timeout_s=_LAST_LINE_S)
        self._cut_off(calling, spares_threads=True)
        await self._until(lambda: all(job.is_cut_off for job in self._unconcluded(calling)), timeout_s=_THREAD_S)
        self._cut_off(calling, spares_threads=False)

        await _wait_unless_done(self._ending_fetch)
        await self._until(lambda: not self._unconcluded(calling), timeout_s=cleanup_s)
        for job in self._unconcluded(calling):
            self._hand_back(job)

        await self._until(partial(self._has_ended, calling), timeout_s=_VERDICTS_S)
        unconfirmed = [job for job in self._leased.values() if job.task not in calling]
        if unconfirmed:
            _log.warning("settle.unconfirmed store=%s messages=%d: they may run again", self._store.name, len(unconfirmed))
            for job in unconfirmed:
                self._release(job)  # Its verdict is still repeated for as long as the client lives.
        await self._end_tasks()

    def _cut_off(self, calling: _Tasks, *, spares_threads: bool) -> None:
        """Cancel the handlers other than `calling`. With `spares_threads`, those in a thread or a child process go on."""
        # A handler may await a thread through any task that it has started. The receipt in the context names its job.
        threads_by_receipt: dict[str, list[Work]] = {}
        for task in asyncio.all_tasks():
            for thread, context in awaited_threads(task):
                receipt = context.get(_receipt, "")
                threads_by_receipt.setdefault(receipt, []).append(thread)

        for job in self._jobs:
            if job.is_cut_off or job.task in calling:  # A second cancellation would interrupt the handler's cleanup.
                continue
            job.threads = threads_by_receipt.get(job.message.receipt, [])
            is_in_child = self._children is not None and job.has_begun
            may_finish = is_in_child or self._runs_in_thread(job) or any(thread.done() for thread in job.threads)
            if spares_threads and may_finish:
                continue
            job.is_cut_off = True
            job.task.cancel()

    def _runs_in_thread(self, job: _Job) -> bool:
        if self._has_threads and job.has_begun:
            return True
        return any(thread.running() for thread in job.threads)

    def _hand_back(self, job: _Job) -> None:
        """Return a job to the store, without a failure. If it may still run here, it comes again when its lease would end."""
        # The job may have caused the crash. The store must hear nothing, or it would never suspect the job.
        if self._has_crashed and job.has_begun and not job.is_concluded:
            job.is_concluded = True
            self._release(job)
            return
        # If the program has cancelled the handler, nobody has looked for its threads.
        has_unknown_threads = job.has_begun and not job.is_cut_off
        may_still_run = self._runs_in_thread(job) or has_unknown_threads or not job.task.done()
        delay_s = min(self._ack_s, MAX_RETRY_S) if may_still_run else 0.0
        self._conclude(job, hand_back(job.message, delay_s))

    async def _end_tasks(self) -> None:
        """Cancel a renewal in flight, which a client that closes next would report as cut off. Wait for the children's end."""
        if not self._has_ended():  # A handler that has ended its own worker still needs its lease.
            return
        self._renewing.cancel()
        await _wait_unless_done(self._renewing)
        await _wait_unless_done(self._closing_children)

    async def _close_at_end(self, children: Children) -> None:
        await asyncio.wait([self._renewing])
        await children.close()

    def _unconcluded(self, ignored: _Tasks) -> list[_Job]:
        return [job for job in self._leased.values() if not job.is_concluded and job.task not in ignored]

    def _has_ended(self, ignored: _Tasks = frozenset()) -> bool:
        """Whether the fetching has ended, and all jobs are released except those of the `ignored` tasks."""
        return self._fetching.done() and all(job.task in ignored for job in self._leased.values())

    async def _until(self, condition: Callable[[], bool], *, timeout_s: float | None = None) -> bool:
        """Wait for a condition that the end of a job or of the fetching makes true. Return whether it is true in time."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    self._changed.clear()
                    await self._changed.wait()
        return condition()

    # --- fetching

    async def _keep_fetching(self) -> None:
        """Fetch whenever a slot is free, until the worker ends or the store refuses it for good."""
        while not self._is_last_fetch:
            # A worker that fetches ahead waits until half of that reserve is used, so that one call brings many jobs.
            await self._until(lambda: self._free_slots() > self._slots_ahead() // 2)
            turns = self._open_turns()
            if turns:
                await asyncio.wait(turns)
                continue

            try:
                fetched = await self._fetch_once()
            except MajulaError as error:
                if self._is_last_fetch or self._client.state.name == "closed":
                    return
                if is_final(error):
                    _log.error("consumer.ended store=%s consumer=%s error=%s", self._store.name, self._name, error)
                    self._error = error
                    return
                _log.warning("consumer.waiting store=%s consumer=%s error=%s", self._store.name, self._name, error)
                await asyncio.sleep(AFTER_ERROR_S)
                continue

            self._start_jobs(fetched)
            if not fetched and not self._is_last_fetch:
                await asyncio.sleep(_AFTER_EMPTY_S)

    async def _fetch_once(self) -> Fetched:
        limit = min(self._free_slots(), MAX_MESSAGES)
        self._is_fetch_open = True
        try:
            fetched = await self._store.fetch(
                self._name, limit=limit, wait_s=_FETCH_WAIT_S, start=self._start, worker=self._worker
            )
        finally:
            self._is_fetch_open = False
        if self._prefetch is not None:
            self._prefetch.has_backlog = len(fetched) == limit
        return fetched

    def _free_slots(self) -> int:
        return self._concurrency + self._slots_ahead() - len(self._jobs)

    def _slots_ahead(self) -> int:
        return 0 if self._prefetch is None else self._prefetch.ahead

    def _fetch_no_more(self, timeout_s: float) -> None:
        """Begin to end the fetching. An open fetch may still bring messages for `timeout_s`."""
        if self._children is not None:
            self._children.is_ending.set()
        if not self._is_fetch_open or self._client.state.name != "connected":
            self._fetching.cancel()  # No message can be on its way.
        elif not self._is_last_fetch:
            self._is_last_fetch = True
            self._ending_fetch = self._client.spawn(self._end_fetch(timeout_s), name=f"majula last fetch {self._store.name}")

    async def _end_fetch(self, timeout_s: float) -> None:
        """Let the store answer the open fetch now. To cancel it at once would drop the messages that are on their way."""
        asking = self._client.spawn(self._ask_for_answer(), name=f"majula settle {self._store.name}")
        await asyncio.wait([self._fetching], timeout=timeout_s)
        asking.cancel()
        self._fetching.cancel()
        await asyncio.wait([asking])  # Otherwise a client that closes next would report that call as cut off.

    async def _ask_for_answer(self) -> None:
        # A `settle` that names a worker ends that worker's fetch. If it fails, `_end_fetch` cancels the fetch instead.
        with suppress(MajulaError):
            await self._store.settle(self._name, [], worker=self._worker)

    def _start_jobs(self, fetched: Fetched) -> None:
        """Give each fetched message a slot and a task."""
        self._ack_s = fetched.ack_s
        earlier_turns = self._open_turns()
        for message in fetched:
            job = _Job(message)
            earlier_jobs = []
            if message.alone:
                earlier_jobs = [other.slot_freed for consumer in {self, *self._neighbours} for other in consumer._jobs]
                self._turns[job] = asyncio.get_running_loop().create_future()
            running = self._run_job(job, earlier_turns, earlier_jobs)
            job.task = self._client.spawn(running, name=f"majula handler {self._store.name}")
            job.task.add_done_callback(partial(self._on_task_done, job))
            self._jobs.add(job)
            self._leased[message.receipt] = job
            if self._is_stopping:
                job.task.cancel()  # The job never begins, and `_on_task_done` hands it back.

    # --- suspects

    def _open_turns(self) -> list[asyncio.Future[None]]:
        """Return the turns of the suspects of all consumers of this client."""
        return [turn for consumer in {self, *self._neighbours} for turn in consumer._turns.values()]

    def _end_turn(self, job: _Job) -> None:
        turn = self._turns.pop(job, None)
        if turn is not None:
            turn.set_result(None)

    async def _isolate(self, suspect: _Job, earlier_jobs: list[asyncio.Future[None]]) -> None:
        """Wait for the earlier jobs. If they end in time, tell the store that a crash from now on is the suspect's own."""
        if earlier_jobs:
            await asyncio.wait(earlier_jobs, timeout=self._ack_s)
        if not all(slot_freed.done() for slot_freed in earlier_jobs):
            self._end_turn(suspect)  # It runs beside them, so a crash would prove nothing.
            return
        await self._verdicts.tell([suspect.message], Verdict("alone"))
        self._client.spawn(self._limit_turn(suspect, self._turns[suspect]), name=f"majula turn {self._store.name}")

    async def _limit_turn(self, suspect: _Job, turn: asyncio.Future[None]) -> None:
        """End a turn that lasts too long: the suspect may take hours, or wait for another job."""
        # The limit doubles with each attempt, so that a job that kills its worker late is found too.
        doublings = min(suspect.message.attempt - 1, _MAX_TURN_DOUBLINGS)
        await asyncio.wait([turn], timeout=self._ack_s * 2**doublings)
        if not turn.done():
            # The store hears it before other jobs begin, or it would blame the suspect for their crash.
            await self._verdicts.tell([suspect.message], Verdict("beside"))
            self._end_turn(suspect)

    # --- handlers

    async def _run_job(
        self, job: _Job, earlier_turns: list[asyncio.Future[None]], earlier_jobs: list[asyncio.Future[None]]
    ) -> None:
        """Wait until a job may begin, and run it. Each job waits for `earlier_turns`, and a suspect also for `earlier_jobs`."""
        parent_handler.set(job.task)
        if earlier_turns:
            await asyncio.wait(earlier_turns)
        if job.message.alone:
            await self._isolate(job, earlier_jobs)
        if self._prefetch is None:
            await self._run_and_conclude(job)
            return

        taken_at = await self._prefetch.take_slot()
        if taken_at is None:  # The job was fetched ahead, and long ones hold it up. Another worker may be idle.
            self._conclude(job, hand_back(job.message, 0.0))
            return
        try:
            await self._run_and_conclude(job)
        finally:
            self._prefetch.free_slot(taken_at)

    async def _run_and_conclude(self, job: _Job) -> None:
        """Call the handler, and choose the verdict by its outcome. `_on_task_done` deals with a job that gets none here."""
        if self._is_stopping:
            return
        try:
            await self._call_handler(job)
        except BaseException as error:
            if not isinstance(error, Exception) and ends_task(error, job.task):
                if job.is_overdue:
                    free_locals(error)
                raise
            if job.is_overdue or self._was_cancelled(job):  # The timeout or the stop decides, and not the handler's cleanup.
                self._log_failure("handler.failed_late", job, error)
            elif self._blame_pool(job.message, leading(error)):
                self._log_failure("handler.not_run", job, error)
                self._conclude(job, verdict_on(RetryLater(_REFUSED_S), job.message, self._backoff_s))
            else:
                self._fail("handler.failed", job, error)
            free_locals(error)  # Otherwise its traceback would keep the handler's data in memory.
        else:
            if not self._was_cancelled(job):  # A handler that has caught its cancellation may have left its work unfinished.
                self._refusals.clear()
                self._conclude(job, DONE)

    async def _call_handler(self, job: _Job) -> None:
        """Call the program's handler under its timeout, and await what it returns."""
        timer = None
        if self._handler_timeout_s is not None:
            timer = job.task.get_loop().call_later(self._handler_timeout_s, self._time_out, job, self._handler_timeout_s)
        job.has_begun = True
        _receipt.set(job.message.receipt)
        try:
            result = self._handler(job.message)
            if must_be_awaited(result):
                await result
        except asyncio.CancelledError:
            # The threads of an overdue job keep its slot until they end. A stop does not wait for them.
            if job.is_overdue and not job.is_cut_off:
                await asyncio.gather(*map(asyncio.wrap_future, job.threads), return_exceptions=True)
            raise
        finally:
            if timer is not None:
                timer.cancel()

    def _was_cancelled(self, job: _Job) -> bool:
        """Whether a job was cancelled by a stop, or with all tasks of the program."""
        if job.is_cut_off:
            return True
        # The count of the job's task alone proves nothing: a TaskGroup that has failed may have left it.
        return job.task.cancelling() > 0 and self._renewing.cancelling() > 0

    def _on_task_done(self, job: _Job, _task: object) -> None:
        if job.is_concluded:
            self._free_slot(job)
        elif self._is_stopping:
            # The last fetch must end first, or it would get the message again.
            self._fetching.add_done_callback(lambda _: self._hand_back(job))
        else:
            # The task was ended with the program or the session. Its lease ends by itself.
            self._release(job)

    # --- failures

    def _fail(self, event: str, job: _Job, error: BaseException, *remarks: str) -> None:
        """Conclude a job by its error. Log the error, unless it only postpones the job."""
        verdict = verdict_on(error, job.message, self._backoff_s)
        if verdict.how != "postpone":
            if verdict.how == "give_up" or job.message.is_last_attempt:
                # Error trackers take records from the level ERROR on.
                self._log_failure(event, job, error, "it becomes a dead letter", *remarks, level=logging.ERROR)
            else:
                self._log_failure(event, job, error, *remarks)
        self._conclude(job, verdict)

    def _blame_pool(self, message: StoredMessage, error: BaseException) -> bool:
        """Return whether an error is the fault of the pool, and no failure of the job. After several, end the worker."""
        refusal: int | str
        if isinstance(error, NoChild):
            refusal = message.receipt  # No job keeps a child from starting, so each delivery counts.
        elif is_refused_by_pool(error):
            refusal = message.sequence
        else:
            return False
        if self._error is not None:  # The worker is ending already.
            return True

        is_repeated = refusal in self._refusals
        self._refusals.add(refusal)
        if len(self._refusals) >= _BROKEN_AFTER:
            self._end_as_broken(error)
            return True
        if isinstance(error, NoChild):
            return True
        # A job that is refused again and again may be the cause.
        return not is_repeated and message.attempt - message.failures <= _MAX_EXCUSES

    def _end_as_broken(self, cause: BaseException) -> None:
        """End a worker whose pool cannot run jobs. It would turn the whole queue into dead letters."""
        reason = str(cause) if isinstance(cause, NoChild) else f"its pool is broken ({describe(cause)}); see `processes=True`"
        self._error = Unavailable(f"the worker of the store {self._store.name} has ended, and has handed its jobs back: {reason}")
        _log.error("consumer.ended store=%s consumer=%s error=%s", self._store.name, self._name, self._error, exc_info=cause)
        self._fetch_no_more(_LAST_FETCH_S)
        if self._on_broken is not None:
            self._on_broken(self._error)

    def _time_out(self, job: _Job, timeout_s: float) -> None:
        """Fail an overdue job. The message is settled now, because the handler may never return."""
        if job.is_cut_off:  # A stop has come first, and hands the job back.
            return
        job.is_overdue = True
        job.threads = [thread for thread, _ in awaited_threads(job.task)]
        job.task.get_loop().call_later(self._ack_s, self._log_if_blocked)
        job.task.cancel(OVERDUE)
        remarks = []
        if self._runs_in_thread(job):
            remarks.append("its thread goes on and keeps its slot, which `processes=True` avoids")
        self._fail("handler.timed_out", job, overdue(timeout_s), *remarks)

    def _log_if_blocked(self) -> None:
        """Log an error if overdue handlers take all slots of a worker that would otherwise fetch."""
        hanging = [job for job in self._jobs if job.is_overdue and not job.task.done()]
        if len(hanging) >= self._concurrency and not self._fetching.done():
            text = (
                "consumer.blocked store=%s consumer=%s: all %d handlers hang past their timeout, so it fetches nothing; "
                "with `processes=True` it would kill them"
            )
            _log.error(text, self._store.name, self._name, len(hanging))

    def _log_failure(self, event: str, job: _Job, error: BaseException, *remarks: str, level: int = logging.WARNING) -> None:
        message = job.message
        text = "; ".join(["%s store=%s sequence=%d attempt=%d topic=%s id=%r", *remarks])
        values = (event, self._store.name, message.sequence, message.attempt, message.topic, message.id)
        _log.log(level, text, *values, exc_info=error)

    # --- verdicts and leases

    def _note_verdict(self, receipts: list[str], how: How) -> None:
        """Record the verdict that the program gives by `Store.settle`, so that the worker does not contradict it.

        An older node, or another node of a store on JetStream, would let a later `done` delete the job.
        """
        for receipt in receipts:
            job = self._leased.get(receipt)
            if job is not None and job.verdict is None:
                job.verdict = how

    def _conclude(self, job: _Job, verdict: Verdict) -> None:
        """Send the worker's verdict, unless it contradicts the program's. Only the first call for a job counts."""
        if job.is_concluded:
            return
        job.is_concluded = True
        # The program's own `settle` may have failed, or was cancelled. So its verdict is repeated, and a failure is sent too.
        if job.verdict is None:
            job.verdict = verdict.how
        elif job.verdict == "done":
            verdict = DONE
        elif verdict.how not in (job.verdict, "retry"):
            self._release(job)
            return

        sending = self._verdicts.send(job.message, verdict, may_wait=self._slots_ahead() > 0)
        sending.add_done_callback(lambda _: self._release(job))
        if self._is_stopping:  # Only a stop waits for conclusions.
            self._changed.set()

    def _release(self, job: _Job) -> None:
        """Stop renewing a job's lease, and end its turn if it has one."""
        self._leased.pop(job.message.receipt, None)
        self._end_turn(job)
        self._free_slot(job)
        self._changed.set()

    def _free_slot(self, job: _Job) -> None:
        """Free a job's slot once its task has ended and it is released. Either can happen first."""
        if job.task.done() and job.message.receipt not in self._leased and job in self._jobs:
            self._jobs.remove(job)
            job.slot_freed.set_result(None)
            self._changed.set()

    async def _renew_leases(self) -> None:
        """Tell the store three times in each lease that the jobs are being worked on, until the worker has ended."""
        pause_s = self._ack_s / 3
        while not await self._until(self._has_ended, timeout_s=pause_s):
            pause_s = self._ack_s / 3
            # After a retry, `working` could replace the delay by `ack_s`.
            messages = [job.message for job in self._leased.values() if job.verdict in (None, "done")]
            if not messages:
                continue
            is_answered = await self._verdicts.tell(messages, Verdict("working"), pause_s)
            if not is_answered:
                pause_s = min(pause_s, AFTER_ERROR_S)


def note_exit(consumers: Collection[Consumer], error: BaseException | None) -> None:
    """Note how the `with` block of the workers' client ends. After a crash, they do not hand back the jobs that have begun."""
    is_crash = isinstance(error, Exception) and not isinstance(error, DeadlineExceeded | TimeoutError)
    if is_crash:
        for consumer in list(consumers):  # It takes a copy, because the synchronous client calls this in another thread.
            consumer._has_crashed = True


async def close_consumers(consumers: Collection[Consumer], cleanup_s: float) -> None:
    """Stop the workers of a client that closes. Their cancelled handlers have `cleanup_s` to end."""
    calling = callers()
    await asyncio.gather(*(consumer._stop(calling, cleanup_s=cleanup_s) for consumer in consumers))


async def _wait_unless_done(task: asyncio.Task[None] | None) -> None:
    # Even for a finished task, `asyncio.wait` needs that task's event loop, which may have ended.
    if task is not None and not task.done():
        await asyncio.wait([task])
