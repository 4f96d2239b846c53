"""What ordinary payloads cost beside their bare codecs: `python -m benchmarks payloads`, after `make node`.

A publisher sends confirmed messages through a node to a subscriber. Each is a process of `payloads_player`, and also times its
own codec for the same value: msgspec, Pydantic's `TypeAdapter`, `json`, or JavaScript's `JSON`. The node's codec is msgspec,
which decodes and encodes the JSON. The row of bytes shows what a message of this size costs without any codec.
"""

from __future__ import annotations

import argparse
import json
import statistics
import time
import timeit
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from benchmarks import machine, node, report
from benchmarks.javascript import find_node
from benchmarks.peers import objects
from benchmarks.scope import Scope, Worker, python

BATCH = 20
_WARM_UP_BATCHES = 3
_TIMEOUT_S = 30.0
_SENTENCE = 'Zoë said: "the valve in C:\\plant\\hall is at 21 °C", and 李 agreed.\n'

_CLIENTS = {"msgpack": "Python", "json": 'codec="json"', "plain": "plain JSON", "javascript": "JavaScript"}
_PATHS = (
    ("bytes", "msgpack", "msgpack"),
    ("objects", "msgpack", "plain"),
    ("objects", "plain", "msgpack"),
    ("objects", "msgpack", "javascript"),
    ("objects", "javascript", "msgpack"),
    ("objects", "json", "json"),
    ("objects with None", "json", "plain"),
    ("models", "msgpack", "msgpack"),
    ("text with escapes", "msgpack", "plain"),
    ("text with escapes", "plain", "javascript"),
    ("text with escapes", "json", "json"),
)
"""The payload, the publisher and the subscriber."""


class Task(msgspec.Struct, frozen=True):
    """What a player does. file: has the value as JSON."""

    role: str
    client: str
    address: str
    payload: str
    file: str
    topic: str = "bench.payloads"
    batch: int = BATCH


class Cost(msgspec.Struct, frozen=True):
    """The CPU time of one side for a message, and that of its bare codec; None: it needs no codec."""

    cpu_us: float
    codec_us: float | None


class PayloadsRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks payloads`. paths: the costs of publisher, node and subscriber."""

    benchmark: str = "payloads"
    machine: machine.Machine
    began: str
    size_bytes: int
    paths: dict[str, list[Cost]] = {}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--bytes", type=int, default=65_536, help="size of a payload as `json.dumps` writes it (default 65536)")
    parser.add_argument("--rounds", type=int, default=7, help=f"batches of {BATCH} messages on each path (default 7)")


def run(arguments: argparse.Namespace) -> None:
    record = PayloadsRun(machine=machine.describe(), began=report.now(), size_bytes=arguments.bytes)
    with Scope(pinned_cores=arguments.pin) as scope:
        server = node.start(scope)
        file = scope.directory / "value.json"
        for payload, sender, receiver in _PATHS:
            file.write_text(json.dumps(_value(payload, record.size_bytes)))
            publisher = _start(scope, Task("publish", sender, server.websocket, payload, str(file)))
            subscriber = _start(scope, Task("subscribe", receiver, server.websocket, payload, str(file)))
            codecs_us = [float(publisher.line(_TIMEOUT_S)), _translation_us(file), float(subscriber.line(_TIMEOUT_S))]
            cpus_us = _measure(publisher, scope.tree(server.process.pid), subscriber, rounds=arguments.rounds)
            scope.end([publisher.process, subscriber.process])
            record.paths[f"{payload}: {_CLIENTS[sender]} to {_CLIENTS[receiver]}"] = [
                Cost(cpu_us, None if payload == "bytes" else codec_us)
                for cpu_us, codec_us in zip(cpus_us, codecs_us, strict=True)
            ]
    path = arguments.out or report.RESULTS / f"payloads-{record.began}.json"
    report.write(record, path)
    print(f"{render(record)}\nRecord: {path}")


def median_cpu_us(work: Callable[[], object]) -> float:
    """The CPU time of one call, with the garbage collection that it causes."""
    batches_s = timeit.repeat(work, setup="gc.enable()", timer=time.process_time, repeat=5, number=BATCH)
    return statistics.median(batches_s) / BATCH * 1e6


def _value(payload: str, size_bytes: int) -> Any:
    """Publishers raise `sequence` for each message, because a gateway translates equal payloads only once."""
    if payload == "text with escapes":
        return {"sequence": 0, "text": _SENTENCE * (size_bytes // len(json.dumps(_SENTENCE)))}
    value = {"sequence": 0, **objects.of_size(size_bytes)}
    if payload == "objects with None":
        for reading in value["readings"][::3]:
            reading["v"] = None
    return value["readings"] if payload == "models" else value


def _start(scope: Scope, task: Task) -> Worker:
    if task.client == "javascript":
        program, _ = find_node()
        command = [program, str(Path(__file__).with_name("payloads_player.mjs"))]
    else:
        command = python("benchmarks.payloads_player")
    return scope.worker([*command, msgspec.json.encode(task).decode()], name=task.role)


def _translation_us(file: Path) -> float:
    text = file.read_bytes()
    return median_cpu_us(lambda: msgspec.json.encode(msgspec.json.decode(text)))


def _measure(publisher: Worker, node_pids: list[int], subscriber: Worker, *, rounds: int) -> list[float]:
    """The median CPU time of each side for one message, in microseconds."""
    sides = ([publisher.pid], node_pids, [subscriber.pid])
    batches_s = []
    for _ in range(_WARM_UP_BATCHES + rounds):
        before = [machine.cpu_s(pids) for pids in sides]
        publisher.next_line(_TIMEOUT_S)
        subscriber.line(_TIMEOUT_S)
        batches_s.append([machine.cpu_s(pids) - before_s for pids, before_s in zip(sides, before, strict=True)])
    return [statistics.median(side_s) / BATCH * 1e6 for side_s in zip(*batches_s[_WARM_UP_BATCHES:], strict=True)]


def render(record: PayloadsRun) -> str:
    def cells(cost: Cost) -> list[str]:
        if cost.codec_us is None:
            return [f"{cost.cpu_us:.0f}", "-", "-"]
        return [f"{cost.cpu_us:.0f}", f"{cost.codec_us:.0f}", f"{cost.cpu_us / cost.codec_us:.1f}"]

    head = [cell for side in ("publisher", "node", "subscriber") for cell in (side, "codec", "ratio")]
    rows = [[path, *(cell for cost in costs for cell in cells(cost))] for path, costs in record.paths.items()]
    table = report.table(f"CPU us for a message of {record.size_bytes} bytes, over WebSocket", ["", *head], rows)
    return f"{record.machine.cpu}, {record.machine.cores} cores; began {record.began}.\n\n{table}"
