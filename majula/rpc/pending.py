"""The calls that wait for an answer.

The caller's gateway holds each call until its result, its deadline, or the end of its caller or provider. Whatever comes
first removes the call, and anything later finds nothing. So there is exactly one answer. The provider's gateway does the
same for calls from other gateways; there the *origin* is a gateway.

Most calls are answered long before their deadline, so `add` only notes the earliest one. When that time comes, `expire` puts the
calls that are still open into a heap, each once.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from heapq import heapify, heappop, heappush
from math import inf
from typing import Any

from msgspec import Struct

from majula.errors import LimitReached

CALLS_LIMIT = 4_096

NUMBERS = 1 << 32
"""Ids are lower than this, so that they fit into 32 bits. After the last one they start again at 1. At 100,000 calls a second
this takes half a day, and a call lasts an hour at most, so no open call has the same id."""


class PendingCall[O: Hashable, T: Hashable](Struct, eq=False):
    """An open call."""

    id: int
    """Our number of the call, which the provider sees."""
    origin: O
    """The caller. Its end ends the call."""
    origin_call: int
    """The caller's own number of the call."""
    target: T
    """The provider. Its end ends the call."""
    deadline: float
    """When the call expires, as a monotonic second."""
    context: Any
    """What the owner of the call needs when it ends."""
    is_in_heap: bool = False


class PendingCalls[O: Hashable, T: Hashable]:
    """Open calls by id, caller, provider and deadline.

    Args:
        limit: calls of one origin.
        first: id of the first call, at least 1.
    """

    def __init__(self, *, limit: int = CALLS_LIMIT, first: int = 1) -> None:
        self.limit = limit
        """The most open calls of one caller, and to one provider. It can be changed. Calls that are open already continue."""
        self._next = first
        self._calls: dict[int, PendingCall[O, T]] = {}
        self._origins: dict[O, dict[int, int]] = {}  # origin -> its own number -> ours
        self._targets: dict[T, dict[int, None]] = {}
        self._heap: list[tuple[float, int]] = []
        self._due_at = inf  # no open call has an earlier deadline
        self.get: Callable[[int], PendingCall[O, T] | None] = self._calls.get
        """The open call with this id."""

    def add(
        self, origin: O, origin_call: int, target: T, deadline: float, context: object = None, *, limit: int | None = None
    ) -> PendingCall[O, T]:
        """Add a call.

        Args:
            origin_call: unique among the open calls of its origin.
            limit: replaces the usual one for an origin that is not a client.
        Raises:
            LimitReached: the origin has too many open calls.
            KeyError: `origin_call` is in use.
        """
        mine = self._origins.get(origin)
        if mine is None:
            mine = self._origins[origin] = {}
        elif len(mine) >= (self.limit if limit is None else limit):
            raise LimitReached("this client has too many calls under way", limit="pending_calls", limit_calls=self.limit)
        elif origin_call in mine:
            raise KeyError(origin_call)
        if deadline < self._due_at or not self._calls:
            self._due_at = deadline
        number = self._next
        self._next = number + 1 if number < NUMBERS - 1 else 1
        call = self._calls[number] = PendingCall(number, origin, origin_call, target, deadline, context)
        mine[origin_call] = number
        theirs = self._targets.get(target)
        if theirs is None:
            theirs = self._targets[target] = {}
        theirs[number] = None
        return call

    def find(self, origin: O, origin_call: int) -> PendingCall[O, T] | None:
        """Find a call by the caller's own number, which a CANCEL names."""
        number = self._origins.get(origin, {}).get(origin_call)
        return None if number is None else self._calls[number]

    def all(self) -> list[PendingCall[O, T]]:
        """The open calls."""
        return list(self._calls.values())

    def take(self, id: int) -> PendingCall[O, T] | None:
        """Remove and return a call, because it ends. None: it has ended before, or never existed."""
        call = self._calls.pop(id, None)
        if call is None:
            return None
        mine = self._origins[call.origin]
        del mine[call.origin_call]
        if not mine:
            del self._origins[call.origin]
        theirs = self._targets[call.target]
        del theirs[id]
        if not theirs:
            del self._targets[call.target]
        return call

    def expire(self, now: float) -> list[PendingCall[O, T]]:
        """Remove and return all calls whose deadline has come, in the order of their deadlines."""
        expired: list[PendingCall[O, T]] = []
        if now < self._due_at:
            return expired
        self._fill_heap()
        heap = self._heap
        while heap:
            deadline, number = heap[0]
            call = self._calls.get(number)
            if call is not None and call.deadline == deadline:  # otherwise it has ended, and its id may be in use again
                if deadline > now:
                    break
                self.take(number)
                expired.append(call)
            heappop(heap)
        self._due_at = heap[0][0] if heap else inf
        return expired

    def drop_origin(self, origin: O) -> list[PendingCall[O, T]]:
        """Remove and return all calls of a caller that is gone."""
        return self._take_all(tuple(self._origins.get(origin, {}).values()))

    def drop_target(self, target: T) -> list[PendingCall[O, T]]:
        """Remove and return all calls to a provider that is gone."""
        return self._take_all(tuple(self._targets.get(target, ())))

    def find_origin(self, origin: O) -> list[PendingCall[O, T]]:
        """The open calls of a caller."""
        return [self._calls[number] for number in self._origins.get(origin, {}).values()]

    def oldest(self, origin: O) -> PendingCall[O, T] | None:
        """The first of a caller's open calls."""
        numbers = self._origins.get(origin)
        return self._calls[next(iter(numbers.values()))] if numbers else None

    def find_target(self, target: T) -> list[PendingCall[O, T]]:
        """The open calls of a provider."""
        return [self._calls[number] for number in self._targets.get(target, ())]

    def next_deadline(self) -> float:
        """When to call `expire`; inf: there are no calls. It may be the deadline of a call that has ended since."""
        return self._due_at if self._calls else inf

    def count(self, origin: O) -> int:
        """The number of open calls of this origin."""
        return len(self._origins.get(origin, ()))

    def count_target(self, target: T) -> int:
        """The number of open calls to this target."""
        return len(self._targets.get(target, ()))

    def statistics(self) -> dict[str, int]:
        """Sizes of what is kept; `deadlines` includes entries of answered calls."""
        return {
            "calls": len(self._calls),
            "origins": len(self._origins),
            "targets": len(self._targets),
            "deadlines": len(self._heap),
        }

    def __len__(self) -> int:
        return len(self._calls)

    def __iter__(self) -> Iterator[PendingCall[O, T]]:
        return iter(tuple(self._calls.values()))

    def _take_all(self, numbers: tuple[int, ...]) -> list[PendingCall[O, T]]:
        return [call for number in numbers if (call := self.take(number)) is not None]

    def _fill_heap(self) -> None:
        """Add the newest calls. Remove the entries of ended calls if they are the majority."""
        calls = self._calls
        if len(self._heap) > 2 * len(calls):
            self._heap = [entry for entry in self._heap if entry[1] in calls]
            heapify(self._heap)
        for call in reversed(calls.values()):
            if call.is_in_heap:
                break
            call.is_in_heap = True
            heappush(self._heap, (call.deadline, call.id))
