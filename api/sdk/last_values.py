"""What a subscription with `retained` has got of each topic.

A gateway sends the stored values for each SUBSCRIBE, so also for another subscription of the client, and after a reconnection.
Each subscription takes only those that are news to it.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import NamedTuple

from majula.wire.headers import RETAINED, UNKNOWN_VERSION, Publish

# A node has at most so many values by default. The value of a forgotten topic may come twice.
_VALUES = 1 << 18
# A removal is remembered only to refuse an earlier value of a node that is behind.
_REMOVALS = 1_024


class _Last(NamedTuple):
    version: str
    is_exact: bool
    """Whether `version` is the value's own. False: the value came without a version, and `version` is that of an earlier one."""
    digest: int | None
    """The digest of the last value. None: it is not known what the subscription has."""


_NO_VALUE = _Last("", False, 0)


class LastValues:
    """The version and a digest of each topic's last value."""

    def __init__(self) -> None:
        self._values: OrderedDict[str, _Last] = OrderedDict()
        self._removals: OrderedDict[str, _Last] = OrderedDict()

    def admit(self, header: Publish, data: bytes) -> bool:
        """Note a live or stored value. False: the subscription has this value, or a later one.

        A live value always passes. The gateway has checked it, and versions may begin lower after all nodes have restarted.
        """
        topic = header.topic
        last = self._values.get(topic) or self._removals.get(topic, _NO_VALUE)
        is_exact = header.version > UNKNOWN_VERSION
        is_stored = header.flags & RETAINED
        if is_stored and is_exact and header.version < last.version:
            return False
        digest = hash((data, header.encoding, *(header.headers or {}).items())) if data else 0
        self._values.pop(topic, None)
        self._removals.pop(topic, None)
        table, limit = (self._values, _VALUES) if data else (self._removals, _REMOVALS)
        table[topic] = _Last(header.version if is_exact else last.version, is_exact, digest)
        if len(table) > limit:
            table.popitem(last=False)
        if not is_stored or digest != last.digest:
            return True
        # The same payload is news if it was published again.
        return bool(data) and last.is_exact and header.version != last.version

    def lost(self, topic: str) -> None:
        """The subscription may not have the topic's last value, so it takes that value again."""
        for table in (self._values, self._removals):
            if topic in table:
                table[topic] = table[topic]._replace(digest=None)

    def held_topics(self) -> list[str]:
        """The topics whose removal would be news: those with a value, and those whose removal the subscription has lost."""
        return [*self._values, *(topic for topic, last in self._removals.items() if last.digest is None)]

    def note_plain(self, topic: str) -> None:
        """A message came without RETAIN. It may be a value all the same: in JSON, gateways without versions omit that flag."""
        last = self._values.get(topic)
        if last is not None and not last.is_exact:
            self.lost(topic)
