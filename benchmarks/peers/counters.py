"""Shared memory in which each subscriber counts what it received, and which the publisher reads: flow control off the wire."""

from __future__ import annotations

import mmap
from pathlib import Path

from benchmarks.peers.cases import Case, Payload
from benchmarks.peers.clients.contract import Receiver
from benchmarks.peers.objects import numbered

_STRIDE = 8  # in 64-bit numbers: each subscriber writes its own cache line


class Counters:
    """Counters of `subscribers` subscribers in the file at `path`.

    Args:
        create: make the file, all zero; else it must exist.
    """

    def __init__(self, path: Path | str, subscribers: int, *, create: bool = False) -> None:
        size = 8 * _STRIDE * subscribers
        with open(path, "w+b" if create else "r+b") as file:
            if create:
                file.truncate(size)
            self._numbers = memoryview(mmap.mmap(file.fileno(), size)).cast("q")
        self._messages = range(0, _STRIDE * subscribers, _STRIDE)
        self._probes = range(1, _STRIDE * subscribers, _STRIDE)

    def slowest(self) -> int:
        """Messages received by the subscriber that received fewest."""
        numbers = self._numbers
        return min([numbers[at] for at in self._messages])

    def total(self) -> int:
        numbers = self._numbers
        return sum([numbers[at] for at in self._messages])

    def are_all_subscribed(self) -> bool:
        """Has each subscriber seen a probe?"""
        return all(self._numbers[at] for at in self._probes)

    def receiver(self, subscriber: int, case: Case) -> Receiver:
        """What subscriber number `subscriber` calls with each payload. It verifies objects, and the length of bytes."""
        numbers = self._numbers
        messages = self._messages[subscriber]
        probes = self._probes[subscriber]
        count = 0
        expected = case.payload()
        has_objects = case.has_objects
        size = case.size_bytes

        def receive(payload: Payload) -> None:
            nonlocal count
            is_intact = numbered(payload, 0) == expected if has_objects else len(payload) == size
            if is_intact:
                count += 1
                numbers[messages] = count
            elif len(payload) == 1:
                numbers[probes] += 1
            else:
                raise ValueError(f"a message differs from what was sent: {payload!r:.100}")

        return receive
