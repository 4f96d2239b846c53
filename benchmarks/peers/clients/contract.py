"""What a message system's client does for the harness."""

from __future__ import annotations

import abc
import asyncio
import itertools
import time
from collections.abc import Callable, Iterator

from benchmarks.peers.cases import Payload
from benchmarks.peers.objects import numbered
from benchmarks.peers.task import Task

Receiver = Callable[[Payload], None]


class Client(abc.ABC):
    """One connection, used as someone would use it who wants throughput.

    The harness calls `connect`, then exactly one of: `subscribe`; `publish` again and again; `serve`; `call` again and again.
    """

    def __init__(self, task: Task) -> None:
        self.task = task
        self.number = 0
        """Which of the case's subscribers it is."""
        self.has_objects = task.case is not None and task.case.has_objects
        """Whether it has to encode and decode each payload, as its users would."""
        self._topics = itertools.cycle(task.topics if task.case is not None else [task.topic])
        self._serial_numbers = itertools.count(1)

    def payloads(self, payload: Payload, count: int) -> Iterator[Payload]:
        """Those of the next messages. Objects get a serial number, so that no cache knows them from an earlier message."""
        copies = itertools.repeat(payload, count)
        return map(numbered, copies, self._serial_numbers, strict=False) if self.has_objects else copies

    def messages(self, payload: Payload, count: int) -> Iterator[tuple[str, Payload]]:
        """The next `payloads`, with the case's topics in turn."""
        return zip(itertools.islice(self._topics, count), self.payloads(payload, count), strict=True)

    @abc.abstractmethod
    async def connect(self) -> None:
        """Connect to `task.address`."""

    @abc.abstractmethod
    async def subscribe(self, received: Receiver) -> None:
        """Subscribe to each of `task.topics`; `received` gets each payload, as bytes of its own or as decoded objects."""

    @abc.abstractmethod
    async def publish(self, payload: Payload, count: int) -> None:
        """Publish each of `self.messages(payload, count)`. May wait for room."""

    async def flush(self) -> None:  # noqa: B027 - most systems write out by themselves
        """Write out what is still held back on this side."""

    @abc.abstractmethod
    async def serve(self) -> None:
        """Answer each call to `task.topic` with its own payload, from now on."""

    @abc.abstractmethod
    async def call(self, payload: Payload) -> Payload:
        """Call `task.topic` and return the answer."""

    async def call_in_flight(self, payload: Payload, in_flight: int, seconds: float) -> list[float]:
        """Keep `in_flight` calls outstanding for `seconds`; returns the latency of each call, in seconds."""
        latencies: list[float] = []
        clock = time.perf_counter
        end_at = clock() + seconds

        async def caller() -> None:
            while (began_at := clock()) < end_at:
                await self.call(payload)
                latencies.append(clock() - began_at)

        await asyncio.gather(*[caller() for _ in range(in_flight)])
        return latencies
