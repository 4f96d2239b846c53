"""How do nodes use a bad path? `python -m benchmarks tunnelpath`: slow paths, then a long one; needs root.

On a slow path some bulk fills one direction. Beside it go calls, writes to a Raft group of both nodes, and the echo of one byte
on a TCP connection of its own. On the long path one connection downloads through a tunnel and through `ssh -L`, and one file is
copied by Majula and by `rsync -e ssh`. Each of these is timed from its start, so it includes the growth of its window.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import os
import shutil
import statistics
import subprocess
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial

import msgspec

import majula
from benchmarks import far_nodes, machine, report, targets
from benchmarks.bulk import LOADS, Bulk
from benchmarks.far_nodes import GROUP, OTHER_GROUP, SERVICE_PORT, TUNNEL_PORT, End, Place
from benchmarks.scope import Scope, StartFailed, wait_until
from benchmarks.turn import Part, Slices, TurnOrder
from tests import openssh
from tests.netns.needs import missing
from tests.netns.space import CommandFailed

_WARM_UP_S = 1.5
_PAUSE_S = 0.05
_ROUND_TRIP_MS = 100.0
_SSHD_PORT = 7022
_FORWARDED_PORT = 7023
_TIMEOUT_S = 30.0
_TURN_QUEUE_MS = 100.0
_TURN_S = 4.0
_TURN_MB = 60
_LINE_MBIT = 20.0
_LINE_MB = 15
_LINE_CONGESTION = {"line": "cubic", "linebbr": "bbr"}
_BESIDE_COPY_MBIT = {"slow": 2.0, "beside20": _LINE_MBIT}


class Slow(msgspec.Struct, frozen=True, kw_only=True):
    """One kind of bulk on a slow path. Times are medians. refused: calls and writes. used: what was sent, to the path's rate."""

    congestion: str
    way: str
    mbit_per_s: float
    load: str
    source: str
    seconds: float
    echo_ms: float
    call_ms: float
    put_ms: float
    refused: int
    elections: int
    used: float


class Long(msgspec.Struct, frozen=True, kw_only=True):
    """MB/s on the long path. plain: one TCP connection without anything in it, which is all that a link has."""

    congestion: str
    plain: float
    tunnel: float
    ssh: float
    copy: float
    rsync: float


class PathsRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks tunnelpath`."""

    benchmark: str = "tunnelpath"
    machine: machine.Machine
    began: str
    slow: list[Slow] = []
    long: list[Long] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--congestion", nargs="+", default=["cubic", "bbr"], help="of TCP (default: cubic bbr)")
    parser.add_argument("--mbit", nargs="*", type=float, default=[1, 2, 20], help="of the slow paths (default: 1 2 20)")
    parser.add_argument("--queue-ms", type=float, default=100.0, help="of their router (default 100)")
    parser.add_argument("--ways", nargs="+", choices=far_nodes.WAYS, default=["tcp"], help="of the link there (default: tcp)")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=["copy"], help="the bulk there (default: copy)")
    parser.add_argument("--sources", nargs="+", choices=("a", "b"), default=["a"], help="who sends it; b dials (default: a)")
    parser.add_argument("--secs", type=float, default=8.0, help="of each load (default 8)")
    parser.add_argument("--mb", type=int, default=200, help="of each transfer on the long path; 0: leave it out (default 200)")


def run(arguments: argparse.Namespace) -> None:
    if reason := missing():
        raise StartFailed(reason)
    record = PathsRun(machine=machine.describe(), began=report.now())
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, arguments.pin or cores)
    try:
        for congestion, way, mbit_per_s in itertools.product(arguments.congestion, arguments.ways, arguments.mbit):
            path = far_nodes.slow_path(mbit_per_s, arguments.queue_ms, congestion, passes_udp=way != "relay")
            with Scope() as scope, path as places:
                loads = itertools.product(arguments.loads, arguments.sources)
                record.slow += asyncio.run(_on_slow_path(scope, places, (congestion, way, mbit_per_s), loads, arguments.secs))
        if arguments.mb:
            for congestion in arguments.congestion:
                with Scope() as scope, far_nodes.long_path(_ROUND_TRIP_MS, congestion) as places:
                    record.long.append(asyncio.run(_on_long_path(scope, places, congestion, arguments.mb)))
    except CommandFailed as failure:  # a kernel without BBR, for example
        raise StartFailed(str(failure)) from failure
    finally:
        os.sched_setaffinity(0, cores)
    file = arguments.out or report.RESULTS / f"tunnelpath-{record.began}.json"
    report.write(record, file)
    print(f"\n{render(record)}\nRecord: {file}")


def take_turn(order: TurnOrder) -> Slices:
    """The parts `slow` and `beside20`, beside a copy; `line` and `linebbr`; and `tunnel` and `copy` on the long path.

    All but `linebbr` use CUBIC. Only the two lines have the way `ssh -L` too.
    """
    if reason := missing():
        raise StartFailed(reason)
    parts = []
    for name, mbit_per_s in _BESIDE_COPY_MBIT.items():
        if name in order.parts:
            with Scope() as scope, far_nodes.slow_path(mbit_per_s, _TURN_QUEUE_MS, "cubic", passes_udp=True) as places:
                (slow,) = asyncio.run(_on_slow_path(scope, places, ("cubic", "tcp", mbit_per_s), [("copy", "a")], _TURN_S))
            parts.append(Part(name, {"call ms": slow.call_ms, "put ms": slow.put_ms}))
    on_line = _ssh_on_line if order.way == "ssh -L" else _ours_on_line
    for name, congestion in _LINE_CONGESTION.items():
        if name in order.parts:
            with Scope() as scope, far_nodes.slow_path(_LINE_MBIT, _TURN_QUEUE_MS, congestion, passes_udp=True) as places:
                figures = asyncio.run(on_line(scope, places))
            parts.append(Part(name, figures))
    if names := [name for name in order.parts if name in ("tunnel", "copy")]:
        with Scope() as scope, far_nodes.long_path(_ROUND_TRIP_MS, "cubic") as places:
            parts += asyncio.run(_ours_on_long_path(scope, places, names))
    yield parts


def render(record: PathsRun) -> str:
    """All samples, and the worst of them beside each target."""
    slow_head = ["TCP", "way", "Mbit/s", "load", "from", "s", "echo ms", "call ms", "put ms", "refused", "elections", "used"]
    long_head = ["TCP", "plain", "tunnel", "ssh -L", "copy", "rsync"]
    compared = [
        targets.PATH_CALL.row(max((one.call_ms / one.echo_ms for one in record.slow), default=None)),
        targets.PATH_RAFT.row(max((one.refused + one.elections for one in record.slow), default=None)),
        targets.PATH_TUNNEL.row(min((one.tunnel / one.ssh for one in record.long), default=None)),
        targets.PATH_COPY.row(min((one.copy / one.rsync for one in record.long), default=None)),
    ]
    return "\n".join(
        [
            report.table("Slow paths", slow_head, [_cells(one) for one in record.slow]),
            report.table(f"MB/s at a round trip of {_ROUND_TRIP_MS:g} ms", long_head, [_cells(one) for one in record.long]),
            report.table("The worst of each", targets.HEAD, compared),
        ]
    )


def _cells(sample: Slow | Long) -> list[str]:
    return [report.number(value) if isinstance(value, float) else str(value) for value in msgspec.structs.astuple(sample)]


# --- slow paths


async def _on_slow_path(
    scope: Scope, places: tuple[Place, Place], case: tuple[str, str, float], loads: Iterable[tuple[str, str]], load_s: float
) -> list[Slow]:
    """loads: each with the name of the node that sends it."""
    congestion, way, mbit_per_s = case
    found = []
    async with far_nodes.linked(scope.directory, places, way) as (a, b):
        await b.client.register("echo", lambda value: value, sync=True)
        for load, name in loads:
            source, target = (a, b) if name == "a" else (b, a)
            bulk = Bulk(source, target, mbit_per_s * 1e6 / 8, load_s, asyncio.Event())
            probes = _Probes(a, b)
            term = await _terms(a)
            async with asyncio.TaskGroup() as tasks:
                loading = tasks.create_task(LOADS[load](bulk))
                await bulk.has_begun.wait()
                began = time.monotonic()
                sent_bytes = source.place.sent_bytes()
                probing = tasks.create_task(probes.run())
                await asyncio.wait([loading], timeout=None if load == "snapshot" else _WARM_UP_S + load_s)
                seconds = time.monotonic() - began
                sent_bytes = source.place.sent_bytes() - sent_bytes
                probes.is_over = True
                await probing
                loading.cancel()
            echo_ms, call_ms, put_ms = probes.medians_ms()
            sample = Slow(
                congestion=congestion,
                way=way,
                mbit_per_s=mbit_per_s,
                load=load,
                source=name,
                seconds=seconds,
                echo_ms=echo_ms,
                call_ms=call_ms,
                put_ms=put_ms,
                refused=probes.refused,
                elections=await _terms(a) - term,
                used=sent_bytes / seconds / bulk.bytes_per_s,
            )
            print(*_cells(sample), flush=True)
            found.append(sample)
    return found


async def _terms(end: End) -> int:
    return sum([(await end.client.raft(group).status()).term for group in (GROUP, OTHER_GROUP)])


class _Probes:
    """Echoes, calls and writes from `a`, each kind one after the other. Refusals count from the start, times after a warm-up."""

    def __init__(self, a: End, b: End) -> None:
        self._a = a
        self._b = b
        self._times_s: list[list[float]] = []
        self.refused = 0
        self.is_over = False

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        client = self._a.client
        async with far_nodes.asking(self._a.place, (self._b.place.address, SERVICE_PORT), 0) as connection:

            async def echo() -> None:
                await loop.sock_sendall(connection, b"x")
                await loop.sock_recv(connection, 1)

            steps = (echo, lambda: client.call("echo", 1), lambda: client.raft(GROUP).put("key", 1))
            self._times_s = await asyncio.gather(*map(self._repeat, steps))

    def medians_ms(self) -> Iterator[float]:
        return (1e3 * statistics.median(times_s) for times_s in self._times_s)

    async def _repeat(self, step: Callable[[], Awaitable[object]]) -> list[float]:
        times_s: list[float] = []
        warm_at = time.monotonic() + _WARM_UP_S
        while not (self.is_over and times_s):
            began = time.monotonic()
            try:
                await step()
            except majula.MajulaError as error:
                print(f"refused: {error}", flush=True)
                self.refused += 1
            if time.monotonic() > warm_at:
                times_s.append(time.monotonic() - began)
            await asyncio.sleep(_PAUSE_S)
        return times_s


# --- the CPU time of a download on a limited line


async def _ours_on_line(scope: Scope, places: tuple[Place, Place]) -> dict[str, float]:
    async with far_nodes.linked(scope.directory, places, "tcp", groups=()):
        return await _download_at_both_ends(places, TUNNEL_PORT)


async def _ssh_on_line(scope: Scope, places: tuple[Place, Place]) -> dict[str, float]:
    async with far_nodes.serving(places[0]), far_nodes.serving(places[1]):
        await asyncio.to_thread(_start_ssh, scope, *places)
        return await _download_at_both_ends(places, _FORWARDED_PORT)


async def _download_at_both_ends(places: tuple[Place, Place], port: int) -> dict[str, float]:
    """One end after the other, through this local port. All processes count but this one, which is client and service."""
    address = ("127.0.0.1", port)
    for place in places:
        await far_nodes.until_served(place, address)
    pids = machine.descendants(os.getpid())
    began = time.monotonic()
    before_s = machine.cpu_s(pids)
    for place in places:
        await far_nodes.download(place, _LINE_MB * 1_000_000, address)
    seconds = time.monotonic() - began
    cpu_s = machine.cpu_s(pids) - before_s
    mb = _LINE_MB * len(places)
    return {"CPU ms/MB": 1e3 * cpu_s / mb, "MB/s": mb / seconds}


# --- the long path


async def _on_long_path(scope: Scope, places: tuple[Place, Place], congestion: str, mb: int) -> Long:
    if not shutil.which("rsync"):
        raise StartFailed("rsync is not in the PATH: install the package rsync")
    size = mb * 1_000_000
    mb_per_s = partial(_mb_per_s, mb)
    async with far_nodes.linked(scope.directory, places, "tcp") as (a, b):
        ssh = await asyncio.to_thread(_start_ssh, scope, a.place, b.place)
        file = a.share / "file"
        file.write_bytes(os.urandom(1_000_000) * mb)
        rsync = [*a.place.space.prefix, "rsync", "-t", "-e", " ".join(ssh), str(file), f"{b.place.address}:{b.share}/by-rsync"]
        return Long(
            congestion=congestion,
            plain=await mb_per_s("plain", far_nodes.download(a.place, size, (b.place.address, SERVICE_PORT))),
            tunnel=await mb_per_s("tunnel", far_nodes.download(a.place, size)),
            ssh=await mb_per_s("ssh", far_nodes.download(a.place, size, ("127.0.0.1", _FORWARDED_PORT))),
            copy=await mb_per_s("copy", a.client.upload("b", "file", "by-majula")),
            rsync=await mb_per_s("rsync", asyncio.to_thread(subprocess.run, rsync, check=True)),
        )


async def _ours_on_long_path(scope: Scope, places: tuple[Place, Place], names: list[str]) -> list[Part]:
    async with far_nodes.linked(scope.directory, places, "tcp") as (a, _):
        (a.share / "file").write_bytes(os.urandom(1_000_000) * _TURN_MB)
        transfers: dict[str, Callable[[], Awaitable[object]]] = {
            "tunnel": partial(far_nodes.download, a.place, _TURN_MB * 1_000_000),
            "copy": partial(a.client.upload, "b", "file", "by-majula"),
        }
        return [Part(name, {"MB/s": await _mb_per_s(_TURN_MB, name, transfers[name]())}) for name in names]


async def _mb_per_s(mb: int, name: str, transfer: Awaitable[object]) -> float:
    began = time.monotonic()
    await transfer
    seconds = time.monotonic() - began
    print(f"{name}: {seconds:.1f} s", flush=True)
    return mb / seconds


def _start_ssh(scope: Scope, near: Place, far: Place) -> list[str]:
    """Forward a port at each end to the other's service. Returns the command of a further session, which needs no handshake."""
    if not shutil.which("sshd"):
        raise StartFailed("sshd is not in the PATH: install the package openssh-server")
    of_server, of_client = openssh.configure(scope.directory, _SSHD_PORT, {"ListenAddress": f"{far.address}:{_SSHD_PORT}"})
    server = scope.spawn([*far.space.prefix, str(shutil.which("sshd")), "-D", "-e", "-f", str(of_server)], name="sshd")
    wait_until(lambda: "listening" in scope.log("sshd").read_text(), server, scope.log("sshd"), timeout_s=_TIMEOUT_S)
    control = scope.directory / "ssh.sock"
    ssh = ["ssh", "-F", str(of_client), "-p", str(_SSHD_PORT), "-S", str(control)]
    ports = f"127.0.0.1:{_FORWARDED_PORT}:127.0.0.1:{SERVICE_PORT}"
    forward = ["-M", "-N", "-L", ports, "-R", ports, far.address]
    client = scope.spawn([*near.space.prefix, *ssh, *forward], name="ssh")
    wait_until(control.exists, client, scope.log("ssh"), timeout_s=_TIMEOUT_S)
    return ssh
