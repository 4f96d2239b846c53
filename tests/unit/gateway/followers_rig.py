"""A gateway whose live and stored values a test supplies."""

from __future__ import annotations

import msgspec

from majula.gateway.settings import GatewayLimits
from majula.topics.retained import REMOVAL, RetainedValue
from majula.topics.versions import version_of
from majula.wire.frames import encode_frame, encode_run, join_frames, last_of_run
from majula.wire.headers import RETAIN, RETAINED, Publish, Subscribe, Unsubscribe

from .world import Client, Node


class Gateway:
    """The first gateway of a node. Live values come from the second."""

    def __init__(self, **limits: int) -> None:
        self.node = Node(2, GatewayLimits(**limits))
        self.switch = self.node.switches[0]
        self.followers = self.switch.session_changes.followers

    def follower(self, topic: str = "a", *, reads: bool = True, **options) -> Client:
        client = self.node.client(reads=reads)
        client.send(Subscribe(0, topic, True, retained=True, **options))
        return client

    def live(self, sequence: int, data: bytes) -> None:
        self.deliver(live_frame(sequence, data))
        self.node.settle()

    def deliver(self, frame: bytes) -> None:
        """Deliver a live frame to its subscribers. The loop does not turn."""
        self.switch.peer_ingress.receive("gateway:2", *join_frames([frame]), self.node.now)

    def store(self, sequence: int, data: bytes, headers: dict[str, str] | None = None, *, topics=("a",)) -> None:
        self.change_table(sequence, data, headers, topics=topics)
        self.node.settle()

    def change_table(self, sequence: int, data: bytes, headers: dict[str, str] | None = None, *, topics=("a",)) -> None:
        """Store a value or a removal for each topic. The loop does not turn."""
        entries, removed = {}, []
        for topic in topics:
            frame = encode_frame(Publish(topic, flags=RETAINED, headers=headers), encode_run([data])) if data else b""
            key, former = (topic, REMOVAL + topic) if data else (REMOVAL + topic, topic)
            entries[key] = msgspec.msgpack.encode(RetainedValue(sequence, "far", frame))
            removed.append(former)
        self.followers.table_changed(entries, removed, self.node.now)

    def submit(self, client: Client, header: Subscribe | Unsubscribe) -> None:
        """Serve a frame of a client. The loop does not turn."""
        self.switch.client_ingress.submit(client.session, header, b"", self.node.now)

    def wait(self, seconds: float = 1) -> None:
        self.node.now += seconds
        self.followers.tick(self.node.now)
        self.node.settle()


def got(client: Client) -> list[tuple[bytes, int]]:
    return [(last_of_run(body), header.flags) for header, body in client.frames() if isinstance(header, Publish)]


def live_frame(sequence: int, data: bytes, topic: str = "a") -> bytes:
    """Sequence 0: the publisher's node gives no versions."""
    return encode_frame(Publish(topic, flags=RETAIN, version=version_of(sequence, "far") if sequence else ""), encode_run([data]))


def names(count: int) -> tuple[str, ...]:
    return tuple(f"t.{number}" for number in range(count))
