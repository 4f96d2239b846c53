"""What does a value cost on which three nodes agree? `python -m benchmarks raft`: puts and gets beside etcd and PySyncObj.

Each system has three members on this machine, and one client at the leader. In each round every system starts anew, in a random
order. Values have 128 bytes. Needs Debian's package etcd-server.

PySyncObj is measured with its defaults, and with `appendEntriesUseBatch` off (pysyncobj-1). It answers before its journal is
synced, and reads from its own memory without asking the others, so its gets are not compared.
"""

from __future__ import annotations

import argparse
import random
import shutil
import statistics
from collections.abc import Callable, Mapping
from functools import partial

import msgspec

from benchmarks import linked_nodes, machine, node, report, targets
from benchmarks.raft_clients import GROUP, Figures
from benchmarks.scope import Scope, StartFailed, Worker, python
from benchmarks.turn import SLICE_S, Part, Slices, TurnOrder

_MEMBERS = 3
_TIMEOUT_S = 60.0


class Sample(msgspec.Struct, frozen=True):
    """One system in one round. busy_cores: in use before its client started."""

    round: int
    system: str
    figures: Figures
    busy_cores: float = 0.0


class RaftRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks raft`."""

    benchmark: str = "raft"
    machine: machine.Machine
    began: str
    samples: list[Sample] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5, help="how often each system is measured (default 5)")
    parser.add_argument("--secs", type=float, default=8.0, help="of each measurement (default 8)")
    parser.add_argument("--only", default="", metavar=",".join(SYSTEMS), help="only these systems")
    parser.add_argument("--patience", type=float, default=4.0, help="seconds to wait for a quiet machine (default 4)")


def run(arguments: argparse.Namespace) -> None:
    record = RaftRun(machine=machine.describe(), began=report.now())
    systems = arguments.only.split(",") if arguments.only else list(SYSTEMS)
    for number in range(arguments.rounds):
        for system in random.sample(systems, len(systems)):
            with Scope(pinned_cores=arguments.pin) as scope:
                addresses = SYSTEMS[system](scope)
                busy_cores = machine.wait_until_quiet(timeout_s=arguments.patience)
                client = _start_client(scope, system, addresses, arguments.secs)
                figures = msgspec.json.decode(client.next_line(arguments.secs + _TIMEOUT_S), type=Figures)
            record.samples.append(Sample(number, system, figures, busy_cores))
            print(
                f"{number + 1}  {system:11} {figures.puts_per_s:6.0f} puts/s  "
                f"put {figures.put_us:5.0f} us  get {figures.get_us:5.0f} us  other load {busy_cores:.1f} cores",
                flush=True,
            )
    path = arguments.out or report.RESULTS / f"raft-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


def take_turn(order: TurnOrder) -> Slices:
    """The parts `puts`, `put` and `get` of one system; its client always measures all three."""
    with Scope(grace_s=0.3) as scope:  # a leader would wait for seconds to hand over to members that end too
        client = _start_client(scope, order.way, SYSTEMS[order.way](scope), 4 * SLICE_S)
        for _ in range(order.slices):
            figures = msgspec.json.decode(client.next_line(_TIMEOUT_S), type=Figures)
            yield [
                Part("puts", {"puts/s": figures.puts_per_s}),
                Part("put", {"p50 us": figures.put_us}),
                Part("get", {"p50 us": figures.get_us}),
            ]


def _start_client(scope: Scope, system: str, addresses: list[str], seconds: float) -> Worker:
    return scope.worker(python("benchmarks.raft_clients", system, str(seconds), *addresses), name="client")


def render(record: RaftRun) -> str:
    """Medians of each system, and the ratios with their targets."""
    medians: dict[str, dict[str, float]] = {}
    rows = []
    for system in dict.fromkeys(sample.system for sample in record.samples):
        samples = [sample.figures for sample in record.samples if sample.system == system]
        medians[system] = {
            figure: statistics.median(getattr(sample, figure) for sample in samples)
            for figure in ("puts_per_s", "put_us", "get_us")
        }
        elections = sum(sample.elections for sample in samples)
        rows.append([system, *map(report.number, medians[system].values()), str(elections)])
    compared = [
        target.row(medians[target.variant][target.figure] / medians[target.base][target.figure])
        for target in targets.RAFT
        if target.variant in medians and target.base in medians
    ]
    head = ["system", "puts/s, 64 in flight", "put us", "get us", "elections"]
    return "\n".join([report.table("medians, and all elections", head, rows), report.table("ratios", targets.HEAD, compared)])


# --- the systems; each returns the addresses for its client


def start_nodes(scope: Scope, more: str = "") -> list[node.Node]:
    """Three linked nodes with one group."""
    names = [f"n{number}" for number in range(_MEMBERS)]
    own = {
        number: f"raft: [{{group: {GROUP}, peers: [{', '.join(names)}], dbpath: '{scope.directory}/{name}/{GROUP}'}}]\n"
        for number, name in enumerate(names)
    }
    return linked_nodes.start(scope, _MEMBERS, linked_nodes.ring(_MEMBERS), more=more, own=own)


def _majula(scope: Scope) -> list[str]:
    return [started.tcp for started in start_nodes(scope)]


def _etcd(scope: Scope) -> list[str]:
    if shutil.which("etcd") is None:
        raise StartFailed("there is no etcd: install the package etcd-server")
    clients = linked_nodes.ports(_MEMBERS)
    peers = linked_nodes.ports(_MEMBERS)
    cluster = ",".join(f"m{number}=http://127.0.0.1:{port}" for number, port in enumerate(peers))
    for number, (client, peer) in enumerate(zip(clients, peers, strict=True)):
        name = f"m{number}"
        command = ["etcd", "--name", name, "--data-dir", str(scope.directory / name), "--initial-cluster", cluster]
        for option in ("--listen-peer-urls", "--initial-advertise-peer-urls"):
            command += [option, f"http://127.0.0.1:{peer}"]
        for option in ("--listen-client-urls", "--advertise-client-urls"):
            command += [option, f"http://127.0.0.1:{client}"]
        scope.spawn(command, name=name)
    return list(map(str, clients))


def _pysyncobj(scope: Scope, system: str) -> list[str]:
    ports = list(map(str, linked_nodes.ports(_MEMBERS)))
    for own in ports[:-1]:
        others = [port for port in ports if port != own]
        scope.spawn(python("benchmarks.raft_clients", system, "0", *others, own), name=f"member-{own}")
    return ports


SYSTEMS: Mapping[str, Callable[[Scope], list[str]]] = {
    "majula": _majula,
    "etcd": _etcd,
    **{system: partial(_pysyncobj, system=system) for system in ("pysyncobj", "pysyncobj-1")},
}
