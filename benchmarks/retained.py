"""What does a retained value cost the servers, beside Mosquitto, and how much does a node write for its values?

A blocking client publishes readings with `retain`, at one server and at the first of two linked ones. Mosquitto has `persistence`
on, and its second broker is a bridge. The servers' CPU is counted until the values are written, less what they use at rest.
Then a new subscriber at the last server checks all values. At the end, ten values change each second for a minute.
A missing or old value exits with 1. Needs the package mosquitto.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import NamedTuple

import msgspec
import psutil

import majula.sync
from benchmarks import linked_nodes, machine, node, report, targets
from benchmarks.readings.brokers import find_program
from benchmarks.scope import Scope, wait_until
from majula.actors.io.retained_saver import SAVE_S
from majula.errors import DeadlineExceeded

PEER = "Mosquitto"
OWN = "Majula"
_TIMEOUT_S = 60.0
_SETTLE_S = SAVE_S + 1
_CHANGING_VALUES = 10
_BROKER = (
    "user root\nallow_anonymous true\nmax_queued_messages 0\nset_tcp_nodelay true\nlistener {port} 127.0.0.1\n"
    "persistence true\npersistence_location {directory}/\npersistence_file {port}.db\n"
)
_BRIDGE = "connection first\naddress 127.0.0.1:{port}\ntopic # in 0\n"


class Case(NamedTuple):
    """So many publications go to so many topics in turn."""

    publications: int
    topics: int
    is_confirmed: bool = False


CASES = {
    "5,000 new topics": Case(5_000, 5_000),
    "40,000 new topics": Case(40_000, 40_000),
    "100 topics, 20,000 times": Case(20_000, 100),
    "each confirmed, one at a time": Case(2_000, 100, is_confirmed=True),
}


class Round(msgspec.Struct):
    """The microseconds of the servers' CPU for one publication, and whether a later subscriber has got each last value."""

    system: str
    case: str
    cpu_us: float
    is_complete: bool


class RetainedRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks retained`. written_bytes: what a node writes in a minute for the changing values."""

    benchmark: str = "retained"
    machine: machine.Machine
    began: str
    rounds: list[Round] = []
    written_bytes: int = 0


class _Servers(NamedTuple):
    publish: Callable[[str, str, object, bool], object]
    """Takes the two levels of the topic, the value, and whether to wait for a confirmation."""
    flush: Callable[[], object]
    read: Callable[[str, int], list[dict]]
    """Returns so many retained values below a first level, from the last server."""
    pids: list[int]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3, help="how often each case is measured (default 3)")


def run(arguments: argparse.Namespace) -> int:
    record = RetainedRun(machine=machine.describe(), began=report.now())
    for _ in range(arguments.rounds):
        for count, place in ((1, "one server"), (2, "two servers")):
            with Scope(pinned_cores=arguments.pin) as scope, _mosquittos(scope, count) as peer, _nodes(scope, count) as own:
                record.rounds += _measure({PEER: peer, OWN: own}, place)
    with Scope(pinned_cores=arguments.pin) as scope, _nodes(scope, 1) as own:
        record.written_bytes = _measure_writes(own)
    path = arguments.out or report.RESULTS / f"retained-{record.began}.json"
    report.write(record, path)
    print(f"{render(record)}\nRecord: {path}")
    return int(not all(entry.is_complete for entry in record.rounds))


def render(record: RetainedRun) -> str:
    """Return the medians of each case, and their comparison with the goal."""
    rows = []
    for case in dict.fromkeys(entry.case for entry in record.rounds):
        rounds = [entry for entry in record.rounds if entry.case == case]
        peer_us = statistics.median(entry.cpu_us for entry in rounds if entry.system == PEER)
        own_us = statistics.median(entry.cpu_us for entry in rounds if entry.system == OWN)
        verdict = targets.RETAINED_CPU.verdict(own_us / peer_us)
        if not all(entry.is_complete for entry in rounds):
            verdict = "VALUES ARE MISSING"
        rows.append([case, report.number(peer_us), report.number(own_us), f"{own_us / peer_us:.2f}", verdict])
    figures = report.table(targets.RETAINED_CPU.title, ["case", f"{PEER}, µs", f"{OWN}, µs", "ratio", "verdict"], rows)
    return f"{figures}\nA node writes {record.written_bytes:,} bytes in a minute for ten values that change each second."


def _measure(systems: dict[str, _Servers], place: str) -> Iterator[Round]:
    resting_cores = _measure_rest(systems)
    for number, (name, case) in enumerate(CASES.items()):
        level = f"case{number}"
        began_at = time.perf_counter()
        before_s = {system: machine.cpu_s(servers.pids) for system, servers in systems.items()}
        for servers in systems.values():
            for sequence in range(case.publications):
                servers.publish(level, str(sequence % case.topics), _reading(sequence), case.is_confirmed)
            servers.flush()
            machine.wait_until_quiet()
        time.sleep(_SETTLE_S)
        elapsed_s = time.perf_counter() - began_at
        used_s = {system: machine.cpu_s(servers.pids) - before_s[system] for system, servers in systems.items()}

        last_sequences = list(range(case.publications - case.topics, case.publications))
        for system, servers in systems.items():
            cpu_us = 1e6 * (used_s[system] - resting_cores[system] * elapsed_s) / case.publications
            sequences = sorted(value["sequence"] for value in servers.read(level, case.topics))
            yield Round(system, f"{place}: {name}", cpu_us, sequences == last_sequences)


def _measure_rest(systems: dict[str, _Servers]) -> dict[str, float]:
    """Return the share of a core that the servers of each system use without work."""
    time.sleep(_SETTLE_S)  # They still have work after their start.
    before_s = {system: machine.cpu_s(servers.pids) for system, servers in systems.items()}
    time.sleep(_SETTLE_S)
    return {system: (machine.cpu_s(servers.pids) - before_s[system]) / _SETTLE_S for system, servers in systems.items()}


def _measure_writes(servers: _Servers) -> int:
    """Return the bytes that the kernel sends to the disk for the node in a minute, without the file system's own journal."""

    def change_values(seconds: int) -> int:
        for second in range(seconds):
            for number in range(_CHANGING_VALUES):
                servers.publish("changing", str(number), _reading(second), False)
            time.sleep(1)
        return sum(psutil.Process(pid).io_counters().write_bytes for pid in servers.pids)

    before_bytes = change_values(int(_SETTLE_S))  # This makes the file.
    return change_values(60) - before_bytes


def _reading(sequence: int) -> dict[str, object]:
    return {"sensor": f"hall-{sequence % 100}/temperature", "sequence": sequence, "value": 21.5, "unit": "C", "ok": True}


@contextmanager
def _nodes(scope: Scope, count: int) -> Iterator[_Servers]:
    nodes = linked_nodes.start(scope, count, linked_nodes.line(count), has_channels=count > 1)
    with ExitStack() as stack:
        publisher = stack.enter_context(majula.sync.connect(nodes[0].tcp))
        reader = stack.enter_context(majula.sync.connect(nodes[-1].tcp))
        if count > 1:
            wait_until(lambda: bool(reader.routes()), nodes[-1].process, scope.log("n1"), timeout_s=_TIMEOUT_S)

        def read(level: str, wanted: int) -> list[dict]:
            values = []
            with reader.subscribe(f"{level}.*", retained=True, max_queued=wanted) as subscription, suppress(DeadlineExceeded):
                while len(values) < wanted:
                    values.append(subscription.receive(timeout_s=_SETTLE_S).payload)
            return values

        def publish(level: str, name: str, value: object, is_confirmed: bool) -> None:
            publisher.publish(f"{level}.{name}", value, retain=True, ack=is_confirmed)

        pids = [pid for started in nodes for pid in scope.tree(started.process.pid)]
        yield _Servers(publish, lambda: publisher.flush(timeout_s=_TIMEOUT_S), read, pids)


@contextmanager
def _mosquittos(scope: Scope, count: int) -> Iterator[_Servers]:
    from paho.mqtt import client as mqtt  # noqa: PLC0415  # the other benchmarks run without it

    ports = [node.free_port() for _ in range(count)]
    pids = []
    for port in ports:
        settings = scope.directory / f"mosquitto-{port}.conf"
        text = _BROKER.format(port=port, directory=scope.directory)
        if port != ports[0]:
            text += _BRIDGE.format(port=ports[0])
        settings.write_text(text)
        broker = scope.spawn([find_program("mosquitto"), "-c", str(settings)], name=settings.stem)
        log = scope.log(settings.stem)
        wait_until(lambda log=log: " running" in log.read_text(), broker, log, timeout_s=_TIMEOUT_S)
        pids.append(broker.pid)

    def read(level: str, wanted: int) -> list[dict]:
        words = ["-h", "127.0.0.1", "-p", str(ports[-1]), "-t", f"{level}/+", "-C", str(wanted), "-W", str(int(_TIMEOUT_S))]
        printed = subprocess.run([find_program("mosquitto_sub"), *words], capture_output=True, check=False).stdout
        return [json.loads(line) for line in printed.splitlines()]

    def publish(level: str, name: str, value: object, is_confirmed: bool) -> None:
        sent = client.publish(f"{level}/{name}", json.dumps(value), qos=int(is_confirmed), retain=True)
        if is_confirmed:
            sent.wait_for_publish()

    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
    client.connect("127.0.0.1", ports[0])
    client.loop_start()
    try:
        yield _Servers(publish, lambda: client.publish("end", qos=1).wait_for_publish(), read, pids)
    finally:
        client.disconnect()
        client.loop_stop()
