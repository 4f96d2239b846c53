"""How does a tunnel use a bad path? `python -m benchmarks tunnelpath`: one of 20 Mbit/s, then one of 100 ms.

On the slow path one program downloads, while another waits for the echo of one byte at a time, as somebody who types. On the long
one a single connection downloads. A relay between the two ends is the path, the same for a tunnel and for `ssh -L`.
"""

from __future__ import annotations

import argparse
import random
import socket
import statistics
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import msgspec

from benchmarks import machine, report, targets, tunnel
from benchmarks.scope import Scope

SLOW = tunnel.Path(mbit_per_s=20.0)
_LONG = tunnel.Path(delay_ms=50.0)
BEGUN_BYTES = 4 << 20
"""Then a download has filled all buffers on its way."""
_ENDLESS_BYTES = 1 << 40


class Sample(msgspec.Struct, frozen=True):
    """One way in one round: the echo beside a download on the slow path, and the download on the long one."""

    round: int
    way: str
    echo_ms: float
    mb_per_s: float


class PathsRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks tunnelpath`."""

    benchmark: str = "tunnelpath"
    machine: machine.Machine
    began: str
    samples: list[Sample] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3, help="how often each way is measured (default 3)")
    parser.add_argument("--echoes", type=int, default=50, help="of one byte, beside a download (default 50)")
    parser.add_argument("--mb", type=int, default=50, help="of the download on the long path (default 50)")


def run(arguments: argparse.Namespace) -> None:
    record = PathsRun(machine=machine.describe(), began=report.now())
    for number in range(arguments.rounds):
        for way in random.sample([tunnel.SSH, tunnel.TUNNEL], 2):
            with Scope(pinned_cores=arguments.pin) as scope:
                port, _ = tunnel.WAYS[way](scope, tunnel.start_service(scope), SLOW)
                with downloading(port):
                    echo_ms = 1e3 * statistics.median(tunnel.echo(port, arguments.echoes))
            with Scope(pinned_cores=arguments.pin) as scope:
                port, _ = tunnel.WAYS[way](scope, tunnel.start_service(scope), _LONG)
                size = arguments.mb * 1_000_000
                mb_per_s = size / tunnel.download(port, size) / 1e6
            record.samples.append(Sample(number, way, echo_ms, mb_per_s))
            print(f"{number + 1}  {way:8}  echo {echo_ms:.0f} ms  {mb_per_s:.1f} MB/s", flush=True)
    path = arguments.out or report.RESULTS / f"tunnelpath-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


def render(record: PathsRun) -> str:
    """Medians of both ways, and what is compared with its target."""
    echo_ms, mb_per_s = (
        {
            way: statistics.median(getattr(sample, figure) for sample in record.samples if sample.way == way)
            for way in dict.fromkeys(sample.way for sample in record.samples)
        }
        for figure in ("echo_ms", "mb_per_s")
    )
    rows = [[way, f"{echo_ms[way]:.0f}", f"{mb_per_s[way]:.1f}"] for way in echo_ms]
    ratio = echo_ms[tunnel.TUNNEL] / echo_ms[tunnel.SSH] if len(echo_ms) > 1 else None
    compared = [targets.TUNNEL_SLOW_PATH.row(ratio), targets.TUNNEL_LONG_PATH.row(mb_per_s.get(tunnel.TUNNEL))]
    return "\n".join(
        [
            report.table("medians", ["way", "echo ms at 20 Mbit/s", "MB/s at 100 ms"], rows),
            report.table("A tunnel on bad paths", targets.HEAD, compared),
        ]
    )


@contextmanager
def downloading(port: int) -> Iterator[None]:
    """A program downloads meanwhile; it has been at it for a while."""
    has_begun = threading.Event()
    with socket.create_connection(("127.0.0.1", port), 30.0) as connection:

        def read() -> None:
            got, block = 0, bytearray(65_536)
            while count := connection.recv_into(block):
                got += count
                if got > BEGUN_BYTES:
                    has_begun.set()

        reader = threading.Thread(target=read)
        connection.sendall(_ENDLESS_BYTES.to_bytes(tunnel.QUESTION_BYTES, "little"))
        reader.start()
        try:
            has_begun.wait()
            yield
        finally:
            connection.shutdown(socket.SHUT_RDWR)
            reader.join()
