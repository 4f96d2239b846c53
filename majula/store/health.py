"""Lasting failures of a store that its engine does not know of: it answers, and still no work gets through."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import Final

from majula import findings
from majula.errors import Conflict, DiskFull, InvalidRequest, LimitReached, MajulaError, TooLarge
from majula.findings import Finding
from majula.rates import FailureStreak
from majula.store.attendance import Attendance
from majula.store.engine import Contents
from majula.store.file import Damaged
from majula.store.operations import DEAD, MAX_CONSUMERS, ConsumerLine
from majula.store.settings import StoreSettings

LOSS_SHOWN_S = 600.0
_FAILURES_SHOWN_S: Final = 120.0  # so that a program that tries once a minute counts
_REFUSAL_SHOWN_S: Final = 3.0  # a queue at its limit takes and refuses messages in turns
_FULL_SHARE: Final = 0.9
_STALLED_S: Final = 5.0
_HELD_BACK_S: Final = 10.0  # a few bad jobs hold a healthy worker back for a moment

APPENDS: Final = ""
"""The name that stands for appends where a fetch has its consumer."""

_CALLERS_FAULTS: Final = (InvalidRequest, TooLarge, Conflict)


class StoreHealth:
    """Judges a store by the outcomes of its requests, and by its contents, which the owner measures about once a second."""

    def __init__(self, settings: StoreSettings) -> None:
        self._settings = settings
        self.attendance = Attendance(settings)
        self._contents = Contents()
        self._measured_at = -inf
        self._missed_measurements = 0
        self._failing: dict[str, tuple[FailureStreak, str]] = {}  # with the last reason, by consumer or APPENDS
        self._refusal = ""
        self._refused_at = -inf
        self._refused_bytes = 0
        self._at_limit: dict[str, tuple[int, float]] = {}  # how far a consumer has come, and since when it is there

    def measured(self, contents: Contents, now: float) -> None:
        self._contents = contents
        self._measured_at = now
        self._missed_measurements = 0
        self._failing = {who: (streak, reason) for who, (streak, reason) in self._failing.items() if not streak.is_forgotten(now)}
        self._note_consumers_at_limit(contents, now)
        self.attendance.measured(contents, now)

    def _note_consumers_at_limit(self, contents: Contents, now: float) -> None:
        """Note the consumers that have as many unsettled messages as they may, while more are due."""
        before = self._at_limit
        self._at_limit = {}
        for consumer in contents.consumers:
            waiting = consumer.backlog - consumer.unsettled
            if consumer.unsettled >= consumer.most_unsettled and waiting > contents.delayed:
                reached = contents.last_sequence - waiting
                former, since = before.get(consumer.name, (-1, now))
                # JetStream's two figures are not of one moment, so during appends `reached` may be too low.
                self._at_limit[consumer.name] = (reached, now) if reached > former else (former, since)

    def not_measured(self) -> None:
        """The engine does not answer. If that lasts, it explains all failures, and they end with it."""
        self._missed_measurements += 1
        if self._missed_measurements > 1:
            self._failing.clear()
            self.attendance.reset()

    def succeeded(self, consumer: str) -> None:
        """Note that an append, or a fetch of this consumer, has succeeded."""
        self._failing.pop(consumer, None)
        if consumer == APPENDS:
            self._refused_bytes = 0

    def failed(self, consumer: str, error: MajulaError, now: float, *, size_bytes: int = 0) -> None:
        """Note that an append of this size, or a fetch of this consumer, has failed."""
        if isinstance(error, _CALLERS_FAULTS) or self._missed_measurements > 1:
            return
        if isinstance(error, DiskFull | Damaged) and self._settings.engine == "sqlite":
            return  # that engine knows when its disk has room again, or its file is replaced
        if isinstance(error, LimitReached) and consumer == APPENDS:
            self._refusal = error.message
            self._refused_at = now
            self._refused_bytes = size_bytes
        elif consumer in self._failing or consumer == APPENDS or len(self._failing) < MAX_CONSUMERS:
            streak, _ = self._failing.get(consumer) or (FailureStreak(_FAILURES_SHOWN_S), "")
            streak.add(now)
            self._failing[consumer] = (streak, error.message)

    def is_of_requests(self, problem: str) -> bool:
        """Whether SQLite has this problem only with some requests. It reports it after each of them, until its next read."""
        return self._settings.engine == "sqlite" and any(reason == problem for _, reason in self._failing.values())

    def failures(self, now: float) -> Iterator[Finding]:
        """Requests that the engine keeps refusing."""
        for consumer, (streak, reason) in self._failing.items():
            if streak.is_problem(now):
                requests = "appends" if consumer == APPENDS else f"the fetches of {consumer}"
                yield findings.STORE_FAILING(f"{requests} keep failing: {reason}", subject=consumer)

    def limits(self, now: float) -> Iterator[Finding]:
        """Where the store works as configured, and its limits or its workers stop messages, or it deletes them."""
        if full := self._why_full(now):
            yield findings.QUEUE_FULL(full)
        for consumer in self._contents.consumers:
            if self._is_stalled(consumer.name):
                text = f"the consumer {consumer.name} stands still: {self._why_stalled(consumer)}, so it gets no new ones"
                yield findings.CONSUMER_STALLED(text, subject=consumer.name)
        yield from self.attendance.findings()
        yield from self._workers_held_back()
        if self.last_loss_at + LOSS_SHOWN_S > now:
            count = f"{self._contents.unread_deleted:,} so far"
            yield findings.UNREAD_DELETED(f"unread messages were deleted for {self._why_deleted()} ({count})")

    def dead_letters(self) -> Iterator[Finding]:
        """A finding for the messages that wait in this store, if it is a store of dead letters."""
        name = self._settings.name
        count = self._contents.messages
        if self._settings.kind == "log":  # it also keeps those that are consumed
            count = max((consumer.backlog for consumer in self._contents.consumers), default=count)
        if count and name.endswith(DEAD):
            argument = f"-- {name}" if name.startswith("-") else name
            yield findings.DEAD_LETTERS(
                f"{count:,} dead letter{'' if count == 1 else 's'}: see `majula store peek {argument}`, "
                f"then run `majula store retry {argument.removesuffix(DEAD)}` or `majula store purge {argument}`"
            )

    def _workers_held_back(self) -> Iterator[Finding]:
        # The workers of one client have the same label, and get one finding.
        lasting = {f"{held.consumer} {held.label}": held for held in self._contents.held_back if held.failing_s >= _HELD_BACK_S}
        for subject, held in lasting.items():
            yield findings.WORKER_HELD_BACK(
                f"the worker {held.label!r} of the consumer {held.consumer} has failed {held.failures:,} times in a row, "
                "so its retries go to other workers: read its log, and repair or stop it",
                subject=subject,
            )

    def _is_stalled(self, consumer: str) -> bool:
        if consumer not in self._at_limit:
            return False
        _, since = self._at_limit[consumer]
        return self._measured_at - since >= _STALLED_S

    def _why_stalled(self, consumer: ConsumerLine) -> str:
        if self._settings.engine == "nats":
            return f"{consumer.most_unsettled:,} of its messages (max_ack_pending) wait for a retry or are with workers"
        return "its workers hold as many messages as they may"

    def _why_deleted(self) -> str:
        keys = []
        if self._settings.kind == "log":  # a full queue refuses messages instead
            keys.append("`max_bytes`")
        if self._settings.max_age_s:
            keys.append("`max_age_s`")
        return " or ".join(keys) or "their age"

    @property
    def last_loss_at(self) -> float:
        """When the store last deleted a message that was not consumed; -inf: never."""
        return self._measured_at - self._contents.unread_deleted_ago_s

    def _why_full(self, now: float) -> str:
        settings = self._settings
        contents = self._contents
        free_bytes = settings.max_bytes - contents.bytes
        # An append that is larger than all that waits says nothing about the queue.
        would_refuse_again = max(free_bytes, 0) < self._refused_bytes <= contents.bytes
        if now < self._refused_at + (_FAILURES_SHOWN_S if would_refuse_again else _REFUSAL_SHOWN_S):
            return self._refusal
        # Also without a refusal: after a restart, or if the appends are made at another node.
        is_nearly_full = settings.kind == "queue" and contents.bytes >= _FULL_SHARE * settings.max_bytes
        if is_nearly_full and free_bytes * contents.messages < contents.bytes:
            return self._refusal or settings.queue_is_full()
        return ""
