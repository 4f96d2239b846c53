"""The players of `benchmarks.link`: a gateway at either end of a link, and a router that tells when it stands. In a module of
their own, because actors are started by the name of their class."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Callable

from thespian.actors import ActorAddress

from majula.actorsystem.actor import MajulaActor
from majula.messages import link as links
from majula.messages.base import Address, Message
from majula.wire.frames import FrameReader
from majula.wire.mesh import INTERACTIVE, TOPIC, ForwardHeader, encode_forward_header, forward_frame

GATEWAY = "gateway:1"
WINDOW_BYTES = 4 << 20
_BATCH_BYTES = 256 * 1024


class Order(Message, frozen=True, array_like=True, tag="link_bench.Order"):
    """Send for so many seconds frames of this size to that node, many at a time."""

    to: str
    link: str
    body_bytes: int
    seconds: float
    is_round_trip: bool  # always false; the players of earlier releases, which `before` uses, require it


class Result(Message, frozen=True, array_like=True, tag="link_bench.Result"):
    """What came of it."""

    frames: int
    seconds: float
    latencies_us: list[float]


class Trickle(Message, frozen=True, array_like=True, tag="link_bench.Trickle"):
    """Send so many small frames a second from now on. A player's are timed one way, a router's there and back."""

    per_s: float


class Tally(Message, frozen=True, array_like=True, tag="link_bench.Tally"):
    """Asks for a `Result` with all that has arrived so far; its seconds are the clock's."""


class Peered(Message, frozen=True, array_like=True, tag="link_bench.Peered"):
    """A link stands."""


class Player(MajulaActor):
    """A gateway that answers each batch with its count, or sends."""

    async def on_start(self, config: object) -> None:
        self._reader = FrameReader(limit_bytes=1 << 30)
        self._answers = 0
        self._counted = 0
        self._latencies_us: list[float] = []
        self._came = asyncio.Event()

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        if isinstance(message, Order):
            self.spawn(self._flood(message, sender), name="player")
        elif isinstance(message, Trickle):
            link = self.roles()["link:client"]
            self.spawn(_trickle(message, lambda body: self.send_frames(link, _frame(self._other, self._me, body))), name="player")
        elif isinstance(message, Tally):
            self.send(sender, Result(self._counted, time.monotonic(), self._latencies_us))

    def on_frames(self, frames: bytes, sender: Address) -> None:
        chunk, spans = self._reader.feed(frames)
        role = next(role for role, address in self.roles().items() if address == sender)
        for _, body, end in spans:
            if chunk[body : body + 1] == b"?":
                self._counted += 1
            elif chunk[body : body + 1] == b"!":
                self._counted += 1
                # The answer says how many have come.
                self.send_frames(self.roles()[role], _frame(self._other, self._me, b"=" + self._counted.to_bytes(8, "big")))
            elif chunk[body : body + 1] == b"@":
                self._latencies_us.append(_age_us(chunk[body:end]))
            else:
                self._answers = int.from_bytes(chunk[body + 1 : end], "big")
                self._came.set()

    def on_role(self, role: str, address: Address | None, incarnation: int) -> None:
        if role.startswith("link:"):
            self._me, self._other = ("a", "b") if role == "link:client" else ("b", "a")

    async def _ask(self, target: Address, body: bytes) -> None:
        self._came.clear()
        while not self.send_frames(target, _frame(self._other, self._me, body)):
            await asyncio.sleep(0)
        await self._came.wait()

    async def _flood(self, order: Order, sender: ActorAddress) -> None:
        target = self.roles()[order.link]
        body = b"?" + bytes(order.body_bytes - 1)
        await self._ask(target, b"!")
        first = self._answers
        frame = _frame(self._other, self._me, body)
        batch = [frame] * max(1, _BATCH_BYTES // len(frame) - 1) + [_frame(self._other, self._me, b"!" + body[1:])]
        window = max(1, WINDOW_BYTES // (len(batch) * len(frame)))
        began = time.perf_counter()
        sent = 0
        while time.perf_counter() - began < order.seconds:
            while sent - (self._answers - first) >= window * len(batch):
                self._came.clear()
                await self._came.wait()
            if self.send_frames(target, batch):
                sent += len(batch)
            else:
                await asyncio.sleep(0)
        while self._answers - first < sent:
            self._came.clear()
            await self._came.wait()
        self.send(sender, Result(sent, time.perf_counter() - began, []))


class Router(MajulaActor):
    """Tells when the link stands, and times round trips in the control lane, which heartbeats take too."""

    async def on_start(self, config: object) -> None:
        self._transmit: Callable[[bytes], object] | None = None
        self._is_up = asyncio.Event()
        self._latencies_us: list[float] = []

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        match message:
            case links.Up(peer=peer, connection=number):
                self._transmit = lambda body: self.send(sender, links.Transmit(peer, number, body))
                self._is_up.set()
            case Peered():
                self.spawn(self._answer_when_up(sender), name="router")
            case Trickle() if self._transmit:
                self.spawn(_trickle(message, self._transmit), name="router")
            case links.Received(body=body) if self._transmit and body.startswith(b"@"):
                self._transmit(b"=" + body[1:])
            case links.Received(body=body):
                self._latencies_us.append(_age_us(body))
            case Tally():
                self.send(sender, Result(0, time.monotonic(), self._latencies_us))

    async def _answer_when_up(self, sender: ActorAddress) -> None:
        await self._is_up.wait()
        self.send(sender, Peered())


async def _trickle(order: Trickle, send: Callable[[bytes], object]) -> None:
    for due_at in itertools.count(time.monotonic(), 1 / order.per_s):
        await asyncio.sleep(due_at - time.monotonic())
        send(b"@" + time.monotonic_ns().to_bytes(127, "big"))


def _age_us(body: bytes) -> float:
    return (time.monotonic_ns() - int.from_bytes(body[1:], "big")) / 1e3


def _frame(to: str, origin: str, body: bytes) -> bytes:
    rest = encode_forward_header(ForwardHeader(origin, GATEWAY, 1, (to,)))
    return forward_frame(flags=TOPIC | INTERACTIVE, sequence=1, rest=rest, body=body)
