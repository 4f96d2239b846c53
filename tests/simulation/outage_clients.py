"""The clients of `outages`. They speak frames with a real gateway, and record what they send and get."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from majula.errors import MajulaError
from majula.gateway.accounts import ANYBODY
from majula.gateway.session import ConnectRequest
from majula.wire.frames import PREFIX_BYTES, decode_header, encode_frame, encode_run, frame_span, split_run
from majula.wire.headers import Ack, AnyHeader, Error, Header, Publish, Slow, Subscribe
from tests.clocks import Progress

from .outage_nodes import Gateway


@dataclass(frozen=True)
class Publication:
    """One message. Its number is its payload, and its place among all publications of the run."""

    number: int
    topic: str
    gateway: Gateway
    at: float

    def __str__(self) -> str:
        return f"#{self.number} ({self.topic}, from {self.gateway.node.name} {self.gateway.address} at {self.at:.3f} s)"


class _Client:
    """One session. It lasts as long as its gateway."""

    def __init__(self, gateway: Gateway, client_id: str) -> None:
        self.gateway = gateway
        self.world = gateway.world
        request = ConnectRequest("native", ANYBODY, client_id, "secret")
        self._session = gateway.switch.open(self, request, is_claimed=True, now=self.world.now)

    def send(self, header: Header, body: bytes = b"") -> None:
        frame = encode_frame(header, body)
        self.gateway.switch.client_ingress.receive(self._session, frame, [frame_span(frame)], self.world.now)

    def receive(self, header: AnyHeader, body: bytes) -> None:
        raise AssertionError(f"{self._session.client_id} has got {header}")

    def flush(self) -> None:
        progress = Progress()
        while frames := self._session.outbox.take(1 << 20, self.world.now):
            progress.check(self.world.now)
            for frame in frames:
                _, body_at, _ = frame_span(frame)
                self.receive(decode_header(frame[PREFIX_BYTES:body_at]), frame[body_at:])

    def end(self, error: MajulaError | None) -> None:
        raise AssertionError(f"{self._session.client_id} was disconnected: {error}")


class Publisher:
    """A program that publishes at one gateway, and buffers while that is down. It appends to `log` what a gateway has taken.

    It also publishes to `racing_topics` right after each change of the gateway's tables. Random times would miss the
    milliseconds in which one table is newer than the other.
    """

    def __init__(self, log: list[Publication]) -> None:
        self.racing_topics: list[str] = []
        self._log = log
        self._client: _Client | None = None
        self._buffer: list[tuple[str, int]] = []

    def connect(self, gateway: Gateway) -> None:
        self._client = _Client(gateway, "publisher")
        self._send_buffer(self._client)
        gateway.on_table_changed = self._race

    def _race(self) -> None:
        for topic in self.racing_topics:
            self.publish(topic, 1)

    def publish(self, topic: str, count: int) -> None:
        self._buffer.append((topic, count))
        if self._client is not None:
            self._client.gateway.handle(partial(self._send_buffer, self._client))

    def _send_buffer(self, client: _Client) -> None:
        for topic, count in self._buffer:
            numbers = range(len(self._log), len(self._log) + count)
            self._log += [Publication(number, topic, client.gateway, client.world.now) for number in numbers]
            client.gateway.note(f"takes {list(numbers)} on {topic}")
            client.send(Publish(topic), encode_run([b"%d" % number for number in numbers]))
        self._buffer.clear()


class Subscriber(_Client):
    """A session that subscribes with `sync`.

    Attributes:
        received: the numbers of the publications, in the order of their arrival.
        notices: each SLOW with its time.
        active_at: for each node, the time from which the subscriptions must be in force there.
    """

    def __init__(self, gateway: Gateway, topics: list[str]) -> None:
        super().__init__(gateway, "subscriber")
        self.topics = topics
        self.received: list[int] = []
        self.notices: list[tuple[float, Slow]] = []
        self.active_at: dict[str, float] = {}
        self._reachable = gateway.node.answering()
        self._unacknowledged = len(topics)
        for request, topic in enumerate(topics, 1):
            if gateway.random.random() < 0.3:
                self.send(Subscribe(request, topic.replace(".value", ".*"), pattern=True, sync=True))
            else:
                self.send(Subscribe(request, topic, sync=True))

    def __str__(self) -> str:
        return f"the subscriber at {self.gateway.node.name} {self.gateway.address}"

    def receive(self, header: AnyHeader, body: bytes) -> None:
        match header:
            case Publish():
                numbers = [int(message) for message in split_run(body)]
                self.gateway.note(f"delivers {numbers}")
                self.received += numbers
            case Slow():
                self.gateway.note(f"tells {header}")
                self.notices.append((self.world.now, header))
            case Ack():
                self._acknowledged()
            case Error():
                self.gateway.note(f"has not confirmed a subscription: {header}")
            case _:
                super().receive(header, body)

    def _acknowledged(self) -> None:
        self._unacknowledged -= 1
        if not self._unacknowledged:
            node = self.gateway.node
            self.active_at = dict.fromkeys(sorted(self._reachable & node.answering() | {node.name}), self.world.now)
            self.gateway.note(f"has confirmed the subscriptions for {list(self.active_at)}")
