"""What does a tunnel cost beside `ssh -L`? `python -m benchmarks tunnel`: one download, and the echo of one byte.

All ways lead to the same service on this machine and are encrypted. The tunnel goes from one node to another, whose links run in
processes of their own, in that of the gateway, or in a small layout. The forwarding is that of OpenSSH (package
openssh-server). In each round every way is built anew, in a random order. CPU is that of both nodes, or of SSH's client and
server.
"""

from __future__ import annotations

import argparse
import getpass
import os
import random
import shutil
import socket
import socketserver
import statistics
import sys
import time
from collections.abc import Callable, Mapping, Sequence

import msgspec

from benchmarks import linked_nodes, machine, node, report, targets
from benchmarks.scope import Scope, StartFailed, python, wait_until
from benchmarks.turn import SLICE_S, Part, Slices, TurnOrder
from tests import openssh

SSH = "ssh -L"
TUNNEL = "tunnel"
SHARED = "tunnel with the links"
COMPACT = "tunnel, compact"
SINGLE = "tunnel, single"
_BLOCK_BYTES = 256 * 1024
QUESTION_BYTES = 8
_WARM_UP_BYTES = 32 << 20
_DOWNLOAD_MB = 400
_ECHOES = 2_000
_SLICE_MB = 100
_SLICE_ECHOES = 200
_TIMEOUT_S = 30.0


class Sample(msgspec.Struct, frozen=True):
    """One way in one round."""

    round: int
    way: str
    mb_per_s: float
    cpu_s_per_gb: float
    echo_us: float


class TunnelRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks tunnel`."""

    benchmark: str = "tunnel"
    machine: machine.Machine
    began: str
    samples: list[Sample] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5, help="how often each way is measured (default 5)")
    parser.add_argument("--mb", type=int, default=_DOWNLOAD_MB, help="of one download (default %(default)s)")
    parser.add_argument("--echoes", type=int, default=_ECHOES, help="of one byte, one after the other (default %(default)s)")
    parser.add_argument("--patience", type=float, default=4.0, help="seconds to wait for a quiet machine (default 4)")


def run(arguments: argparse.Namespace) -> None:
    record = TunnelRun(machine=machine.describe(), began=report.now())
    for number in range(arguments.rounds):
        for way in random.sample(list(WAYS), len(WAYS)):
            machine.wait_until_quiet(timeout_s=arguments.patience)
            with Scope(pinned_cores=arguments.pin) as scope:
                port, processes = WAYS[way](scope, start_service(scope))
                sample = measure(scope, port, processes, number, way, size=arguments.mb * 1_000_000, echoes=arguments.echoes)
            record.samples.append(sample)
            print(f"{number + 1}  {way:22}  {sample.mb_per_s:4.0f} MB/s  {sample.cpu_s_per_gb:.2f} s/GB  {sample.echo_us:.0f} us")
    path = arguments.out or report.RESULTS / f"tunnel-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


def take_turn(order: TurnOrder) -> Slices:
    """The parts `echo` and `download` of one way."""
    with Scope() as scope:
        port, _ = WAYS[order.way](scope, start_service(scope))
        download(port, _WARM_UP_BYTES)
        for _ in range(order.slices if "echo" in order.parts else 0):
            times_s: list[float] = []
            while sum(times_s) < SLICE_S:
                times_s += echo(port, _SLICE_ECHOES)
            yield [Part("echo", {"p50 us": statistics.median(times_s) * 1e6})]
        for _ in range(order.slices if "download" in order.parts else 0):
            yield [Part("download", {"MB/s": _SLICE_MB / download(port, _SLICE_MB * 1_000_000)})]


def render(record: TunnelRun) -> str:
    """Medians of each way, and the ratios to SSH with their targets."""
    medians = {
        way: {
            figure: statistics.median(getattr(sample, figure) for sample in record.samples if sample.way == way)
            for figure in ("mb_per_s", "cpu_s_per_gb", "echo_us")
        }
        for way in dict.fromkeys(sample.way for sample in record.samples)
    }
    rows = [
        [way, *(report.number(found[figure]) for figure in ("mb_per_s", "cpu_s_per_gb", "echo_us"))]
        for way, found in medians.items()
    ]
    compared = [
        target.row(medians[target.variant][target.figure] / medians[target.base][target.figure])
        for target in targets.TUNNEL
        if target.variant in medians and target.base in medians
    ]
    return "\n".join(
        [
            report.table("medians", ["way", "MB/s", "CPU s/GB", "echo us"], rows),
            report.table("ratios", targets.HEAD, compared),
        ]
    )


# --- the ways; each returns the port that leads to the service, and the processes to be counted


def settings(port: int, service: int) -> dict[int, str]:
    """The lines of nodes 0 and 1 for a tunnel from a port of the first to the service behind the second."""
    return {
        0: f"tunnel: {{rules: [{{name: bench, listen: '127.0.0.1:{port}', node: n1, target: '127.0.0.1:{service}'}}]}}\n",
        1: f"tunnel: {{expose: [{{address: 127.0.0.1, ports: ['{service}'], nodes: [n0]}}]}}\n",
    }


def start_nodes(scope: Scope, service: int, mesh: str = "") -> tuple[int, list[node.Node]]:
    """Two linked nodes, and the port of the first that leads to the service behind the second."""
    port = node.free_port()
    ports = linked_nodes.ports(2)
    own = settings(port, service)
    dials = [linked_nodes.Dial(1, 0)]
    nodes = linked_nodes.start(scope, 2, dials, channel_ports=ports, more=mesh, own=own)
    wait_until(lambda: leads_there(port), nodes[0].process, scope.log("n0"), timeout_s=_TIMEOUT_S, poll_s=0.1)
    return port, nodes


def _tunnel(mesh: str) -> Callable[[Scope, int], tuple[int, Sequence[int]]]:
    def start(scope: Scope, service: int) -> tuple[int, Sequence[int]]:
        port, nodes = start_nodes(scope, service, mesh)
        return port, [found.process.pid for found in nodes]

    return start


def start_sshd(scope: Scope, settings: Mapping[str, str]) -> tuple[int, int, str]:
    """OpenSSH's server: its pid, its port, and the file for `ssh -F`."""
    sshd = shutil.which("sshd", path=f"{os.environ['PATH']}:/usr/sbin")
    if sshd is None:
        raise StartFailed("there is no sshd: install the package openssh-server")
    port = node.free_port()
    of_server, of_client = openssh.configure(scope.directory, port, settings)
    server = scope.spawn([sshd, "-D", "-e", "-f", str(of_server)], name="sshd")
    wait_until(lambda: _listens(port), server, scope.log("sshd"), timeout_s=_TIMEOUT_S)
    return server.pid, port, str(of_client)


def start_forwarding(scope: Scope, service: int) -> tuple[int, Sequence[int]]:
    """`ssh -L` to a service: its port, and the pids of server and client."""
    server, listening, of_client = start_sshd(scope, {"PermitOpen": f"127.0.0.1:{service}"})
    port = node.free_port()
    command = ["ssh", "-N", "-F", of_client, "-L", f"127.0.0.1:{port}:127.0.0.1:{service}"]
    client = scope.spawn([*command, "-p", str(listening), f"{getpass.getuser()}@127.0.0.1"], name="ssh")
    wait_until(lambda: _listens(port), client, scope.log("ssh"), timeout_s=_TIMEOUT_S, poll_s=0.1)
    return port, [server, client.pid]


WAYS: Mapping[str, Callable[[Scope, int], tuple[int, Sequence[int]]]] = {
    SSH: start_forwarding,
    TUNNEL: _tunnel(""),
    SHARED: _tunnel("mesh: {links_in: gateway}\n"),
    COMPACT: _tunnel(node.COMPACT),
    SINGLE: _tunnel(node.SINGLE),
}


def _listens(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port), 1.0).close()
    except OSError:
        return False
    return True


def leads_there(port: int) -> bool:
    """Whether the service answers at this port."""
    try:
        echo(port, 1)
    except OSError:
        return False
    return True


# --- the client


def measure(scope: Scope, port: int, processes: Sequence[int], number: int, way: str, *, size: int, echoes: int) -> Sample:
    """One download and some echoes by a way of `WAYS`, in round `number`."""
    download(port, _WARM_UP_BYTES)

    def cpu_s() -> float:
        return machine.cpu_s({pid for process in processes for pid in scope.tree(process)})

    cpu_before_s = cpu_s()
    took_s = download(port, size)
    used_s = cpu_s() - cpu_before_s
    return Sample(number, way, size / took_s / 1e6, used_s / size * 1e9, statistics.median(echo(port, echoes)) * 1e6)


def download(port: int, size: int) -> float:
    """Seconds from the question to the last byte."""
    block = bytearray(_BLOCK_BYTES)
    with socket.create_connection(("127.0.0.1", port), _TIMEOUT_S) as connection:
        began = time.perf_counter()
        connection.sendall(size.to_bytes(QUESTION_BYTES, "little"))
        got = 0
        while count := connection.recv_into(block):
            got += count
        took_s = time.perf_counter() - began
    if got != size:
        raise StartFailed(f"{got} of {size} bytes came")
    return took_s


def echo(port: int, count: int) -> list[float]:
    """Seconds of each byte there and back."""
    found = []
    with socket.create_connection(("127.0.0.1", port), _TIMEOUT_S) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(bytes(QUESTION_BYTES))  # a size of 0: echo
        for _ in range(count):
            began = time.perf_counter()
            connection.sendall(b"x")
            if not connection.recv(1):
                raise ConnectionResetError("the service has gone")
            found.append(time.perf_counter() - began)
    return found


# --- the service, in a process of its own


def start_service(scope: Scope) -> int:
    """Its port. It answers eight bytes, a length, with so many bytes, and echoes what follows a length of 0."""
    return int(scope.worker(python("benchmarks.tunnel"), name="service").line(_TIMEOUT_S))


class _Service(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        connection: socket.socket = self.request
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        size = int.from_bytes(connection.recv(QUESTION_BYTES, socket.MSG_WAITALL), "little")
        if size:
            block = memoryview(bytes(_BLOCK_BYTES))
            for at in range(0, size, _BLOCK_BYTES):
                connection.sendall(block[: size - at])
        else:
            while data := connection.recv(1):
                connection.sendall(data)


def _serve() -> None:
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), _Service) as server:
        print(server.server_address[1], flush=True)
        server.serve_forever()


if __name__ == "__main__":
    sys.exit(_serve())
