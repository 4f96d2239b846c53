"""Where does the time of one message go? `python -m benchmarks path`: microseconds a message of each step.

The real parts of client and gateway, one after the other in one process and without sockets: what is left of a message's CPU
time in `peers` is the event loop and the kernel. Each step is timed for a run of 64 messages, as a publisher in a loop makes
them, for as many to 16 topics in turn, and for one message alone; likewise for a call.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import time
import timeit
from collections.abc import Callable, Sequence
from contextlib import closing

import msgspec

from benchmarks import machine, report
from majula.api.rendering import WRITES
from majula.api.sdk.address import parse_address
from majula.api.sdk.outbox import BUFFER_BYTES, Outbox
from majula.api.sdk.packages import JsonPackages
from majula.api.sdk.payloads import Codec, encoder
from majula.api.sdk.subscription import Subscription
from majula.api.sdk.topics import Topics
from majula.api.sdk.trust import Trust
from majula.api.websocket.dialects import JsonDialect
from majula.api.websocket.masking import unmask
from majula.wire.frames import PREFIX_BYTES, FrameReader, decode_header, encode_frame
from majula.wire.headers import Call, Hello, Register, Result, Subscribe
from majula.wire.jsontext import NESTING
from majula.wire.websocket import Text
from tests.unit.gateway.world import Client, Node

_PATTERN = "bench.*"
_UNUSED_ADDRESS = parse_address("unix:unused")  # a client needs one, although this one never connects
_TOPICS = 16
_FUNCTION = "echo"
_ROUNDS = 9  # over all steps, because a shared machine is slow for seconds at a time
_REPEATS = 3
_TRY_S = 0.002


class Step(msgspec.Struct, frozen=True):
    """One step: microseconds a message in a run of 64, alone, and with 16 topics in turn; a call has no runs."""

    where: str
    what: str
    in_run_us: float
    alone_us: float
    alternating_us: float | None = None


class PathRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks path`."""

    benchmark: str = "path"
    machine: machine.Machine
    began: str
    payload_bytes: int
    steps: list[Step] = []


