"""Keeps the first publications of a gateway for the nodes that it does not know yet.

After a restart, clients are back sooner than the links, and send their buffered publications. The gateway cannot tell yet which
other nodes want these. So for `LINKING_S` it sends publications only to the nodes that it *knows*, and keeps them for all others.
When it has all subscriptions of another node, it sends that node the matching publications, and knows the node from then on.
Later subscriptions get no earlier publications, as always.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final

from majula.wire.calls import AWAY_S
from majula.wire.headers import Publish

LINKING_S: Final = AWAY_S
"""How long publications are kept after the start. Calls wait just as long for a node that restarts."""
MAX_EARLY_BYTES: Final = 16 << 20
"""This is twice the buffer of a client."""
MAX_EARLY_TOPICS: Final = 16_384
"""The topics are limited too, because each node that links costs one lookup for each topic."""
# The memory of a kept publication beside its frame.
_ENTRY_BYTES: Final = 160


class EarlyPublication:
    """A kept PUBLISH.

    Attributes:
        position: its place in the order of all kept publications.
        groups: the queue groups that have got it already.
    """

    __slots__ = ("frame", "groups", "messages", "position", "topic")

    def __init__(self, position: int, topic: str, frame: bytes, messages: int, groups: tuple[str, ...]) -> None:
        self.position = position
        self.topic = topic
        self.frame = frame
        self.messages = messages
        self.groups = groups


class EarlyPublications:
    """The first publications of one gateway. `MeshUpdates` replays them.

    Args:
        on_rerouted: called when routes that refer to this object become invalid.

    Attributes:
        is_open: only the known nodes get publications at once.
        is_full: a limit is reached, so further publications are not kept.
        ends_at: when to call `close`. It is infinite while this object is not open.
        missed_topics: the topics of the publications that were not kept.
    """

    def __init__(self, on_rerouted: Callable[[], None]) -> None:
        self.is_open = False
        self.is_full = False
        self.ends_at = inf
        self.known_nodes: set[str] = set()
        self.by_topic: dict[str, list[EarlyPublication]] = {}
        self.missed_topics: set[str] = set()
        self._on_rerouted = on_rerouted
        self._count = 0
        self._bytes = 0

    def open(self, now: float) -> None:
        """Begin to keep publications."""
        self.is_open = True
        self.ends_at = now + LINKING_S

    def close(self) -> None:
        """Drop all kept publications. From now on, every node gets publications at once."""
        self.is_open = False
        self.ends_at = inf
        self.known_nodes = set()
        self.by_topic = {}
        self.missed_topics = set()
        self._on_rerouted()

    def add(self, header: Publish, frame: bytes, messages: int, groups: tuple[str, ...]) -> None:
        """Keep a publication that these queue groups have got already."""
        self._count += 1
        self._bytes += len(frame) + len(header.topic) + _ENTRY_BYTES
        publication = EarlyPublication(self._count, header.topic, frame, messages, groups)
        self.by_topic.setdefault(header.topic, []).append(publication)

        if self._bytes >= MAX_EARLY_BYTES or len(self.by_topic) >= MAX_EARLY_TOPICS:
            self.is_full = True
            # The cached routes would go on calling this method.
            self._on_rerouted()

    def add_missed(self, topic: str) -> None:
        """Note a topic whose publications are not kept. They are not counted either, so that a flood takes the fast path."""
        if not self.may_miss_any_topic():
            self.missed_topics.add(topic)

    def may_miss_any_topic(self) -> bool:
        """Return whether any topic may have been missed, because there were too many to remember."""
        return len(self.missed_topics) >= MAX_EARLY_TOPICS
