"""Does a node live within its memory? `python -m benchmarks memory`: clients that stall, at 512 MiB and 1 GiB.

Each scene starts a new node by `majula up`, in a memory cgroup if the machine allows one. All clients run outside of it.
Nothing may be killed, and the healthy programs and a paused ssh must keep their connections. Within 30 s after the event, a new
client must be admitted, and the node must be within 100 MiB of its size before. During `copy`, nothing may be shed; it is played
only at the smallest size. The command exits with 1 if a must is missed, or a role restarts.
Where no cgroup can be made, `MAJULA_MEMORY_MIB` tells the node its limit, and a peak above it fails the run.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import resource
from functools import partial

from benchmarks import cgroup, machine, report
from benchmarks.memory.scene import Scene
from benchmarks.memory.table import COPY, SCENES, MemoryRun, Outcome, misses, render
from benchmarks.peers.command import names
from benchmarks.scope import Scope, StartFailed


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--scenes", type=partial(names, list(SCENES)), default=list(SCENES), metavar="A,B", help=f"of {', '.join(SCENES)}"
    )
    parser.add_argument("--sizes", type=_sizes, default=[512, 1_024], metavar="MIB,MIB", help="the limits (default 512,1024)")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies clients, values and copied bytes (default 1)")
    parser.add_argument("--hold", type=float, default=15.0, help="seconds for which slow clients stay (default 15)")
    parser.add_argument("--no-cgroup", action="store_true", help="only tell the node its limit, to see how large it would grow")


def run(arguments: argparse.Namespace) -> int:
    """Returns 1 if a must is missed, else 0."""
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    logging.getLogger("majula.sdk").setLevel(logging.CRITICAL)  # the table counts what the clients would complain of
    record = MemoryRun(machine=machine.describe(), began=report.now(), scale=arguments.scale)
    path = arguments.out or report.RESULTS / f"memory-{record.began}.json"
    try:
        for name in arguments.scenes:
            for limit_mib in [min(arguments.sizes)] if name == COPY else arguments.sizes:
                outcome = _play(name, limit_mib, arguments)
                record.outcomes.append(outcome)
                print(f"{outcome.title}: peak {outcome.peak_mib:.0f} MiB", *outcome.harms(), sep="; ", flush=True)
    finally:  # what was measured until Ctrl-C is kept and shown
        report.write(record, path)
        print(f"\n{render(record)}\nRecord: {path}")
    return 1 if misses(record) else 0


def _play(name: str, limit_mib: int, arguments: argparse.Namespace) -> Outcome:
    with contextlib.ExitStack() as stack:
        group = None
        if not arguments.no_cgroup:
            try:
                group = stack.enter_context(cgroup.with_memory("memory", limit_mib << 20))
            except StartFailed as refusal:
                print(f"Nothing enforces the limit: {refusal}", flush=True)
        scope = stack.enter_context(Scope(pinned_cores=arguments.pin))
        scene = Scene(scope, name, limit_mib=limit_mib, group=group, scale=arguments.scale, hold_s=arguments.hold)
        return asyncio.run(scene.play())


def _sizes(text: str) -> list[int]:
    return [int(size) for size in text.split(",")]