class _Subscriber(Topics):
    """A client with a subscription, and without a connection."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(
            (_UNUSED_ADDRESS,),
            client_id="",
            token="",
            trust=Trust(),
            on_state=None,
            encoding="msgpack",
            timeout_s=1.0,
            buffer_bytes=BUFFER_BYTES,
            concurrency=1,
            codec="msgpack",
            wait=False,
        )
        self._loop = loop
        self.subscription = Subscription(
            self, _PATTERN, _nothing, pattern=True, queue="", retained=False, max_queued=1, loop=lambda: loop, follow=_nothing
        )
        self._interests.add(self.subscription)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--bytes", type=int, default=128, help="of a payload (default 128)")
    parser.add_argument("--run", type=int, default=64, help="messages in a run (default 64)")


def run(arguments: argparse.Namespace) -> None:
    if arguments.pin is not None:
        os.sched_setaffinity(0, arguments.pin)
    payload = os.urandom(arguments.bytes)
    record = PathRun(machine=machine.describe(), began=report.now(), payload_bytes=arguments.bytes)
    in_turn = [f"bench.{number % _TOPICS}" for number in range(arguments.run)]
    columns = (in_turn[:1] * arguments.run, in_turn[:1], in_turn)
    rounds = [
        [_native(payload, topics) | _json(payload, topics, "json") | _json(payload, topics, "msgpack") for topics in columns]
        for _ in range(_ROUNDS)
    ]
    many, one, alternating = map(_best, zip(*rounds, strict=True))
    record.steps = [Step(*step, us, one[step], alternating[step]) for step, us in many.items()]
    record.steps += [Step(where, what, us, us) for (where, what), us in _call(payload).items()]
    path = arguments.out or report.RESULTS / f"path-{record.began}.json"
    report.write(record, path)
    print(f"{render(record)}\nRecord: {path}")


def render(record: PathRun) -> str:
    rows = []
    for step in record.steps:
        figures = (step.in_run_us, step.alternating_us, step.alone_us)
        rows.append([f"{step.where}: {step.what}", *("" if us is None else f"{us:.2f}" for us in figures)])
    return report.table(f"{record.payload_bytes} B, us a message", ["step", "in a run", f"{_TOPICS} topics", "alone"], rows)


def _best(rounds: Sequence[dict[tuple[str, str], float]]) -> dict[tuple[str, str], float]:
    return {step: min(one[step] for one in rounds) for step in rounds[0]}


def _us(work: Callable[[], object], messages: int, repeats: int = _REPEATS) -> float:
    """Microseconds of CPU a message, the best of some tries: what disturbs only ever adds."""
    timer = timeit.Timer(work, timer=time.process_time)
    number = 1
    while timer.timeit(number) < _TRY_S:
        number *= 2
    return min(timer.repeat(repeats, number)) / number / messages * 1e6


def _publish(outbox: Outbox, topics: list[str], payload: object) -> bytes:
    for topic in topics:
        outbox.add(topic, payload)
    return outbox.take()


def _native(payload: bytes, topics: list[str]) -> dict[tuple[str, str], float]:
    """One message to each of `topics`, by the native port."""
    outbox = Outbox(limit_bytes=BUFFER_BYTES)
    chunk, spans = _reader().feed(_publish(outbox, topics, payload))
    node = Node()
    publisher = node.client("publisher")
    subscriber = node.client("subscriber", reads=False)
    subscriber.send(Subscribe(1, _PATTERN, pattern=True))
    subscriber.frames()

    def switch() -> list[bytes]:
        node.switches[0].client_ingress.receive(publisher.session, chunk, spans, node.now)
        node.switches[0].take_dirty(node.now)
        return subscriber.session.outbox.take(BUFFER_BYTES, node.now)

    assert b"".join(switch()) == chunk
    with closing(asyncio.new_event_loop()) as loop:
        client = _Subscriber(loop)
        client.frames_received(chunk, spans)
        assert client.subscription.received == len(topics)
        steps: dict[tuple[str, str], Callable[[], object]] = {
            ("publisher", "queue the message, build its frame"): lambda: _publish(outbox, topics, payload),
            ("gateway, subscriber", "find the frame"): lambda: _reader().feed(chunk),
            ("gateway", "route, check, copy, into and out of an outbox"): switch,
            ("subscriber", "match, split the run, call back"): lambda: client.frames_received(chunk, spans),
        }
        return {step: _us(work, len(topics)) for step, work in steps.items()}


def _json(payload: bytes, topics: list[str], codec: Codec) -> dict[tuple[str, str], float]:
    """The further steps by a WebSocket with JSON. The payload is a text of the same length."""
    client = JsonPackages(gateway="")
    gateway = JsonDialect(batches=True, nesting=NESTING)
    gateway.bind(client_id="bench", secret="", node_id="")
    (hello,) = client.render(*_reader().feed(encode_frame(Hello(1))))
    client.receive(_text_in(gateway.receive(Text(hello))[2]))
    outbox = Outbox(limit_bytes=BUFFER_BYTES, encode=encoder(codec))
    value = payload.hex()[: len(payload)]
    published = _reader().feed(_publish(outbox, topics, value))
    texts = client.render(*published)
    frames = [chunk[start:end] for chunk, spans, _, _ in map(gateway.receive, map(Text, texts)) for start, _, end in spans]
    delivered = _text_in(gateway.render(frames))
    assert delivered.count(b'"SUB_RESULT"') == len(topics)

    def write_packages() -> bytes:
        WRITES.clear()  # else the gateway would only look up what it has written before
        return gateway.render(frames)

    steps: dict[str, Callable[[], object]] = {
        "publisher encodes and queues": lambda: _publish(outbox, topics, value),
        "publisher writes packages": lambda: client.render(*published),
        "gateway unmasks": lambda: [unmask(text, b"mask") for text in texts],
        "gateway reads packages": lambda: [gateway.receive(Text(text)) for text in texts],
        "gateway writes packages": write_packages,
        "subscriber reads packages": lambda: client.receive(delivered),
    }
    return {(f"JSON, codec {codec}", what): _us(work, len(topics)) for what, work in steps.items()}


def _text_in(message: bytes) -> bytes:
    """The payload of a server's WebSocket frame (RFC 6455, 5.2)."""
    return message[{126: 4, 127: 10}.get(message[1], 2) :]


def _call(payload: bytes) -> dict[tuple[str, str], float]:
    node = Node()
    caller = node.client("caller", reads=False)
    provider = node.client("provider", reads=False)
    provider.send(Register(1, _FUNCTION))
    provider.frames()
    switch = node.switches[0]
    number = 0

    def there_and_back() -> list[bytes]:
        nonlocal number
        number += 1
        _send(node, caller, encode_frame(Call(number, _FUNCTION), payload))
        (frame,) = provider.session.outbox.take(1 << 20, node.now)
        called = decode_header(frame[PREFIX_BYTES : PREFIX_BYTES + int.from_bytes(frame[4:6], "little")])
        assert isinstance(called, Call)
        _send(node, provider, encode_frame(Result(called.call), payload))
        switch.take_dirty(node.now)
        return caller.session.outbox.take(1 << 20, node.now)

    def edges() -> None:
        """The same without the switch."""
        frame = encode_frame(Call(number, _FUNCTION), payload)
        _reader().feed(frame)
        decode_header(frame[PREFIX_BYTES : PREFIX_BYTES + int.from_bytes(frame[4:6], "little")])
        _reader().feed(encode_frame(Result(number), payload))

    whole = _us(there_and_back, 1, repeats=200)
    around = _us(edges, 1, repeats=200)
    return {
        ("call, gateway", "choose, number, keep, hand on; match the answer, hand back"): whole - around,
        ("call, both clients", "encode and find the frames"): around,
    }


def _send(node: Node, client: Client, data: bytes) -> None:
    chunk, spans = _reader().feed(data)
    node.switches[0].client_ingress.receive(client.session, chunk, spans, node.now)


def _reader() -> FrameReader:
    return FrameReader(limit_bytes=1 << 24)


def _nothing(_: object = None) -> None:
    """The program's callback."""
