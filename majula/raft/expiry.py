"""When keys with a TTL expire.

The state has no clock. Each member counts a TTL from when it has applied the put or renewal, or has read the key from its file or
a snapshot. That is never before the write was committed, so no key expires early, and no clocks are compared.

Only the leader acts: it proposes `Expire`. That has no effect if a renewal comes before it in the log.
"""

from __future__ import annotations

from math import inf
from typing import Final

from sortedcontainers import SortedList

from majula.raft.commands import Command, Expire
from majula.raft.rows import Leased
from majula.raft.state import State

TRANSIT_S: Final = 0.1
"""The time added to each TTL for the way of the acknowledgement to the client."""
GRACE_S: Final = 60.0
"""A new leader spares a key for its TTL, but at most this long: nobody could renew it without a leader."""
REPEAT_S: Final = 0.5
"""An expiry that has had no effect is proposed again after this time."""

# Keys in one turn of the event loop: whose timers start, and which expire.
_TIMED_KEYS: Final = 4_096
_EXPIRED_KEYS: Final = 512


class Expiry:
    """The timers of one member."""

    def __init__(self) -> None:
        self._state = State()
        self._due_at: dict[str, float] = {}
        self._order: SortedList[tuple[float, str]] = SortedList()
        self._term = 0
        self._leads_since = inf
        self._proposals = 0

    def take(self, state: State, now: float, *, term: int) -> Command | None:
        """The command to propose now. Call it after entries were applied, and at `next_deadline`.

        Args:
            term: the term in which this member leads; 0: it does not.
        """
        if state is not self._state:
            self._state = state
            self._due_at.clear()
            self._order.clear()
        if term != self._term:
            self._term = term
            self._leads_since = now
        if state.untimed:
            self._start_timers(now)
        if now < self._first_due_at() or not (expired := self._expired(now)):
            return None
        self._proposals += 1
        return Command(b"\xff%d-%d" % (term, self._proposals), expired, 0)  # the ids of clients are UTF-8

    def next_deadline(self) -> float:
        """When `take` has something to do."""
        return 0.0 if self._state.untimed else self._first_due_at()

    def left_s(self, state: State, key: str, now: float) -> float | None:
        """What is left of a key's TTL at this member. None: it has none."""
        row = state.get(key)
        if row is None or row.lease is None:
            return None
        ttl_s = row.lease.ttl_ms / 1_000
        if state is not self._state or key in state.untimed:
            return ttl_s  # its timer starts in this turn or the next
        due_at = self._due_at.get(key, now)
        if self._term:
            due_at = max(due_at, self._spared_until(row.lease))
        return round(min(ttl_s, max(0.0, due_at - TRANSIT_S - now)), 3)

    def _spared_until(self, lease: Leased) -> float:
        return self._leads_since + min(lease.ttl_ms / 1_000, GRACE_S) + TRANSIT_S

    def _first_due_at(self) -> float:
        return self._order[0][0] if self._term and self._due_at else inf

    def _start_timers(self, now: float) -> None:
        untimed = self._state.untimed
        for _ in range(min(len(untimed), _TIMED_KEYS)):
            key, lease = untimed.popitem()
            self._set(key, now + lease.ttl_ms / 1_000 + TRANSIT_S if lease else None)

    def _expired(self, now: float) -> tuple[Expire, ...]:
        found: list[Expire] = []
        for due_at, key in self._order[:_EXPIRED_KEYS]:
            if due_at > now:
                break
            row = self._state.get(key)
            if row is None or row.lease is None or key in self._state.untimed:
                self._set(key, None)  # the timer is of an earlier lease
                continue
            spared_until = self._spared_until(row.lease)
            if now < spared_until:
                self._set(key, spared_until)
            else:
                found.append(Expire(key, row.lease.renewed))
                self._set(key, now + REPEAT_S)
        return tuple(found)

    def _set(self, key: str, due_at: float | None) -> None:
        if key in self._due_at:
            self._order.remove((self._due_at.pop(key), key))
        if due_at is not None:
            self._due_at[key] = due_at
            self._order.add((due_at, key))
