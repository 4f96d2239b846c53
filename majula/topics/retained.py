"""Retained values at the gateways: the last value of each topic.

A message with `retain` goes to the subscribers at once, like any other. It also goes to the topic manager, which orders all
retained values (`retained_order` has the rules between nodes) and publishes the newest one of each topic in the table
`retained`. Every gateway holds the whole table and answers from it (`RetainedCopy`), even while the topic manager is away.
After a restart, the topic manager recovers the table from the newest copy (`tables.exchange`), and from its file
(`retained_file`).

A gateway keeps what it has sent until the topic manager has settled it (`retaining`), and sends it again to the next one.
So an acknowledged value is not lost as long as one gateway lives. A value that is sent again keeps its place
(`versions`), so it replaces no later one.

An empty payload removes the value. The table also contains the removals (`REMOVAL`), so that the next topic manager knows
them, and so that subscriptions learn of those that they have missed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice

import msgspec

from majula.topics.names import SYSTEM_LEVEL, has_wildcard
from majula.topics.versions import version_of

RETAINED = "retained"

REMOVAL = "\n"
"""Prefix for the keys of removals in the table. Topics have no control characters, so it is unambiguous."""

RETAINED_BYTES = 64 * 1024 * 1024

ENTRY_BYTES = 256
"""The memory of a value in addition to its frame and topic. Without it, a million empty values would count as nothing."""

# A search copies so many children of a node. That is faster than to share a list of them, and the node keeps nothing.
_FEW_CHILDREN = 16


class RetainedSettings(msgspec.Struct, frozen=True):
    """Settings of the topic manager."""

    limit_bytes: int = RETAINED_BYTES
    """The size limit of all retained values of all nodes together."""
    remote_policy: tuple[tuple[tuple[str, ...], tuple[str, ...], tuple[str, ...]], ...] = ()
    """Nodes, allow and deny of each rule."""
    data_dir: str = ""
    """The folder of the file. Without one, no file is touched."""
    is_on_disk: bool = True
    """Whether the values are kept in the file. If not, the file is deleted."""


class RetainedValue(msgspec.Struct, frozen=True, array_like=True):
    """Value of the table `retained`, whose key is the topic."""

    sequence: int
    """The sequence number that, with `node`, gives the value's place in the order of all retained values."""
    node: str
    """Where it was published."""
    frame: bytes
    """The whole PUBLISH frame with one message, as subscribers get it; empty: the value was removed."""


class _Place(msgspec.Struct, frozen=True, array_like=True):
    """The beginning of a RetainedValue. Decoding it does not touch the frame."""

    sequence: int
    node: str


_decode = msgspec.msgpack.Decoder(RetainedValue).decode
_decode_place = msgspec.msgpack.Decoder(_Place).decode


def place_of(value: bytes) -> tuple[int, str]:
    """Sequence and node of an encoded `RetainedValue`."""
    place = _decode_place(value)
    return place.sequence, place.node


class RetainedCopy:
    """A gateway's copy of the table: finds the values for a new subscription."""

    def __init__(self) -> None:
        # The same bytes objects as in the held table. They are decoded when somebody subscribes.
        self._values: dict[str, bytes] = {}
        self._tree = _Tree()

    def apply(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> None:
        """The table `retained` has changed."""
        for topic in removed:
            if self._values.pop(topic, None) is not None:
                self._tree.remove(topic.split("."))
        for topic, value in entries.items():
            if topic.startswith(REMOVAL):
                continue
            if topic not in self._values:
                self._tree.add(topic.split("."), topic)
            self._values[topic] = value

    def record(self, topic: str) -> RetainedValue | None:
        """The value of a topic with its place."""
        value = self._values.get(topic)
        return None if value is None else _decode(value)

    def get(self, topic: str) -> bytes | None:
        """The frame that is retained for a topic."""
        record = self.record(topic)
        return None if record is None else record.frame

    def version(self, topic: str) -> str:
        """The version of a topic's value; empty: it has none."""
        value = self._values.get(topic)
        return "" if value is None else version_of(*place_of(value))

    def __contains__(self, topic: str) -> bool:
        return topic in self._values

    def matching(self, subject: str, *, pattern: bool) -> Iterator[str | None]:
        """The topics whose values a new subscription gets. Yields None for each step that found nothing.

        Searching all topics of a node can take 0.1 s, so the caller does it in portions. The table may change in the
        meantime: removed topics may still be returned, and new ones may be missed.
        """
        if not (pattern and has_wildcard(subject)):
            return (topic if topic in self._values else None for topic in [subject])
        return self._tree.find(subject.split("."), 0, is_root=True)

    def __len__(self) -> int:
        return len(self._values)


class _Tree:
    """Topics by their levels, to find those that match a pattern without looking at all of them. A topic has at most 257
    levels, which also limits the recursion."""

    __slots__ = ("children", "order", "topic")

    def __init__(self) -> None:
        self.children: dict[str, _Tree] = {}
        # A dict must not change while it is iterated, and a copy for each search would grow with the table. So the searches
        # share this list if there are many children. It only grows: a removed child stays in it, and has no topics.
        self.order: list[_Tree] | None = None
        self.topic: str | None = None

    def add(self, levels: list[str], topic: str) -> None:
        node = self
        for level in levels:
            if level not in node.children:
                child = node.children[level] = _Tree()
                if node.order is not None:
                    node.order.append(child)
            node = node.children[level]
        node.topic = topic

    def remove(self, levels: list[str]) -> None:
        path: list[tuple[_Tree, str]] = []
        node = self
        for level in levels:
            path.append((node, level))
            node = node.children[level]
        node.topic = None
        while path and node.topic is None and not node.children:
            node, level = path.pop()
            del node.children[level]
            if node.order is not None and len(node.order) > 2 * len(node.children):
                node.order = None  # Most are removed, so the next search makes a new list.

    def find(self, levels: list[str], at: int, *, is_root: bool = False) -> Iterator[str | None]:
        """The matching topics below this node. Yields None for nodes without a topic. The tree may change between two steps."""
        if at == len(levels):
            yield self.topic
            return
        level = levels[at]
        if level not in ("*", ">"):
            child = self.children.get(level)
            if child is not None:
                yield from child.find(levels, at + 1)
            return
        yield None
        hidden = self.children.get(SYSTEM_LEVEL) if is_root else None
        for child in self._present_children():
            if child is hidden:
                continue
            if level == ">" and child.children:
                yield from child.all()
            elif at + 1 == len(levels):
                yield child.topic  # A generator for each topic would take most of the time.
            else:
                yield from child.find(levels, at + 1)

    def all(self) -> Iterator[str | None]:
        """All topics at and below this node. Yields None for nodes without a topic."""
        yield self.topic
        nodes: list[_Tree] = []
        for child in self._present_children():
            nodes.append(child)
            while nodes:
                node = nodes.pop()
                if not node.children:
                    yield node.topic
                elif len(node.children) <= _FEW_CHILDREN:
                    nodes.extend(node.children.values())
                    yield node.topic
                else:
                    yield from node.all()

    def _present_children(self) -> Iterable[_Tree]:
        """The children that the node has now, and some former ones."""
        if len(self.children) <= _FEW_CHILDREN:
            return list(self.children.values())
        if self.order is None:
            self.order = list(self.children.values())
        return islice(self.order, len(self.order))
