"""The topics that reconnected clients hold, and of which this gateway has no value.

A restarted node may learn of their removals at any later time, among all the other removals of the mesh. Topics with a value
need no entry, because all their followers get the removal.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence

from majula.gateway.bit_sets import BitSet

# Topics of all clients together: as many as a node has values by default.
MAX_TOPICS = 1 << 18


class _Entry:
    """A topic. Its holders share the name, and each has only the bit with its number."""

    __slots__ = ("holders", "number", "topic")

    def __init__(self, topic: str, number: int) -> None:
        self.topic = topic
        self.number = number
        self.holders = 0


class HeldTopics:
    """Which subscription holds which topic."""

    def __init__(self) -> None:
        self._by_topic: dict[str, _Entry] = {}
        self._by_number: dict[int, _Entry] = {}  # also those that `remove_topic` has removed, until their holders end
        self._by_holder: dict[Hashable, BitSet] = {}
        self._free: list[int] = []

    def __contains__(self, topic: str) -> bool:
        return topic in self._by_topic

    def add(self, holder: Hashable, topics: Sequence[str]) -> int | None:
        """Add topics to those of a subscription. Return how many are new to it, or None if they would exceed `MAX_TOPICS`."""
        if len(self._by_topic) + len(topics) > MAX_TOPICS:
            return None
        numbers = self._by_holder.setdefault(holder, BitSet())
        entries = [self._by_topic.get(topic) or self._add_entry(topic) for topic in dict.fromkeys(topics)]
        added = [entry for entry in entries if entry.number not in numbers] if numbers.blocks else entries
        for entry in added:
            entry.holders += 1
        return numbers.add([entry.number for entry in added])

    def select(self, holder: Hashable, topics: Sequence[str]) -> Iterator[str | None]:
        """Those of these topics that a subscription holds. Yields None for each other one, so that the caller can pause."""
        for entry in map(self._by_topic.get, topics):
            yield entry.topic if entry is not None and entry.number in self._by_holder.get(holder, ()) else None

    def topics_of(self, holder: Hashable) -> Iterator[str]:
        """All topics that were added for a subscription. Do not go on after its end."""
        return (self._by_number[number].topic for number in self._by_holder.get(holder, ()))

    def remove_topic(self, topic: str) -> None:
        """The gateway has a value of this topic now."""
        self._by_topic.pop(topic, None)

    def remove_holder(self, holder: Hashable) -> int:
        """A subscription has ended. Returns how many topics were added for it."""
        entries = [self._by_number[number] for number in self._by_holder.pop(holder, ())]
        for entry in entries:
            entry.holders -= 1
            if not entry.holders:
                self._remove_entry(entry)
        return len(entries)

    def _add_entry(self, topic: str) -> _Entry:
        number = self._free.pop() if self._free else len(self._by_number)
        entry = self._by_topic[topic] = self._by_number[number] = _Entry(topic, number)
        return entry

    def _remove_entry(self, entry: _Entry) -> None:
        del self._by_number[entry.number]
        self._free.append(entry.number)
        if self._by_topic.get(entry.topic) is entry:  # After `remove_topic`, the topic may have another entry.
            del self._by_topic[entry.topic]
        if not self._by_number:
            self._free.clear()
