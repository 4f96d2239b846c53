"""`Consumer`: one worker of a store. It fetches messages, runs the program's handler, and settles them.

It fetches only as many messages as it can begin at once. Further ones would age in its buffer while other workers are idle.
`prefetch` has the exception: short jobs in child processes.

A message that has lost two workers is a *suspect*, and runs alone: see `majula.store.attempts`. A crash ends all consumers
of a program, so it has a *turn* in which no consumer of its client fetches or begins anything. The turn is limited, because the
suspect may take hours or wait for another job. It doubles with each attempt, until it is long enough to convict.

A worker whose pool cannot run jobs is *broken*. It would bury the whole queue, so it hands its jobs back and ends.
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
from majula.api.sdk.callbacks import callers, ends_task, is_left, parent_handler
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

_WAIT_S = 10.0
_AFTER_EMPTY_S = 0.05  # a store may answer at once with nothing
_TURN_DOUBLINGS = 7  # `attempt` also counts postponements

_BROKEN_AFTER = 3  # different jobs that the pool has refused, with no success between
_REFUSED_S = 1.0  # the delay of such a job, so that others are tried first
_MAX_EXCUSES = 10  # deliveries without a failure, after which a refusal counts against the job: it may break its own pool

# How long the end of a worker waits.
_LAST_FETCH_S = 1.0  # for its open fetch; the store may be away, or too old to end it
_LAST_LINE_S = 0.02  # for a handler that has just told the program that its work is done
_THREAD_S = 1.0  # for a thread, which cannot be cancelled, and for a child, which would be interrupted
_VERDICTS_S = 2.0

_Tasks = Set[asyncio.Task[Any] | None]
_receipt: ContextVar[str] = ContextVar("receipt")
"""The receipt of the message whose handler has started the present code."""


class _Job:
    """One delivery. It takes a slot until its handler has ended and the store has the verdict."""

    def __init__(self, message: StoredMessage) -> None:
        self.message = message
        self.task: asyncio.Task[None]
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.verdict: How | None = None
        """The first verdict, of the worker or of the program."""
        self.is_concluded = False
        """Whether the worker has made its final decision on the job."""
        self.has_begun = False
        self.is_cut_off = False
        """Whether the job's handler was cancelled, as the worker ends."""
        self.is_overdue = False
        self.threads: list[Work] = []
        """The work in threads that the job's handler awaited when it was cancelled."""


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
        self._neighbours = neighbours  # the consumers of the same client
        self._has_threads = has_threads  # each handler runs in one
        self._children = children
        self._prefetch = None if children is None else Prefetch(concurrency)
        self._on_broken = on_broken
        self._refused: set[int | str] = set()  # what the pool has refused since the last success; up to _BROKEN_AFTER
        self._verdicts = Verdicts(store, name, client)
        self._ack_s = 0.0
        self._jobs: set[_Job] = set()
        self._held: dict[str, _Job] = {}  # by receipt: those of them whose verdict the store does not have yet
        self._turns: dict[_Job, asyncio.Future[None]] = {}  # of suspects; done when the turn has ended
        self._changed = asyncio.Event()
        self._error: MajulaError | None = None
        self._is_fetch_open = False
        self._is_draining = False
        self._is_stopping = False
        self._has_crashed = False
        self._ending_fetch: asyncio.Task[None] | None = None  # it outlasts a cancelled drain
        self._closing_children: asyncio.Task[None] | None = None
        self._fetching: asyncio.Task[None]
        self._running: asyncio.Task[None]

    def begin(self, first: Fetched, *, on_end: Callable[[Consumer], None]) -> None:
        """For `Store.consume`: start with the messages of the first fetch."""
        self._take(first)
        self._fetching = self._client.spawn(self._fetch(), name=f"majula fetch {self._store.name}")
        self._fetching.add_done_callback(lambda _: self._changed.set())
        self._running = self._client.spawn(self._send_heartbeats(), name=f"majula consumer {self._store.name}")
        self._running.add_done_callback(lambda _: on_end(self))
        if children := self._children:
            self._closing_children = self._client.spawn(self._close(children), name=f"majula children {self._store.name}")
            self._closing_children.add_done_callback(lambda _: children.kill())

    async def wait(self) -> None:
        """Return when the worker has ended. A program that only consumes waits here.

        Raises:
            PermissionDenied, InvalidRequest: the store has begun to refuse its fetches.
            Unavailable: its process pool is broken, or it cannot start child processes.
            ConnectionLost: the node has ended the client's session for good.
        """
        await asyncio.wait([self._closing_children or self._running])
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
        self._fetch_no_more(min(_LAST_FETCH_S, timeout_s / 2))
        await _wait_for(self._ending_fetch)
        await self._until(self._fetching.done)
        if not await self._until(partial(self._has_ended, callers()), timeout_s=deadline - loop.time()):
            if self._unconcluded(callers()):
                raise DeadlineExceeded(f"handlers of the store {self._store.name} still run after {timeout_s:g} s")
            raise DeadlineExceeded(f"the store {self._store.name} has not confirmed handled messages within {timeout_s:g} s")
        await self._end_heartbeats()

    async def stop(self) -> None:
        """Fetch no more, cancel the running handlers, and hand their messages back. That counts as no failure.

        Other workers get them at once. A handler that awaits a thread has a second to finish; after that, its message is handed
        back for `ack_s` later. A handler in a child process has a second too. It is then interrupted, and has 2 s to clean up
        before it is killed. `stop` waits 2 s at most for the store, and not for a task or thread past its `handler_timeout_s`.
        """
        own = callers()
        if calling := self._held.get(_receipt.get("")):  # perhaps through another task, as of `wait_for`
            own.add(calling.task)
        if not any(job.is_cut_off and job.task in own for job in self._jobs):  # else another stop waits for this handler
            await self._stop(own, cleanup_s=None)

    # --- stopping

    async def _stop(self, own: _Tasks, *, cleanup_s: float | None) -> None:
        """Stop the worker. own: handlers that wait for this, and go on. cleanup_s: how long cancelled handlers may take."""
        self._is_stopping = True
        if cleanup_s is not None and self._children is not None:  # a job goes back only when its child is killed
            cleanup_s += self._children.cleanup_s
        self._fetch_no_more(_LAST_FETCH_S)
        await self._until(lambda: not self._unconcluded(own), timeout_s=_LAST_LINE_S)
        self._cut_off(own, spares_threads=True)
        await self._until(lambda: all(job.is_cut_off for job in self._unconcluded(own)), timeout_s=_THREAD_S)
        self._cut_off(own, spares_threads=False)
        await _wait_for(self._ending_fetch)
        await self._until(lambda: not self._unconcluded(own), timeout_s=cleanup_s)
        for job in self._unconcluded(own):
            self._hand_back(job)
        await self._until(partial(self._has_ended, own), timeout_s=_VERDICTS_S)
        if unconfirmed := [job for job in self._held.values() if job.task not in own]:
            _log.warning("settle.unconfirmed store=%s messages=%d: they may run again", self._store.name, len(unconfirmed))
            for job in unconfirmed:  # their verdicts are repeated for as long as the client lives
                self._release(job)
        await self._end_heartbeats()

    def _unconcluded(self, ignored: _Tasks) -> list[_Job]:
        return [job for job in self._held.values() if not job.is_concluded and job.task not in ignored]

    def _cut_off(self, own: _Tasks, *, spares_threads: bool) -> None:
        """Cancel the handlers other than `own`. Each is cancelled only once, so that it can clean up."""
        threads: dict[str, list[Work]] = {}
        for task in asyncio.all_tasks():
            for thread, context in awaited_threads(task):
                threads.setdefault(context.get(_receipt, ""), []).append(thread)
        for job in self._jobs:
            if job.is_cut_off or job.task in own:
                continue
            job.threads = threads.get(job.message.receipt, [])
            is_in_child = self._children is not None and job.has_begun
            may_finish = is_in_child or self._runs_in_thread(job) or any(thread.done() for thread in job.threads)
            if not (spares_threads and may_finish):
                job.is_cut_off = True
                job.task.cancel()

    def _runs_in_thread(self, job: _Job) -> bool:
        return (self._has_threads and job.has_begun) or any(thread.running() for thread in job.threads)

    def _hand_back(self, job: _Job) -> None:
        """Return a job to the store. One that may still run here comes again when its lease would end."""
        if self._has_crashed and job.has_begun and not job.is_concluded:
            job.is_concluded = True
            self._release(job)
            return
        has_unknown_threads = job.has_begun and not job.is_cut_off  # the program has cancelled it
        may_run = self._runs_in_thread(job) or has_unknown_threads or not job.task.done()
        self._conclude(job, hand_back(job.message, min(self._ack_s, MAX_RETRY_S) if may_run else 0.0))

    # --- fetching

    async def _fetch(self) -> None:
        while not self._is_draining:
            await self._until(lambda: self._free_slots() > self._ahead() // 2)
            if turns := self._open_turns():
                await asyncio.wait(turns)
                continue
            try:
                fetched = await self._fetch_once()
            except MajulaError as error:
                if self._is_draining or self._client.state.name == "closed":
                    return
                if is_final(error):
                    _log.error("consumer.ended store=%s consumer=%s error=%s", self._store.name, self._name, error)
                    self._error = error
                    return
                _log.warning("consumer.waiting store=%s consumer=%s error=%s", self._store.name, self._name, error)
                await asyncio.sleep(AFTER_ERROR_S)
                continue
            self._take(fetched)
            if not fetched and not self._is_draining:
                await asyncio.sleep(_AFTER_EMPTY_S)

    async def _fetch_once(self) -> Fetched:
        limit = min(self._free_slots(), MAX_MESSAGES)
        self._is_fetch_open = True
        try:
            fetched = await self._store.fetch(self._name, limit=limit, wait_s=_WAIT_S, start=self._start, worker=self._worker)
        finally:
            self._is_fetch_open = False
        if self._prefetch is not None:
            self._prefetch.has_backlog = len(fetched) == limit
        return fetched

    def _free_slots(self) -> int:
        return self._concurrency + self._ahead() - len(self._jobs)

    def _ahead(self) -> int:
        return 0 if self._prefetch is None else self._prefetch.ahead

    def _fetch_no_more(self, timeout_s: float) -> None:
        if self._children is not None:
            self._children.is_ending.set()
        if not self._is_fetch_open or self._client.state.name != "connected":
            self._fetching.cancel()
        elif not self._is_draining:
            self._is_draining = True
            self._ending_fetch = self._client.spawn(self._end_fetch(timeout_s), name=f"majula last fetch {self._store.name}")

    async def _end_fetch(self, timeout_s: float) -> None:
        """Let the store answer the open fetch now. To cancel it would drop the messages that are on their way."""
        asking = self._client.spawn(self._ask_for_answer(), name=f"majula settle {self._store.name}")
        await asyncio.wait([self._fetching], timeout=timeout_s)
        asking.cancel()
        self._fetching.cancel()
        await asyncio.wait([asking])  # or a client that closes next would report that call as cut off

    async def _ask_for_answer(self) -> None:
        with suppress(MajulaError):  # the fetch is cancelled instead
            await self._store.settle(self._name, [], worker=self._worker)

    def _take(self, fetched: Fetched) -> None:
        self._ack_s = fetched.ack_s
        turns = self._open_turns()
        for message in fetched:
            job = _Job(message)
            before = []
            if message.alone:
                before = [other.ended for consumer in {self, *self._neighbours} for other in consumer._jobs]
                self._turns[job] = asyncio.get_running_loop().create_future()
            job.task = self._client.spawn(self._handle(job, turns, before), name=f"majula handler {self._store.name}")
            job.task.add_done_callback(partial(self._after_handler, job))
            self._jobs.add(job)
            self._held[message.receipt] = job
            if self._is_stopping:
                job.task.cancel()

    # --- suspects

    def _open_turns(self) -> list[asyncio.Future[None]]:
        return [turn for one in {self, *self._neighbours} for turn in one._turns.values()]

    def _end_turn(self, job: _Job) -> None:
        if turn := self._turns.pop(job, None):
            turn.set_result(None)

    async def _isolate(self, suspect: _Job, before: list[asyncio.Future[None]]) -> None:
        """Wait for the other handlers. If they end in time, tell the store that a crash from now on is this message's own."""
        if before:
            await asyncio.wait(before, timeout=self._ack_s)
        if not all(other.done() for other in before):
            self._end_turn(suspect)
            return
        await self._verdicts.tell([suspect.message], Verdict("alone"))
        self._client.spawn(self._limit_turn(suspect, self._turns[suspect]), name=f"majula turn {self._store.name}")

    async def _limit_turn(self, suspect: _Job, turn: asyncio.Future[None]) -> None:
        await asyncio.wait([turn], timeout=self._ack_s * 2 ** min(suspect.message.attempt - 1, _TURN_DOUBLINGS))
        if not turn.done():
            await self._verdicts.tell([suspect.message], Verdict("beside"))
            self._end_turn(suspect)

    # --- handlers

    async def _handle(self, job: _Job, turns: list[asyncio.Future[None]], before: list[asyncio.Future[None]]) -> None:
        """Run a job when its turn comes.

        turns: the turns of earlier suspects. before: for a suspect, the ends of all earlier jobs.
        """
        parent_handler.set(job.task)
        if turns:
            await asyncio.wait(turns)
        if job.message.alone:
            await self._isolate(job, before)
        if self._prefetch is None:
            await self._judge(job)
        elif (taken_at := await self._prefetch.take_slot()) is None:
            self._conclude(job, hand_back(job.message, 0.0))
        else:
            try:
                await self._judge(job)
            finally:
                self._prefetch.free_slot(taken_at)

    async def _judge(self, job: _Job) -> None:
        """Run the handler, and give the verdict."""
        if self._is_stopping:
            return
        try:
            await self._run_handler(job)
        except BaseException as error:
            if not isinstance(error, Exception) and ends_task(error, job.task):
                if job.is_overdue:
                    free_locals(error)
                raise
            if job.is_overdue or self._was_cancelled(job):
                self._report("handler.failed_late", job, error)
            elif self._excuses(job.message, leading(error)):
                self._report("handler.not_run", job, error)
                self._conclude(job, verdict_on(RetryLater(_REFUSED_S), job.message, self._backoff_s))
            else:
                self._fail("handler.failed", job, error)
            free_locals(error)
        else:
            if not self._was_cancelled(job):  # else it may have left its work unfinished
                self._refused.clear()
                self._conclude(job, DONE)

    def _fail(self, event: str, job: _Job, error: BaseException, *remarks: str) -> None:
        verdict = verdict_on(error, job.message, self._backoff_s)
        if verdict.how != "postpone":
            if verdict.how == "give_up" or job.message.is_last_attempt:  # error trackers take records from ERROR on
                self._report(event, job, error, "it becomes a dead letter", *remarks, level=logging.ERROR)
            else:
                self._report(event, job, error, *remarks)
        self._conclude(job, verdict)

    def _excuses(self, message: StoredMessage, error: BaseException) -> bool:
        """Whether an error is a fault of the pool, and no failure of the job. After several, the worker ends."""
        if isinstance(error, NoChild):
            refused: int | str = message.receipt
        elif is_refused_by_pool(error):
            refused = message.sequence
        else:
            return False
        if self._error is not None:
            return True
        is_new = refused not in self._refused
        self._refused.add(refused)
        if len(self._refused) >= _BROKEN_AFTER:
            self._end_as_broken(error)
            return True
        return isinstance(error, NoChild) or (is_new and message.attempt - message.failures <= _MAX_EXCUSES)

    def _end_as_broken(self, cause: BaseException) -> None:
        reason = str(cause) if isinstance(cause, NoChild) else f"its pool is broken ({describe(cause)}); see `processes=True`"
        self._error = Unavailable(f"the worker of the store {self._store.name} has ended, and has handed its jobs back: {reason}")
        _log.error("consumer.ended store=%s consumer=%s error=%s", self._store.name, self._name, self._error, exc_info=cause)
        self._fetch_no_more(_LAST_FETCH_S)
        if self._on_broken is not None:
            self._on_broken(self._error)

    def _was_cancelled(self, job: _Job) -> bool:
        """Whether a job was cancelled by a stop, or with all tasks of the program.

        Its own count alone may be left over from a TaskGroup that has failed.
        """
        return job.is_cut_off or bool(job.task.cancelling() and self._running.cancelling())

    async def _run_handler(self, job: _Job) -> None:
        timer = None
        if self._handler_timeout_s is not None:
            timer = job.task.get_loop().call_later(self._handler_timeout_s, self._time_out, job, self._handler_timeout_s)
        job.has_begun = True
        _receipt.set(job.message.receipt)
        try:
            result = self._handler(job.message)
            if is_left(result):
                await result
        except asyncio.CancelledError:
            if job.is_overdue and not job.is_cut_off:  # its threads keep the slot
                await asyncio.gather(*map(asyncio.wrap_future, job.threads), return_exceptions=True)
            raise
        finally:
            if timer is not None:
                timer.cancel()

    def _after_handler(self, job: _Job, _: object) -> None:
        if job.is_concluded:
            self._free_slot(job)
        elif self._is_stopping:  # after the last fetch, which would get the message again
            self._fetching.add_done_callback(lambda _: self._hand_back(job))
        else:  # it was ended with the program or the session, and its lease ends by itself
            self._release(job)

    def _time_out(self, job: _Job, timeout_s: float) -> None:
        """Fail an overdue job. The message is settled now, because the handler may never return."""
        if job.is_cut_off:
            return
        job.is_overdue = True
        job.threads = [thread for thread, _ in awaited_threads(job.task)]
        job.task.get_loop().call_later(self._ack_s, self._report_blockade)
        job.task.cancel(OVERDUE)
        advice = "its thread goes on and keeps its slot, which `processes=True` avoids" if self._runs_in_thread(job) else ""
        self._fail("handler.timed_out", job, overdue(timeout_s), advice)

    def _report_blockade(self) -> None:
        hanging = sum(job.is_overdue and not job.task.done() for job in self._jobs)
        if hanging >= self._concurrency and not self._fetching.done():
            text = (
                "consumer.blocked store=%s consumer=%s: all %d handlers hang past their timeout, so it fetches nothing; "
                "with `processes=True` it would kill them"
            )
            _log.error(text, self._store.name, self._name, hanging)

    def _report(self, event: str, job: _Job, error: BaseException, *remarks: str, level: int = logging.WARNING) -> None:
        message = job.message
        text = "%s store=%s sequence=%d attempt=%d topic=%s id=%r" + "".join(f"; {remark}" for remark in remarks if remark)
        values = (event, self._store.name, message.sequence, message.attempt, message.topic, message.id)
        _log.log(level, text, *values, exc_info=error)

    # --- settling

    def _note_verdict(self, receipts: list[str], how: How) -> None:
        """Record the program's verdict from `Store.settle`.

        An older node, or another one of a store on JetStream, would let a later `done` delete the job.
        """
        for receipt in receipts:
            if (job := self._held.get(receipt)) and job.verdict is None:
                job.verdict = how

    def _conclude(self, job: _Job, verdict: Verdict) -> None:
        if job.is_concluded:
            return
        job.is_concluded = True
        # The program's own `settle` may have failed, or was cancelled.
        if job.verdict == "done":
            verdict = DONE
        if job.verdict is None or verdict.how in (job.verdict, "retry"):
            job.verdict = job.verdict or verdict.how
            sending = self._verdicts.send(job.message, verdict, may_wait=self._ahead() > 0)
            sending.add_done_callback(lambda _: self._release(job))
            if self._is_stopping:
                self._changed.set()
        else:
            self._release(job)

    def _release(self, job: _Job) -> None:
        self._held.pop(job.message.receipt, None)
        self._end_turn(job)
        self._free_slot(job)
        self._changed.set()

    def _free_slot(self, job: _Job) -> None:
        if job.task.done() and job.message.receipt not in self._held and job in self._jobs:
            self._jobs.remove(job)
            job.ended.set_result(None)
            self._changed.set()

    async def _send_heartbeats(self) -> None:
        """Tell the store that the messages at hand are being worked on, until there will be no more."""
        pause_s = self._ack_s / 3
        while not await self._until(self._has_ended, timeout_s=pause_s):
            pause_s = self._ack_s / 3
            # After a retry, `working` could replace the delay by `ack_s`.
            working = [job.message for job in self._held.values() if job.verdict in (None, "done")]
            if working and not await self._verdicts.tell(working, Verdict("working"), pause_s):
                pause_s = min(pause_s, AFTER_ERROR_S)

    async def _end_heartbeats(self) -> None:
        """Leave none unanswered, which a client that closes next would report as cut off."""
        if self._has_ended():  # a handler that has ended its own worker still needs them
            self._running.cancel()
            await _wait_for(self._running)
            await _wait_for(self._closing_children)

    async def _close(self, children: Children) -> None:
        await asyncio.wait([self._running])
        await children.close()

    def _has_ended(self, ignored: _Tasks = frozenset()) -> bool:
        return self._fetching.done() and all(job.task in ignored for job in self._held.values())

    async def _until(self, condition: Callable[[], bool], *, timeout_s: float | None = None) -> bool:
        """Wait for something that the end of a job or of the fetching makes true. False: it is not true in time."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    self._changed.clear()
                    await self._changed.wait()
        return condition()


def note_exit(consumers: Collection[Consumer], error: BaseException | None) -> None:
    """Note that the `with` block of the workers' client ends.

    If that is a crash, a running job may be its cause, so all fall silent.
    """
    if isinstance(error, Exception) and not isinstance(error, DeadlineExceeded | TimeoutError):
        for consumer in list(consumers):  # the synchronous client calls it in another thread
            consumer._has_crashed = True


async def close_consumers(consumers: Collection[Consumer], cleanup_s: float) -> None:
    """Stop the workers of a client that closes. cleanup_s: how long their cancelled handlers may take."""
    own = callers()
    await asyncio.gather(*(consumer._stop(own, cleanup_s=cleanup_s) for consumer in consumers))


async def _wait_for(task: asyncio.Task[None] | None) -> None:
    """Wait for a task unless it is done.

    Even for a finished one, `asyncio.wait` needs that task's event loop, which may have ended.
    """
    if task is not None and not task.done():
        await asyncio.wait([task])
