"""Requests that wait for changes of keys with a prefix."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Generic, TypeVar

T = TypeVar("T")


class Watchers(Generic[T]):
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
        """End to wait. No effect if `take` has returned it."""
        watchers = self._by_prefix.get(prefix)
        if watchers is not None and watchers.pop(watcher, watcher) is None and not watchers:
            self._forget(prefix)

    def take(self, keys: Iterable[str]) -> list[T]:
        """Who waits for one of these keys. They do not wait any more."""
        found: list[T] = []
        if self._by_prefix:
            for key in keys:
                for length in list(self._lengths):
                    prefix = key[:length]
                    if len(prefix) == length and prefix in self._by_prefix:
                        found += self._by_prefix[prefix]
                        self._forget(prefix)
        return found

    def take_all(self) -> list[T]:
        """All that wait. They do not wait any more."""
        found = [watcher for watchers in self._by_prefix.values() for watcher in watchers]
        self._by_prefix.clear()
        self._lengths.clear()
        return found

    def _forget(self, prefix: str) -> None:
        del self._by_prefix[prefix]
        self._lengths[len(prefix)] -= 1
        if not self._lengths[len(prefix)]:
            del self._lengths[len(prefix)]
