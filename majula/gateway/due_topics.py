"""The topics whose stored values a client still has to get.

Any part of the table may be due: the rest of a replay, the later changes, and the live values that the client has lost. A set of
names would cost each slow client 100 bytes a topic. So a gateway numbers the topics once, and a client has one bit for each.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import filterfalse

from majula.gateway.bit_sets import BitSet
from majula.gateway.chores import Job

# So many topics are kept by name. Most clients never have more: they need no numbers, and their values keep their order.
_FIRST_TOPICS = 128
# No topic is empty, so the table has nothing under this name.
_NO_TOPIC = ""


class TopicNumbers(dict[str, int]):
    """The numbers of the topics that have been due. A topic gets its number when it is first looked up.

    Args:
        is_stored: whether the table has a value or a removal of a topic.
    """

    def __init__(self, is_stored: Callable[[str], bool]) -> None:
        self.topics: list[str] = []  # by number
        self.users: set[BitSet] = set()  # the sets that may have members
        self._is_stored = is_stored
        self._left: set[str] = set()  # numbered topics that may have left the table
        self._free: list[int] = []

    def __missing__(self, topic: str) -> int:
        if self._free:
            number = self._free.pop()
            self.topics[number] = topic
        else:
            number = len(self.topics)
            self.topics.append(topic)
        self[topic] = number
        if not self._is_stored(topic):
            self._left.add(topic)  # It has left the table since a job found it there.
        return number

    def note_left(self, topic: str) -> None:
        """A topic's value or removal has left the table."""
        if topic in self:
            self._left.add(topic)

    def sweep(self) -> Job:
        """Free the numbers of the topics that have left the table, and all numbers if nothing is due."""
        retired = BitSet()
        numbers: list[int] = []
        for _ in range(len(self._left)):
            topic = self._left.pop()
            if not self._is_stored(topic):
                number = self.pop(topic)
                self.topics[number] = _NO_TOPIC
                retired.add([number])
                numbers.append(number)
            yield 2
        if numbers:
            # A bit that outlived its topic would stand for the next topic with that number, which its client may not read.
            for user in list(self.users):
                user.subtract(retired)
                yield 2 + len(user.blocks)
            self._free += numbers
        if not self.users:
            self.clear()
            self.topics.clear()
            self._left.clear()
            self._free.clear()


class DueTopics:
    """A set of topics. The first few are taken in the order in which they were added."""

    __slots__ = ("_bits", "_first", "_numbers", "is_in_use")

    def __init__(self, numbers: TopicNumbers) -> None:
        self.is_in_use = False
        """Whether topics were added since the last `clear`."""
        self._numbers = numbers
        self._first: dict[str, None] = {}
        self._bits = BitSet()

    def __contains__(self, topic: str) -> bool:
        return topic in self._first or (topic in self._numbers and self._numbers[topic] in self._bits)

    def add(self, topics: Sequence[str]) -> int:
        """Add these topics. Returns how many of them were not due yet."""
        self.is_in_use = True
        first = self._first
        before = len(first)
        if before + len(topics) <= _FIRST_TOPICS and not self._bits.blocks:
            for topic in topics:
                first[topic] = None
            return len(first) - before
        self._numbers.users.add(self._bits)
        return self._bits.add(map(self._numbers.__getitem__, filterfalse(first.__contains__, topics)))

    def discard(self, topic: str) -> None:
        self._first.pop(topic, None)
        if topic in self._numbers:
            self._bits.discard(self._numbers[topic])

    def take(self) -> Iterator[str]:
        """Remove and yield topics until none is left, also those that are added meanwhile. Some may have left the table."""
        first = self._first
        while first:
            topic = next(iter(first))
            del first[topic]
            yield topic
        if self._bits.blocks:
            yield from map(self._numbers.topics.__getitem__, self._bits.take())

    def clear(self) -> None:
        self.is_in_use = False
        self._first.clear()
        self._bits.blocks.clear()
        self._numbers.users.discard(self._bits)
