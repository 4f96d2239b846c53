"""The attempts of messages in JetStream, as far as one node knows them.

The servers count deliveries and nothing else. So a node remembers what became of those that went through it. Any other delivery
counts as a failure, but never as the last one; or as a postponement, if the node has seen one of that message.

The servers also let leases end while no worker can reach them. So a node that is back withholds such messages from its pulls,
until their workers have had time to report.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import Final

import msgspec
from msgspec.structs import replace

from majula.store.attempts import ALONE, OUT, WAITING, Attempts
from majula.store.engine import Settling
from majula.store.operations import MAX_UNSETTLED

MAX_UNEXPLAINED: Final = 10
"""Deliveries beyond `attempts` of a message that a node meets for the first time since its crash."""

_REMEMBERED: Final = 2 * MAX_UNSETTLED  # some are finished at other nodes


class Receipt(msgspec.Struct, frozen=True, gc=False):
    """The subject by which a delivery is acknowledged, and its parts."""

    subject: str
    sequence: int
    number: int
    """The number of the delivery, as the server counts."""
    mark: int
    """When the message was stored, in nanoseconds since 1970."""


class _Known(msgspec.Struct, gc=False):
    """One message."""

    mark: int
    seen: int = 0
    """The number of its last delivery."""
    held: int = 0
    """The number of the last delivery that a worker may have."""
    attempts: Attempts = Attempts()
    size_bytes: int = 0
    is_doubted: bool = False
    """Another message may have its sequence by now."""
    leased_until: float = -inf
    """The end of a lease that has lasted over a downtime. The servers may take it for ended, whatever its worker says."""
    confirmed: int = 0
    """The number of the last delivery whose return the servers have confirmed."""


class ConsumerAttempts:
    """The unsettled messages of one consumer that went through this node.

    Args:
        limit: the store's `attempts`.
        crashed_mark: the time of this node's start after a crash, as in a receipt; 0: it has not crashed.
    """

    def __init__(self, limit: int, crashed_mark: int) -> None:
        self._limit = limit
        self._crashed_mark = crashed_mark
        self._known: dict[int, _Known] = {}  # by sequence; the least recently used is first
        self._done: dict[int, Receipt] = {}
        self._due_suspects: set[int] = set()
        self._skipped_until = -inf

    # --- pulls

    def batch(self, limit: int, limit_bytes: int, now: float) -> int:
        """How many messages the next pull may ask for.

        If a message that is due again exceeds the bytes left in a pull, server 2.9.10 skips it until `ack_s` has passed, and
        repeats a finished one. So a pull asks for no more messages than would fit if each were the largest unsettled one.
        """
        if self._due_suspects or now < self._skipped_until:
            return 1
        largest = max((known.size_bytes for known in self._known.values()), default=0)
        return max(min(limit, limit_bytes // max(largest, 1)), 1)

    def expect_large(self, until: float) -> None:
        """The server has skipped a message that is larger than a pull. It would do so each time, so pulls ask for one message."""
        self._skipped_until = until

    def nothing_is_due(self) -> None:
        """A pull was empty, or has brought a new message. So other nodes have taken the suspects that were handed back."""
        self._due_suspects.clear()

    def withhold(self, receipt: Receipt, now: float, reports_until: float) -> float:
        """A pull has brought a message again. Returns for how many seconds it stays with its former worker; 0: it has `arrived`.

        Args:
            reports_until: workers whose leases have ended in a downtime report by then.
        """
        known = self._use(receipt)
        left_s = max(known.leased_until, reports_until) - now
        if left_s <= 0 or self._may_kill_nodes(known, receipt):
            return 0.0
        if not known.seen:
            known.attempts = Attempts(receipt.number - 1, OUT)
        elif known.attempts.stage == WAITING:
            return 0.0
        known.seen = receipt.number
        return left_s

    def arrived(self, receipt: Receipt, size_bytes: int) -> tuple[Attempts, str]:
        """A pull has brought a message. Returns its former attempts, and its cause of death, if any.

        It counts only when it is `given`.
        """
        self._done.pop(receipt.sequence, None)
        self._due_suspects.discard(receipt.sequence)
        known = self._known.get(receipt.sequence)
        if known is not None and (receipt.number == 1 or receipt.number < known.seen):  # the consumer was made anew or restored
            del self._known[receipt.sequence]
        known = self._use(receipt)
        known.size_bytes = size_bytes
        if not known.held and known.leased_until == -inf and known.attempts.stage == OUT:
            known.attempts = replace(known.attempts, stage=WAITING, postponed=1)  # withheld for a worker that may not exist
        cause = known.attempts.cause_of_death(self._limit)
        if not cause:
            self._catch_up(known, receipt.number)
        if self._may_kill_nodes(known, receipt):
            cause = (
                f"it was delivered {known.attempts.count} times before this node crashed or at other nodes, and never finished; "
                "it may kill its node"
            )
        if cause:
            known.attempts = known.attempts.given_up(cause)
        known.seen = receipt.number
        return known.attempts, cause

    def given(self, receipt: Receipt, *, announces: bool, worker: str = "") -> Attempts:
        """A message that has arrived leaves the engine.

        Args:
            announces: the worker will say when it runs a suspect alone.
            worker: its `WorkerId.label`.
        """
        known = self._use(receipt)
        known.held = known.seen = receipt.number
        known.leased_until = -inf
        if not known.attempts.cause_of_death(self._limit):
            known.attempts = known.attempts.delivered(announces=announces, worker=worker)
        return known.attempts

    def handed_back(self, receipt: Receipt) -> None:
        """A message that has arrived is due again at once."""
        if self._use(receipt).attempts.is_suspect:
            self._due_suspects.add(receipt.sequence)

    # --- receipts

    def vouches_for(self, receipt: Receipt) -> bool | None:
        """Whether the message of a receipt is the one that has its sequence. None: this node knows no message with that."""
        known = self._known.get(receipt.sequence)
        return None if known is None else known.mark == receipt.mark and not known.is_doubted

    def doubt(self, sequences: Iterable[int] | None = None) -> None:
        """Other messages may have these sequences by now. None: any."""
        if sequences is None:
            sequences = self._known
        for sequence in sequences:
            if sequence in self._known:
                self._known[sequence].is_doubted = True

    def attempts_of(self, receipt: Receipt) -> Attempts | None:
        """The attempts up to a delivery that is under way. None: it is settled already, or a later one has overtaken it."""
        done = self._done.get(receipt.sequence)
        if done is not None and done.mark == receipt.mark:
            return None
        known = self._use(receipt)
        if receipt.number > known.seen:  # it was fetched at another node
            self._catch_up(known, receipt.number)
            known.attempts = known.attempts.delivered(announces=True)
            known.held = known.seen = receipt.number
        return known.attempts if receipt.number >= known.held else None

    def was_returned(self, receipt: Receipt) -> bool:
        """Whether the worker of this delivery has given another verdict than `done`."""
        known = self._known.get(receipt.sequence)
        return known is not None and known.mark == receipt.mark and known.attempts.was_returned(receipt.number)

    def can_be_returned(self, receipt: Receipt) -> bool:
        """Whether this delivery can still be returned.

        The delay of a first verdict stands once the servers have it. But a dead letter that was refused gets a new one.
        """
        attempts = self.attempts_of(receipt)
        return attempts is not None and (receipt.number != self._use(receipt).confirmed or bool(attempts.error))

    def return_confirmed(self, receipt: Receipt) -> None:
        if known := self._known.get(receipt.sequence):
            known.confirmed = receipt.number

    def renew(self, receipt: Receipt, until: float, *, is_after_downtime: bool) -> None:
        """Note that the worker of a delivery is alive.

        Without a downtime the servers keep the lease, as its verdict may go through another node.
        """
        known = self._use(receipt)
        if is_after_downtime or known.leased_until > -inf:
            known.leased_until = until

    def settled(self, receipt: Receipt, how: Settling, error: str = "") -> None:
        """Note what a worker says. Only `done` counts also from one that was overtaken."""
        if how in ("done", "drop"):
            self._known.pop(receipt.sequence, None)
            self._due_suspects.discard(receipt.sequence)
            self._done[receipt.sequence] = receipt
            if len(self._done) > MAX_UNSETTLED:
                del self._done[next(iter(self._done))]
            return
        attempts = self.attempts_of(receipt)
        if attempts is None or attempts.stage == WAITING or how == "working":
            return
        if how in ("alone", "beside"):
            self._use(receipt).attempts = attempts.announced(is_alone=how == "alone")
        else:
            self._use(receipt).attempts = attempts.returned(receipt.number, how, error, self._limit)

    def finished_up_to(self, sequence: int) -> None:
        """The server says that no message up to this one is unsettled."""
        self._known = {later: known for later, known in self._known.items() if later > sequence}

    def _use(self, receipt: Receipt) -> _Known:
        """The entry of a message that is in the stream."""
        known = self._known.pop(receipt.sequence, None)
        if known is None or known.mark != receipt.mark:
            known = _Known(receipt.mark)
        known.is_doubted = False
        self._known[receipt.sequence] = known
        if len(self._known) > _REMEMBERED:
            del self._known[next(iter(self._known))]
        return known

    def _may_kill_nodes(self, known: _Known, receipt: Receipt) -> bool:
        is_first_meeting = not known.seen and receipt.mark < self._crashed_mark
        return is_first_meeting and 0 < self._limit < receipt.number - MAX_UNEXPLAINED

    def _catch_up(self, known: _Known, number: int) -> None:
        """Count the deliveries before this one that did not go through this node."""
        missed = number - 1 - known.seen
        if missed <= 0:
            return
        before = known.attempts
        known.held = number - 1
        known.attempts = replace(before, count=before.count + missed, worker="")
        if before.stage == ALONE:  # it stays a suspect, and `delivered` then excuses nothing
            known.attempts = replace(known.attempts, stage=OUT, excused=before.excused - 1)
        elif before.postponed:
            known.attempts = replace(known.attempts, postponed=before.postponed + missed)
