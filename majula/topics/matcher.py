"""Finds all subscriptions that match a topic.

Literal subjects are in a dict, patterns in a trie by levels. The result for a topic is cached, so that on the hot path a
match is one dict lookup (60 ns). A change of a literal subject drops the result of that topic. A change of a pattern drops
all results: patterns change when programs start, while topics are published all day.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator

from majula.topics.names import SYSTEM_LEVEL, has_wildcard

# 16,384 results: a topic of 40 bytes and a tuple of one value take about 200 bytes, so the cache stays near 3 MB. Clients can
# make up topics, so this is also the limit of what a flood of new topics can cost.
CACHE_LIMIT = 16_384


class _Level[T: Hashable]:
    """One level of the trie. `here`: values of patterns that end at this level. `rest`: values of patterns whose next level is
    `>`."""

    __slots__ = ("any", "children", "here", "rest")

    def __init__(self) -> None:
        self.children: dict[str, _Level[T]] = {}
        self.any: _Level[T] | None = None
        self.here: dict[T, None] = {}
        self.rest: dict[T, None] = {}

    def is_empty(self) -> bool:
        return not (self.children or self.any or self.here or self.rest)


class Matcher[T: Hashable]:
    """A set of (subject, value) pairs. Values are hashable.

    Subjects must be valid (`names.check_subject`). Memory is that of the pairs and of the cache; the caller limits the
    pairs.

    Args:
        cache_limit: results that are cached. The oldest is dropped first.
    """

    def __init__(self, *, cache_limit: int = CACHE_LIMIT) -> None:
        self._literal: dict[str, dict[T, None]] = {}
        self._root: _Level[T] = _Level()
        self._patterns = 0
        self._cache: dict[str, tuple[T, ...]] = {}
        self._cache_limit = cache_limit

    def match(self, topic: str) -> tuple[T, ...]:
        """The values of all subjects that match `topic`, each once. Those of literal subjects come first, in the order in
        which they were added."""
        found = self._cache.get(topic)
        return found if found is not None else self._look(topic)

    def add(self, subject: str, pattern: bool, value: T) -> bool:
        """Add a pair. False: it was there already."""
        if pattern and has_wildcard(subject):
            values = self._open(subject)
            self._cache.clear()
        else:
            values = self._literal.setdefault(subject, {})
            self._cache.pop(subject, None)
            pattern = False
        if value in values:
            return False
        values[value] = None
        if pattern:
            self._patterns += 1
        return True

    def remove(self, subject: str, pattern: bool, value: T) -> bool:
        """Remove a pair. False: it was not there."""
        if pattern and has_wildcard(subject):
            if not self._close(subject, value):
                return False
            self._patterns -= 1
            self._cache.clear()
            return True
        values = self._literal.get(subject)
        if values is None or value not in values:
            return False
        del values[value]
        if not values:
            del self._literal[subject]
        self._cache.pop(subject, None)
        return True

    def __len__(self) -> int:
        """The number of pairs."""
        return self._patterns + sum(len(values) for values in self._literal.values())

    def statistics(self) -> dict[str, int]:
        return {"topics": len(self._literal), "patterns": self._patterns, "cached": len(self._cache)}

    def _look(self, topic: str) -> tuple[T, ...]:
        found: dict[T, None] = dict(self._literal.get(topic, ()))
        if self._patterns:
            for values in self._walk(topic.split(".")):
                found.update(values)
        result = tuple(found)
        if len(self._cache) >= self._cache_limit:
            del self._cache[next(iter(self._cache))]
        self._cache[topic] = result
        return result

    def _walk(self, levels: list[str]) -> Iterator[dict[T, None]]:
        """The values of all matching patterns. The set of open trie nodes moves down level by level. It has at most 2^levels
        members, and at most as many as there are patterns."""
        nodes = [self._root]
        is_system = levels[0] == SYSTEM_LEVEL
        for position, level in enumerate(levels):
            below: list[_Level[T]] = []
            wildcards = position > 0 or not is_system
            for node in nodes:
                if wildcards:
                    if node.rest:
                        yield node.rest
                    if node.any is not None:
                        below.append(node.any)
                child = node.children.get(level)
                if child is not None:
                    below.append(child)
            if not below:
                return
            nodes = below
        for node in nodes:
            if node.here:
                yield node.here

    def _open(self, pattern: str) -> dict[T, None]:
        node = self._root
        for level in pattern.split("."):
            if level == ">":
                return node.rest
            if level == "*":
                if node.any is None:
                    node.any = _Level()
                node = node.any
            else:
                node = node.children.setdefault(level, _Level())
        return node.here

    def _close(self, pattern: str, value: T) -> bool:
        path: list[tuple[_Level[T], str]] = []
        node = self._root
        values: dict[T, None] | None = None
        for level in pattern.split("."):
            if level == ">":
                values = node.rest
                break
            below = node.any if level == "*" else node.children.get(level)
            if below is None:
                return False
            path.append((node, level))
            node = below
        if values is None:
            values = node.here
        if value not in values:
            return False
        del values[value]
        while path and node.is_empty():
            node, level = path.pop()
            if level == "*":
                node.any = None
            else:
                del node.children[level]
        return True
