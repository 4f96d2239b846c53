"""How fast are files copied, beside `scp` and `rsync -e ssh`? `python -m benchmarks transfer`.

Each way uploads one large file and a folder of small ones, encrypted, on loopback, in a random order. Every copy is compared with
its source. Only Majula syncs the files before it ends; only the others connect within their time. CPU is that of the whole
machine.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import random
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

import majula
from benchmarks import machine, report, targets, tunnel
from benchmarks.scope import Scope, StartFailed
from benchmarks.turn import Part, Slices, TurnOrder
from majula.transfer.operations import LIST, START, TransfersRequest, TransferStartRequest

MAJULA = "majula"
SCP = "scp"
RSYNC = "rsync"
_FILES = 10_000
_SMALL_BYTES = 10_000
_TURN_MB = 300

Copy = Callable[[Path, Path], None]
"""Copies a source into a folder."""


class Sample(msgspec.Struct, frozen=True):
    """One way in one round."""

    way: str
    mb_per_s: float
    cpu_s_per_gb: float
    folder_s: float


class TransferRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks transfer`."""

    benchmark: str = "transfer"
    machine: machine.Machine
    began: str
    samples: list[Sample] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3, help="how often each way is measured (default 3)")
    parser.add_argument("--mb", type=int, default=1_000, help="of the large file (default 1000)")
    parser.add_argument("--files", type=int, default=_FILES, help="of 10 KB in the folder (default %(default)s)")


def run(arguments: argparse.Namespace) -> None:
    record = TransferRun(machine=machine.describe(), began=report.now())
    with Scope(pinned_cores=arguments.pin) as scope:
        large = _make_large(scope.directory, arguments.mb)
        folder = _make_folder(scope.directory, arguments.files)
        (shared := scope.directory / "shared").mkdir()
        ways = {MAJULA: _start_nodes(scope, shared), **_start_ssh(scope)}
        for number in range(arguments.rounds):
            for way in random.sample(list(ways), len(ways)):
                copies = shared / f"{way}-{number}"
                copies.mkdir()
                large_s, cpu_s = _measure(ways[way], large, copies)
                (copies / large.name).unlink()
                folder_s, _ = _measure(ways[way], folder, copies)
                record.samples.append(Sample(way, arguments.mb / large_s, cpu_s / arguments.mb * 1e3, folder_s))
                print(f"{number + 1}  {way:6}  large file {large_s:.2f} s  folder {folder_s:.2f} s", flush=True)
    path = arguments.out or report.RESULTS / f"transfer-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


def take_turn(order: TurnOrder) -> Slices:
    """The parts `folder` and `large` of one way."""
    # Folders stay until the last turn: a file system that has just deleted many files makes new ones more slowly.
    lasting = Path(order.lasting)
    copies = Path(tempfile.mkdtemp(dir=lasting))
    parts = []
    with Scope() as scope:
        copy = _start_nodes(scope, copies) if order.way == MAJULA else _start_ssh(scope)[order.way]
        if "large" in order.parts:
            large = _make_large(scope.directory, _TURN_MB)
            parts.append(Part("large", {"MB/s": _TURN_MB / _measure(copy, large, copies)[0]}))
            (copies / large.name).unlink()
        if "folder" in order.parts:
            parts.append(Part("folder", {"s": _measure(copy, _make_folder(lasting, _FILES), copies)[0]}))
    yield parts


def render(record: TransferRun) -> str:
    """Medians of each way, and the ratios with their targets."""
    rate, cpu, folder = (
        {
            way: statistics.median(getattr(sample, figure) for sample in record.samples if sample.way == way)
            for way in (MAJULA, SCP, RSYNC)
        }
        for figure in ("mb_per_s", "cpu_s_per_gb", "folder_s")
    )
    rows = [[way, *(report.number(figure[way]) for figure in (rate, cpu, folder))] for way in rate]
    compared = [
        targets.TRANSFER_SCP.row(rate[MAJULA] / rate[SCP]),
        targets.TRANSFER_RSYNC.row(rate[MAJULA] / rate[RSYNC]),
        targets.TRANSFER_FOLDER.row(folder[MAJULA] / folder[SCP]),
        targets.TRANSFER_FOLDER_RSYNC.row(folder[MAJULA] / folder[RSYNC]),
    ]
    return "\n".join(
        [report.table("medians", ["way", "MB/s", "CPU s/GB", "folder s"], rows), report.table("ratios", targets.HEAD, compared)]
    )


def _make_large(directory: Path, mb: int) -> Path:
    large = directory / "large"
    block = os.urandom(1_000_000)
    with large.open("wb") as file:
        file.writelines(block for _ in range(mb))
    return large


def _make_folder(directory: Path, files: int) -> Path:
    """The folder of small files, unless an earlier turn has made it."""
    folder = directory / "folder"
    if not folder.exists():
        folder.mkdir()
        for number in range(files):
            (folder / str(number)).write_bytes(os.urandom(_SMALL_BYTES))
    return folder


def _start_nodes(scope: Scope, shared: Path) -> Copy:
    files = f"files: [{{path: '{shared}', write: true}}]\n"
    _, nodes = tunnel.start_nodes(scope, tunnel.start_service(scope), mesh=files)
    return lambda source, into: asyncio.run(_copy(nodes[0].unix, TransferStartRequest("upload", "n1", str(source), f"{into}/")))


def _start_ssh(scope: Scope) -> dict[str, Copy]:
    if shutil.which(RSYNC) is None:
        raise StartFailed("there is no rsync: install the package rsync")
    _, port, config = tunnel.start_sshd(scope, {"Subsystem": "sftp internal-sftp"})

    def by_ssh(source: Path, into: Path, *command: str) -> None:
        if scope.spawn([*command, str(source), f"127.0.0.1:{into}/"], name="copy").wait():
            raise StartFailed(scope.log("copy").read_text())

    return {
        SCP: lambda source, into: by_ssh(source, into, SCP, "-r", "-F", config, "-P", str(port)),
        RSYNC: lambda source, into: by_ssh(source, into, RSYNC, "-rt", "-e", f"ssh -F {config} -p {port}"),
    }


async def _copy(address: str, request: TransferStartRequest) -> None:
    async with majula.connect(address) as client:
        line = await client.ask(START, request)
        while line.state != "done":
            if line.state == "failed":
                raise StartFailed(line.error)
            (line,) = (await client.ask(LIST, TransfersRequest(id=line.id, wait_s=5))).transfers


def _measure(copy: Copy, source: Path, into: Path) -> tuple[float, float]:
    """Seconds, and CPU seconds."""
    os.sync()  # no way pays for what another has left unwritten
    began = time.perf_counter()
    busy_s = machine.busy_s()
    copy(source, into)
    found = time.perf_counter() - began, machine.busy_s() - busy_s
    subprocess.run(["diff", "-rq", source, into / source.name], check=True)
    return found
