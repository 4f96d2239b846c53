"""What does a link send that nobody uses? `python -m benchmarks idlelink`: whole IP packets in both directions; needs root.

The first table, `links`, has pairs of nodes with TLS and default settings, side by side in a network namespace. The second has
real members that send one reading each 10 s, beside a bridge of Mosquitto. The third, `servers`, has idle members with one
server and with two, also while all servers are silent. nftables counts.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import socket
import time
from contextlib import ExitStack
from pathlib import Path

import msgspec

import majula
from benchmarks import linked_nodes, machine, node, report, targets, tunnel
from benchmarks.readings import cases, network, servers, servers_table, table
from benchmarks.readings.measure import measure
from benchmarks.scope import Scope, StartFailed, wait_until
from tests.netns.needs import missing
from tests.netns.space import Space, enter

_LINKS = "links"
_SERVERS = "servers"
_LINKS_S = 60.0
_LINKS_SETTLE_S = 10.0
_READINGS_S, _READINGS_SETTLE_S = 300.0, 60.0  # a member's periodic traffic has periods of minutes
_SERVERS_S = 1_200.0  # the pauses of a metered member grow for the first half
_TIMEOUT_S = 30.0
_CASES = [(protocol, use) for use in ("nothing", "tunnel connection", "Raft group") for protocol in ("tcp", "kcp")]


class Sample(msgspec.Struct, frozen=True):
    """One link. use: what is open on it, and idle."""

    protocol: str
    use: str
    bytes_per_s: float


class IdleLinkRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks idlelink`. seconds, samples: of the first table. readings, servers: the other two."""

    benchmark: str = "idlelink"
    machine: machine.Machine
    began: str
    seconds: float
    samples: list[Sample]
    readings: table.Readings | None = None
    servers: servers_table.Servers | None = None


def add_arguments(parser: argparse.ArgumentParser) -> None:
    names = [_LINKS, *cases.CASES, _SERVERS]
    parser.add_argument(
        "--cases", nargs="+", choices=names, default=names, metavar="CASE", help=f"of {', '.join(names)} (default: all)"
    )
    parser.add_argument(
        "--secs",
        type=float,
        help=f"how long to count (default {_LINKS_S:g} for links, {_SERVERS_S:g} for servers, else {_READINGS_S:g})",
    )
    parser.add_argument(
        "--settle",
        type=float,
        help=f"seconds after the start that are not counted (default {_LINKS_SETTLE_S:g} for links, else {_READINGS_SETTLE_S:g})",
    )
    parser.add_argument(
        "--others",
        type=_others,
        default=table.OTHERS_OF_TARGETS,
        help=f"ordinary members beside the servers and the device (default {table.OTHERS_OF_TARGETS})",
    )
    parser.add_argument("--capture", type=Path, metavar="FOLDER", help="write the packets of each device to FOLDER/CASE.pcap")


def run(arguments: argparse.Namespace) -> None:
    if lack := missing():
        raise StartFailed(lack)
    record = IdleLinkRun(machine=machine.describe(), began=report.now(), seconds=arguments.secs or _LINKS_S, samples=[])
    members_settle_s = _READINGS_SETTLE_S if arguments.settle is None else arguments.settle
    if names := [name for name in cases.CASES if name in arguments.cases]:
        record.readings = measure(
            names,
            others=arguments.others,
            settle_s=members_settle_s,
            count_s=arguments.secs or _READINGS_S,
            captures=arguments.capture,
            pin=arguments.pin,
        )
    if _SERVERS in arguments.cases:
        record.servers = servers.measure(
            others=arguments.others,
            settle_s=members_settle_s,
            count_s=arguments.secs or _SERVERS_S,
            captures=arguments.capture,
            pin=arguments.pin,
        )
    if _LINKS in arguments.cases:
        settle_s = _LINKS_SETTLE_S if arguments.settle is None else arguments.settle
        record.samples = _measure_links(settle_s, record.seconds, arguments.pin)
    path = arguments.out or report.RESULTS / f"idlelink-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")
    problems = table.problems(record.readings) if record.readings else []
    if record.servers:
        problems += servers_table.problems(record.servers)
    if problems:
        raise StartFailed("\n".join(problems))


