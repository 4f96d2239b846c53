"""The list of topics for operators: subjects with subscribers, and topics with a retained value.

A node may have a million of them. Searching them all takes a second, in which the topic manager could do nothing else. So
it is done in portions. Changes in the meantime may or may not appear in the list.
"""

from __future__ import annotations

from heapq import merge
from itertools import islice

from majula.errors import InvalidRequest
from majula.topics.interest import InterestMerge
from majula.topics.names import check_pattern, from_key, matches, subject_key
from majula.topics.operations import TopicLine, TopicsAnswer, TopicsRequest
from majula.topics.retained_order import RetainedOrder

LISTED = 1_024
"""Lines in one answer."""

OFFSET_LIMIT = 100_000
"""The largest offset into the list: nobody reads further. A pattern narrows the list."""

_PORTION = 10_000
"""The entries that are searched in one step, which takes 10 ms."""


class TopicListing:
    """A list that is being made.

    Args:
        interest, retained: the sources.
        asked: the request.
    Raises:
        InvalidRequest: the pattern is invalid, or the offset is out of range.
    """

    def __init__(self, interest: InterestMerge, retained: RetainedOrder, asked: TopicsRequest) -> None:
        if asked.pattern:
            check_pattern(asked.pattern)
        if not 0 <= asked.offset <= OFFSET_LIMIT:
            raise InvalidRequest(f"offset is 0 to {OFFSET_LIMIT}; narrow the list by a pattern", limit=OFFSET_LIMIT)
        self._interest = interest
        self._retained = retained
        self._pattern = asked.pattern
        self._offset = asked.offset
        self._limit = max(0, min(asked.limit, LISTED))
        keys = interest.subjects()
        self._keys = iter(
            [*keys, *(key for topic in retained.topics() if not interest.is_wanted(key := subject_key(topic, pattern=False)))]
        )
        self._found: list[list[tuple[str, str]]] = []  # (subject, key), sorted by portions
        self._of = 0

    def step(self) -> TopicsAnswer | None:
        """Search the next portion. Returns the list after the last one."""
        portion = list(islice(self._keys, _PORTION))
        if portion:
            found = [(key[1:], key) for key in portion if not self._pattern or matches(self._pattern, key[1:])]
            found.sort()
            self._of += len(found)
            self._found.append(found[: self._offset + self._limit])
            if len(portion) == _PORTION:
                return None
        wanted = islice(merge(*self._found), self._offset, self._offset + self._limit)
        return TopicsAnswer(tuple(self._line(key) for _, key in wanted), self._of)

    def _line(self, key: str) -> TopicLine:
        subject, is_pattern = from_key(key)
        gateways, queues, nodes = self._interest.wanted(key)
        retained_bytes = 0 if is_pattern else self._retained.size_of(subject)
        return TopicLine(subject, is_pattern, gateways, queues, retained_bytes, nodes)
