"""Requests that wait for changes of keys with a prefix."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import chain

from majula.errors import Compacted, MajulaError
from majula.raft import requests
from majula.raft.groups import NotLeader
from majula.raft.operations import ChangesAnswer, ChangesRequest
from majula.raft.state import State


@dataclass(eq=False, slots=True)
class Watch:
    """A request for changes."""

    request: ChangesRequest
    end: Callable[[ChangesAnswer | MajulaError], None]
    """The callback that gets the answer or the error, once."""


class Watches:
    """The requests that wait at one member. A write costs nothing for those whose keys it leaves alone."""

    def __init__(self) -> None:
        self._waiting: Watchers[Watch] = Watchers()
        self._unchanged_until = 0
        """Up to this revision there is no change for any request that waits."""

    def __len__(self) -> int:
        return len(self._waiting)

    def begin(self, state: State, watch: Watch) -> bool:
        """Answer a request, or let it wait. True: it waits; call `expire` after its `wait_s`, unless it has ended."""
        return self._answer_or_wait(state, watch, 0)

    def expire(self, state: State, watch: Watch) -> None:
        """A request has waited long enough."""
        self._waiting.remove(watch.request.prefix, watch)
        watch.end(ChangesAnswer((), max(watch.request.after, state.revision), requests.origin(state)))

    def on_applied(self, state: State, before: int) -> None:
        """The state has changed since this revision: answer those that wait for it."""
        self._unchanged_until = state.revision
        if not self._waiting:
            return
        try:
            woken = self._waiting.take(change.key for change in state.changes(before, limit=1 << 30))
        except Compacted:
            woken = self._waiting.take_all()
        for watch in woken:
            self._answer_or_wait(state, watch, before)

    def on_step_down(self) -> None:
        """This member does not lead any more, so others learn of changes earlier.

        The gateway asks the next leader only for what follows `unchanged_until`: that one may lack the changes before it.
        """
        for watch in self._waiting.take_all():
            if watch.request.local:
                self._waiting.add(watch.request.prefix, watch)
            else:
                watch.end(NotLeader("the leader has changed", unchanged_until=self._unchanged_until))

    def end_all(self, error: MajulaError) -> None:
        """This member has no valid copy any more."""
        for watch in self._waiting.take_all():
            watch.end(error)

    def _answer_or_wait(self, state: State, watch: Watch, unchanged_until: int) -> bool:
        try:
            answer = requests.changes(state, watch.request, unchanged_until=unchanged_until)
        except Compacted as error:
            watch.end(error)
            return False
        if answer.changes or not watch.request.wait_s:
            watch.end(answer)
            return False
        self._waiting.add(watch.request.prefix, watch)
        return True


class Watchers[T]:
    """Finds who waits for a key without looking at all that wait: by the prefixes of the key that have a waited-for length."""

    def __init__(self) -> None:
        self._by_prefix: dict[str, dict[T, None]] = {}
        self._lengths: dict[int, int] = {}

    def __len__(self) -> int:
        return sum(map(len, self._by_prefix.values()))

    def __bool__(self) -> bool:
        return bool(self._by_prefix)

    def add(self, prefix: str, watcher: T) -> None:
        if prefix not in self._by_prefix:
            self._by_prefix[prefix] = {}
            self._lengths[len(prefix)] = self._lengths.get(len(prefix), 0) + 1
        self._by_prefix[prefix][watcher] = None

    def remove(self, prefix: str, watcher: T) -> None:
        """Remove a watcher. No effect if `take` has returned it."""
        watchers = self._by_prefix.get(prefix)
        if watchers is not None and watchers.pop(watcher, watcher) is None and not watchers:
            self._forget(prefix)

    def take(self, keys: Iterable[str]) -> list[T]:
        """Who waits for one of these keys. They do not wait any more."""
        waiting: list[T] = []
        if self._by_prefix:
            for key in keys:
                for length in list(self._lengths):
                    prefix = key[:length]
                    if len(prefix) == length and prefix in self._by_prefix:
                        waiting += self._by_prefix[prefix]
                        self._forget(prefix)
        return waiting

    def take_all(self) -> list[T]:
        """All that wait. They do not wait any more."""
        waiting = list(chain.from_iterable(self._by_prefix.values()))
        self._by_prefix.clear()
        self._lengths.clear()
        return waiting

    def _forget(self, prefix: str) -> None:
        del self._by_prefix[prefix]
        self._lengths[len(prefix)] -= 1
        if not self._lengths[len(prefix)]:
            del self._lengths[len(prefix)]
