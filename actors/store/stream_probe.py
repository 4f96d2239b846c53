"""Find out which streams listen on the subjects of a store.

Leaf nodes join servers whose JetStreams do not know each other, so each may have such a stream: a *twin*. Both would store every
append, and obey every acknowledgement. A probe is a message that expects a stream with an impossible name. Each stream that gets
it answers with a refusal, and stores nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf
from typing import TYPE_CHECKING, Final

import msgspec

from majula.actors.io.nats import NatsConnection
from majula.store import streams

if TYPE_CHECKING:
    from nats.aio.client import Client
    from nats.aio.msg import Msg

_TOPIC: Final = "_probe"
_HEADERS: Final = {"Nats-Expected-Stream": "."}
_REMEMBERED: Final = 256  # probes whose answers still count
_TWIN_SHOWN_S: Final = 4.0  # after its last answer; probes are then sent each second
_ACKNOWLEDGING_S: Final = 0.25  # between two probes while acknowledgements are sent
_MAX_HOLD_S: Final = 0.2
_HOLD_SHARE: Final = 0.05


class _Answer(msgspec.Struct, frozen=True):
    stream: str


@dataclass
class _Probe:
    sent_at: float
    streams: list[str] = field(default_factory=list)
    is_answered: asyncio.Event = field(default_factory=asyncio.Event)


class StreamProbe:
    """Finds out which streams answer on the subjects of a store. Its methods that take a client raise the errors of nats-py."""

    def __init__(self, connection: NatsConnection, stream: str, clock: Callable[[], float]) -> None:
        self.sent_at = -inf
        """When the last probe was sent."""
        self._connection = connection
        self._stream = stream
        self._clock = clock
        self._subject = streams.subject_of(stream, _TOPIC)
        self._client: Client | None = None
        self._inbox = ""
        self._count = 0
        self._probes: dict[str, _Probe] = {}  # by the subject of their answers
        self._was_refused = False
        self._twin = ""
        self._twin_at = -inf
        self._twin_delay_s = 0.0
        self._held_until = -inf

    @property
    def twin(self) -> str:
        """The name of a second stream that has just answered; empty: there is none."""
        return self._twin if self._clock() < self._twin_at + _TWIN_SHOWN_S else ""

    @property
    def former_twin(self) -> str:
        """The name of a second stream that has ever answered. It may be deleted, or beyond a link that is down."""
        return self._twin

    @property
    def is_last_refusal(self) -> bool:
        """Whether the `refusal` of the connection is that of a probe."""
        return self._subject.lower() in self._connection.refusal.lower()

    def is_forbidden(self) -> bool:
        """Whether the server has refused a probe on this connection, and no later one was answered."""
        self._was_refused |= self.is_last_refusal and not any(probe.is_answered.is_set() for probe in self._probes.values())
        return self._was_refused

    async def listeners(self, client: Client, timeout_s: float) -> list[str]:
        """Send a probe, and return the stream that answers first, if there is one."""
        probe = await self._send(client)
        try:
            async with asyncio.timeout(timeout_s):
                await probe.is_answered.wait()
        except TimeoutError:  # a plain subscriber keeps the server from saying that no stream listens
            return []
        return probe.streams

    async def repeat(self, client: Client, after_s: float) -> None:
        """Send a probe if the last one is older. Its answers show in `twin`."""
        if client is not self._client or (self._clock() >= self.sent_at + after_s and not self.is_forbidden()):
            await self._send(client)

    async def hold(self, client: Client) -> None:
        """Give a twin time to answer, before acknowledgements are sent.

        In a steady flow that takes no time. A link that has once led to a twin may come back at any moment, so then all wait.
        """
        await self.repeat(client, 0.0 if self._twin else _ACKNOWLEDGING_S)
        wait_s = max(self._held_until - self._clock(), 2 * self._twin_delay_s + 0.01 if self._twin else 0.0)
        if wait_s > 0:
            await asyncio.sleep(wait_s)

    async def _send(self, client: Client) -> _Probe:
        now = self._clock()
        if now - self.sent_at > 2 * _ACKNOWLEDGING_S:
            self._held_until = now + min((now - self.sent_at) * _HOLD_SHARE, _MAX_HOLD_S)
        self.sent_at = now
        if client is not self._client:
            self._client = client
            self._inbox = client.new_inbox()
            self._probes = {}
            self._was_refused = False
            await client.subscribe(f"{self._inbox}.*", cb=self._receive)
        self._count += 1
        self._probes.pop(f"{self._inbox}.{self._count - _REMEMBERED:x}", None)
        reply = f"{self._inbox}.{self._count:x}"
        probe = self._probes[reply] = _Probe(now)
        await client.publish(self._subject, b"", reply, _HEADERS)
        return probe

    async def _receive(self, message: Msg) -> None:
        probe = self._probes.get(message.subject)
        if probe is None or len(probe.streams) > 1:
            return
        if (message.headers or {}).get("Status") != "503":  # no responders
            try:
                probe.streams.append(msgspec.json.decode(message.data, type=_Answer).stream)
            except msgspec.DecodeError, UnicodeDecodeError:  # a client that is no stream
                return
        self._was_refused = False
        probe.is_answered.set()
        if len(probe.streams) > 1:
            self._twin = next((name for name in probe.streams if name != self._stream), self._stream)
            self._twin_at = self._clock()
            self._twin_delay_s = min(self._twin_at - probe.sent_at, 0.5)
