"""When a node gives its changed rows to the other nodes.

Most changes are announced at once. Those of locks can wait, because a Raft group decides who has a lock.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final

from majula.election.effects import Announce
from majula.rates import Bucket

# While a node has another waiter ahead, the rows of a lock are announced together after this time: `handover` does without them.
_LATER_S: Final = 0.2
# Rows of locks that no other node wants are announced at once only so often. An announcement costs the mesh more than a write.
_UNCONTESTED_PER_S: Final = 5.0
_UNCONTESTED_BURST: Final = 20.0


class Announcements:
    """The announcements of one node. Each one covers the rows of all groups.

    Args:
        emit: takes an effect.
    """

    def __init__(self, *, has_news: bool, emit: Callable[[Announce], None]) -> None:
        self._emit = emit
        self._budget = Bucket(_UNCONTESTED_PER_S, _UNCONTESTED_BURST)
        self._uncontested: set[str] = set()
        """The groups whose news wait for the budget, or for a candidate of another node."""
        self.has_news = has_news
        """Whether a row was put that is not announced yet. Whoever puts a row sets it."""
        self.deadline = inf
        """When `send_if_due` must be called."""

    def send(self) -> None:
        """Announce the news now, if there are any."""
        if self.has_news:
            self._emit(Announce())
        self.has_news = False
        self._uncontested.clear()
        self.deadline = inf

    def note_uncontested(self, group: str) -> None:
        """Let the news of a lock that no other node wants wait for the budget."""
        if self.has_news:
            self._uncontested.add(group)

    def note_contested(self, group: str) -> None:
        """Note that another node has a candidate in this group, and so needs the news that have waited for the budget."""
        if group in self._uncontested:
            self.send()

    def send_if_due(self, now: float) -> None:
        """Announce the news if they have waited long enough, or if the budget allows it. Call this after each event."""
        if now >= self.deadline or (self._uncontested and self._budget.try_take(now)):
            self.send()
        elif self.has_news:
            self.deadline = min(self.deadline, now + _LATER_S)
