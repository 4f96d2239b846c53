"""Number the exported messages of each topic, so that an importer can drop late ones and count lost ones.

NATS keeps the order of one connection only. A frozen server that thaws delivers old messages after those that took another one.
A number is `START.N`: START names a series of one exporter and topic, and N counts from 1.
"""

from __future__ import annotations

import re
from collections import OrderedDict
from typing import Final

REMEMBERED: Final = 65_536
"""Series that each side remembers. The one that was idle for longest is forgotten."""

LATE: Final = -1

_NUMBER = re.compile(r"([^.]{0,46})\.([0-9]{1,15})")
_LARGEST_GAP = 1 << 32  # more than an hour at a million messages a second


class Numbering:
    """The exporter's side. name: no other exporter has it, also no earlier one."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._started = 0
        self._series: OrderedDict[str, tuple[int, int]] = OrderedDict()

    def next(self, topic: str) -> str:
        """The number of a topic's next message."""
        found = self._series.pop(topic, None)
        if found is None:
            self._started += 1
            found = (self._started, 0)
            if len(self._series) >= REMEMBERED:
                self._series.popitem(last=False)
        start, count = found
        count += 1
        self._series[topic] = (start, count)
        return f"{self._name}-{start}.{count}"


class Order:
    """The importer's side."""

    def __init__(self) -> None:
        self._newest: OrderedDict[tuple[str, str], int] = OrderedDict()

    def missed_before(self, topic: str, number: str) -> int:
        """Note a message. Returns how many are missing before it, or `LATE`.

        Any client of NATS can write the number. An invalid one, or one beyond a credible gap, counts as in order and is not
        noted, so that the messages behind it are not late.
        """
        found = _NUMBER.fullmatch(number)
        if found is None:
            return 0
        key = (topic, found[1])
        count = int(found[2])
        newest = self._newest.pop(key, count - 1)
        if count - newest > _LARGEST_GAP:
            self._newest[key] = newest
            return 0
        self._newest[key] = max(count, newest)
        if len(self._newest) > REMEMBERED:
            self._newest.popitem(last=False)
        return count - newest - 1 if count > newest else LATE