def _others(text: str) -> int:
    if not 0 <= int(text) < network.MAX_MEMBERS:
        raise argparse.ArgumentTypeError(f"{text} is not from 0 to {network.MAX_MEMBERS - 1}")
    return int(text)


def _measure_links(settle_s: float, count_s: float, pin: frozenset[int] | None) -> list[Sample]:
    with ExitStack() as stack:
        space = stack.enter_context(Space())
        stack.callback(enter, os.getppid())  # back to where this process began
        enter(space.pid)
        pairs = [_start(stack, stack.enter_context(Scope(pinned_cores=pin)), *case) for case in _CASES]
        time.sleep(settle_s)
        counts = _count(space, [port for port, _ in pairs], count_s)
        if not all(asyncio.run(_has_healthy_peer(first)) for _, first in pairs):
            raise StartFailed("a pair of nodes is not linked and healthy")
    return [Sample(protocol, use, count / count_s) for (protocol, use), count in zip(_CASES, counts, strict=True)]


def _start(stack: ExitStack, scope: Scope, protocol: str, use: str) -> tuple[int, node.Node]:
    """Returns the port of the link, and the node that listens there."""
    ports = linked_nodes.ports(2)
    entry = node.free_port()
    own = {}
    if use == "tunnel connection":
        own = tunnel.settings(entry, tunnel.start_service(scope))
    elif use == "Raft group":
        own = {at: f"raft: [{{group: idle, peers: [n0, n1], dbpath: '{scope.directory}/n{at}/idle'}}]\n" for at in (0, 1)}
    nodes = linked_nodes.start(scope, 2, linked_nodes.line(2), channel_ports=ports, protocol=protocol, own=own)
    if use == "tunnel connection":
        wait_until(lambda: tunnel.leads_there(entry), nodes[0].process, scope.log("n0"), timeout_s=_TIMEOUT_S, poll_s=0.1)
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", entry), _TIMEOUT_S))
        connection.sendall(bytes(tunnel.QUESTION_BYTES))
    return ports[0], nodes[0]


async def _has_healthy_peer(first: node.Node) -> bool:
    async with majula.connect(first.unix) as client:
        return [line.health for line in await client.nodes() if not line.is_self] == ["healthy"]


def _count(space: Space, ports: list[int], seconds: float) -> list[int]:
    """The bytes from and to each port."""
    rules = "".join(f"th sport {port} counter\nth dport {port} counter\n" for port in ports)
    space.run("nft", "-f", "-", stdin=f"table ip idle {{\nchain out {{\ntype filter hook output priority 0;\n{rules}}}\n}}\n")
    time.sleep(seconds)
    listed = json.loads(space.run("nft", "--json", "list", "table", "ip", "idle"))["nftables"]
    counts = [entry["rule"]["expr"][-1]["counter"]["bytes"] for entry in listed if "rule" in entry]
    return [there + back for there, back in zip(counts[::2], counts[1::2], strict=True)]


def render(record: IdleLinkRun) -> str:
    tables = [_render_links(record)] if record.samples else []
    if record.readings:
        tables.append(table.render(record.readings))
    if record.servers:
        tables.append(servers_table.render(record.servers))
    return "\n".join(tables)


def _render_links(record: IdleLinkRun) -> str:
    rows = []
    for sample in record.samples:
        title = f"{sample.protocol}, {sample.use}: {sample.bytes_per_s:.0f} B/s"
        gb = sample.bytes_per_s * table.MONTH_S / 1e9
        if sample.use == "Raft group":  # its heartbeats are traffic, so it has no target
            rows.append([title, f"{gb:.2f} GB", "-", "-", ""])
        else:
            rows.append(msgspec.structs.replace(targets.IDLE_LINK, title=title).row(gb))
    return report.table(f"A month of an idle link, from {record.seconds:g} s", targets.HEAD, rows)
