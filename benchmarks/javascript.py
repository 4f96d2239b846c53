"""Majula's JavaScript client beside nats.js: `python -m benchmarks javascript`, after `make node`.

Both run in Node.js 26 or newer, on its own WebSocket. The method is that of `peers`, and each side of a case is a process of
`javascript_player.mjs`. Objects are MessagePack for Majula and JSON for nats.js; the subscriber decodes them.
"""

from __future__ import annotations

import argparse
import random
import shutil
import subprocess
from pathlib import Path

import msgspec

from benchmarks import machine, node, report, targets
from benchmarks.peers import cases
from benchmarks.peers.cases import IN_FLIGHT, Case
from benchmarks.peers.command import names
from benchmarks.peers.meter import Meter
from benchmarks.peers.records import CaseRecord, Outcome, PeersRun, last_line
from benchmarks.peers.rounds import in_words
from benchmarks.peers.table import QUIET_CORES, figure, ratio
from benchmarks.peers.task import Failed, RpcFigures, TopicFigures
from benchmarks.peers.variants import VARIANTS, Server, nats_server, text_of
from benchmarks.scope import ROOT, Scope, StartFailed, Worker, wait_until

_PLAYER = Path(__file__).with_name("javascript_player.mjs")
_NATS_PACKAGE = ROOT / "api/javascript/node_modules/@nats-io/nats-core/package.json"
_NATS_CONFIG = 'listen: "127.0.0.1:-1"\nwebsocket {{ listen: "127.0.0.1:{port}", no_tls: true }}\n'
_TIMEOUT_S = 30.0  # more than the player's own, so that the player can say what was lost

# The size is that of the player's object in JSON.
_OBJECTS = Case(name="objects", title="topic of objects", kind="topic", size_bytes=110, subscribers=1, processes=1)
_CASES = {name: cases.CASES[name] for name in ("topic128", "topics16", "topic64k", "rpc")} | {_OBJECTS.name: _OBJECTS}


class JavaScriptRun(PeersRun, kw_only=True):
    """One run of `python -m benchmarks javascript`. `versions`: of Node.js and nats.js."""

    benchmark: str = "javascript"
    versions: str


class _Phase(msgspec.Struct, frozen=True):
    """What a player has counted: messages that were received, or calls with their times."""

    count: int
    wall_s: float
    p50_us: float = 0.0
    p99_us: float = 0.0


def _start_nats(scope: Scope) -> Server:
    port = node.free_port()
    config = scope.directory / "nats.conf"
    log = scope.log("nats-server")
    config.write_text(_NATS_CONFIG.format(port=port))
    process = scope.spawn([nats_server(), "-c", str(config)], name="nats-server")
    wait_until(lambda: "Server is ready" in text_of(log), process, log, timeout_s=10)
    return Server(f"ws://127.0.0.1:{port}", process, started_in_s=0.0)


_SERVERS = {"majula": VARIANTS["majula-ws-msgpack"].start, "nats": _start_nats}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3, help="how often each system gets its turn (default 3)")
    parser.add_argument("--secs", type=float, default=1.0, help="seconds of each case, and of its warm-up (default 1)")
    parser.add_argument(
        "--cases", type=lambda text: names(list(_CASES), text), default=list(_CASES), help=f"of {', '.join(_CASES)}"
    )
    parser.add_argument(
        "--patience", type=float, default=0.5, help="seconds to wait before a case for a quiet machine (default 0.5)"
    )


def run(arguments: argparse.Namespace) -> None:
    program, versions = find_node()
    record = JavaScriptRun(
        machine=machine.describe(),
        began=report.now(),
        seed=random.randrange(2**32),
        rounds=arguments.rounds,
        seconds=arguments.secs,
        versions=versions,
    )
    order = random.Random(record.seed)
    path = arguments.out or report.RESULTS / f"javascript-{record.began}.json"
    try:
        for number in range(record.rounds):
            for system in order.sample(list(_SERVERS), len(_SERVERS)):
                record.cases += _take_turn(program, system, number, arguments)
    finally:  # what was measured until Ctrl-C is kept and shown
        report.write(record, path)
        print(f"\n{render(record)}\nRecord: {path}")


def find_node() -> tuple[str, str]:
    """The executable of Node.js, and the versions of it and of nats.js."""
    program = shutil.which(ROOT / "build/node/bin/node") or shutil.which("node")
    if not program or not _NATS_PACKAGE.exists():
        raise StartFailed("Node.js or nats.js is missing: run `make node`")
    version = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout.strip().lstrip("v")
    if int(version.partition(".")[0]) < 22:
        raise StartFailed(f"Node.js {version} has no WebSocket: run `make node`")
    return str(program), f"Node.js {version}, nats.js {msgspec.json.decode(_NATS_PACKAGE.read_bytes())['version']}"


