"""The topics that reconnected clients hold, and of which this gateway has no value.

A restarted node may learn of their removals at any later time, among all the other removals of the mesh. Topics with a value
need no entry, because all their followers get the removal.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence

# Topics of all clients together: as many as a node has values by default.
MAX_TOPICS = 1 << 18


class _Entry:
    """A topic and its holders. They share it, so that a crowd needs one copy of the name."""

    __slots__ = ("holders", "topic")

    def __init__(self, topic: str) -> None:
        self.topic = topic
        self.holders: set[Hashable] = set()


class HeldTopics:
    """Which subscription holds which topic."""

    def __init__(self) -> None:
        self._by_topic: dict[str, _Entry] = {}
        self._by_holder: dict[Hashable, list[_Entry]] = {}

    def __contains__(self, topic: str) -> bool:
        return topic in self._by_topic

    def add(self, holder: Hashable, topics: Sequence[str]) -> bool:
        """Note that a subscription holds these topics too. False: there is no room, and none was noted."""
        if len(self._by_topic) + len(topics) > MAX_TOPICS:
            return False
        entries = self._by_holder.setdefault(holder, [])
        for topic in topics:
            entry = self._by_topic.get(topic)
            if entry is None:
                entry = self._by_topic[topic] = _Entry(topic)
            entry.holders.add(holder)
            entries.append(entry)
        return True

    def select(self, holder: Hashable, topics: Sequence[str]) -> Iterator[str | None]:
        """Those of these topics that a subscription holds. Yields None for each other one, so that the caller can pause."""
        for entry in map(self._by_topic.get, topics):
            yield entry.topic if entry is not None and holder in entry.holders else None

    def topics_of(self, holder: Hashable) -> Iterator[str]:
        """All topics that were added for a subscription."""
        return (entry.topic for entry in self._by_holder.get(holder, ()))

    def remove_topic(self, topic: str) -> None:
        """The gateway has a value of this topic now."""
        if entry := self._by_topic.pop(topic, None):
            entry.holders.clear()

    def remove_holder(self, holder: Hashable) -> int:
        """A subscription has ended. Returns how many topics were added for it."""
        entries = self._by_holder.pop(holder, ())
        for entry in entries:
            if holder in entry.holders:
                entry.holders.remove(holder)
                if not entry.holders:
                    del self._by_topic[entry.topic]
        return len(entries)
