"""Renewals of leases that are due together share one write to their Raft group.

A write is applied whole or not at all. If it is refused, its renewals are sent again one by one, so a lost key costs no other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from majula.election.effects import Ask
from majula.election.lease import REFUSALS
from majula.election.operations import MAX_GROUPS
from majula.errors import LimitReached, TooLarge
from majula.raft import operations as raft

_IN_ONE_WRITE: Final = 100

_Puts = list[tuple[int, raft.PutRequest]]
"""Renewals, each with the number under which its lease awaits the answer."""


class Renewals:
    """The renewals of one node.

    Args:
        numbers: yields the number of each `Ask`.
        emit: takes an effect.
    """

    def __init__(self, *, numbers: Iterator[int], emit: Callable[[Ask], None]) -> None:
        self._numbers = numbers
        self._emit = emit
        self._due: dict[str, _Puts] = {}  # by Raft group
        self._shared: dict[int, _Puts] = {}  # by the number of their write

    def add(self, number: int, put: raft.PutRequest) -> None:
        """Keep a renewal until `send`."""
        self._due.setdefault(put.group, []).append((number, put))

    def send(self) -> None:
        """Ask for the renewals that were added."""
        while self._due:
            group, puts = self._due.popitem()
            for first in range(0, len(puts), _IN_ONE_WRITE):
                self._send_together(group, puts[first : first + _IN_ONE_WRITE])

    def answered(self, number: int, code: str) -> list[int]:
        """The numbers for which this answer counts. For an `Ask` that is no shared write, that is its own."""
        puts = self._shared.pop(number, None)
        if puts is None:
            return [number]
        if code in REFUSALS or code in (LimitReached.code, TooLarge.code):
            self._send_each(puts)
            return []
        return [own for own, _ in puts]

    def _send_together(self, group: str, puts: _Puts) -> None:
        if len(puts) == 1:
            self._send_each(puts)
            return
        if len(self._shared) >= MAX_GROUPS:
            del self._shared[next(iter(self._shared))]  # its answer was lost, and its leases have asked again
        number = next(self._numbers)
        self._shared[number] = puts
        changes = tuple(raft.Change(put.key, put.value, expected=put.expected, ttl_s=put.ttl_s) for _, put in puts)
        self._emit(Ask(number, raft.WRITE, raft.WriteRequest(group, changes)))

    def _send_each(self, puts: _Puts) -> None:
        for number, put in puts:
            self._emit(Ask(number, raft.PUT, put))