def _take_turn(program: str, system: str, number: int, arguments: argparse.Namespace) -> list[CaseRecord]:
    """All cases of one system in one round, with a fresh server."""
    records = []
    with Scope(pinned_cores=arguments.pin) as scope:
        server = _SERVERS[system](scope)
        for name in arguments.cases:
            busy_cores = machine.wait_until_quiet(timeout_s=arguments.patience)
            outcome = _run_case(scope, program, system, server, _CASES[name], seconds=arguments.secs)
            records.append(CaseRecord(variant=system, case=name, round=number, outcome=outcome, busy_before_cores=busy_cores))
            print(f"{number + 1}/{arguments.rounds}  {system:7} {_CASES[name].title:18} {in_words(outcome)}", flush=True)
    return records


def _run_case(scope: Scope, program: str, system: str, server: Server, case: Case, *, seconds: float) -> Outcome:
    counter = scope.directory / f"counter-{case.name}"
    counter.write_bytes(bytes(8))
    task = {
        "system": system,
        "address": server.address,
        "topics": [f"bench.{case.name}.{number:04}" for number in range(case.topics)],
        "sizeBytes": case.size_bytes,
        "hasObjects": case is _OBJECTS,
        "batch": case.batch,
        "window": case.window,
        "inFlight": IN_FLIGHT,
        "seconds": seconds,
        "counter": str(counter),
    }
    players: list[Worker] = []
    try:
        for role in ("subscribe", "publish") if case.is_stream else ("serve", "call"):
            command = [program, str(_PLAYER), msgspec.json.encode(task | {"role": role}).decode()]
            players.append(scope.worker(command, name=f"{case.name}-{role}"))
            players[-1].line(2 * seconds + _TIMEOUT_S)
        return _measure(case, server.tree(scope), *players, timeout_s=seconds + _TIMEOUT_S)
    except StartFailed as failure:
        return Failed(str(failure))
    finally:
        scope.end([player.process for player in players])


def _measure(case: Case, server_pids: list[int], receiver: Worker, sender: Worker, *, timeout_s: float) -> Outcome:
    """The sender has just begun. The CPU time is that of its first phase."""
    meter = Meter(server_pids, [receiver.pid, sender.pid])
    sender_before_s = machine.cpu_s([sender.pid])
    phase = msgspec.json.decode(sender.line(timeout_s), type=_Phase)
    reading = meter.read()
    sender_s = machine.cpu_s([sender.pid]) - sender_before_s
    cpu_us = [cpu_s / phase.count * 1e6 for cpu_s in (sender_s, reading.server_s, reading.partner_s - sender_s)]
    per_s = phase.count / phase.wall_s
    if case.is_stream:
        return TopicFigures(
            sent=phase.count,
            received=phase.count,
            wall_s=phase.wall_s,
            deliveries_per_s=per_s,
            mb_per_s=per_s * case.size_bytes / 1e6,
            cpu_us=dict(zip(_sides(case), cpu_us, strict=True)),
            others_cores=reading.others_cores,
        )
    alone = msgspec.json.decode(sender.line(timeout_s), type=_Phase)
    return RpcFigures(
        calls_alone=alone.count,
        calls_in_flight=phase.count,
        p50_us=alone.p50_us,
        p99_us=alone.p99_us,
        calls_per_s=per_s,
        in_flight_p50_us=phase.p50_us,
        in_flight_p99_us=phase.p99_us,
        cpu_us=dict(zip(_sides(case), cpu_us, strict=True)),
        others_cores=meter.read().others_cores,
    )


def _sides(case: Case) -> tuple[str, str, str]:
    return ("publisher", "server", "subscriber") if case.is_stream else ("caller", "server", "service")


def render(record: JavaScriptRun) -> str:
    def text(system: str, case: str, name: str) -> str:
        found = figure(record, system, case, name)
        return found.text() if found else "-"

    def cpu(system: str, case: Case) -> str:
        found = [figure(record, system, case.name, f"cpu_us.{side}") for side in _sides(case)]
        return " + ".join(f"{one.median:.1f}" for one in found if one) or "-"

    speeds = []
    for target in targets.JAVASCRIPT:
        medians = [text(system, target.case, target.figure) for system in _SERVERS]
        title, times, must, _, verdict = target.row(ratio(record, target.variant, target.base, target.case, target.figure))
        speeds.append([title, *medians, times, must, verdict])
    costs = [[case.title, *(cpu(system, case) for system in _SERVERS)] for case in _CASES.values()]
    void = [
        f"Void: {one.variant}, {one.case}, round {one.round + 1}: {last_line(one.outcome.reason)}"
        for one in record.cases
        if isinstance(one.outcome, Failed)
    ]
    return "\n".join(
        [
            f"{record.machine.cpu}, {record.machine.cores} cores; {record.versions}.",
            f"{record.rounds} rounds of {record.seconds:g} s a case, began {record.began}.",
            f"Median, spread (half of highest - lowest); ~: others used {QUIET_CORES} cores or more.\n",
            report.table("Over WebSocket", ["", "Majula", "nats.js", "ratio", "must reach", "verdict"], speeds),
            report.table("CPU us per message or call in flight: sender + server + receiver", ["", "Majula", "nats.js"], costs),
            *void,
        ]
    )
