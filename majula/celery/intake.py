"""How a worker gets the tasks of its queues, and tells the stores what became of them.

All of this runs in threads. So an absent store never stalls Celery's own loop, and a task that blocks that loop keeps its lease.
`Store.consume` does not fit: Celery has one limit for all queues of a worker, and changes it while it runs.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Literal, NamedTuple

from majula import StoredMessage
from majula.celery.broker import Broker, Envelope, unpack, warn_each_minute
from majula.errors import MajulaError, PermissionDenied

_CONSUMER = "celery"
_MAX_FETCHED = 256  # by one call
_MAX_SETTLED = 1_000
_FIND_S = 3.0
_WAIT_S = 10.0
_GATHER_S = 0.01  # the verdicts of this time share one call, and one write to the disk
_RENEWAL_S = 10.0
_AFTER_ERROR_S = 1.0
_HAND_BACK_S = 3.0  # how long a closing worker waits for a store that is away
_CONFIRM_S = 120.0  # the same if tasks would run twice


class Verdict(NamedTuple):
    """The arguments of a `settle`."""

    how: Literal["done", "retry", "postpone", "give_up", "working"]
    delay_s: float = 0.0
    error: str = ""


DONE = Verdict("done")
HAND_BACK = Verdict("postpone")
_WORKING = Verdict("working")


class Leases:
    """The tasks that a worker has of one queue. A thread renews their leases, and repeats each verdict until the store has it."""

    def __init__(self, broker: Broker, queue: str) -> None:
        self._client = broker.client
        self._store = broker.store(queue)
        self._jobs: dict[str, tuple[StoredMessage, Verdict]] = {}
        self._renewal_s = _RENEWAL_S
        self._changed = threading.Event()
        self._is_closing = False
        self._thread = threading.Thread(target=self._run, name=f"majula settle {queue}", daemon=True)
        self._thread.start()

    def hold(self, jobs: list[StoredMessage], ack_s: float) -> None:
        """Renew the leases of these tasks from now on."""
        self._jobs.update({job.receipt: (job, _WORKING) for job in jobs})
        if (renewal_s := min(ack_s / 3, _RENEWAL_S)) != self._renewal_s:
            self._renewal_s = renewal_s
            self._changed.set()

    def settle(self, job: StoredMessage, verdict: Verdict) -> None:
        """Send a verdict soon."""
        self._jobs[job.receipt] = (job, verdict)
        if not self._changed.is_set():
            self._changed.set()

    def close(self, began_at: float) -> None:
        """Wait until the store has all verdicts. began_at: when the worker began to wait for its stores."""
        self._is_closing = True
        self._changed.set()
        self._thread.join(max(began_at + _HAND_BACK_S - time.monotonic(), 0.0))
        if any(verdict is not HAND_BACK for _, verdict in self._jobs.copy().values()):
            warn_each_minute(
                f"settle.waiting store={self._store.name}: waiting {_CONFIRM_S:g} s at most to report finished tasks"
            )
            self._thread.join(max(began_at + _CONFIRM_S - time.monotonic(), 0.0))
        if self._jobs:
            warn_each_minute(
                f"settle.unconfirmed store={self._store.name} tasks={len(self._jobs)}: they come again after `ack_s`"
            )

    def _run(self) -> None:
        renewed_at = time.monotonic()
        while (self._jobs or not self._is_closing) and self._client.state.name != "closed":
            if self._changed.wait(max(renewed_at + self._renewal_s - time.monotonic(), 0.0)):
                time.sleep(_GATHER_S)
                self._changed.clear()
            batches = defaultdict(list)
            for job, verdict in self._jobs.copy().values():
                batches[verdict].append(job)
            if time.monotonic() < renewed_at + self._renewal_s:
                batches.pop(_WORKING, None)
            else:
                renewed_at = time.monotonic()
            for verdict, jobs in batches.items():
                # A consumer that kombu starts again is a new worker to the store, so the tasks may exceed one call.
                for start in range(0, len(jobs), _MAX_SETTLED):
                    self._send(verdict, jobs[start : start + _MAX_SETTLED])

    def _send(self, verdict: Verdict, jobs: list[StoredMessage]) -> None:
        try:
            self._store.settle(_CONSUMER, jobs, verdict.how, delay_s=verdict.delay_s, error=verdict.error)
        except MajulaError as error:
            warn_each_minute(f"settle.failed store={self._store.name}: {error}")
            time.sleep(_AFTER_ERROR_S)
            self._changed.set()
            return
        if verdict is not _WORKING:
            for job in jobs:
                del self._jobs[job.receipt]


class Fetcher:
    """What one consumer of kombu takes from one queue."""

    def __init__(self, broker: Broker, queue: str, wake: Callable[[], None]) -> None:
        self.queue = queue
        self.store = broker.store(queue)
        self.worker = secrets.token_urlsafe(12)
        self.wake = wake
        self.messages: deque[Envelope | Exception] = deque()
        """The tasks that kombu has not got yet, or the error that has ended the fetching."""
        self.reserved = 0
        self.is_cancelled = False
        self.ended = threading.Event()

    def end_wait(self, *, timeout_s: float) -> None:
        """Let the store answer the open fetch now, if there is one."""
        self.store.settle(_CONSUMER, [], worker=self.worker, timeout_s=timeout_s)


class Intake:
    """The tasks that one channel holds, of all its queues."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._prefetch = _MAX_SETTLED
        self._held: dict[str, tuple[Leases, StoredMessage]] = {}  # by delivery tag
        self._leases: dict[str, Leases] = {}
        self._fetchers: list[Fetcher] = []
        self._turns: deque[Fetcher] = deque()  # they wait for free slots, so that no queue starves another
        self._changed = threading.Condition()

    def limit(self, prefetch: int) -> None:
        """Hold at most so many tasks. 0: as many as a store gives."""
        with self._changed:
            self._prefetch = prefetch or _MAX_SETTLED
            self._changed.notify_all()

    def start(self, queue: str, wake: Callable[[], None]) -> Fetcher:
        """Begin to fetch from a queue. wake: it is called when `messages` of the result has grown."""
        fetcher = Fetcher(self._broker, queue, wake)
        with self._changed:
            self._fetchers.append(fetcher)
        threading.Thread(target=self._run, args=(fetcher,), name=f"majula fetch {queue}", daemon=True).start()
        return fetcher

    def cancel(self, fetcher: Fetcher) -> None:
        """Fetch no more, and hand back the tasks that kombu has not got."""
        with self._changed:
            fetcher.is_cancelled = True
            for envelope in fetcher.messages:
                if isinstance(envelope, dict):
                    self.settle(envelope["properties"]["delivery_tag"], HAND_BACK)
            self._changed.notify_all()
        with suppress(MajulaError):  # the store is away, so no tasks are on their way
            fetcher.end_wait(timeout_s=0.5)
            fetcher.ended.wait(1.0)

    def get(self, queue: str) -> Envelope | None:
        """Take one task, if one waits."""
        store = self._broker.store(queue)
        fetched = self._broker.use(store, partial(store.fetch, _CONSUMER))
        with self._changed:
            return next(iter(self._hold(queue, fetched, fetched.ack_s, slots=1)), None)

    def failures(self, tag: str) -> int:
        """How often a task has failed before."""
        return self._held[tag][1].failures if tag in self._held else 0

    def settle(self, tag: str, verdict: Verdict) -> None:
        """Give the verdict on a task. Only the first one counts."""
        with self._changed:
            if tag in self._held:
                leases, job = self._held.pop(tag)
                leases.settle(job, verdict)
                self._changed.notify_all()

    def close(self) -> None:
        """Hand back all tasks without a verdict, and wait for the stores."""
        for tag in list(self._held):
            self.settle(tag, HAND_BACK)
        began_at = time.monotonic()
        while self._leases:
            self._leases.popitem()[1].close(began_at)

    def _run(self, fetcher: Fetcher) -> None:
        try:
            self._fetch(fetcher)
        except Exception as error:  # it ends the worker, which would otherwise look healthy and run nothing
            fetcher.messages.append(error)
            fetcher.wake()
        with self._changed:
            self._fetchers.remove(fetcher)
        fetcher.ended.set()

    def _fetch(self, fetcher: Fetcher) -> None:
        store = fetcher.store
        has_backlog = False
        is_found = False
        while limit := self._wait_for_slots(fetcher, reserves=has_backlog):
            # Only a fetch that returns at once reserves its slots: an empty queue would keep them from the others.
            wait_s = 0.0 if fetcher.reserved else _WAIT_S
            try:
                if not is_found:  # an empty `settle` reports an absent store sooner than a fetch
                    self._broker.use(store, fetcher.end_wait, _FIND_S)
                    is_found = True
                fetched = store.fetch(_CONSUMER, limit=limit, wait_s=wait_s, worker=fetcher.worker, numbered=True)
            except MajulaError as error:
                has_backlog = False
                self._take(fetcher, [], 0.0)
                if isinstance(error, PermissionDenied) or self._broker.client.state.name == "closed":
                    raise
                warn_each_minute(f"fetch.failed queue={fetcher.queue}, waiting: {error}")
                time.sleep(_AFTER_ERROR_S)
            else:
                has_backlog = bool(fetched)
                self._take(fetcher, fetched, fetched.ack_s)

    def _wait_for_slots(self, fetcher: Fetcher, *, reserves: bool) -> int:
        """How many tasks to fetch. 0: the fetcher is cancelled."""
        with self._changed:
            self._turns.append(fetcher)
            self._changed.wait_for(lambda: fetcher.is_cancelled or (self._turns[0] is fetcher and self._free_slots() > 0))
            self._turns.remove(fetcher)
            self._changed.notify_all()
            slots = 0 if fetcher.is_cancelled else min(self._free_slots(), _MAX_FETCHED)
            fetcher.reserved = slots if reserves and len(self._fetchers) > 1 else 0
            return slots

    def _free_slots(self) -> int:
        return self._prefetch - len(self._held) - sum(fetcher.reserved for fetcher in self._fetchers)

    def _take(self, fetcher: Fetcher, jobs: list[StoredMessage], ack_s: float) -> None:
        with self._changed:
            fetcher.reserved = 0
            self._changed.notify_all()
            if jobs:
                slots = 0 if fetcher.is_cancelled else self._free_slots()
                fetcher.messages.extend(self._hold(fetcher.queue, jobs, ack_s, slots=slots))
                fetcher.wake()

    def _hold(self, queue: str, jobs: list[StoredMessage], ack_s: float, *, slots: int) -> list[Envelope]:
        """Keep as many tasks as there are slots. Another worker may be idle, so the others go back."""
        if queue not in self._leases:
            self._leases[queue] = Leases(self._broker, queue)
        leases = self._leases[queue]
        leases.hold(jobs, ack_s)
        envelopes: list[Envelope] = []
        for job in jobs:
            if len(envelopes) >= slots:
                leases.settle(job, HAND_BACK)
            elif (envelope := unpack(job.payload)) is None:
                leases.settle(job, Verdict("give_up", error="it is no message of Celery"))
            else:
                tag = envelope["properties"]["delivery_tag"] = f"{queue} {job.receipt}"
                envelope["properties"]["delivery_info"]["redelivered"] = job.attempt > 1
                self._held[tag] = (leases, job)
                envelopes.append(envelope)
        return envelopes
