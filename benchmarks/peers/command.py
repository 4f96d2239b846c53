"""`python -m benchmarks peers`."""

from __future__ import annotations

import argparse
import random
from collections.abc import Callable, Collection, Mapping, Sequence

from benchmarks import machine, report
from benchmarks.peers.cases import CASES
from benchmarks.peers.records import Outcome, PeersRun
from benchmarks.peers.rounds import players, run_rounds
from benchmarks.peers.table import render
from benchmarks.peers.task import Failed, TopicFigures
from benchmarks.peers.variants import VARIANTS, Variant
from benchmarks.scope import Scope, StartFailed
from benchmarks.turn import SLICE_S, Part, Slices, TurnOrder

USUAL = [variant.name for variant in VARIANTS.values() if variant.is_usual]


def names(known: list[str], text: str) -> list[str]:
    """A comma-separated list of known names, for argparse."""
    found = [name for name in text.split(",") if name]
    if unknown := [name for name in found if name not in known]:
        raise argparse.ArgumentTypeError(f"unknown: {', '.join(unknown)}; there are {', '.join(known)}")
    return found


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_options(parser, VARIANTS, CASES, usual=USUAL)


def add_options(
    parser: argparse.ArgumentParser, variants: Collection[str], cases: Collection[str], *, usual: Sequence[str]
) -> None:
    """Of a question that asks several variants the same cases. usual: the variants that are asked by default."""
    parser.add_argument("--rounds", type=int, default=5, help="how often each variant gets its turn (default 5)")
    parser.add_argument("--secs", type=float, default=1.0, help="seconds of each case (default 1)")
    parser.add_argument(
        "--only",
        type=lambda text: names(list(variants), text),
        default=list(usual),
        metavar="A,B",
        help=f"variants, of {', '.join(variants)} (default: {', '.join(usual)})",
    )
    parser.add_argument(
        "--cases", type=lambda text: names(list(cases), text), default=list(cases), metavar="A,B", help=f"of {', '.join(cases)}"
    )
    parser.add_argument(
        "--patience", type=float, default=8.0, help="seconds to wait before a case for a quiet machine (default 8)"
    )
    parser.add_argument("--seed", type=int, default=None, help="of the order of the variants (default: a random one, recorded)")


def run(arguments: argparse.Namespace) -> None:
    measure(arguments, VARIANTS, render, benchmark="peers")


def take_turn(order: TurnOrder, variants: Mapping[str, Variant] = VARIANTS) -> Slices:
    """Cases of one variant. `CPU us` is for a message or call, in all processes; `server CPU us` in those of the server."""
    variant = variants[order.way]
    with Scope() as scope:
        server = variant.start(scope)
        for name in order.parts:
            with players(scope, server, variant, CASES[name], SLICE_S) as play:
                for _ in range(order.slices):
                    yield [_part(name, play())]


def _part(case: str, outcome: Outcome) -> Part:
    if isinstance(outcome, Failed):
        raise StartFailed(f"{case}: {outcome.reason}")
    if isinstance(outcome, TopicFigures):
        figures = {"deliveries/s": outcome.deliveries_per_s}
    else:
        figures = {"calls/s": outcome.calls_per_s, "p50 us": outcome.p50_us}
    figures["CPU us"] = sum(outcome.cpu_us.values())
    figures["server CPU us"] = outcome.cpu_us["server"]
    return Part(case, figures, outcome.cpu_us, outcome.others_cores)


def measure(
    arguments: argparse.Namespace, variants: Mapping[str, Variant], render: Callable[[PeersRun], str], *, benchmark: str
) -> None:
    """Ask, by the options of `add_options`; write the record and print its table."""
    record = PeersRun(
        benchmark=benchmark,
        machine=machine.describe(),
        began=report.now(),
        seed=random.randrange(2**32) if arguments.seed is None else arguments.seed,
        rounds=arguments.rounds,
        seconds=arguments.secs,
    )
    path = arguments.out or report.RESULTS / f"{benchmark}-{record.began}.json"
    try:
        run_rounds(
            record,
            [variants[name] for name in arguments.only],
            arguments.cases,
            timeout_s=arguments.patience,
            pinned_cores=arguments.pin,
            say=lambda line: print(line, flush=True),
        )
    finally:  # what was measured until Ctrl-C is kept and shown
        report.write(record, path)
        print(f"\n{render(record)}\nRecord: {path}", flush=True)
